//! What an owner has written beyond what the region's head shows. A resync copies only bytes that
//! are in use, so it must know. It must also know which mirrors have failed this owner.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use outlive_layout::{Ranges, UnitId};

use crate::locks::lock;

const UNKNOWN: u64 = u64::MAX;

/// See the module. All connections of one owner share it, because a save outlasts a connection.
#[derive(Debug)]
pub(crate) struct Footprint {
    journal_end: AtomicU64,
    unsealed: Mutex<Unsealed>,
    /// The mirrors whose medium has failed an operation or shown wrong bytes. Their next resync
    /// compares everything.
    suspects: Mutex<BTreeSet<UnitId>>,
}

/// The save or the resize that is under way.
#[derive(Clone, Debug, Default)]
pub(in crate::mirror) struct Unsealed {
    /// The bytes that it has written.
    pub(super) ranges: Ranges,
    /// The logical offset at which the journal will continue behind the snapshot.
    pub(super) journal_start: Option<u64>,
}

impl Default for Footprint {
    fn default() -> Self {
        Self {
            journal_end: AtomicU64::new(UNKNOWN),
            unsealed: Mutex::default(),
            suspects: Mutex::default(),
        }
    }
}

impl Footprint {
    /// Sets are written up to this logical offset. Call this before the connection is polled again.
    pub(crate) fn note_journal_end(&self, logical: u64) {
        self.journal_end.store(logical, Ordering::Relaxed);
    }

    /// A save begins, behind which the journal will continue at this logical offset.
    pub(crate) fn note_save(&self, journal_start: u64) {
        lock(&self.unsealed).journal_start = Some(journal_start);
    }

    /// These bytes are about to be written. A later seal or control block will refer to them.
    pub(crate) fn note_unsealed(&self, range: Range<u64>) {
        lock(&self.unsealed).ranges.insert(range);
    }

    /// The head now refers to those bytes, or never will.
    pub(crate) fn forget_unsealed(&self) {
        let mut unsealed = lock(&self.unsealed);
        // This keeps the memory for the next save.
        unsealed.ranges.remove(0..u64::MAX);
        unsealed.journal_start = None;
    }

    /// `None` for an owner that has not read the region.
    pub(in crate::mirror) fn journal_end(&self) -> Option<u64> {
        Some(self.journal_end.load(Ordering::Relaxed)).filter(|end| *end != UNKNOWN)
    }

    pub(in crate::mirror) fn is_suspect(&self, unit: UnitId) -> bool {
        lock(&self.suspects).contains(&unit)
    }

    pub(in crate::mirror) fn set_suspect(&self, unit: UnitId, is_suspect: bool) {
        match is_suspect {
            true => lock(&self.suspects).insert(unit),
            false => lock(&self.suspects).remove(&unit),
        };
    }

    pub(in crate::mirror) fn unsealed(&self) -> Unsealed {
        lock(&self.unsealed).clone()
    }
}
