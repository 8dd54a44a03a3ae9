//! Orders that only programs under `outlive run` know.

use std::time::Duration;

use outlive_proto::v1::ErrorCode;
use outlive_proto::{ControlError, v1};
use tonic::{Code, Status};

use super::Session;
use super::pairs::{SWITCHOVER_MARGIN, millis};
#[cfg(doc)]
use crate::Error;
use crate::Result;

/// The outcome of a restart, or of a signal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestartView {
    /// Address of the member that got the order.
    pub member: String,
    /// What has failed, for people. Empty if the program is ready again, or the signal was sent.
    pub failure: String,
    /// Time from the order to its outcome.
    pub took: Duration,
}

impl Session {
    /// Restarts a program on the host where it runs, and waits for the outcome. With a `signal`,
    /// such as `HUP`, the program gets that instead.
    ///
    /// # Errors
    /// [`Error::NoSuchPair`] if no host runs it; [`Error::Invalid`] for a pair or heap, and if the
    /// manager or the member is too old; [`Error::TimedOut`].
    pub fn restart(&self, name: &str, signal: Option<&str>, timeout: Duration) -> Result<RestartView> {
        let request = v1::RestartRequest {
            pair: name.to_owned(),
            timeout_ms: millis(timeout),
            signal: signal.map(str::to_owned),
        };
        let mut pairs = self.control.pairs.clone();
        let within = timeout.saturating_add(SWITCHOVER_MARGIN);
        // Not retried: a repeated request could restart the program twice.
        let answer = self
            .control
            .call_within(name, Duration::ZERO, within, |_| async move {
                pairs.restart(request).await.map_err(explain_old_manager)
            });
        answer.result.map(|done| RestartView {
            member: done.member,
            failure: done.failure,
            took: Duration::from_micros(done.took_us),
        })
    }
}

fn explain_old_manager(status: Status) -> Status {
    let message = "the active manager is too old for this order: upgrade the site's servers";
    match status.code() {
        Code::Unimplemented => ControlError::new(ErrorCode::Invalid, message).into(),
        _ => status,
    }
}
