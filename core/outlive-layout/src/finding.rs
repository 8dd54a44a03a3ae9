//! Findings: everything that a reader found that is not a valid set, with set and place.

use std::fmt;

use thiserror::Error;

/// Why bytes in the journal are not a set.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HeaderFault {
    /// No set of this region: never written, or inside an older payload.
    #[error("no set begins there")]
    Foreign,
    /// A header of this region whose checksum does not verify.
    #[error("the header does not verify (it names sequence {sequence}, generation {generation})")]
    Checksum {
        /// The sequence in the damaged header. Unreliable.
        sequence: u64,
        /// The generation in the damaged header. Unreliable.
        generation: u64,
        /// The logical journal offset in the damaged header. Unreliable.
        logical: u64,
    },
    /// A valid header of another lap of the ring.
    #[error("a set of another lap lies there (sequence {sequence}, logical offset {logical})")]
    OtherLap {
        /// The header's logical journal offset.
        logical: u64,
        /// The set's generation.
        generation: u64,
        /// The set's sequence.
        sequence: u64,
    },
    /// Written in a format version that this crate does not know.
    #[error("{}", crate::codec::NewerRelease(*.0))]
    Version(u16),
    /// A header that verifies but has impossible field values.
    #[error("the header's {0} cannot be")]
    Shape(&'static str),
    /// A valid header whose payload does not verify.
    #[error("the payload of update {sequence}, generation {generation} ({length} bytes), does not verify")]
    Payload {
        /// The set's sequence.
        sequence: u64,
        /// The set's generation.
        generation: u64,
        /// Payload length in bytes.
        length: u64,
    },
    /// The device cannot read these bytes. A crash never causes this.
    #[error("the device cannot read what lies there")]
    Unreadable,
    /// A valid header whose payload the device cannot read.
    #[error(
        "the device cannot read the payload of update {sequence}, generation {generation} ({length} bytes)"
    )]
    UnreadablePayload {
        /// The set's sequence.
        sequence: u64,
        /// The set's generation.
        generation: u64,
        /// Payload length in bytes.
        length: u64,
    },
    /// A valid set that cannot follow here: its generation is older, or its sequence was already
    /// passed.
    #[error("sequence {sequence} of generation {generation} does not follow there")]
    Void {
        /// The set's generation.
        generation: u64,
        /// The set's sequence.
        sequence: u64,
    },
}

impl HeaderFault {
    /// Whether the fault is a read error of the device.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, Self::Unreadable | Self::UnreadablePayload { .. })
    }
}

/// Why a snapshot's payload differs from what was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PayloadFault {
    /// The checksum does not match.
    #[error("its payload does not verify")]
    Checksum,
    /// The device cannot read the whole payload.
    #[error("the device cannot read its payload")]
    Unreadable,
}

/// One fault that a reader found. Offsets count from the start of the region's data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// A damaged set above the best known floor. It was never acknowledged, and is void.
    Torn {
        /// Offset in the region's data.
        offset: u64,
        /// Logical journal offset.
        logical: u64,
        /// Sequence of the last valid set before it.
        after: u64,
        /// The fault.
        fault: HeaderFault,
    },
    /// A damaged or lost set at or below the best known floor. It had been committed.
    Corrupt {
        /// Offset in the region's data.
        offset: u64,
        /// Logical journal offset.
        logical: u64,
        /// Sequence of the last valid set before it. Every set from `after + 1` on is missing.
        after: u64,
        /// Highest sequence known to be committed.
        floor: u64,
        /// The fault.
        fault: HeaderFault,
    },
    /// A fault in the journal before the newest snapshot. Either the set is damaged, or a newer set
    /// overwrote part of it and was lost in a power failure before it was acknowledged. The reader
    /// cannot tell which. The current state does not need the set, because the snapshot covers it.
    Older {
        /// Offset in the region's data.
        offset: u64,
        /// Logical journal offset.
        logical: u64,
        /// Sequence of the last valid set before it.
        after: u64,
        /// The fault.
        fault: HeaderFault,
    },
    /// A valid set that does not count: it follows a torn set, or its generation was taken over
    /// from.
    Void {
        /// Offset in the region's data.
        offset: u64,
        /// The set's generation.
        generation: u64,
        /// The set's sequence.
        sequence: u64,
    },
    /// A valid set of another lap of the ring. An old set at the journal's end is normal.
    Stale {
        /// Offset in the region's data.
        offset: u64,
        /// The set's generation.
        generation: u64,
        /// The set's sequence.
        sequence: u64,
    },
    /// A snapshot with a valid seal whose payload does not verify.
    SnapshotCorrupt {
        /// The slot.
        slot: u32,
        /// Offset of its payload.
        offset: u64,
        /// The snapshot's generation.
        generation: u64,
        /// The snapshot's sequence.
        sequence: u64,
        /// The fault.
        fault: PayloadFault,
    },
    /// The device cannot read a slot's seal, and nothing proves that the slot did not hold the
    /// newest snapshot.
    SealLost {
        /// The slot.
        slot: u32,
        /// Offset of its seal.
        offset: u64,
        /// Sequence of the newest snapshot with a valid seal, or 0.
        newest: u64,
    },
    /// The device cannot read a piece of the region's head. Separate findings name the
    /// consequences.
    Unreadable {
        /// Offset in the region's data.
        offset: u64,
        /// Length of the needed piece in bytes.
        len: u64,
    },
    /// The floor record is neither empty nor valid: a write was torn, or it is damaged. The record
    /// is only advisory, and the next heartbeat writes it again.
    FloorBroken {
        /// Offset in the region's data.
        offset: u64,
    },
    /// A snapshot has no valid seal any more, although the floor record says that it was verified.
    SnapshotLost {
        /// The snapshot's sequence.
        sequence: u64,
        /// Offset of the first seal.
        offset: u64,
        /// Sequence of the newest snapshot with a valid seal, or 0.
        newest: u64,
    },
    /// Sets between an older snapshot and a damaged newer one are missing, because their journal
    /// space was reused.
    Missing {
        /// Last sequence before the gap.
        after: u64,
        /// Sequence of the damaged snapshot, which covered the missing sets.
        to: u64,
    },
    /// A seal block is neither empty nor valid: an overwrite was interrupted, or it is damaged.
    SealBroken {
        /// The slot.
        slot: u32,
        /// Offset of the seal.
        offset: u64,
    },
    /// One copy of the control block does not verify; the other one does.
    ControlCopy {
        /// Index of the copy.
        copy: usize,
        /// Offset of the copy.
        offset: u64,
    },
}

impl Finding {
    /// Offset of the fault from the start of the region's data.
    pub fn offset(&self) -> Option<u64> {
        match self {
            Self::Torn { offset, .. }
            | Self::Corrupt { offset, .. }
            | Self::Older { offset, .. }
            | Self::Void { offset, .. }
            | Self::Stale { offset, .. }
            | Self::SnapshotCorrupt { offset, .. }
            | Self::SnapshotLost { offset, .. }
            | Self::SealLost { offset, .. }
            | Self::Unreadable { offset, .. }
            | Self::FloorBroken { offset }
            | Self::SealBroken { offset, .. }
            | Self::ControlCopy { offset, .. } => Some(*offset),
            Self::Missing { .. } => None,
        }
    }

    /// Whether the finding is normal in an undamaged region, as a result of crashes and of laps of
    /// the ring.
    pub fn is_harmless(&self) -> bool {
        matches!(
            self,
            Self::Torn { .. } | Self::Void { .. } | Self::Stale { .. } | Self::FloorBroken { .. }
        )
    }

    /// Whether the finding is a read error of the device.
    pub fn is_unreadable(&self) -> bool {
        match self {
            Self::Unreadable { .. } | Self::SealLost { .. } => true,
            Self::SnapshotCorrupt { fault, .. } => *fault == PayloadFault::Unreadable,
            Self::Torn { fault, .. } | Self::Corrupt { fault, .. } | Self::Older { fault, .. } => {
                fault.is_unreadable()
            }
            _ => false,
        }
    }

    /// Whether committed data is damaged or lost. The other findings are normal results of crashes
    /// and of laps of the ring.
    pub fn is_corruption(&self) -> bool {
        matches!(
            self,
            Self::Corrupt { .. }
                | Self::SnapshotCorrupt { .. }
                | Self::SnapshotLost { .. }
                | Self::SealLost { .. }
                | Self::Missing { .. }
        )
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Torn {
                offset, after, fault, ..
            } => {
                write!(
                    f,
                    "torn set behind sequence {after} at offset {offset}: {fault}; it was never acknowledged"
                )
            }
            Self::Corrupt {
                offset,
                after,
                floor,
                fault,
                ..
            } => write!(
                f,
                "corrupt set behind sequence {after} at offset {offset}: {fault}; sets up to sequence {floor} were committed"
            ),
            Self::Older {
                offset, after, fault, ..
            } => write!(
                f,
                "older set behind sequence {after} at offset {offset}: {fault}; damaged, or written over when power went; \
                 a newer snapshot covers it"
            ),
            Self::Void {
                offset,
                generation,
                sequence,
            } => {
                write!(
                    f,
                    "void set {sequence} of generation {generation} at offset {offset}"
                )
            }
            Self::Stale {
                offset,
                generation,
                sequence,
            } => {
                write!(
                    f,
                    "stale set {sequence} of generation {generation} from another lap at offset {offset}"
                )
            }
            Self::SnapshotCorrupt {
                slot,
                offset,
                generation,
                sequence,
                fault,
            } => write!(
                f,
                "corrupt snapshot {sequence} of generation {generation} in slot {slot} at offset {offset}: {fault}"
            ),
            Self::SealLost { slot, offset, newest } => write!(
                f,
                "lost seal of slot {slot} at offset {offset}: the device cannot read it, and it may have been of a newer snapshot than {newest}, the newest that is sealed"
            ),
            Self::Unreadable { offset, len } => write!(
                f,
                "unreadable: the device cannot read {len} bytes at offset {offset}"
            ),
            Self::FloorBroken { offset } => write!(
                f,
                "broken floor record at offset {offset}: it was being written, or is damaged; the next heartbeat renews it"
            ),
            Self::SnapshotLost {
                sequence,
                offset,
                newest,
            } => write!(
                f,
                "lost snapshot {sequence}: no seal from offset {offset} on names it any more; the newest that is sealed is {newest}"
            ),
            Self::Missing { after, to } => write!(
                f,
                "sets {} to {to} are missing: only the damaged snapshot {to} held them",
                after + 1
            ),
            Self::SealBroken { slot, offset } => {
                write!(
                    f,
                    "broken seal of slot {slot} at offset {offset}: an overwrite was interrupted, or it is damaged"
                )
            }
            Self::ControlCopy { copy, offset } => {
                write!(
                    f,
                    "copy {copy} of the control block at offset {offset} does not verify"
                )
            }
        }
    }
}
