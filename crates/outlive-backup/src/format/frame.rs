//! The frame around everything that is stored: magic, version, checksum and compression.

use bytes::Bytes;
use outlive_layout::checksum::Checksum;
use outlive_loops::blocks;
use serde::{Deserialize, Serialize};

use super::{Id, Set};
use crate::{Error, Result, index_of};

const MAGIC: &[u8; 8] = b"OutlvBAK";
/// The kinds of format 1 still have version 1.
const VERSION: u16 = 2;
pub(crate) const HEADER_BYTES: usize = 24;
/// Where the bytes begin that the checksum covers.
const SUMMED_FROM: usize = 12;
/// LZ4 expands by less than this, so a wrong length cannot take much memory.
const MOST_EXPANSION: usize = 256;

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Head = 1,
    Entries = 2,
    Span = 3,
    Image = 4,
    Segment = 5,
    /// Never compressed, so that a reader knows its length.
    Sums = 6,
    Blocks = 7,
    Commit = 8,
    Pack = 9,
    Description = 10,
    Number = 11,
    /// Any other object, [encrypted](super::cipher).
    Encrypted = 64,
    Envelope = 65,
}

pub(crate) fn seal(id: Id, kind: Kind, plain: &[u8]) -> Bytes {
    let mut frame = vec![0; HEADER_BYTES + blocks::max_compressed_bytes(plain.len())];
    let packed = match kind {
        Kind::Sums => None,
        _ => blocks::compress(plain, &mut frame[HEADER_BYTES..]),
    };
    let packed = packed.filter(|length| *length < plain.len());
    frame.truncate(HEADER_BYTES + packed.unwrap_or(0));
    if packed.is_none() {
        frame.extend_from_slice(plain);
    }
    with_header(id, kind, frame, plain.len())
}

/// Makes an uncompressed frame of bytes that begin with room for the header.
pub(super) fn around(id: Id, kind: Kind, frame: Vec<u8>) -> Bytes {
    let plain_bytes = frame.len() - HEADER_BYTES;
    with_header(id, kind, frame, plain_bytes)
}

fn with_header(id: Id, kind: Kind, mut frame: Vec<u8>, plain_bytes: usize) -> Bytes {
    let is_packed = frame.len() < HEADER_BYTES + plain_bytes;
    frame[..8].copy_from_slice(MAGIC);
    let version = if kind as u8 <= Kind::Blocks as u8 {
        1
    } else {
        VERSION
    };
    frame[12..14].copy_from_slice(&version.to_le_bytes());
    (frame[14], frame[15]) = (kind as u8, is_packed.into());
    frame[16..HEADER_BYTES].copy_from_slice(&(plain_bytes as u64).to_le_bytes());
    set_checksum(id, &mut frame);
    frame.into()
}

/// Verifies the checksums of an object of any kind.
pub(crate) fn check(id: Id, object: &[u8]) -> Result<()> {
    let sums = object
        .first_chunk::<HEADER_BYTES>()
        .filter(|header| header[14] == Kind::Sums as u8);
    let end = sums.map(|header| plain_bytes(header).saturating_add(HEADER_BYTES));
    match end.and_then(|end| object.split_at_checked(end)) {
        Some((sums, blocks)) => verified(id, sums).and(verified(id, blocks)).map(drop),
        None => verified(id, object).map(drop),
    }
}

/// Whether a frame says that it is of this kind.
pub(super) fn holds(frame: &[u8], kind: Kind) -> bool {
    frame.get(14) == Some(&(kind as u8))
}

/// Whether a whole object is intact, and encrypted.
pub(crate) fn is_encrypted(id: Id, object: &[u8]) -> bool {
    holds(object, Kind::Encrypted) && verified(id, object).is_ok()
}

fn plain_bytes(header: &[u8; HEADER_BYTES]) -> usize {
    index_of(header.last_chunk().copied().map_or(0, u64::from_le_bytes))
}

fn verified(id: Id, frame: &[u8]) -> Result<(&[u8; HEADER_BYTES], &[u8])> {
    let Some((header, body)) = frame.split_first_chunk::<HEADER_BYTES>() else {
        return Err(damaged(id, "is cut short"));
    };
    if !header.starts_with(MAGIC) || header[8..SUMMED_FROM] != checksum(id, frame) {
        return Err(damaged(id, "does not match its checksum"));
    }
    Ok((header, body))
}

/// Verifies a frame, and returns what it holds.
pub(crate) fn open(id: Id, kind: Kind, frame: &Bytes) -> Result<Bytes> {
    let (header, body) = verified(id, frame)?;
    let version = u16::from_le_bytes([header[12], header[13]]);
    if version > VERSION {
        return Err(Error::Version(version));
    }
    let length = plain_bytes(header);
    let plain = match header[15] {
        _ if header[14] != kind as u8 => None,
        0 => Some(frame.slice(HEADER_BYTES..)),
        1 if length / MOST_EXPANSION <= body.len() => blocks::decompress(body, length).map(Bytes::from),
        _ => None,
    };
    plain
        .filter(|plain| plain.len() == length)
        .ok_or_else(|| undecodable(id))
}

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    append(&mut bytes, record);
    bytes
}

pub(crate) fn append(bytes: &mut Vec<u8>, record: &impl Serialize) {
    postcard::to_io(record, bytes).expect("memory takes every record");
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(id: Id, plain: &'a [u8]) -> Result<T> {
    postcard::from_bytes(plain).map_err(|_| undecodable(id))
}

pub(crate) fn sets(id: Id, mut segment: &[u8]) -> Result<Vec<Set<'_>>> {
    let mut sets = Vec::new();
    while !segment.is_empty() {
        let (set, rest) = postcard::take_from_bytes(segment).map_err(|_| undecodable(id))?;
        sets.push(set);
        segment = rest;
    }
    Ok(sets)
}

pub(crate) fn damaged(id: Id, how: &str) -> Error {
    Error::Damaged(format!("{id} {how}"))
}

pub(crate) fn undecodable(id: Id) -> Error {
    damaged(id, "cannot be decoded")
}

pub(super) fn set_checksum(id: Id, frame: &mut [u8]) {
    let sum = checksum(id, frame);
    frame[8..SUMMED_FROM].copy_from_slice(&sum);
}

/// Covers the object's id, so that an intact object under another name does not verify.
fn checksum(id: Id, frame: &[u8]) -> [u8; 4] {
    let seeded = Checksum::unseeded()
        .with(&id.epoch.to_le_bytes())
        .with(&id.number.to_le_bytes());
    seeded.with(&frame[SUMMED_FROM..]).value().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Id = Id { epoch: 1, number: 2 };

    #[test]
    fn every_flip_cut_and_move_is_damage() {
        for plain in [&b"short"[..], &[7; 500]] {
            let frame = seal(ID, Kind::Segment, plain);
            assert_eq!(open(ID, Kind::Segment, &frame).unwrap(), plain);
            let is_damaged =
                |id, frame: Bytes| matches!(open(id, Kind::Segment, &frame), Err(Error::Damaged(_)));
            for at in 0..frame.len() {
                let mut flipped = frame.to_vec();
                flipped[at] ^= 1;
                assert!(is_damaged(ID, flipped.into()) && is_damaged(ID, frame.slice(..at)));
            }
            assert!(is_damaged(Id::of_head(2), frame));
        }
    }

    #[test]
    fn a_head_may_end_behind_its_tracks() {
        let head: crate::format::Head = decode(ID, b"\x01a\x07\x01\0\0\0\0").unwrap();
        assert!(head.writer == 7 && head.lost.is_empty() && head.checked.damaged.is_empty());
    }

    #[test]
    fn a_later_version_is_no_damage() {
        let mut frame = seal(ID, Kind::Head, b"").to_vec();
        frame[12] = 3;
        set_checksum(ID, &mut frame);
        assert!(matches!(
            open(ID, Kind::Head, &frame.into()),
            Err(Error::Version(3))
        ));
    }
}
