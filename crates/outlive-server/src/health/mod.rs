//! The health of a site: what is wrong, how badly, and what to do about it.
//!
//! [`Health::of`] is the only judge. `outlive status`, its JSON, the console and the metrics all
//! show its result, and the alert rules and `docs/reference/health.md` are tested against its
//! [`Kind`]s. It is a pure function of one status, and knows no clock or socket.
//!
//! A site is `ok` only if it is known that any one host may be lost now, as far as the site
//! promises that. A missing fact is therefore a problem of severity [`Severity::Unknown`]. What the
//! site does not promise, such as a region with one copy by choice, is named in a note.

mod archives;
pub(crate) mod builds;
mod clients;
mod damage;
mod expiry;
pub(crate) mod heaps;
mod kind;
pub mod maintenance;
pub mod managers;
pub mod mirrors;
mod owners;
pub mod pairs;
mod problem;
mod second_member;
pub mod transports;
mod trust;
pub mod units;
pub mod views;
mod zones;

use std::time::Duration;

use outlive::status::StatusView;
pub use outlive_proto::owner_labels::is_service;

pub use self::clients::fails_clients;
pub use self::kind::{Kind, Severity, Threshold};
pub use self::problem::{Problem, Remedy};

const EARLY: &str = "the manager has just begun: members of pairs may not have reported yet";

/// The judgement of one status.
#[derive(Debug)]
pub struct Health {
    /// The most severe come first.
    pub problems: Vec<Problem>,
    /// What `ok` does not cover here.
    pub notes: Vec<String>,
    /// What to say if the site [is ok](Self::is_ok).
    pub all_clear: &'static str,
}

impl Health {
    /// Judges what the status shows. Only an administrator's status has units and managers.
    pub fn of(status: &StatusView) -> Self {
        let mut problems = units::problems(status);
        problems.extend(damage::problems(status));
        problems.extend(mirrors::problems(status));
        problems.extend(zones::problems(status));
        problems.extend(trust::problems(status));
        problems.extend(
            pairs::problems(status)
                .into_iter()
                .map(|it| trust::explain(status, it)),
        );
        problems.extend(owners::problems(status));
        problems.extend(managers::problems(status));
        problems.extend(archives::problems(status));
        problems.extend(archives::losses(status));
        problems.extend(archives::unfinished_restore(status));
        problems.extend(expiry::problems(status));
        problems.extend(mirrors::repairs(status));
        problems.extend(builds::problem(status));
        problems.sort_by_key(Problem::severity);

        let is_early = may_lack_members(status, &problems);
        let early = is_early.then_some(EARLY);
        let mut notes: Vec<_> = early.map(str::to_owned).into_iter().collect();
        notes.extend(units::notes(status));
        notes.extend(damage::notes(status));
        notes.extend(mirrors::notes(status));
        notes.extend(zones::notes(status));
        notes.extend(pairs::notes(status));
        notes.extend(owners::note(status));
        notes.extend(owners::missing_members(status));
        notes.extend(managers::notes(status));
        notes.extend(trust::notes(status));
        notes.extend(archives::notes(status));
        let all_clear = if is_early {
            "nothing is known that needs attention"
        } else if status.units.is_empty() {
            "nothing that you may see needs attention"
        } else {
            "nothing needs attention"
        };
        Self {
            problems,
            notes,
            all_clear,
        }
    }

    /// For a caller that acts on `ok`: withdraws it while members may not have reported to a new
    /// manager. One that has lost its region leaves no other trace. Returns how long that can last.
    pub fn require_reports(&mut self, status: &StatusView) -> Option<Duration> {
        if !self.is_ok() || !owners::is_manager_new(status) {
            return None;
        }
        self.notes.retain(|note| note != EARLY);
        self.problems
            .insert(0, Problem::new(Kind::Unknown, &[], EARLY.to_owned()));
        Some(kind::MEMBERS_FIND_MANAGER)
    }

    /// Whether any one host may be lost now, except as the notes say.
    pub fn is_ok(&self) -> bool {
        self.problems.iter().all(Problem::is_notice)
    }
}

/// Whether a reader may miss members that have not found a new manager yet.
fn may_lack_members(status: &StatusView, problems: &[Problem]) -> bool {
    let may_have_pairs = status.regions.iter().any(|region| region.generation > 0);
    let is_complete = !status.pairs.is_empty() && problems.iter().all(Problem::is_notice);
    owners::is_manager_new(status) && may_have_pairs && !is_complete
}

#[cfg(test)]
mod tests;
