//! What a region holds, as its owner reads it.

use outlive_layout::{Reader, Recovery, RecoveryOptions, SlotCheck, Start};

use crate::link::Link;
use crate::{RegionId, Result};

/// The end of a region's journal, and its newest intact snapshot.
pub(super) struct LastSet {
    pub(super) head: u64,
    pub(super) sequence: u64,
    pub(super) snapshot: u64,
    /// What the device could not read, if anything.
    pub(super) unreadable: Option<String>,
}

/// Finds how much of a region is intact, after its unit came back in another incarnation.
pub(super) fn last_whole_set(link: &mut Link, name: &str, id: RegionId) -> Result<LastSet> {
    // Accept damage, so that it does not hide how far the journal reaches. The caller judges what
    // is missing.
    let recovery = read(link, None, Start::Everything, false, true)?;
    tracing::debug!(region = name, %id, sequence = recovery.last_sequence, "read the region anew");
    let whole = recovery
        .point
        .slots
        .iter()
        .filter(|slot| slot.check == SlotCheck::Verified);
    let snapshot = whole
        .filter_map(|slot| slot.seal.as_ref())
        .map(|seal| seal.sequence);
    Ok(LastSet {
        head: recovery.point.head,
        sequence: recovery.last_sequence,
        snapshot: snapshot.max().unwrap_or(0),
        unreadable: recovery
            .findings
            .iter()
            .find(|finding| finding.is_unreadable())
            .map(ToString::to_string),
    })
}

/// Reads the region from `start` on, with `reader` if there is one. Without it, a caller that does
/// not need the state gets neither a snapshot's payload nor updates, which are only verified.
/// Damage is an error unless `accept_loss` is set.
pub(super) fn read(
    link: &mut Link,
    reader: Option<&mut Reader>,
    start: Start<'_>,
    needs_state: bool,
    accept_loss: bool,
) -> Result<Recovery> {
    let (id, len) = (link.layout_id(), link.len());
    let options = RecoveryOptions {
        accept_loss,
        ..RecoveryOptions::default()
    };
    let read = match reader {
        Some(reader) => reader.recover(link, start, &options),
        None => Reader::open(link, id, len).and_then(|reader| {
            let mut reader = if needs_state {
                reader
            } else {
                reader.without_payloads()
            };
            reader.recover(link, start, &options)
        }),
    };
    read.map_err(|error| link.read_error(error))
}
