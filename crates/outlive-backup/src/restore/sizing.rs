//! Chooses the size of a restored region. That of a pair or a directory grows by itself, so it
//! needs only the room of its contents, however large the original once became.

use outlive::{Primary, RegionSpec};

use crate::format::{Entry, Part, Shape};
use crate::{Error, Holdings, Need, Result};

/// The largest snapshot and the journal of a new pair. The journal limits the size of a request.
const USUAL_PAIR_BYTES: (u64, u64) = (64 << 20, 128 << 20);
/// A restored pair gets at least such snapshots, also on a unit that is short of room.
const LEAST_PAIR_SNAPSHOT_BYTES: u64 = 1 << 20;

/// What the caller of a restore knows and wants to know of sizes.
#[derive(Clone, Copy)]
pub(crate) struct Sizing<'a> {
    /// The region's members may lack the right to grow it, so it keeps its size if there is room.
    pub(crate) may_be_fixed: bool,
    pub(crate) warn: &'a dyn Fn(&str),
}

/// Creates the region that is being restored.
pub(super) struct Creator<'a> {
    pub(super) sizing: Sizing<'a>,
    pub(super) name: &'a str,
    pub(super) create: &'a mut dyn FnMut(RegionSpec) -> Result<Primary>,
}

impl Creator<'_> {
    /// Creates the first of these regions for which the units have room. Also returns whether that
    /// is the `original`, which is left out if the `usual` one saves much.
    pub(super) fn fitting(
        &mut self,
        original: RegionSpec,
        usual: RegionSpec,
        least: RegionSpec,
    ) -> Result<(Primary, bool)> {
        let keeps_size = self.sizing.may_be_fixed || original.size <= usual.size / 2 * 3;
        let first = if keeps_size { original } else { usual.clone() };
        let mut tried = first.size;
        let mut created = (self.create)(first).map(|primary| (primary, keeps_size));
        for spec in [usual, least] {
            if spec.size < tried && matches!(created, Err(Error::Region(outlive::Error::NoSpace { .. }))) {
                tried = spec.size;
                created = (self.create)(spec).map(|primary| (primary, false)).inspect(|_| {
                    (self.sizing.warn)(&format!(
                        "{}: the units are short of room, so the region has only {} MiB; once they have more, `outlive region resize` enlarges it",
                        self.name,
                        tried.div_ceil(1 << 20)
                    ));
                });
            }
        }
        created
    }

    /// Creates the `original` in place of a region whose compaction has failed with `error`.
    pub(super) fn instead_of_compacted(self, original: RegionSpec, error: Error) -> Result<Primary> {
        let primary = match (self.create)(original) {
            Err(Error::Region(outlive::Error::NoSpace { .. })) => return Err(error),
            created => created?,
        };
        (self.sizing.warn)(&format!(
            "{}: the folder for temporary files (TMPDIR) cannot take a compaction, so the region gets the size of its original",
            self.name
        ));
        Ok(primary)
    }

    pub(super) fn for_pair(mut self, part: &(Part, Vec<Entry>)) -> Result<Primary> {
        let original = original_shape(part);
        let spec = |max_snapshot: u64, journal_bytes: u64| {
            let shape = Shape {
                max_snapshot: max_snapshot.min(original.max_snapshot),
                journal_bytes: journal_bytes.min(original.journal_bytes),
                ..original
            };
            shape.spec()
        };
        let Need {
            max_snapshot: state,
            journal_bytes: journal,
        } = holdings(part).need(true);
        let usual = spec(
            state.max(USUAL_PAIR_BYTES.0),
            journal.max(state / 2).max(USUAL_PAIR_BYTES.1),
        );
        let least = spec(state.max(LEAST_PAIR_SNAPSHOT_BYTES), journal);
        Ok(self.fitting(original.spec(), usual, least)?.0)
    }
}

/// The original's shape, with a longer journal if the span has skipped snapshots.
pub(super) fn original_shape(part: &(Part, Vec<Entry>)) -> Shape {
    // Each update has fitted into the original's journal.
    let updates = Holdings {
        longest_update_bytes: 0,
        ..holdings(part)
    };
    let shape = part.0.shape;
    Shape {
        journal_bytes: shape.journal_bytes.max(updates.need(false).journal_bytes),
        ..shape
    }
}

fn holdings((part, segments): &(Part, Vec<Entry>)) -> Holdings {
    let lengths = segments.iter().map(|segment| segment.bytes);
    Holdings {
        snapshot_bytes: part.snapshots.iter().map(|it| it.bytes).max().unwrap_or(0),
        update_bytes: lengths.clone().fold(0, u64::saturating_add),
        // No update is longer than its segment.
        longest_update_bytes: lengths.max().unwrap_or(0),
    }
}
