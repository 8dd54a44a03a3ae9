//! What exists only for earlier releases: what their journals and clients send, and which commands
//! their members know.

pub(crate) mod stamps;
pub(crate) mod versions;

use crate::commands::{Command, NO_KEYS, read};
use crate::reply::Reply;

/// `outlive.keyspace` is `outlive.counts` without the mean.
pub(crate) const COMMANDS: &[Command] = &[read("outlive.keyspace", 1, NO_KEYS, |view, _| {
    let counts = [view.len(), view.expiring().0];
    Ok(Reply::Array(counts.map(Reply::count).into()))
})];
