//! A final snapshot that is appended to the journal, instead of replacing it.
//!
//! A snapshot may omit an attribute. If that is a forgotten field, only a replay gives the right
//! state. If it is a cache and the code changes, only the snapshot does. A primary cannot know
//! which, so it leaves both. A member keeps its replay if that has reached the snapshot's state,
//! and otherwise loads the snapshot.

use serde::{Deserialize, Serialize};

use super::check::Check;
use super::state_hash::StateHash;
use crate::batch::Body;

/// What the [pieces](Check::Parting) hold together, in postcard.
#[derive(Serialize, Deserialize)]
pub(crate) struct Parting<'a> {
    pub(crate) hash: StateHash,
    /// The names of the attributes that the snapshot omits.
    pub(crate) omitted: Vec<String>,
    /// The snapshot of the whole replica.
    #[serde(borrow)]
    pub(crate) snapshot: Body<'a>,
}

impl Parting<'_> {
    /// Its sets, with at most `piece_bytes` of it in each. See [`Check::encode`] for the rest.
    pub(crate) fn encode(&self, piece_bytes: usize, at_ms: u64) -> Option<Vec<Vec<u8>>> {
        let whole = postcard::to_stdvec(self).ok()?;
        let pieces = whole.chunks(piece_bytes.max(1));
        let last = pieces.len() - 1;
        let checks = pieces.enumerate().map(|(index, bytes)| Check::Parting {
            is_first: index == 0,
            is_last: index == last,
            bytes: Body(bytes),
        });
        checks.map(|check| check.encode(at_ms)).collect()
    }
}
