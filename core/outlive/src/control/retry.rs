//! Which calls are retried, and for how long.

use std::future::Future;
use std::time::{Duration, Instant};

use outlive_identity::ConnectError;
use outlive_proto::FromStatus;
use outlive_proto::timing;
use outlive_proto::v1::ErrorCode;
use tonic::{Code, Response, Status};

use super::Client;
use crate::{Error, Result};

/// First pause between attempts.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between attempts. A restarted unit is found within this time.
const LONGEST_PAUSE: Duration = timing::RETRY_PAUSE;
/// How long a call waits for its turn under the manager's limit on opens. One identity gets 7,500
/// turns in this time. The manager is reachable meanwhile, so `retry_for` does not apply.
const TURN_WITHIN: Duration = Duration::from_secs(30);

/// The result of a call.
pub(crate) struct Answer<T> {
    pub(crate) result: Result<T>,
    /// An earlier attempt broke off, and the manager may have executed it.
    pub(crate) ambiguous: bool,
}

/// Exponential backoff: pauses that double up to a bound.
pub(crate) struct Backoff {
    pause: Duration,
    began: Instant,
    retry_for: Duration,
}

impl Backoff {
    pub(crate) fn new(retry_for: Duration) -> Self {
        Self {
            pause: FIRST_PAUSE,
            began: Instant::now(),
            retry_for,
        }
    }

    /// The next pause, or `None` if the time is used up.
    pub(crate) fn next(&mut self) -> Option<Duration> {
        let pause = self.pause;
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        (self.tried() + pause < self.retry_for).then_some(pause)
    }

    /// The next pause before the unit at `address` is tried again, which has failed for `reason`.
    pub(crate) fn for_unit(&mut self, address: &str, reason: String) -> Result<Duration> {
        self.next().ok_or_else(|| Error::Unreachable {
            what: "the unit",
            address: address.to_owned(),
            tried: self.tried(),
            reason,
        })
    }

    /// Time since the first attempt.
    pub(crate) fn tried(&self) -> Duration {
        self.began.elapsed()
    }
}

/// What is unreachable if the manager says so. The error's address is the manager's.
pub(crate) const UNIT_OF_MANAGER: &str = "a unit of the manager";

/// Whether a failed attempt is final or can be retried.
enum Failure {
    Final(Error),
    /// The manager has done nothing, because regions are opened too fast.
    TooFast(Error),
    Unreachable {
        what: &'static str,
        reason: String,
    },
}

pub(super) async fn within<T, F, Fut>(
    client: Client,
    address: &str,
    region: &str,
    retry_for: Duration,
    attempt_timeout: Duration,
    call: F,
) -> Answer<T>
where
    F: FnOnce(Client) -> Fut + Clone,
    Fut: Future<Output = std::result::Result<Response<T>, Status>>,
{
    let (mut backoff, mut turn) = (Backoff::new(retry_for), None);
    let mut ambiguous = false;
    let mut previous = None;
    let result = loop {
        let attempt = tokio::time::timeout(attempt_timeout, call.clone()(client.clone())).await;
        let failure = match attempt {
            Ok(Ok(response)) => break Ok(response.into_inner()),
            Ok(Err(status)) => classify(&status, address, region),
            Err(_) => Failure::Unreachable {
                what: MANAGER,
                reason: format!("no answer within {} ms", attempt_timeout.as_millis()),
            },
        };
        let (what, reason) = match failure {
            Failure::Final(error) => break Err(error),
            Failure::TooFast(error) => {
                let Some(pause) = turn.get_or_insert_with(|| Backoff::new(TURN_WITHIN)).next() else {
                    break Err(error);
                };
                tokio::time::sleep(pause).await;
                continue;
            }
            Failure::Unreachable { what, reason } => (what, reason),
        };
        ambiguous = true;
        let Some(pause) = backoff.next() else {
            let (what, reason) = cause(previous, (what, reason));
            break Err(Error::Unreachable {
                what,
                address: address.to_owned(),
                tried: backoff.tried(),
                reason,
            });
        };
        tracing::debug!(what, address, reason, "unreachable, trying again");
        previous = Some((what, reason));
        tokio::time::sleep(pause).await;
    };
    Answer { result, ambiguous }
}

const MANAGER: &str = "the manager";

/// What is unreachable, and why.
type Cause = (&'static str, String);

/// What to report after the `last` attempt. A manager without its units ends connections, which
/// must not hide what it has just said about them.
fn cause(previous: Option<Cause>, last: Cause) -> Cause {
    match previous {
        Some((UNIT_OF_MANAGER, said)) if last.0 == MANAGER => (
            UNIT_OF_MANAGER,
            format!("{said}; then the manager was lost: {}", last.1),
        ),
        _ => last,
    }
}

/// Part of tonic's error for an HTTP answer that is not gRPC. Every gRPC server sends this header.
const NO_GRPC: &str = "grpc-status header missing";

fn classify(status: &Status, address: &str, region: &str) -> Failure {
    if let Some(error) = status.control_error() {
        return match error.code {
            ErrorCode::UnitUnreachable => Failure::Unreachable {
                what: UNIT_OF_MANAGER,
                reason: error.message,
            },
            ErrorCode::EtcdUnreachable => Failure::Unreachable {
                what: "the etcd of the manager",
                reason: error.message,
            },
            // This manager is shutting down. Either its replacement answers here soon, or nothing
            // does.
            ErrorCode::Superseded => Failure::Unreachable {
                what: MANAGER,
                reason: error.message,
            },
            ErrorCode::TooFast => Failure::TooFast(Error::from_control(error, region)),
            _ => Failure::Final(Error::from_control(error, region)),
        };
    }
    if let Some(error) = std::error::Error::source(status).and_then(ConnectError::find) {
        return unconnected(error);
    }
    let reason = status.message().to_owned();
    match status.code() {
        Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied if reason.contains(NO_GRPC) => {
            Failure::Final(Error::Protocol {
                reason: format!("what answers at {address} is no Outlive manager ({reason})"),
            })
        }
        Code::Unauthenticated | Code::PermissionDenied => Failure::Final(Error::NoAccess {
            reason,
            missing: None,
        }),
        Code::Unimplemented | Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted => {
            Failure::Final(Error::Protocol {
                reason: format!("{}: {reason}", status.code()),
            })
        }
        _ => Failure::Unreachable {
            what: MANAGER,
            reason,
        },
    }
}

/// Classifies a failed connect. A refusal is final: a retry would be refused again, and would only
/// delay the error.
fn unconnected(error: &ConnectError) -> Failure {
    let reason = error.to_string();
    match error {
        ConnectError::Refused { .. } | ConnectError::Untrusted { .. } | ConnectError::Credentials(_) => {
            Failure::Final(Error::NoAccess {
                reason,
                missing: None,
            })
        }
        ConnectError::Foreign { .. } => Failure::Final(Error::Protocol { reason }),
        _ => Failure::Unreachable {
            what: MANAGER,
            reason,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_ends_does_not_hide_what_the_manager_said() {
        let (said, ended) = (
            (UNIT_OF_MANAGER, "no route".to_owned()),
            (MANAGER, "reset".to_owned()),
        );
        let (what, reason) = cause(Some(said.clone()), ended.clone());
        assert_eq!(what, UNIT_OF_MANAGER);
        assert!(
            reason.starts_with("no route") && reason.ends_with("reset"),
            "{reason}"
        );
        assert_eq!(cause(Some(ended), said.clone()), said);
    }

    #[test]
    fn another_server_at_the_address_is_named_as_such() {
        let said = "grpc-status header missing, mapped from HTTP status code 404";
        for code in [Code::Unimplemented, Code::Unauthenticated] {
            let Failure::Final(error) = classify(&Status::new(code, said), "127.0.0.1:80", "r") else {
                panic!("trying again does not help");
            };
            let text = error.to_string();
            assert!(text.contains("127.0.0.1:80 is no Outlive manager"), "{text}");
        }
        let denied = classify(&Status::new(Code::Unauthenticated, "not you"), "a:1", "r");
        assert!(matches!(denied, Failure::Final(Error::NoAccess { .. })));
    }
}
