//! Keeps the checksum of a chunk whole when a change replaces only a part of it.
//!
//! The rest of that chunk is verified first. Otherwise the next snapshot would give its damage a
//! valid checksum.

use std::io;

use super::Replica;
use super::reading::Source;
use crate::change::{Change, FileId};
use crate::locks::write;
use crate::tree::{filled, length, within};

/// What the chunks at the ends of a change have held before it, by their numbers.
pub(crate) struct Edges(Vec<(u64, Vec<u8>)>);

impl Replica {
    /// Run this [exclusively](Self::exclusively), right before the change.
    pub(crate) fn read_edges(&self, change: &Change<'_>, source: Source<'_>) -> io::Result<Edges> {
        let Some(file) = change.file() else {
            return Ok(Edges(Vec::new()));
        };
        let tree = self.tree();
        let edges = tree.node(file)?.edges(change, tree.marking());
        drop(tree);
        let read = |index| Ok((index, self.read_locked(file, index..index + 1, source)?));
        edges.into_iter().map(read).collect::<io::Result<_>>().map(Edges)
    }

    /// Run this right after the tree has got the change.
    pub(crate) fn note_edges(&self, edges: Edges, made: &Change<'_>) {
        let (file, changed, written) = match *made {
            _ if edges.0.is_empty() => return,
            Change::Write {
                file, offset, bytes, ..
            } => (file, offset..offset + bytes.len() as u64, Some(bytes)),
            Change::Zero {
                file,
                offset,
                length: bytes,
                ..
            } => (file, offset..offset + bytes, None),
            Change::Size { file, size, .. } => (file, size..u64::MAX, None),
            _ => return,
        };
        let mut tree = write(&self.tree);
        let (chunk_bytes, size) = (tree.chunk_bytes(), tree.node(file).map_or(0, |it| it.size()));
        for (index, mut chunk) in edges.0 {
            chunk.resize(length(chunk_bytes), 0);
            let piece = &mut chunk[within(index, &changed, chunk_bytes)];
            match written {
                Some(bytes) if !piece.is_empty() => {
                    let before = (index * chunk_bytes).saturating_sub(changed.start);
                    piece.copy_from_slice(&bytes[length(before)..][..piece.len()]);
                }
                _ => piece.fill(0),
            }
            tree.note_chunk(file, index, &chunk[..filled(index, size, chunk_bytes)]);
        }
    }

    /// See [`Tree::note_chunk`](crate::tree::Tree::note_chunk).
    pub(super) fn note_chunk(&self, file: FileId, index: u64, bytes: &[u8]) {
        write(&self.tree).note_chunk(file, index, bytes);
    }
}
