//! The checks that let a state pass to another process, or to other code.
//!
//! - A primary puts each snapshot to a [`trial`] before that replaces the journal.
//! - It journals a [`check`] of its replies with each batch, and a [`state_hash`] now and then.
//! - Every other member compares its [`replay`] with those.
//! - Other code examines the snapshot that is its [`basis`] for [`fields`] that it would drop.
//!   A typed state knows how its types [`fit`] that snapshot.
//!
//! No check changes the serving state. Only a fact stops a member: a reply or a state that differs,
//! a snapshot that does not load, or a field that is lost. What a correct service could cause too
//! is only reported.

pub(crate) mod basis;
pub(crate) mod check;
pub(crate) mod checks_in_times;
pub(crate) mod edition;
pub(crate) mod fields;
pub(crate) mod fit;
pub(crate) mod parting;
pub(crate) mod replay;
pub(crate) mod state_hash;
mod structure;
pub(crate) mod trial;

/// Requests wait while a state is written for a check, so a larger one is checked only rarely.
pub(crate) const SMALL_STATE_BYTES: usize = 1 << 20;
/// The largest snapshot of which a check makes a copy in memory.
const COPIED_BYTES: usize = 64 << 20;
