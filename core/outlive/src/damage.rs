//! Damage of a region without mirrors: readers report it, the unit verifies it, and the owner
//! learns of it from the manager.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_proto::v1;

use crate::locks::lock;
use crate::{Error, Session};

/// Longest time for a call. The caller has other work, and the unit's next round finds the damage.
const CALL: Duration = Duration::from_secs(1);
/// How often an owner asks the manager.
const ASK_EVERY: Duration = Duration::from_secs(10);
/// While damage stays, the time until the owner is told again doubles up to this.
const LONGEST_BACKOFF: Duration = Duration::from_secs(600);

impl Session {
    /// Asks the region's units to verify it, because `what` does not verify. The status shows what
    /// they find, and the region's owner [learns of it](crate::Primary::has_found_loss). Readers
    /// report damaged sets themselves; call this for damage in a raw part.
    ///
    /// Waits at most a second. Returns whether the manager has taken the report.
    pub fn report_damage(&self, name: &str, what: &str) -> bool {
        let request = v1::ReportDamageRequest {
            name: name.to_owned(),
            what: what.to_owned(),
            ..v1::ReportDamageRequest::default()
        };
        let failed = |error: &Error| tracing::info!(region = name, %error, "cannot report damage");
        self.send_damage(request).inspect_err(failed).is_ok()
    }

    pub(crate) fn send_damage(&self, request: v1::ReportDamageRequest) -> Result<(), Error> {
        let (mut mirrors, name) = (self.control().mirrors.clone(), request.name.clone());
        let report = |_| async move { mirrors.report_damage(request).await };
        let answer = self.control().call_within(&name, Duration::ZERO, CALL, report);
        answer.result.map(drop)
    }

    pub(crate) fn report_if_damage(&self, name: &str, error: &Error) {
        if matches!(error, Error::Corrupt { .. } | Error::Unreadable { .. }) {
            self.report_damage(name, &error.to_string());
        }
    }

    /// Whether a copy of the region is reported as damaged. `None` without an answer `within`.
    pub(crate) fn is_damaged(&self, name: &str, within: Duration) -> Option<bool> {
        let request = v1::DescribeRegionRequest {
            name: name.to_owned(),
            ..v1::DescribeRegionRequest::default()
        };
        let answer = self
            .control()
            .call_within(name, Duration::ZERO, within, |mut manager| async move {
                manager.describe_region(request).await
            });
        let region = answer.result.ok()?;
        Some(region.is_damaged || region.members.iter().any(|it| it.damage() != v1::Damage::None))
    }
}

/// Asks the manager in the background whether an owner's region is damaged.
#[derive(Default)]
pub(crate) struct DamagePoll(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` before the owner has first wanted to know.
    asked: Option<Instant>,
    /// Added to [`ASK_EVERY`].
    backoff: Duration,
    is_damaged: bool,
}

impl DamagePoll {
    /// Whether the manager has named damage since the last call. Does not block.
    pub(crate) fn take(&self, session: &Session, name: &str) -> bool {
        let mut state = lock(&self.0);
        if state.is_due() {
            state.asked = Some(Instant::now());
            let (state, session, name) = (Arc::clone(&self.0), session.clone(), name.to_owned());
            let ask = move || {
                if let Some(is_damaged) = session.is_damaged(&name, CALL) {
                    lock(&state).answer(is_damaged);
                }
            };
            if let Err(error) = std::thread::Builder::new()
                .name("outlive-damage".to_owned())
                .spawn(ask)
            {
                tracing::warn!(%error, "no thread to ask about damage");
            }
        }
        std::mem::take(&mut state.is_damaged)
    }
}

impl State {
    /// A successor asks immediately: it has the state from its predecessor, and so may never read
    /// the damage that was reported meanwhile.
    fn is_due(&self) -> bool {
        self.asked
            .is_none_or(|at| at.elapsed() >= ASK_EVERY + self.backoff)
    }

    fn answer(&mut self, is_damaged: bool) {
        self.is_damaged |= is_damaged;
        self.backoff = match is_damaged {
            true => (self.backoff * 2).clamp(ASK_EVERY, LONGEST_BACKOFF),
            false => Duration::ZERO,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_owner_asks_without_a_wait() {
        let mut state = State::default();
        assert!(state.is_due());
        (state.asked, state.backoff) = (Some(Instant::now()), LONGEST_BACKOFF);
        assert!(!state.is_due());
    }
}
