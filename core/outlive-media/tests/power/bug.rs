//! Deliberate mistakes of a primary. If a campaign does not catch one of them, it proves nothing
//! about it.

/// What the primary of a scenario does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Bug {
    /// Acknowledges sets before their persist.
    AcknowledgeBeforePersist,
    /// Keeps a slot's old seal while the payload is overwritten.
    KeepOldSeal,
    /// Overwrites the payload before the invalidation of the old seal is persistent.
    InvalidateUnpersisted,
    /// Publishes the seal without persisting the payload first.
    SealWithPayload,
    /// Makes the seal persistent before the payload is placed.
    SealBeforePayload,
    /// Reuses the journal space that a snapshot covers as soon as the snapshot is begun.
    ReuseBeforeVerified,
    /// Writes a floor record with the last sent sequence, not the last committed one.
    FloorAhead,
    /// Writes the new geometry of a resize together with the copies that it needs.
    GeometryWithCopies,
    /// Writes both control blocks of a resize together.
    BothControlBlocks,
    /// Repairs as a successor before the state that it read is persistent.
    RepairUnpersisted,
    /// Acknowledges the successor's first set before its persist.
    TakeoverUnpersisted,
}

impl Bug {
    pub(crate) const ALL: [Self; 11] = [
        Self::AcknowledgeBeforePersist,
        Self::KeepOldSeal,
        Self::InvalidateUnpersisted,
        Self::SealWithPayload,
        Self::SealBeforePayload,
        Self::ReuseBeforeVerified,
        Self::FloorAhead,
        Self::GeometryWithCopies,
        Self::BothControlBlocks,
        Self::RepairUnpersisted,
        Self::TakeoverUnpersisted,
    ];
}
