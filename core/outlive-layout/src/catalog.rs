//! The catalog: the unit's regions with their extents, access lists and owners, and the identities
//! that have a role or were revoked. Where one manager has several units, it also has what these
//! know together: the units, and the members of mirrored regions.
//!
//! The state is the result of applying records, in order, to an empty catalog. Records are the
//! payloads of updates in the catalog's own checkpoint region; the encoded state is the payload of
//! its snapshots. A record that would break an invariant is refused and changes nothing.
//!
//! Invariants: no two extents overlap, each extent is inside the allocatable range, names are
//! unique, generations and revisions only rise, access lists and identities are within their
//! bounds. Free space is derived: it is every byte that no extent covers, so space cannot leak.

mod access;
mod allocator;
mod deletions;
mod encoding;
mod error;
mod followers;
mod identity;
mod name_list;
mod placement;
mod purpose;
mod record;
mod state;

pub use access::{AccessList, AccessRight};
pub use allocator::{Allocator, NoSpace};
pub use deletions::Deletions;
pub use encoding::snapshot::CatalogDecodeError;
pub use error::{CatalogError, Violation};
pub use followers::{BackupPlace, Followers, UsedPlaces};
pub use identity::{CertificateSpan, IdentityEntry, MAX_IDENTITIES, MAX_SERIAL_BYTES, MAX_SERIALS};
pub use name_list::NameList;
pub use placement::{CopyRule, Directory, MAX_UNITS, Members, Move, UnitEntry};
pub use purpose::{Content, Duty, Purpose};
pub use record::{Extent, Record};
pub use state::{Catalog, Owner, RegionEntry};

pub use crate::bounds::{MAX_EXTENTS, MAX_NAME_BYTES, MAX_OWNER_BYTES};
use crate::geometry::BLOCK_BYTES;

/// Alignment of an extent's start and end, in bytes.
pub const EXTENT_ALIGN: u64 = BLOCK_BYTES;

/// Bytes of the medium that a region with `size` bytes of data takes: the metadata page, plus the
/// data rounded up to [`EXTENT_ALIGN`].
pub fn footprint(size: u64) -> Option<u64> {
    size.checked_next_multiple_of(EXTENT_ALIGN)?
        .checked_add(crate::metadata::METADATA_PAGE_BYTES as u64)
}

/// Ends the name of a region while a restore writes it.
pub const RESTORING: &str = "+restoring";
/// Takes the place of a region's name for a backup of all regions. No region can have it.
pub const WHOLE_SITE: &str = "*";

/// Whether this is a valid region name: 1 to [`MAX_NAME_BYTES`] bytes, ASCII letters, digits and
/// `. _ - / : @ +`, beginning with a letter or a digit.
pub fn valid_name(name: &str) -> bool {
    let sane = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:@+".contains(&byte);
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(sane)
        && name
            .bytes()
            .next()
            .is_some_and(|first| first.is_ascii_alphanumeric())
}

/// Whether this is a valid identity name: 1 to
/// [`MAX_IDENTITY_BYTES`](crate::metadata::MAX_IDENTITY_BYTES) bytes, with the same characters as a
/// region name.
pub fn valid_identity(name: &str) -> bool {
    name.len() <= crate::metadata::MAX_IDENTITY_BYTES && valid_name(name)
}
