//! How the types of a typed state fit the snapshot that it has loaded.

use std::collections::BTreeSet;

use super::fields;

/// What a load has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fit {
    /// Other code may have written the snapshot.
    pub is_foreign: bool,
    /// The load is known to have added or dropped something. A default may differ between members.
    pub is_changed: bool,
    /// What the types have no place for, such as `the field "fees"`.
    pub dropped: BTreeSet<String>,
    /// The state's version has risen, or this is a rollback.
    pub may_drop: bool,
}

impl Fit {
    /// Adds what the load of another part has found.
    pub(crate) fn join(&mut self, other: Self) {
        self.is_changed |= other.is_changed;
        self.dropped.extend(other.dropped);
    }

    /// What is lost although no one has meant that.
    pub(crate) fn loss(&self) -> Option<String> {
        fields::listed(self.dropped.clone()).filter(|_| !self.may_drop)
    }
}
