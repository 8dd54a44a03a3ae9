//! Internal to Outlive: the media format of regions. Programs use the `outlive` crate.
//!
//! Writer, reader, simulator, fuzzer and offline check all use this one implementation;
//! `docs/internals/media-format.md` specifies the format. The crate is pure: no I/O, no clock, no
//! threads. A [`Writer`] turns appends, snapshots and marks into plans (bytes and their offsets),
//! which its driver posts and commits. A [`Reader`] reads through a [`Source`], returns the valid
//! sets, and says why others are not valid.
//!
//! Invariants:
//! - Data that does not verify is never returned as valid. Every set is sealed with its length,
//!   sequence, generation and checksums, which are seeded with the set's place.
//! - No rule depends on the order in which writes are placed. Only an awaited commit orders writes.
//! - Bytes from media are untrusted: every length is checked against a known bound before it is
//!   used, and nothing panics.
//! - Journal space is reused only behind a snapshot that was read back and verified.
//!
//! Failures are typed errors ([`ReadError`], [`WriteError`], [`ResizeError`], [`GeometryError`],
//! [`catalog::CatalogError`]). Damage is described by [`Finding`]s, which name set and place.

pub mod annex;
mod bounds;
#[doc(hidden)]
pub mod bugs;
pub mod catalog;
mod check;
pub mod checksum;
pub mod codec;
pub mod control;
mod expansion;
mod extent_map;
pub mod finding;
pub mod gaps;
pub mod geometry;
pub mod group;
pub mod head;
pub mod heartbeat;
mod journal;
pub mod lineage;
pub mod metadata;
mod moving;
pub mod pin;
pub mod position;
mod ranges;
pub mod reader;
pub mod recognise;
mod record;
pub mod recovery;
pub mod region;
mod renewal;
pub mod resize;
mod room;
pub mod seal;
pub mod set;
pub mod slots;
pub mod snapshot;
pub mod source;
pub mod survey;
pub mod unread;
pub mod view;
mod write_error;
pub mod writer;

pub use annex::Annex;
pub use check::SnapshotCheck;
pub use extent_map::{ExtentMap, Mapped};
pub use finding::{Finding, HeaderFault, PayloadFault};
pub use geometry::{Geometry, GeometryError};
pub use heartbeat::FloorRecord;
pub use metadata::MetadataPage;
pub use moving::Wanted;
pub use position::{Position, PositionError};
pub use ranges::Ranges;
pub use reader::{Cursor, Fresh, Log, ReadOptions, Reader, Reading, Scrubbed, View};
pub use recovery::{Recovery, RecoveryOptions, ResumePoint, Settling, Start};
pub use region::{RegionId, RegionKind};
pub use resize::{Copied, CopyRange, ResizeError, ResizePlan};
pub use seal::Seal;
pub use set::{Set, SetHeader, SetKind};
pub use slots::{SlotCheck, SlotState};
pub use snapshot::{SealedSnapshot, SnapshotPlan};
pub use source::{Batch, ReadError, Source};
pub use view::{MemberRole, UnitId, ViewMember};
pub use writer::{HeaderWrite, JournalUsage, SetPlan, WriteError, Writer};

/// An offset in the region's data, and the bytes to write there.
pub type RegionWrite = (u64, Vec<u8>);

// Lengths that were checked against a region's length are converted to indexes.
const _: () = assert!(usize::BITS >= 64);
