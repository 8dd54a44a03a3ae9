//! The state to which a snapshot and the updates after it lead. No system call is made here.
//!
//! A directory is made equal to that in one step. Going back to the snapshot first would delete the
//! newest files of a directory that is right already, and fetch files that the program has deleted.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use rangemap::{RangeMap, RangeSet};

use crate::change::{Change, FileId, Touch};
use crate::chunks::{Chunk, Table};
use crate::snapshot::Snapshot;
use crate::tree::{Refusal, Tree};

/// A snapshot with the updates after it.
pub(crate) struct Outcome<'a> {
    /// Names, sizes and attributes after the last update.
    pub(crate) tree: Tree,
    pub(crate) sources: Sources<'a>,
    /// The files and folders that the updates have changed, and those that they have given a name.
    changed: HashSet<FileId>,
    moved: HashSet<FileId>,
}

/// Where the contents of files come from.
#[derive(Default)]
pub(crate) struct Sources<'a> {
    /// The snapshot's chunks.
    pub(crate) table: Table,
    /// What the updates have put over them, by position in the file.
    pub(crate) updates: HashMap<FileId, RangeMap<u64, Piece<'a>>>,
}

/// What an update has put into a range of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Piece<'a> {
    Zeros,
    /// A write that began at this offset.
    Written(u64, &'a [u8]),
}

/// The contents of one file. Chunks that it does not name are zero.
#[derive(Default)]
pub(crate) struct Recipe<'a> {
    /// Chunks that are as in the snapshot, in order.
    pub(crate) kept: Vec<Chunk>,
    /// Numbers of the chunks that updates have changed, and that may have data.
    pub(crate) updated: RangeSet<u64>,
    /// The snapshot's chunks that updates have changed only in part, in order.
    bases: Vec<Chunk>,
    pieces: Option<&'a RangeMap<u64, Piece<'a>>>,
}

impl<'a> Outcome<'a> {
    pub(crate) fn of(snapshot: Snapshot) -> Self {
        let Snapshot { tree, table } = snapshot;
        Self {
            tree,
            sources: table.into(),
            changed: HashSet::new(),
            moved: HashSet::new(),
        }
    }

    /// Whether the updates have changed the file's contents or attributes.
    pub(crate) fn has_changed(&self, file: FileId) -> bool {
        self.changed.contains(&file)
    }

    /// Whether another file may have had its path in the snapshot.
    pub(crate) fn has_moved(&self, file: FileId) -> bool {
        let folder_of = |file: &FileId| self.tree.place(*file).ok().map(|(folder, _)| folder);
        let has_links = || self.tree.node(file).is_ok_and(|it| it.names.len() > 1);
        !self.moved.is_empty()
            && (has_links()
                || std::iter::successors(Some(file), folder_of).any(|it| self.moved.contains(&it)))
    }

    /// Adds the next change after the snapshot.
    pub(crate) fn add(&mut self, change: &Change<'a>) -> Result<(), Refusal> {
        self.tree.check(change)?;
        match *change {
            Change::Link { file, .. } => _ = self.moved.insert(file),
            Change::Rename { from, to, .. } => self
                .moved
                .extend([from, to].map(|at| self.tree.entry(at)).into_iter().flatten()),
            _ => self
                .changed
                .extend(change.file().filter(|_| Touch::of(change).is_none())),
        }
        let put = match *change {
            Change::Write {
                file, offset, bytes, ..
            } => Some((
                file,
                offset..offset + bytes.len() as u64,
                Piece::Written(offset, bytes),
            )),
            Change::Zero {
                file, offset, length, ..
            } => Some((file, offset..offset + length, Piece::Zeros)),
            Change::Size { file, size, .. } => Some((file, size..u64::MAX, Piece::Zeros)),
            _ => None,
        };
        if let Some((file, range, piece)) = put {
            // The last chunk may have been read after the file had grown.
            let behind = self.tree.node(file)?.size()..u64::MAX;
            let pieces = self.sources.updates.entry(file);
            let pieces = pieces.or_insert_with(|| RangeMap::from_iter([(behind, Piece::Zeros)]));
            if !range.is_empty() {
                pieces.insert(range, piece);
            }
        }
        if let Some(lost) = self.tree.apply(change)? {
            self.tree.forget(lost);
            self.sources.updates.remove(&lost);
        }
        Ok(())
    }
}

impl From<Table> for Sources<'_> {
    fn from(table: Table) -> Self {
        Self {
            table,
            updates: HashMap::new(),
        }
    }
}

impl Sources<'_> {
    pub(crate) fn recipe(&self, file: FileId, chunk_bytes: u64) -> Recipe<'_> {
        let chunks = self.table.files.get(&file).map_or(&[][..], |chunks| &**chunks);
        let Some(pieces) = self.updates.get(&file) else {
            return Recipe {
                kept: chunks.to_vec(),
                ..Recipe::default()
            };
        };
        let written = pieces.iter().filter(|(_, piece)| **piece != Piece::Zeros);
        let written = written.map(|(bytes, _)| bytes.start / chunk_bytes..bytes.end.div_ceil(chunk_bytes));
        let mut recipe = Recipe {
            updated: written.collect(),
            pieces: Some(pieces),
            ..Recipe::default()
        };
        for chunk in chunks {
            let bytes = chunk.index * chunk_bytes..(chunk.index + 1) * chunk_bytes;
            if !pieces.overlaps(&bytes) {
                recipe.kept.push(*chunk);
            } else if pieces.gaps(&bytes).next().is_some() {
                recipe.updated.insert(chunk.index..chunk.index + 1);
                recipe.bases.push(*chunk);
            }
        }
        recipe
    }
}

impl Recipe<'_> {
    /// The snapshot's chunk, if an updated one has bytes of it.
    pub(crate) fn base(&self, index: u64) -> Option<&Chunk> {
        let at = self.bases.binary_search_by_key(&index, |chunk| chunk.index);
        self.bases.get(at.ok()?)
    }

    /// The snapshot's chunks of which updated ones have bytes.
    pub(crate) fn bases(&self) -> &[Chunk] {
        &self.bases
    }

    /// Applies the updates to the chunk with this number.
    pub(crate) fn update(&self, index: u64, chunk: &mut [u8]) {
        for (start, within, piece) in self.pieces_in(index, chunk.len()) {
            match piece {
                Piece::Zeros => chunk[within].fill(0),
                Piece::Written(offset, bytes) => {
                    let length = within.len();
                    chunk[within].copy_from_slice(&bytes[distance(offset, start)..][..length]);
                }
            }
        }
    }

    /// Makes zero what the updates change in the chunk with this number. That undoes an append.
    pub(crate) fn blank(&self, index: u64, chunk: &mut [u8]) {
        for (_, within, _) in self.pieces_in(index, chunk.len()) {
            chunk[within].fill(0);
        }
    }

    /// Each with its first position in the file, and its range in the chunk.
    fn pieces_in(&self, index: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>, Piece<'_>)> {
        let (first, end) = (index * length as u64, (index + 1) * length as u64);
        let pieces = self.pieces.into_iter();
        let pieces = pieces.flat_map(move |pieces| pieces.overlapping(first..end));
        pieces.map(move |(bytes, piece)| {
            let start = bytes.start.max(first);
            let within = distance(first, start)..distance(first, bytes.end.min(end));
            (start, within, *piece)
        })
    }
}

/// Between two positions in one chunk or one write.
fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to - from).unwrap_or(usize::MAX)
}
