//! The commits of format 1, which are the head of one region. Such a backup keeps its format.

use bytes::Bytes;
use serde::Deserialize;

use crate::Result;
use crate::format::commit::{Commit, Root};
use crate::format::frame::{self, Kind};
use crate::format::purpose::Copies;
use crate::format::{Head, Id, optional};

/// A commit of format 1. Release 0.1.0 ignores what follows the head.
#[derive(Deserialize)]
struct Single {
    head: Head,
    #[serde(deserialize_with = "optional")]
    root: Root,
    #[serde(deserialize_with = "optional")]
    copies: Option<Copies>,
}

pub(crate) fn open_commit(id: Id, object: &Bytes) -> Result<Commit> {
    let Single {
        head,
        mut root,
        copies,
    } = frame::decode(id, &frame::open(id, Kind::Head, object)?)?;
    (root.writer, root.is_closed) = (head.writer, head.is_closed);
    let mut commit = Commit::default();
    (commit.root, commit.heads, commit.copies) = (root, vec![head], copies);
    Ok(commit)
}

pub(crate) fn seal_commit(mut commit: Commit, id: Id) -> Bytes {
    let mut head = commit.heads.pop().unwrap_or_default();
    (head.writer, head.is_closed) = (commit.root.writer, commit.root.is_closed);
    frame::seal(
        id,
        Kind::Head,
        &frame::encode(&(head, commit.root, commit.copies)),
    )
}
