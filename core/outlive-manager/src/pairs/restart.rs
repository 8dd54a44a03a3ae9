//! Restarts a program on the host where it runs, or sends it a signal.

use std::time::Duration;

use outlive_proto::ControlError;
use outlive_proto::v1::{MemberKind, MemberState, MemberStatus, RestartOrder, RestartResponse};
use tokio::time::Instant;

use super::orders::{Asking, micros, no_pair, order_id, timed_out};
use super::{Pair, Pairs, invalid};
use crate::limits;

/// Longest name of a signal, with reserve.
const SIGNAL_BYTES: usize = 16;

impl Pairs {
    /// Gives the order to the owner of the program's region, and waits for its acknowledgement.
    pub(crate) async fn restart(
        &self,
        name: &str,
        signal: Option<String>,
        timeout: Duration,
    ) -> Result<RestartResponse, ControlError> {
        if let Some(signal) = &signal {
            crate::label::check_within(SIGNAL_BYTES, "a signal's name", signal)?;
        }
        self.await_first_reports().await;
        let (begun, id) = (Instant::now(), order_id()?);
        let (asked, owner) = self.ask(name, |pair| {
            let owner = pair.restartable(name)?;
            let (by, order) = (owner.id.clone(), RestartOrder { id, signal });
            Ok((Asking::Restart { by, order }, owner))
        })?;
        let mut why = String::new();
        let outcome = self.until(name, timeout, |pair| {
            let Some((pair, member)) = pair.and_then(|it| Some((it, it.member(&owner.id)?))) else {
                return Some("it no longer reports".to_owned());
            };
            if let Some(done) = member.status.restarted.as_ref().filter(|it| it.id == id) {
                return Some(done.failure.clone());
            }
            why.clone_from(&member.status.why);
            let interruption = match pair.state(member) {
                _ if pair.asked.as_ref() != Some(&asked.asking) => {
                    "a stop or a switchover has interrupted that"
                }
                MemberState::Primary | MemberState::Starting => return None,
                MemberState::Gone => "it no longer reports",
                MemberState::Stopped => "it has ended",
                _ => "it no longer runs the program",
            };
            Some(with_cause(interruption, &why))
        });
        let Some(failure) = outcome.await else {
            let late = format!(
                "{} has not finished the order for {name} within {} ms, and may still",
                owner.address,
                timeout.min(limits::SWITCHOVER).as_millis()
            );
            let late = with_cause(&late, &why);
            return Err(timed_out(format!("{late}: see `outlive status {name}`")));
        };
        Ok(RestartResponse {
            member: owner.address,
            failure,
            took_us: micros(begun.elapsed()),
        })
    }
}

impl Pair {
    /// The owner, if it can restart its program.
    fn restartable(&self, name: &str) -> Result<MemberStatus, ControlError> {
        let is_other = |kind| !matches!(kind, MemberKind::Program | MemberKind::Unspecified);
        if self.members.iter().all(|it| is_other(it.status.kind())) {
            return Err(invalid(format!(
                "{name} is no program under `outlive run`: move it with `outlive switchover {name}`, and restart the process that has handed over"
            )));
        }
        let Some(owner) = self.owner().map(|member| &member.status) else {
            return Err(no_pair(format!("no host runs the program {name}")));
        };
        if owner.restarted.is_none() {
            return Err(invalid(format!(
                "{} is too old to restart {name}: upgrade Outlive there, or use `outlive switchover {name}`",
                owner.address
            )));
        }
        Ok(owner.clone())
    }
}

fn with_cause(text: &str, why: &str) -> String {
    match why {
        "" => text.to_owned(),
        why => format!("{text} ({why})"),
    }
}
