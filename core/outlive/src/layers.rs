//! Parts for a layer of your own. Pairs, heaps, `outlive run` and stored backups are built on them.
//!
//! | task | items |
//! |---|---|
//! | say what a region holds | [`Declaration`], [`Content`] |
//! | appear in the status, and take orders | [`membership`](crate::membership) |
//! | follow without a second copy of the state | [`Backup::next_step`]; [`Backup::advance`] and [`Backup::rewind`] |
//! | replace one known owner | [`Backup::await_failed_generation`], [`Backup::takeover_from`] |
//! | end as a crash would | [`Primary::fail`], [`Primary::stay_open`] |
//! | notice that a region has gone back | [`Lineage`], [`Setback`], [`Backup::keep_state`] |
//! | keep a stored backup | [`DirectRead`], [`Paced`], [`ArchiveReport`](crate::status::ArchiveReport) |
//! | let a scrub check a format in a raw part | [`register_raw_format`] |
//! | fork the process | [`each_inherited_connection`] |

pub mod threads;

#[doc(hidden)]
pub use outlive_fabric::{pages, tcp::tls_provider};
pub use outlive_layout::catalog::{Content, Duty};
pub use outlive_layout::lineage::{Epoch, Lineage, Relation};
pub use outlive_layout::survey::{RawChunk, RawFormat};

pub use crate::backup::{DirectRead, Renewal};
pub use crate::declaration::Declaration;
pub use crate::forking::each_inherited_connection;
pub use crate::primary::Setback;
pub use crate::raw_formats::register_raw_format;
pub use crate::scrub::{Pace, Paced, PacedError};
#[cfg(doc)]
use crate::{Backup, Primary};
