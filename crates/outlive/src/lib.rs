//! Lets the state of a process outlive the process.
//!
//! A [`Primary`] writes checkpoints of its state into a region of a persistent memory unit with
//! one-sided remote writes. A [`Backup`] reads them with one-sided remote reads. If the primary
//! fails, the backup takes over: the unit fences the old primary, the backup reads the sets that it
//! had not read yet, and a [`Certificate`] says what was found and how long each step took.
//!
//! Both begin with a [`Session`]. It finds the manager through a [`Context`], creates, lists and
//! deletes regions, and opens them.
//!
//! ```
//! # use outlive_testing::Server;
//! # fn main() -> Result<(), outlive::Error> {
//! use outlive::{Context, OpenOptions, RegionSpec, Session};
//!
//! # let server = Server::in_memory("64MiB");
//! # let folder = tempfile::tempdir().expect("a folder");
//! # let file = folder.path().join("context.json");
//! # server.context().save(&file)?;
//! # let explicit = Some(file.as_path());
//! // `None` in place of `explicit`: the file that `outlive serve` writes by default.
//! let session = Session::connect(&Context::discover(explicit)?)?;
//! session.create("orders", &RegionSpec::checkpoint(16 << 20))?;
//! let primary = session.primary("orders", &OpenOptions::default())?;
//! primary.save(b"the whole state".to_vec())?.wait()?;
//! let receipt = primary.append(b"what changed")?.wait()?;
//! println!("{receipt}");
//!
//! let mut backup = session.backup("orders")?;
//! let sets = backup.read_all()?;
//! assert_eq!(sets.snapshot.expect("a snapshot").bytes, b"the whole state");
//! assert_eq!(sets.updates[0].bytes, b"what changed");
//! # Ok(())
//! # }
//! ```
//!
//! Pairs, heaps, `outlive run` and stored backups are built on this interface. A layer of your own
//! finds its parts here:
//!
//! | task | items |
//! |---|---|
//! | appear in the status, and take orders | [`membership`] |
//! | follow without a second copy of the state | [`Backup::rewind`], [`Backup::read_updates_into`] |
//! | replace one known owner | [`Backup::await_failed_generation`], [`Backup::takeover_from`] |
//! | end as a crash would | [`Primary::fail`], [`Primary::stay_open`] |
//! | notice that a region has gone back | [`Lineage`], [`Backup::keep_state`] |
//! | keep a stored backup | [`DirectRead`], [`ArchiveReport`] |
//! | fork the process | [`each_inherited_connection`] |
//!
//! This crate is not a client of the unit's data path for arbitrary protocols, and not a process
//! pair (see `outlive-pair`). It keeps these invariants:
//!
//! - A [`Commit`] resolves to a [`Receipt`] only when its set and every set before it are at the
//!   requested level.
//! - A fenced primary gets [`Error::Fenced`] from then on, permanently. No outstanding operation
//!   hangs.
//! - After a lost connection nothing is repeated blindly: seals are read back and compared first.
//! - Torn, stale and corrupt sets are never returned as good.
//!
//! Every failure is an [`Error`], whose variants say what to do about it.

mod access;
mod backup;
mod catalog;
mod certificate;
mod clock;
mod context;
mod control;
mod damage;
mod declaration;
mod error;
mod forking;
pub mod group;
mod holding;
mod link;
mod locks;
pub mod membership;
mod mirror;
mod primary;
mod raw;
mod raw_formats;
mod receipt;
mod referrals;
mod rekeying;
mod routes;
mod scrub;
mod session;
mod set;
mod spec;
mod standard_streams;
mod status;
pub mod threads;
mod transport;
mod waiting;

pub use access::{AccessRight, IdentityView, IssueOptions, IssuedIdentity};
#[doc(hidden)]
pub use backup::Bookmark;
pub use backup::{
    Backup, BackupOptions, DirectRead, Follow, Fresh, LoadOptions, Overrun, Suspicion, TakenOver,
    TakeoverOptions,
};
pub use catalog::CatalogView;
pub use certificate::{Ahead, Certificate};
pub use context::Context;
pub use declaration::Declaration;
pub use error::Error;
pub use forking::each_inherited_connection;
pub use holding::{HISTORIES_PART, MemberNotes, MemberOrders, RehomeView};
pub use primary::{
    Ceiling, Commit, Confirm, Extender, Growth, JournalUsage, Obstacle, OpenOptions, OwnerReader, Primary,
    Progress, Reshape, SaveOptions, Setback,
};
pub use raw::{RawOptions, RawRegion};
pub use raw_formats::register_raw_format;
pub use receipt::Receipt;
pub use scrub::{
    Pace, Paced, PacedError, ScrubFinding, ScrubOptions, ScrubProgress, ScrubReport, ScrubbedSet, Scrubber,
};
#[doc(hidden)]
pub use session::BriefUse;
pub use session::{Directed, PairOrder, Promotion, Session, SessionOptions, UnitSpec};
pub use set::{Finding, Outline, Set, SetInfo, SetKind, Sets, SnapshotInfo};
pub use spec::{Level, RegionKind, RegionSpec};
pub use status::{
    AddressContext, ArchiveReport, ArchiveView, BackgroundScrub, BuildView, CertificateHolder, ClientAccess,
    Condition, Connected, CopyDamage, CopyState, DamagePlace, DamagedPart, EtcdView, ExpiryView, HeldState,
    ManagerView, ManagersView, MemberKind, MemberMove, MemberReport, MemberState, MemberView, PairView,
    Place, PurposeView, RdmaBinding, RdmaMemoryView, RdmaRegionView, RegionMember, RegionMetadata,
    RegionView, Role, SecretMark, SingleCopy, StandbyView, StatusView, SwitchoverView, TakeoverView,
    TransportKind, TransportView, TrustFault, UnitView, ZoneRisk,
};

pub use primary::{Approval, Saving};
pub use transport::{Connecting, ControlStream, Transport};

/// Whether this build contains deliberate bugs, for the simulation. Released programs refuse to be
/// built like this.
pub const CAN_MAKE_MISTAKES: bool = cfg!(feature = "deliberate-bugs");

pub use bytes::Bytes;
pub use outlive_fabric::tcp::Rdma;
pub use outlive_fabric::{PersistMethod, RegionId};
pub use outlive_identity::Credentials;
// Only the tests of this workspace switch deliberate bugs on.
#[doc(hidden)]
pub use outlive_layout::bugs;
pub use outlive_layout::catalog::{Content, Duty, WHOLE_SITE};
pub use outlive_layout::lineage::{Epoch, Lineage, Relation};
pub use outlive_layout::survey::{RawChunk, RawFormat};
// For the crates of this workspace that build on this one.
#[doc(hidden)]
pub use outlive_proto::timing;

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;
