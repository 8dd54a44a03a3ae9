//! Audit entries for calls.

use outlive_audit::{Act, Entry};
use outlive_identity::Caller;
use outlive_proto::ControlError;

/// Entry for an action that succeeded.
pub(crate) fn done(act: Act, caller: &Caller) -> Entry {
    by(Entry::done(act), caller)
}

/// Entry for an action that the caller may do and that failed.
pub(crate) fn failed(act: Act, caller: &Caller, why: &ControlError) -> Entry {
    by(Entry::failed(act, why), caller)
}

/// Names the caller and its address in an entry.
pub(crate) fn by(entry: Entry, caller: &Caller) -> Entry {
    let entry = entry.by(caller.name.as_str());
    match caller.source {
        Some(source) => entry.from(source),
        None => entry,
    }
}
