//! Catalog records: the changes to a catalog.

use super::{AccessList, AccessRight, BackupPlace, CopyRule, Directory, IdentityEntry, Members, Purpose};
use crate::{RegionId, RegionKind, UnitId};

/// A contiguous physical range of the medium.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Extent {
    /// First byte, from the start of the medium.
    pub start: u64,
    /// Length in bytes.
    pub len: u64,
}

/// One change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A manager attached.
    ManagerGeneration {
        /// The manager's generation, above all earlier ones.
        generation: u64,
    },
    /// A region was created.
    RegionCreated {
        /// The region's id.
        region: RegionId,
        /// The region's name.
        name: String,
        /// What the region's bytes mean.
        kind: RegionKind,
        /// Bytes of the region's data.
        size: u64,
        /// Snapshot slots; 0 for a raw region.
        slots: u32,
        /// Largest snapshot in bytes; 0 for a raw region.
        max_snapshot: u64,
        /// The region's extents in virtual order. The first one begins with the metadata page.
        extents: Vec<Extent>,
        /// Time of creation: milliseconds since the Unix epoch.
        created_ms: u64,
        /// Owners and readers.
        access: AccessList,
    },
    /// A primary opened or took over a region, and so began a new generation.
    Opened {
        /// The region.
        region: RegionId,
        /// The new generation, above all earlier ones.
        generation: u64,
        /// Advertised address or label of the owner.
        owner: String,
        /// The owner's identity.
        identity: String,
    },
    /// The primary of this generation closed the region.
    Closed {
        /// The region.
        region: RegionId,
        /// The generation that ends. It must be the current one.
        generation: u64,
    },
    /// A region grew.
    Resized {
        /// The region.
        region: RegionId,
        /// Bytes of the region's data after the growth.
        size: u64,
        /// All extents after the growth. They begin with the extents from before it.
        extents: Vec<Extent>,
    },
    /// A region was deleted and its extents are free.
    Deleted {
        /// The region.
        region: RegionId,
    },
    /// A region was renamed. If another region had the new name, that region is deleted, as by
    /// [`Deleted`](Self::Deleted).
    Renamed {
        /// The region.
        region: RegionId,
        /// The new name.
        name: String,
    },
    /// An identity's entry was set or replaced.
    IdentitySet {
        /// The complete new entry.
        identity: IdentityEntry,
    },
    /// An identity was added to one of a region's lists, or removed. Idempotent.
    AccessChanged {
        /// The region.
        region: RegionId,
        /// The identity.
        identity: String,
        /// The list.
        right: AccessRight,
        /// Whether the identity was added; otherwise it was removed.
        allowed: bool,
    },
    /// The members of a mirrored region were set or replaced, or another fact that they all know
    /// was changed by the record before this one.
    MembersSet {
        /// The region.
        region: RegionId,
        /// The complete new entry.
        members: Members,
    },
    /// The units of the manager were set or replaced, or an identity was changed by the record
    /// before this one.
    DirectorySet {
        /// The complete new entry.
        directory: Directory,
    },
    /// The number of copies that a region should have was set.
    CopiesSet {
        /// The region.
        region: RegionId,
        /// The new rule.
        rule: CopyRule,
    },
    /// A name was added to the [list](super::NameList) of other units' names, or removed.
    /// Idempotent.
    NameListed {
        /// The unit that may hold a region of this name.
        unit: UnitId,
        /// The name.
        name: String,
        /// Whether the name was added; otherwise it was removed.
        listed: bool,
    },
    /// That list has all names.
    NamesComplete {
        /// The revision of the directory whose units were compared; 0 if the list is not complete
        /// any more.
        revision: u64,
    },
    /// This unit's mirror of a region was reported as damaged, or was found intact. Idempotent, and
    /// without effect if the region is gone.
    DamageSet {
        /// The region.
        region: RegionId,
        /// Whether the mirror is damaged.
        damaged: bool,
    },
    /// A backup has begun to follow a name, or has ended in good order. Idempotent.
    FollowerListed {
        /// The name, which no region of this unit need have.
        name: String,
        /// Where the backup lies.
        place: BackupPlace,
        /// Whether it follows.
        follows: bool,
    },
    /// The same as earlier programs wrote it. Without effect if the region is gone.
    FollowerSet {
        /// The region.
        region: RegionId,
        /// The backup's folder or URL.
        target: String,
        /// Whether it follows.
        follows: bool,
    },
    /// The site may use the formats of this level. Without effect if the catalog has a higher one.
    FormatRaised {
        /// The format level.
        level: u32,
    },
    /// A region's purpose was replaced. Without effect if the region is gone or has a greater one.
    PurposeSet {
        /// The region.
        region: RegionId,
        /// The complete new record.
        purpose: Purpose,
    },
    /// Most members of a mirrored region have deleted it; see [`Deletions`](super::Deletions).
    /// Idempotent. A part on this unit stays until it is [`Deleted`](Self::Deleted).
    DeletionListed {
        /// The region.
        region: RegionId,
        /// Time of the deletion: milliseconds since the Unix epoch.
        deleted_ms: u64,
    },
}

impl Extent {
    /// End of the extent, exclusive; `None` if it overflows `u64`.
    pub fn end(&self) -> Option<u64> {
        self.start.checked_add(self.len)
    }
}
