//! Verified sets that wait to be printed or copied. Memory grows neither with their size nor with
//! their number.

use std::io::{self, Read, Write};
use std::ops::Range;

use outlive::reading::SnapshotInfo;
use outlive::{Error, Result, Set, SetKind};

use crate::output::Output;
use crate::scratch::{Scratch, buffer, index};

/// A header has the kind's position in this list, and then the other numbers of an [`Item`].
const KINDS: [SetKind; 3] = [SetKind::Snapshot, SetKind::Update, SetKind::Clear];
const HEADER_BYTES: u64 = 40;
/// Bytes of a stream that are handled at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// A set without its payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) kind: SetKind,
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
    pub(crate) unix_ms: u64,
    pub(crate) bytes: u64,
}

pub(crate) struct Stash<'a> {
    /// A header and a payload for each set.
    scratch: Scratch,
    keeps: &'a dyn Fn(&Item) -> bool,
    /// Sets that a later snapshot has made obsolete, or that the caller has already.
    hidden: Vec<Range<u64>>,
}

/// The payload of one set in a stash.
pub(crate) struct Payload<'a> {
    scratch: &'a mut Scratch,
    start: u64,
}

impl Item {
    /// Whether one may be a copy of the other. A copy has other numbers.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        (self.kind, self.unix_ms, self.bytes) == (other.kind, other.unix_ms, other.bytes)
    }
}

impl From<&Set> for Item {
    fn from(set: &Set) -> Self {
        Self {
            kind: set.kind,
            generation: set.generation,
            sequence: set.sequence,
            unix_ms: set.unix_ms,
            bytes: set.bytes.len() as u64,
        }
    }
}

impl From<&SnapshotInfo> for Item {
    fn from(snapshot: &SnapshotInfo) -> Self {
        Self {
            kind: SetKind::Snapshot,
            generation: snapshot.generation,
            sequence: snapshot.sequence,
            unix_ms: snapshot.unix_ms,
            bytes: snapshot.bytes,
        }
    }
}

impl<'a> Stash<'a> {
    /// It takes only the sets that `keeps` accepts.
    pub(crate) fn new(output: Output, keeps: &'a dyn Fn(&Item) -> bool) -> Self {
        Self {
            scratch: Scratch::new(output),
            keeps,
            hidden: Vec::new(),
        }
    }

    /// The offset of the next set.
    pub(crate) fn end(&self) -> u64 {
        self.scratch.len()
    }

    /// Adds a set, with its payload or the first piece of that.
    pub(crate) fn push(&mut self, item: &Item, payload: &[u8]) -> Result<()> {
        let kind = KINDS
            .iter()
            .position(|kind| *kind == item.kind)
            .expect("readers return no takeover marks");
        let header = [
            kind as u64,
            item.generation,
            item.sequence,
            item.unix_ms,
            item.bytes,
        ];
        self.extend(item, header.map(u64::to_le_bytes).as_flattened())?;
        self.extend(item, payload)
    }

    /// Adds a set whose payload is a stream.
    pub(super) fn push_from(&mut self, item: &Item, payload: &mut dyn Read) -> Result<()> {
        self.push(item, &[])?;
        let mut piece = buffer(item.bytes.min(PIECE_BYTES)).map_err(failed)?;
        for offset in (0..item.bytes).step_by(index(PIECE_BYTES)) {
            piece.truncate(index(item.bytes - offset));
            payload.read_exact(&mut piece).map_err(failed)?;
            self.extend(item, &piece)?;
        }
        Ok(())
    }

    /// Adds the next piece of the payload of `item`, the set that was pushed last.
    fn extend(&mut self, item: &Item, piece: &[u8]) -> Result<()> {
        match (self.keeps)(item) {
            true => self.scratch.write_all(piece).map_err(failed),
            false => Ok(()),
        }
    }

    /// Drops the sets from this offset on.
    pub(crate) fn truncate(&mut self, offset: u64) -> Result<()> {
        self.hidden.retain(|range| range.start < offset);
        self.scratch.truncate(offset).map_err(failed)
    }

    /// Hides the sets between two offsets that come after this sequence.
    pub(super) fn hide_after(&mut self, sequence: u64, mut range: Range<u64>) -> Result<()> {
        while !range.is_empty() {
            let item = self.item_at(range.start)?;
            if item.sequence > sequence {
                self.hidden.push(range);
                break;
            }
            range.start += HEADER_BYTES + item.bytes;
        }
        Ok(())
    }

    /// Hides the sets before this offset, and no others.
    pub(crate) fn hide_before(&mut self, offset: u64) {
        self.hidden.clear();
        self.hidden.push(0..offset);
    }

    /// The end of the set at `offset`, if it [is like](Item::is_like) this one and has its payload.
    pub(crate) fn end_of_same(
        &mut self,
        offset: u64,
        item: &Item,
        payload: &mut dyn Read,
    ) -> Result<Option<u64>> {
        if offset == self.end() || !self.item_at(offset)?.is_like(item) {
            return Ok(None);
        }
        let (start, mut piece) = (offset + HEADER_BYTES, Vec::new());
        let mut own = Payload {
            scratch: &mut self.scratch,
            start,
        };
        for at in (0..item.bytes).step_by(index(PIECE_BYTES)) {
            let own = own.piece(at..item.bytes.min(at + PIECE_BYTES))?;
            piece.resize(own.len(), 0);
            payload.read_exact(&mut piece).map_err(failed)?;
            if piece != own {
                return Ok(None);
            }
        }
        Ok(Some(start + item.bytes))
    }

    /// Visits the sets in order.
    pub(crate) fn each<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Item, Payload<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let mut at = 0;
        while at < self.end() {
            let (item, start) = (self.item_at(at)?, at + HEADER_BYTES);
            if !self.hidden.iter().any(|range| range.contains(&at)) {
                let scratch = &mut self.scratch;
                visit(item, Payload { scratch, start })?;
            }
            at = start + item.bytes;
        }
        Ok(())
    }

    fn item_at(&mut self, offset: u64) -> Result<Item> {
        let mut header = [[0; 8]; 5];
        self.scratch
            .read(offset, header.as_flattened_mut())
            .map_err(failed)?;
        let [_, generation, sequence, unix_ms, bytes] = header.map(u64::from_le_bytes);
        let kind = KINDS[usize::from(header[0][0])];
        Ok(Item {
            kind,
            generation,
            sequence,
            unix_ms,
            bytes,
        })
    }
}

impl Payload<'_> {
    pub(crate) fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<()> {
        self.scratch.read(self.start + offset, into).map_err(failed)
    }

    pub(crate) fn piece(&mut self, range: Range<u64>) -> Result<Vec<u8>> {
        let mut bytes = buffer(range.end - range.start).map_err(failed)?;
        self.read(range.start, &mut bytes).map(|()| bytes)
    }
}

/// The failure of a [`Scratch`] or a [`buffer`].
pub(crate) fn failed(error: io::Error) -> Error {
    let reason = match error.kind() {
        io::ErrorKind::OutOfMemory => "there is no memory for the sets that were read".to_owned(),
        _ => format!("cannot read a temporary file back: {error}; name another folder in TMPDIR"),
    };
    Error::Limit { reason }
}
