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
//! # Examples
//!
//! The crate's folder `examples` has three programs. Start `outlive serve`, and then
//! `cargo run -p outlive --example NAME`.
//!
//! | name | what it shows |
//! |---|---|
//! | `save_and_resume` | A process saves its state, and the next one goes on from it. |
//! | `follow_and_take_over` | A backup follows a primary, and takes over when that fails. |
//! | `read_metadata` | A reader gets a region's metadata straight from the unit's memory. |
//!
//! # Where to find the rest
//!
//! | module | what it has |
//! |---|---|
//! | [`connecting`] | credentials, retries and RDMA |
//! | [`writing`] | levels of durability, large snapshots, growth and raw regions |
//! | [`reading`] | sets, following a primary, and the result of a takeover |
//! | [`group`] | checkpoints that several processes commit as one |
//! | [`status`] | what `outlive status` shows |
//! | [`admin`] | identities, units, orders and scrubs |
//! | [`layers`], [`membership`] | parts for a layer of your own, such as pairs and heaps are |
//!
//! # Guarantees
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
pub mod admin;
mod backup;
mod catalog;
mod certificate;
mod clock;
pub mod connecting;
mod context;
mod control;
mod damage;
mod declaration;
mod error;
mod forking;
pub mod group;
mod holding;
pub mod layers;
mod link;
mod locks;
pub mod membership;
mod mirror;
mod primary;
mod raw;
mod raw_formats;
pub mod reading;
mod receipt;
mod referrals;
mod rekeying;
mod routes;
mod scrub;
mod session;
mod set;
mod spec;
mod standard_streams;
pub mod status;
mod transport;
pub mod writing;

pub use backup::{Backup, TakeoverOptions};
pub use certificate::Certificate;
pub use context::Context;
pub use error::Error;
pub use primary::{Commit, OpenOptions, Primary};
pub use receipt::Receipt;
pub use session::Session;
pub use spec::RegionSpec;

// The examples use these names without their modules, which document them.
#[doc(no_inline)]
pub use admin::{ScrubOptions, ScrubReport, Scrubber, UnitSpec};
#[doc(no_inline)]
pub use layers::{RawChunk, RawFormat, register_raw_format};
#[doc(no_inline)]
pub use reading::{BackupOptions, Fresh, LoadOptions, Set, SetKind};
#[doc(no_inline)]
pub use writing::{Bytes, Growth, Level, RawOptions, Reshape};

// For the crates of this workspace that build on this one. Only their tests switch `bugs` on.
#[doc(hidden)]
pub use {backup::Bookmark, outlive_layout::bugs, outlive_proto::timing, session::BriefUse};

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Tests the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
