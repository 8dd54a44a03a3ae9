//! Errors of refused catalog records, and violations found by the catalog's check.

use thiserror::Error;

use super::AccessRight;
use crate::RegionId;

/// Why a record was refused. The catalog is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CatalogError {
    /// Not a valid region name.
    #[error(
        "{name:?} is not a region name: 1 to 200 letters, digits and . _ - / : @ +, beginning with a letter or digit"
    )]
    Name {
        /// The name.
        name: String,
    },
    /// Another region has this name.
    #[error("a region named {name} exists")]
    NameTaken {
        /// The name.
        name: String,
    },
    /// Another region has this id.
    #[error("region {region} exists")]
    Exists {
        /// The region's id.
        region: RegionId,
    },
    /// No region has this id.
    #[error("there is no region {region}")]
    NoSuchRegion {
        /// The region's id.
        region: RegionId,
    },
    /// An extent overlaps another extent.
    #[error("bytes {start} to {end} overlap an extent of region {with}")]
    Overlap {
        /// First byte of the extent.
        start: u64,
        /// End of the extent, exclusive.
        end: u64,
        /// Region of the other extent.
        with: RegionId,
    },
    /// An extent is outside the allocatable range, unaligned or empty.
    #[error("an extent of {len} bytes at {start} is not within the allocatable range, or not aligned")]
    Extent {
        /// First byte.
        start: u64,
        /// Length in bytes.
        len: u64,
    },
    /// There are no extents or too many, or their total is not metadata page plus data.
    #[error("{count} extents of {total} bytes in all do not hold a region of {size} bytes")]
    Extents {
        /// Number of extents.
        count: usize,
        /// Total bytes of the extents.
        total: u64,
        /// Bytes of the region's data.
        size: u64,
    },
    /// A new generation is not above the current one, or a close names a generation that is not the
    /// current one.
    #[error("generation {generation} does not follow {current}")]
    Generation {
        /// Generation in the record.
        generation: u64,
        /// Generation in the catalog.
        current: u64,
    },
    /// No valid layout has this size, number of slots and largest snapshot.
    #[error("the region's size, slots and largest snapshot make no layout")]
    Layout,
    /// The owner's label is too long.
    #[error("an owner's address or label has at most 200 bytes")]
    Owner,
    /// Not a valid identity name.
    #[error(
        "{identity:?} is not an identity's name: 1 to 64 letters, digits and . _ - @ + : /, beginning with a letter or digit"
    )]
    Identity {
        /// The name.
        identity: String,
    },
    /// A list contains an identity twice.
    #[error("{identity} is named twice as {}", right.name())]
    AccessTwice {
        /// The identity.
        identity: String,
        /// The list.
        right: AccessRight,
    },
    /// The region's access lists are full.
    #[error("a region's owners and readers are 16 at most, together: take one out first")]
    AccessFull,
    /// The identity has too many certificates, or a serial number of an invalid length.
    #[error(
        "{identity}: at most 4 certificates count for an identity, each by a serial number of 1 to 20 bytes"
    )]
    Serials {
        /// The identity.
        identity: String,
    },
    /// A region's members are too many or too few, or one is named twice.
    #[error("a region has 1 to 5 members, each of them once, and at least one mirror")]
    Members,
    /// A region's number of copies, or its minimum, is out of range.
    #[error("a region has 1 to 3 copies, and a commit needs at least one and at most all of them")]
    Copies,
    /// A manager's units are too many, one is named twice, or an address is too long.
    #[error("a manager has at most 256 units, each of them once, with addresses of at most 200 bytes")]
    Units,
    /// A new revision is not above the current one.
    #[error("revision {revision} does not follow {current}")]
    Revision {
        /// Revision in the record.
        revision: u64,
        /// Revision in the catalog.
        current: u64,
    },
    /// The catalog holds its maximum number of identities.
    #[error("the catalog knows 10000 identities, which is the limit")]
    IdentitiesFull,
}

/// A broken invariant, found by [`Catalog::check`](super::Catalog::check).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Violation {
    /// Two extents overlap.
    #[error("extents at {first} (region {first_region}) and {second} (region {second_region}) overlap")]
    Overlap {
        /// First byte of the first extent.
        first: u64,
        /// Region of the first extent.
        first_region: RegionId,
        /// First byte of the second extent.
        second: u64,
        /// Region of the second extent.
        second_region: RegionId,
    },
    /// A region's entry breaks a catalog rule.
    #[error("region {region}: {error}")]
    Entry {
        /// The region.
        region: RegionId,
        /// The broken rule.
        error: CatalogError,
    },
    /// An identity's entry breaks a catalog rule.
    #[error("identity {identity}: {error}")]
    Identity {
        /// The identity.
        identity: String,
        /// The broken rule.
        error: CatalogError,
    },
    /// Bytes that are neither in an extent nor free.
    #[error("{bytes} bytes at {start} are neither free nor in use")]
    Leaked {
        /// First byte.
        start: u64,
        /// Number of bytes.
        bytes: u64,
    },
    /// Bytes that are both in an extent and free, or in two extents.
    #[error("{bytes} bytes at {start} are both free and in use")]
    Shared {
        /// First byte.
        start: u64,
        /// Number of bytes.
        bytes: u64,
    },
}
