//! The errors of a [`Writer`](crate::Writer).

use thiserror::Error;

use crate::set::SetKind;

/// Why a write was not planned. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WriteError {
    /// No journal space is free for reuse. Save a snapshot (or resize), then continue.
    #[error(
        "the journal is full: {used} of {capacity} bytes are in use and {needed} more are needed; save a snapshot"
    )]
    JournalFull {
        /// Bytes in use.
        used: u64,
        /// Bytes that may be in use.
        capacity: u64,
        /// Requested bytes.
        needed: u64,
    },
    /// The payload is too large for one set.
    #[error("a {kind} of {length} bytes is too large; this region takes at most {max}")]
    TooLarge {
        /// Kind of the set.
        kind: SetKind,
        /// Requested length.
        length: u64,
        /// Largest allowed length.
        max: u64,
    },
    /// Another snapshot is under way. Only one can be written at a time.
    #[error("another snapshot is under way")]
    SnapshotUnderWay,
    /// The newest snapshot has not been verified since recovery. Verify it, and report the result
    /// to [`slot_checked`](crate::Writer::slot_checked), before another slot is overwritten; see
    /// [`unverified`](crate::Writer::unverified).
    #[error("the snapshot in slot {slot} must be verified first")]
    VerifyFirst {
        /// The slot.
        slot: u32,
    },
    /// Every other slot has a snapshot that is [held](crate::Writer::hold) or [pinned](crate::pin).
    #[error(
        "the region keeps {slots} snapshots, and each of them is pinned, held or the newest one: release one, or give the region more slots"
    )]
    AllHeld {
        /// Slots of the region.
        slots: usize,
    },
    /// The new generation is not above every generation found in the region.
    #[error("generation {generation} is not above {found}, which the region already holds")]
    Generation {
        /// The new generation.
        generation: u64,
        /// The highest generation found.
        found: u64,
    },
    /// The recovered journal ends at an offset where no set can begin. Outlive never seals such a
    /// snapshot, so another program did.
    #[error(
        "no set can begin at journal offset {head}, where a snapshot says that the journal goes on; load what is there and create the region again"
    )]
    NoPlace {
        /// Logical journal offset.
        head: u64,
    },
    /// All sequences or logical offsets (2^63 of them) are used up.
    #[error("the region's sequences are used up")]
    Exhausted,
}
