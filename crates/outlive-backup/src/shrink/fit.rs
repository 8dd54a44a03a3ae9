//! Divides a smaller region between snapshots and journal, so that it takes what a region holds.

use outlive::{Backup, Content, Reshape, SnapshotInfo};
use outlive_layout::geometry::{BLOCK_BYTES, MAX_REGION_BYTES, MIN_RING_BYTES};
use outlive_layout::set::SET_HEADER_BYTES;

use super::too_small;
use crate::format::Shape;
use crate::{Error, Result};

/// A pair accepts requests of up to an eighth of its journal, so a shorter one is of little use.
pub(crate) const LEAST_PAIR_JOURNAL_BYTES: u64 = 1 << 20;

/// How the sets of a region fit into a smaller one.
#[derive(Clone, Debug)]
pub struct Fit {
    /// The largest snapshot that the smaller region takes.
    pub max_snapshot: u64,
    /// Earlier snapshots of a pair that are larger. Its state does not depend on them.
    pub left_out: Vec<SnapshotInfo>,
}

impl Fit {
    /// For a region of `size` bytes, with the slots and the largest snapshot of `changes`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the least size; [`Error::Region`].
    pub fn of(source: &mut Backup, size: u64, changes: &Reshape) -> Result<Self> {
        let (region, is_pair) = (source.region(), source.content()? == Some(Content::Pair));
        let mut kept = source.snapshots()?;
        let newest = kept.last().map(|it| it.sequence);
        let needed = kept
            .iter()
            .filter(|it| !is_pair || it.pinned || Some(it.sequence) == newest);
        let largest = needed.map(|it| it.bytes).max().unwrap_or(0);
        let asked = changes.max_snapshot.filter(|bytes| *bytes > 0);
        if asked.is_some_and(|asked| asked < largest) {
            return Err(Error::Refused(format!(
                "--max-snapshot is too small, so nothing was changed: region {} keeps a snapshot of {largest} bytes",
                region.name
            )));
        }
        let (updates, journal_bytes) = journal(source)?;
        let least = Shape {
            slots: changes.slots.unwrap_or(region.slots),
            max_snapshot: asked
                .unwrap_or(largest)
                .clamp(1, MAX_REGION_BYTES)
                .next_multiple_of(BLOCK_BYTES),
            journal_bytes: journal_bytes.max(if is_pair { LEAST_PAIR_JOURNAL_BYTES } else { 0 }),
            ..Shape::default()
        };
        let Some(spare) = size.checked_sub(least.spec().size) else {
            let advice = match is_pair {
                true => {
                    "deleted data counts until `outlive log` shows a new snapshot, which a running pair saves when its \
                     journal is half full, and `kv` also when its state has halved"
                }
                false => "a new snapshot replaces the updates and the oldest snapshot",
            };
            let why = format!(
                "for {} snapshots of {} bytes and {updates} bytes of updates; {advice}",
                least.slots,
                asked.unwrap_or(largest)
            );
            return Err(too_small(&region.name, least.spec().size, &why));
        };
        // The snapshots keep their share of the region, or get half of it as in a new region.
        let (before, slots) = (source.max_snapshot()?, u64::from(least.slots.max(1)));
        let scaled = u128::from(before) * u128::from(size) / u128::from(region.size);
        let share = u64::try_from(scaled).unwrap_or(before).max(size / 2 / slots);
        let share = share.clamp(least.max_snapshot, least.max_snapshot + spare / slots);
        let max_snapshot = asked.unwrap_or(before.min(share / BLOCK_BYTES * BLOCK_BYTES));
        kept.retain(|it| it.bytes > max_snapshot);
        Ok(Self {
            max_snapshot,
            left_out: kept,
        })
    }
}

/// The bytes of the updates after the newest snapshot, and those of a journal that takes them.
fn journal(source: &mut Backup) -> outlive::Result<(u64, u64)> {
    let (mut all, mut longest) = (0, 0);
    source.walk_journal(|set| {
        let bytes = (SET_HEADER_BYTES + set.bytes.len()).next_multiple_of(8) as u64;
        (all, longest) = (all + bytes, bytes.max(longest));
        outlive::Result::Ok(())
    })?;
    // One update may take half of a journal. Marks, and the reserves of a pair, take a fifth.
    Ok((all, all.max(2 * longest) / 4 * 5 + MIN_RING_BYTES))
}
