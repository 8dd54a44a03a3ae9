//! Internal to Outlive: `outlive backup` and `outlive restore`. Programs use the `outlive` crate.
//!
//! A backup lies in a [`Store`]: a folder, or a prefix in an object store. It has a *head* for each
//! region, which leads to a row of *spans*. Each span has the snapshots that the region kept at one
//! moment and the journal after them, and so restores any commit of a stretch of time.
//! `docs/internals/backup-format.md` specifies the bytes.
//!
//! Invariants:
//! - Objects never change. A commit carries all that its heads refer to, or follows it.
//! - Only one writer can create a commit of a given number. That fences the others.
//! - An object is deleted only if no head of a confirmed commit needs it, and no later head can.
//! - A store with a [`Key`] neither writes nor accepts a plain object.
//! - A time is listed only if no set before it is missing.
//! - File contents, snapshots and journal pass through buffers of fixed size.
//!
//! | module | job |
//! |---|---|
//! | `take` | reads regions, commits spans, removes expired objects |
//! | `restore`, `verify`, `contents`, `catalog` | read a backup |
//! | `shrink` | replaces a region with a smaller one |
//! | `site` | describes a site, and restores its settings and identities |
//! | `family`, `places`, `source` | what regions hold: ranks, chunks, seals and sets |
//! | `store` | objects, packs, commits, indexes and stripes in a store |
//! | `format` | the bytes; no I/O and no clock |

mod catalog;
mod contents;
mod error;
mod family;
mod format;
mod places;
mod restore;
mod scratch;
mod shrink;
mod site;
mod sizing;
mod source;
mod store;
mod take;
mod verify;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use catalog::{Catalog, Stretch};
pub use contents::Contents;
pub use error::{Error, KeyError, Result};
pub use format::Doubt;
#[doc(hidden)]
pub use format::fuzzing;
pub use format::key::Key;
pub use restore::{Copied, Restore, Restored, copy_directory};
pub use scratch::{scratch_file, scratch_folder};
pub use shrink::{Fit, shrink};
pub use site::{Access, Describer, Outcome, Target};
pub use sizing::{Holdings, Need};
pub use store::Store;
pub use store::keys::change_key;
pub use take::{Describe, Event, Job, Plan, Scope, Summary, forget, forget_target};
pub use verify::{Verified, verify};

/// Is told the number of bytes that were just handled.
pub type Progress<'a> = &'a dyn Fn(u64);

/// A length as an index. Outlive builds only where those have 64 bits.
fn index_of(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now_ms() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
