//! Audit entries for calls that were refused or have failed, and the limits on their rate.

use std::net::IpAddr;
use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_identity::{Caller, Name};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::call::Call;
use crate::access::call_audit::{by, failed};
use crate::access::rate::{Frequency, Pass, Rates};
use crate::access::rights::Right;
use crate::limits;
use crate::names::clipped;
use crate::site::units::Units;

/// Where calls come from: the identity and the host.
type Source = (Name, Option<IpAddr>);

/// Records refusals and failures, as far as the rate of their source allows.
#[derive(Debug)]
pub(crate) struct FailureAudit {
    units: Arc<Units>,
    /// Refusals that are told the reason, by source.
    refusals: Rates<Source>,
    /// Failures that get their own line in the audit log, by source.
    failures: Rates<Source>,
}

impl FailureAudit {
    pub(crate) fn new(units: Arc<Units>) -> Self {
        let refusals = Frequency {
            per_second: limits::REFUSALS_PER_SECOND,
            burst: limits::REFUSAL_BURST,
        };
        let failures = Frequency {
            per_second: limits::FAILURES_PER_SECOND,
            burst: limits::FAILURE_BURST,
        };
        Self {
            units,
            refusals: Rates::new(refusals, limits::RATES),
            failures: Rates::new(failures, limits::RATES),
        }
    }
}

/// What the audit log needs if a call is refused or fails. The operation itself records a success.
#[derive(Debug)]
pub(crate) struct CallAudit {
    act: Act,
    caller: Caller,
    region: Option<String>,
    subject: Option<String>,
    right: Option<Right>,
}

impl CallAudit {
    pub(crate) fn of<Q: Call>(caller: &Caller, request: &Q) -> Self {
        let want = request.want();
        Self {
            act: Q::ACT,
            caller: caller.clone(),
            region: want.region().map(|region| clipped(region).to_owned()),
            subject: request.subject().map(|subject| clipped(subject).to_owned()),
            right: want.right(),
        }
    }

    /// Records that the call was refused, or that its change failed. Returns the error for the
    /// caller: after too many refusals it says only to wait, and reveals nothing more.
    pub(crate) fn record_failure(&self, log: &FailureAudit, error: ControlError) -> ControlError {
        if let Some(entry) = self.entry(log, &error) {
            self.record(log, entry);
        }
        if self.is_refusal(log, &error) && log.refusals.pass(&self.source()) == Pass::Refused {
            let message = format!(
                "more than {} calls of {} per second were refused: wait before you try again",
                limits::REFUSALS_PER_SECOND,
                self.caller.name
            );
            return ControlError::new(ErrorCode::Limit, message);
        }
        error
    }

    fn record(&self, log: &FailureAudit, entry: Entry) {
        let entry = match (&self.region, &self.subject) {
            (Some(region), Some(subject)) => entry.region(region).about(subject),
            (Some(region), None) => entry.region(region),
            (None, Some(subject)) => entry.about(subject),
            (None, None) => entry,
        };
        log.units.audit.record(&entry);
    }

    fn entry(&self, log: &FailureAudit, error: &ControlError) -> Option<Entry> {
        let entry = if self.is_refusal(log, error) {
            let refused = if error.code == ErrorCode::NoSuchRegion && self.exists(log) {
                Entry::refused(self.act, "may not see the region; told that it does not exist")
            } else {
                Entry::refused(self.act, error)
            };
            by(refused, &self.caller)
        } else if self.act == Act::Inspect {
            return None;
        } else {
            // This bounds the failures only: the log itself bounds refusals.
            let Pass::Allowed { refused_before } = log.failures.pass(&self.source()) else {
                return None;
            };
            let entry = failed(self.act, &self.caller, error);
            match refused_before {
                0 => entry,
                more => entry.count(more),
            }
        };
        let right = [Right::Reader, Right::Owner, Right::Holder, Right::Administrator]
            .into_iter()
            .find(|right| right.name() == error.missing_right)
            .or(self.right);
        let entry = match right {
            Some(right) => entry.right(right.name()),
            None => entry,
        };
        Some(match error.generation {
            0 => entry,
            generation => entry.generation(generation),
        })
    }

    /// Whether the error denies the caller something. For an administrator, `NO_SUCH_REGION` does
    /// not: no region is hidden from it.
    fn is_refusal(&self, log: &FailureAudit, error: &ControlError) -> bool {
        match error.code {
            ErrorCode::NoAccess | ErrorCode::TokenRefused => true,
            ErrorCode::NoSuchRegion => !log.units.is_administrator(&self.caller),
            _ => false,
        }
    }

    fn source(&self) -> Source {
        let address = self.caller.source.map(|source| source.ip());
        (self.caller.name.clone(), address)
    }

    fn exists(&self, log: &FailureAudit) -> bool {
        let region = self.region.as_deref().unwrap_or_default();
        log.units.named(region).is_some()
    }
}
