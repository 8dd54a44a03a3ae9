//! Audit entries for calls.

use outlive_audit::{Act, Entry};
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::call::Call;
use crate::access::rate::Pass;
use crate::access::rights::Right;
use crate::limits;
use crate::names::clipped;
use crate::state::{ManagerState, Source};

/// Entry for an action that succeeded.
pub(crate) fn done(act: Act, caller: &Caller) -> Entry {
    by(Entry::done(act), caller)
}

/// Entry for an action that the caller may do and that failed.
pub(crate) fn failed(act: Act, caller: &Caller, why: &ControlError) -> Entry {
    by(Entry::failed(act, why), caller)
}

fn by(entry: Entry, caller: &Caller) -> Entry {
    let entry = entry.by(caller.name.as_str());
    match caller.source {
        Some(source) => entry.from(source),
        None => entry,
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
    pub(crate) fn record_failure(&self, shared: &ManagerState, error: ControlError) -> ControlError {
        if let Some(entry) = self.entry(shared, &error) {
            self.record(shared, entry);
        }
        if self.is_refusal(shared, &error) && shared.refusals.pass(&self.source()) == Pass::Refused {
            let message = format!(
                "more than {} calls of {} per second were refused: wait before you try again",
                limits::REFUSALS_PER_SECOND,
                self.caller.name
            );
            return ControlError::new(ErrorCode::Limit, message);
        }
        error
    }

    fn record(&self, shared: &ManagerState, entry: Entry) {
        let entry = match (&self.region, &self.subject) {
            (Some(region), Some(subject)) => entry.region(region).about(subject),
            (Some(region), None) => entry.region(region),
            (None, Some(subject)) => entry.about(subject),
            (None, None) => entry,
        };
        shared.options.audit.record(&entry);
    }

    fn entry(&self, shared: &ManagerState, error: &ControlError) -> Option<Entry> {
        let entry = if self.is_refusal(shared, error) {
            let refused = if error.code == ErrorCode::NoSuchRegion && self.exists(shared) {
                Entry::refused(self.act, "may not see the region; told that it does not exist")
            } else {
                Entry::refused(self.act, error)
            };
            by(refused, &self.caller)
        } else if self.act == Act::Inspect {
            return None;
        } else {
            // This bounds the failures only: the log itself bounds refusals.
            let Pass::Allowed { refused_before } = shared.failures.pass(&self.source()) else {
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
    fn is_refusal(&self, shared: &ManagerState, error: &ControlError) -> bool {
        match error.code {
            ErrorCode::NoAccess => true,
            ErrorCode::NoSuchRegion => !shared.units.is_administrator(&self.caller),
            _ => false,
        }
    }

    fn source(&self) -> Source {
        let address = self.caller.source.map(|source| source.ip());
        (self.caller.name.clone(), address)
    }

    fn exists(&self, shared: &ManagerState) -> bool {
        let region = self.region.as_deref().unwrap_or_default();
        shared.units.named(region).is_some()
    }
}
