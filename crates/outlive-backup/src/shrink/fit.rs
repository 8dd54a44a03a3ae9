//! Divides a smaller region between snapshots and journal, so that it takes what a region holds.

use outlive::layers::Content;
use outlive::reading::SnapshotInfo;
use outlive::{Backup, Reshape};
use outlive_layout::geometry::{BLOCK_BYTES, MAX_REGION_BYTES};

use super::too_small;
use crate::format::Shape;
use crate::{Error, Holdings, Result};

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
        let mut held = Holdings::default();
        needed.for_each(|it| held.add_snapshot(it.bytes));
        let largest = held.snapshot_bytes;
        let asked = changes.max_snapshot.filter(|bytes| *bytes > 0);
        if asked.is_some_and(|asked| asked < largest) {
            return Err(Error::Refused(format!(
                "--max-snapshot is too small, so nothing was changed: region {} keeps a snapshot of {largest} bytes",
                region.name
            )));
        }
        source.walk_journal(|set| {
            held.add_update(set.bytes.len() as u64);
            outlive::Result::Ok(())
        })?;
        let (need, before) = (held.need(is_pair), source.max_snapshot()?);
        let least = Shape {
            slots: changes.slots.unwrap_or(region.slots),
            max_snapshot: asked
                .unwrap_or(need.max_snapshot.min(before))
                .clamp(1, MAX_REGION_BYTES)
                .next_multiple_of(BLOCK_BYTES),
            journal_bytes: need.journal_bytes,
            ..Shape::default()
        };
        let Some(spare) = size.checked_sub(least.spec().size) else {
            let advice = match is_pair {
                true => {
                    "deleted data counts until `outlive log` shows a new snapshot, which a running pair saves when its \
                     journal is half full, and `kv` also when its state has halved; if you know the state's size, \
                     name it with --max-snapshot"
                }
                false => "a new snapshot replaces the updates and the oldest snapshot",
            };
            let why = format!(
                "for {} snapshots of {} bytes and {} bytes of updates; {advice}",
                least.slots, least.max_snapshot, held.update_bytes
            );
            return Err(too_small(&region.name, least.spec().size, &why));
        };
        // The snapshots keep their share of the region, or get half of it as in a new region.
        let slots = u64::from(least.slots.max(1));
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
