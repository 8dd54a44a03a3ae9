//! Which of several backups should take over.
//!
//! Backups race for the region without a manager. So the manager tells the less fit ones ahead to
//! start late. They are not held back, because the fitter one may die together with the manager.

use outlive_proto::v1::{ClientAccess, MemberState};

use super::{Member, Pair};

/// Longer than a takeover, including the wait for a mirror that has died with the primary.
const DELAY_MS: u64 = 2000;

/// What speaks against a backup, the least first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    None,
    Warns,
    /// It would start another way than the primary, or turn its clients away.
    Differs,
}

impl Pair {
    /// See `ReportMemberResponse.takeover_delay_ms`.
    pub(super) fn takeover_delay_ms(&self, me: &Member) -> u64 {
        let is_chosen = self.awaits_chosen();
        // A primary that hands over reports as a backup, and leaves the region to the others.
        let has_served = |member: &Member| self.last_primary.id == member.status.id;
        let has_fitter = self
            .in_state(MemberState::Backup)
            .filter(|other| other.status.why.is_empty() && !has_served(other))
            .any(|other| self.doubt(other) < self.doubt(me));
        if has_fitter && !is_chosen { DELAY_MS } else { 0 }
    }

    pub(super) fn doubt(&self, backup: &Member) -> Doubt {
        match (&backup.status.clients, &self.last_primary.clients) {
            (Some(own), Some(needed)) if essentials(own) != essentials(needed) => Doubt::Differs,
            _ if !backup.status.warning.is_empty() => Doubt::Warns,
            _ => Doubt::None,
        }
    }
}

/// The settings without those that are each host's own.
fn essentials(access: &ClientAccess) -> (ClientAccess, [bool; 2]) {
    let common = ClientAccess {
        listen: String::new(),
        sentinel: String::new(),
        issuer: Vec::new(),
        ..access.clone()
    };
    (common, [access.listen.is_empty(), access.issuer.is_empty()])
}
