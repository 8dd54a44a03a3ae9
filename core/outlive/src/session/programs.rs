//! Orders that only programs under `outlive run` know.

use std::time::Duration;

use outlive_proto::v1::ErrorCode;
use outlive_proto::{ControlError, timing, v1};
use tonic::{Code, Status};

use super::Session;
use super::pairs::{HOST_NAME, SWITCHOVER_MARGIN, millis};
#[cfg(doc)]
use crate::Error;
use crate::Result;
use crate::holding::in_brief;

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

/// What one host has done with the order to start a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartOutcome {
    /// It runs the program, or stands by.
    Started,
    /// The start has failed, for this reason.
    Failed(String),
    /// It had no outcome yet when the time ran out.
    Pending,
    /// It has not answered.
    Silent,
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

    /// Starts a program on the hosts that [wait for that](Self::await_start). Returns each host's
    /// name and outcome, at the latest after `timeout`.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::Invalid`] during another start, and if the manager is too
    /// old.
    pub fn start(&self, name: &str, timeout: Duration) -> Result<Vec<(String, StartOutcome)>> {
        let request = v1::StartRequest {
            pair: name.to_owned(),
            timeout_ms: millis(timeout),
        };
        let mut pairs = self.control.pairs.clone();
        let within = timeout.saturating_add(SWITCHOVER_MARGIN);
        let answer = self
            .control
            .call_within(name, self.options.retry_for, within, |_| async move {
                pairs.start(request).await.map_err(explain_old_manager)
            });
        let hosts = answer.result?.hosts.into_iter().map(|host| match host.outcome() {
            v1::StartOutcome::Started => (host.host_name, StartOutcome::Started),
            v1::StartOutcome::Failed => (host.host_name, StartOutcome::Failed(host.failure)),
            v1::StartOutcome::Pending => (host.host_name, StartOutcome::Pending),
            v1::StartOutcome::Silent => (host.host_name, StartOutcome::Silent),
        });
        Ok(hosts.collect())
    }

    /// Waits for up to 10 s for an order to [start](Self::start) a program on this host, and
    /// returns its id. The call also acknowledges the order `done_id`, with an empty `failure` if
    /// that has succeeded. Repeat it every second while an order is being carried out.
    ///
    /// # Errors
    /// [`Error::Unreachable`]; [`Error::Invalid`] if the manager is too old. An identity that may
    /// not own the region gets no error, and no order.
    pub fn await_start(&self, name: &str, done_id: u64, failure: &str) -> Result<Option<u64>> {
        let request = v1::AwaitStartRequest {
            pair: name.to_owned(),
            host_name: HOST_NAME.clone(),
            done_id,
            failure: in_brief(failure),
        };
        let mut pairs = self.control.pairs.clone();
        let within = timing::LONG_POLL + SWITCHOVER_MARGIN;
        let answer = self
            .control
            .call_within(name, self.options.retry_for, within, |_| async move {
                pairs.await_start(request).await.map_err(explain_old_manager)
            });
        Ok(answer.result?.id)
    }
}

fn explain_old_manager(status: Status) -> Status {
    let message = "the active manager is too old for this order: upgrade the site's servers";
    match status.code() {
        Code::Unimplemented => ControlError::new(ErrorCode::Invalid, message).into(),
        _ => status,
    }
}
