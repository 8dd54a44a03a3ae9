//! What the manager keeps in memory about the units' lists of names (see `name_lists.rs`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use outlive_layout::UnitId;

use crate::locks::lock;

pub(super) type Names = BTreeSet<(UnitId, String)>;

/// What the manager keeps in memory about the lists.
#[derive(Debug, Default)]
pub(crate) struct NameLists {
    /// Names that running operations give to units, each with how many.
    pub(super) pending: Mutex<HashMap<(UnitId, String), usize>>,
    /// Counts the operations after which a list may be out of date.
    pub(super) changes: AtomicU64,
    /// What the lists were last corrected for.
    pub(super) corrected: Mutex<Option<Epoch>>,
}

/// While this stays the same, the lists need no correction.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Epoch {
    pub(super) changes: u64,
    pub(super) revision: u64,
    /// For each unit in reach: its attachment, its revision, and that of its list.
    pub(super) units: Vec<(u64, u64, u64)>,
}

/// Keeps a name listed while units get it.
#[must_use]
pub(crate) struct Pending<'a> {
    lists: &'a NameLists,
    pub(super) names: Names,
}

impl NameLists {
    /// A region was deleted or renamed.
    pub(crate) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn begin(&self, names: Names) -> Pending<'_> {
        let mut pending = lock(&self.pending);
        for name in &names {
            *pending.entry(name.clone()).or_default() += 1;
        }
        Pending { lists: self, names }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let mut pending = lock(&self.lists.pending);
        for name in std::mem::take(&mut self.names) {
            if let Some(count) = pending.remove(&name).filter(|count| *count > 1) {
                pending.insert(name, count - 1);
            }
        }
        self.lists.changed();
    }
}
