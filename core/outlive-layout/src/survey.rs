//! Verifies the mirrors of a region together, and finds for each damaged piece a mirror that has it
//! intact.
//!
//! A *piece* is what one checksum covers: a control block, a seal, a snapshot's payload, a set of
//! the journal, or a chunk of the raw part. The mirrors in sync say which pieces belong to the
//! region. A stale mirror may hold another history, so it supplies only pieces that the mirrors in
//! sync refer to.
//!
//! A writer may be active meanwhile. A patch then holds bytes that were right at some moment of the
//! survey. A reader verifies them like any others. The owner leaves out what it has written since
//! the survey began.

mod head;
mod journal;
mod patches;
mod raw_part;
mod snapshots;

use std::collections::BTreeSet;
use std::fmt;

pub use patches::{Patched, Patches};
pub use raw_part::{RawChunk, RawFormat};

use crate::checksum::Checksum;
use crate::geometry::{BLOCK_BYTES, CONTROL_OFFSETS, SEALS_OFFSET};
use crate::reader::MAX_ATTEMPTS;
use crate::unread::LINE_BYTES;
use crate::{Cursor, ExtentMap, Geometry, ReadError, RegionId, Source};

/// Snapshots and the raw part are compared in stripes of this size. An owner's commits wait only
/// briefly behind one, and a patch for a flipped bit is no larger.
const STRIPE_BYTES: u64 = 256 << 10;

/// One mirror of the region.
#[derive(Debug)]
pub struct Mirror<S> {
    /// Reads it.
    pub source: S,
    /// Whether it has every acknowledged set. Only such a mirror is verified.
    pub in_sync: bool,
}

/// What a survey covers.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// Head, snapshots and journal, and the chunks of the raw part that one of these formats names.
    Everything(&'a [RawFormat]),
    /// The same without the chunks that are equal on all mirrors: copying cannot damage those.
    BeforeCopying(&'a [RawFormat]),
    /// Only the chunks of the raw part.
    RawPart(&'a [RawFormat]),
    /// Only the journal behind this position.
    Behind(&'a Cursor),
}

/// A part of a region that one checksum covers. Offsets count from the start of the region's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// What it is.
    pub kind: PieceKind,
    /// Where it begins.
    pub offset: u64,
    /// Sequence of its set, or of the snapshot that it belongs to; 0 if there is none.
    pub sequence: u64,
}

/// The kinds of [`Piece`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceKind {
    /// A copy of the control block.
    Control,
    /// A snapshot's seal and annex.
    Seal,
    /// A snapshot's payload.
    Snapshot,
    /// A set of the journal.
    Set,
    /// A chunk of the raw part.
    Chunk,
}

/// Result of a survey.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// One entry for each mirror, in their order.
    pub mirrors: Vec<Surveyed>,
    /// Pieces that are intact on none of the mirrors that were read.
    pub lost: Vec<Piece>,
    /// Bytes of the raw part that were covered; `None` if no format knows the newest snapshot.
    pub raw_bytes: Option<u64>,
}

/// What was found on one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surveyed {
    /// The right bytes for its damaged pieces. Also for the last sets that it lacks, which may only
    /// have been in flight.
    pub patches: Patches,
    /// Its damaged pieces that another mirror has intact.
    pub damaged: Vec<Piece>,
    /// Why its source failed before the survey's end. Nothing is known about the rest then.
    pub failure: Option<String>,
}

impl Survey {
    /// Surveys the mirrors of `region`, whose data is `data_len` bytes long. Where mirrors in sync
    /// disagree about the geometry, the first one counts. Patches are kept in memory.
    ///
    /// If the geometry has grown beyond `data_len`, the control block counts as lost and nothing is
    /// patched: the caller has to connect again.
    pub fn of<S: Source>(
        mirrors: &mut [Mirror<S>],
        region: RegionId,
        data_len: u64,
        scope: Scope<'_>,
    ) -> Self {
        let mut surveyor = Surveyor {
            region,
            data_len,
            map: ExtentMap::default(),
            found: Self {
                mirrors: vec![Surveyed::default(); mirrors.len()],
                ..Self::default()
            },
            mirrors,
        };
        match scope {
            // A new owner asks for this in its takeover, when nobody can change the geometry.
            Scope::Behind(_) => surveyor.cover(scope),
            _ => surveyor.cover_in_one_geometry(scope),
        }
        let Surveyor { mut found, map, .. } = surveyor;
        let damaged = found.mirrors.iter_mut().flat_map(|mirror| &mut mirror.damaged);
        for piece in damaged.chain(&mut found.lost) {
            piece.offset = map.offset(piece.offset);
        }
        found
    }
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offset, sequence, .. } = self;
        match self.kind {
            PieceKind::Control => write!(f, "the control block"),
            PieceKind::Seal if *sequence == 0 => write!(f, "the seal of an empty slot"),
            PieceKind::Seal => write!(f, "the seal of snapshot {sequence}"),
            PieceKind::Snapshot => write!(f, "snapshot {sequence}"),
            PieceKind::Set => write!(f, "set {sequence}"),
            PieceKind::Chunk => write!(f, "a chunk of snapshot {sequence}"),
        }?;
        write!(f, " at offset {offset}")
    }
}

/// What a control block holds.
type Layout = (Geometry, ExtentMap);

/// A survey that is under way. Mirrors are identified by their index in the list. Pieces have
/// addresses until its end, and patches have offsets.
struct Surveyor<'a, S> {
    region: RegionId,
    data_len: u64,
    map: ExtentMap,
    mirrors: &'a mut [Mirror<S>],
    found: Survey,
}

impl<S: Source> Surveyor<'_, S> {
    /// Begins again if the owner changes the geometry meanwhile. Snapshots and sets that have moved
    /// would seem to be damaged at their former offsets.
    fn cover_in_one_geometry(&mut self, scope: Scope<'_>) {
        let mut before = self.sealed_geometries();
        for _ in 0..MAX_ATTEMPTS {
            // Such a control block is intact. No older one may replace it, as a stale mirror has.
            if before.iter().any(|(_, (geometry, map))| {
                geometry.check(self.data_len).is_err() || map.end() > self.data_len
            }) {
                return self.lose(head::control_piece(CONTROL_OFFSETS[0]));
            }
            self.cover(scope);
            let now = self.sealed_geometries();
            // The first mirror's geometry was used, and that mirror may have failed since.
            let first = before.first().zip(now.first());
            if first.is_none_or(|((_, used), (_, sealed))| used == sealed)
                && now.iter().all(|sealed| before.contains(sealed))
            {
                return;
            }
            before = now;
            (self.found.lost, self.found.raw_bytes) = (Vec::new(), None);
            for found in &mut self.found.mirrors {
                (found.patches, found.damaged) = (Patches::default(), Vec::new());
            }
        }
        for found in &mut self.found.mirrors {
            found
                .failure
                .get_or_insert_with(|| "the region is resized again and again".to_owned());
        }
    }

    fn cover(&mut self, scope: Scope<'_>) {
        let Some((geometry, map)) = self.control_blocks() else {
            return;
        };
        self.map = map;
        let formats = match scope {
            Scope::Behind(cursor) => return self.journal_behind(&geometry, cursor),
            Scope::RawPart(formats) => return self.raw_part(&geometry, formats, false),
            Scope::Everything(formats) | Scope::BeforeCopying(formats) => formats,
        };
        self.snapshots(&geometry);
        self.journal(&geometry);
        self.raw_part(&geometry, formats, matches!(scope, Scope::BeforeCopying(_)));
        // Zeroes in place of a lost piece would hide the loss.
        if self.found.lost.is_empty() {
            for place in self.in_sync() {
                self.complete_unreadable_blocks(place);
            }
        }
    }

    /// The mirrors in sync that can still be read.
    fn in_sync(&self) -> Vec<usize> {
        self.readable(true)
    }

    /// The other mirrors that can still be read.
    fn stale(&self) -> Vec<usize> {
        self.readable(false)
    }

    /// All mirrors that can still be read, those in sync first.
    fn all(&self) -> Vec<usize> {
        [self.in_sync(), self.stale()].concat()
    }

    fn readable(&self, in_sync: bool) -> Vec<usize> {
        let is = |place: &usize| self.mirrors[*place].in_sync == in_sync && !self.has_failed(*place);
        (0..self.mirrors.len()).filter(is).collect()
    }

    fn has_failed(&self, place: usize) -> bool {
        self.found.mirrors[place].failure.is_some()
    }

    /// Reads something of one mirror. `None` if it is damaged or unreadable, or if the source has
    /// failed. A source that has failed is not asked again.
    fn ask<T>(
        &mut self,
        place: usize,
        read: impl FnOnce(&mut S, &Patches) -> Result<T, ReadError<S::Error>>,
    ) -> Option<T> {
        if self.has_failed(place) {
            return None;
        }
        let found = &mut self.found.mirrors[place];
        match read(&mut self.mirrors[place].source, &found.patches) {
            Ok(answer) => return Some(answer),
            Err(ReadError::NotACheckpoint) => {}
            Err(ReadError::Source { source, .. }) if S::is_unreadable(&source) => {}
            Err(ReadError::Source { source, .. }) => found.failure = Some(source.to_string()),
            Err(error) => found.failure = Some(error.to_string()),
        }
        None
    }

    /// The bytes that a mirror holds at an address.
    fn read(&mut self, place: usize, address: u64, len: u64) -> Option<Vec<u8>> {
        let map = self.map.clone();
        self.ask(place, |source, _| read(&mut map.over(source), address, len))
    }

    fn read_at_offset(&mut self, place: usize, offset: u64, len: u64) -> Option<Vec<u8>> {
        self.ask(place, |source, _| read(source, offset, len))
    }

    /// The unseeded checksum of the bytes that a mirror holds.
    fn sum(&mut self, place: usize, offset: u64, len: u64) -> Option<u32> {
        let map = self.map.clone();
        self.ask(place, |source, _| {
            let source = &mut map.over(source);
            let mut sum = Checksum::unseeded();
            let summed = source.sum(offset, len, &mut sum);
            if !summed.map_err(|source| ReadError::Source { offset, len, source })? {
                sum.update(&read(source, offset, len)?);
            }
            Ok(sum.value())
        })
    }

    /// Records that a piece is damaged on one mirror, and the right bytes.
    fn patch(&mut self, place: usize, piece: Piece, bytes: &[u8]) {
        if !self.has_failed(place) {
            self.add_patch(place, piece.offset, bytes);
            self.found.mirrors[place].damaged.push(piece);
        }
    }

    fn add_patch(&mut self, place: usize, address: u64, bytes: &[u8]) {
        for (offset, part) in self.map.split(address, bytes.len()) {
            self.found.mirrors[place].patches.insert(offset, &bytes[part]);
        }
    }

    fn lose(&mut self, piece: Piece) {
        if !self.in_sync().is_empty() {
            self.found.lost.push(piece);
        }
    }

    /// A device can rewrite an unreadable block only as a whole. So this widens the patches to such
    /// blocks, with what is readable of them. The rest belongs to no piece, and becomes zeroes.
    fn complete_unreadable_blocks(&mut self, place: usize) {
        let patches = self.found.mirrors[place].patches.iter();
        let edges = patches.flat_map(|(offset, bytes)| [offset, offset + bytes.len() as u64]);
        let edges = edges.filter(|edge| *edge > SEALS_OFFSET && !edge.is_multiple_of(BLOCK_BYTES));
        let blocks: BTreeSet<u64> = edges.map(|edge| edge - edge % BLOCK_BYTES).collect();
        for start in blocks {
            let end = self.data_len.min(start + BLOCK_BYTES);
            if self.read_at_offset(place, start, end - start).is_some() {
                continue;
            }
            let mut block = Vec::new();
            for line in (start..end).step_by(index(LINE_BYTES)) {
                let len = LINE_BYTES.min(end - line);
                block.extend(
                    self.read_at_offset(place, line, len)
                        .unwrap_or_else(|| vec![0; index(len)]),
                );
            }
            if !self.has_failed(place) {
                let patches = &mut self.found.mirrors[place].patches;
                patches.apply(start, &mut block);
                patches.insert(start, &block);
            }
        }
    }
}

fn read<S: Source>(source: &mut S, offset: u64, len: u64) -> Result<Vec<u8>, ReadError<S::Error>> {
    let mut bytes = crate::source::zeroed(index(len))?;
    let read = source.read_at(offset, &mut bytes);
    read.map_err(|source| ReadError::Source { offset, len, source })?;
    Ok(bytes)
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("64 bits")
}
