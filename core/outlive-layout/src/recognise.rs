//! Tells from its bytes what a region holds, where the catalog does not say so.
//!
//! A region that was last opened at format level 1 has no declared [`Content`]. This is the
//! only place that guesses it. It needs to know only the formats of that release.

use crate::catalog::Content;
use crate::group::MANIFEST_MAGIC;
use crate::reader::Reader;
use crate::region::RegionId;
use crate::set::{SET_HEADER_BYTES, SetHeader, SetKind};
use crate::source::{ReadError, Source};

/// Bytes from the beginning of a snapshot that are enough to recognise all but a training run.
pub const SNAPSHOT_HEAD_BYTES: usize = 4 << 10;
/// How the list of a Lightning run's files begins.
pub const FILE_LIST: &[u8] = b"outlive.lightning 1\n";
/// A step of a training run may list shared tensors before its first keys.
const STEP_HEAD_BYTES: usize = 1 << 20;
/// A pair's first update is within so many bytes, after the marks of earlier owners.
const JOURNAL_HEAD_BYTES: u64 = 64 << 10;
const STEP_LABEL: &str = "step ";
const PART_LABELS: [&str; 2] = ["shard for coordinator ", "dcp shard "];
/// The times that a pair can have journalled: 2020 to 2200, in milliseconds since 1970.
const PLAUSIBLE_MS: std::ops::Range<u64> = 1_577_836_800_000..7_258_118_400_000;

/// What a region holds; `None` if it has neither a snapshot nor an update. It reads a bounded
/// number of bytes, and does not verify payloads.
///
/// # Errors
/// Those of the source, and of a damaged head.
pub fn region<S: Source>(
    reader: &mut Reader,
    source: &mut S,
    id: RegionId,
) -> Result<Option<Content>, ReadError<S::Error>> {
    let head = reader.head(source)?;
    let geometry = &head.control.geometry;
    let newest = reader.snapshots(source)?.into_iter().next();
    let source = &mut reader.map().over(source);
    if let Some((seal, annex)) = newest.as_ref().filter(|(seal, _)| seal.length > 0) {
        let most = if annex.label().starts_with(STEP_LABEL) {
            STEP_HEAD_BYTES
        } else {
            SNAPSHOT_HEAD_BYTES
        };
        let bytes = read(
            source,
            geometry.slot_offset(seal.slot),
            seal.length.min(most as u64),
        )?;
        return Ok(Some(match geometry.has_raw_part && bytes.starts_with(b"OLS") {
            true => Content::Directory,
            false => snapshot(&bytes, seal.length, annex.label()),
        }));
    }
    // The copy of a pair without a snapshot begins with an empty snapshot.
    let start = newest.as_ref().map_or(0, |(seal, _)| seal.journal_start);
    let len = geometry.ring_room(start).min(JOURNAL_HEAD_BYTES);
    let journal = read(source, geometry.journal_offset(start), len)?;
    let mut at = 0;
    while let Some(set) = journal.get(at..).filter(|set| set.len() >= SET_HEADER_BYTES) {
        let Ok(header) = SetHeader::decode_at(id, start + at as u64, set) else {
            return Ok((newest.is_some() || head.may_lack_snapshot()).then_some(Content::Checkpoints));
        };
        if header.kind == SetKind::Update {
            let is_pair = set[SET_HEADER_BYTES..]
                .get(..index(header.length))
                .is_some_and(is_pair_beginning);
            return Ok(Some(if is_pair {
                Content::Pair
            } else {
                Content::Checkpoints
            }));
        }
        at = at.saturating_add(index(header.stride).max(SET_HEADER_BYTES));
    }
    Ok(Some(Content::Checkpoints))
}

/// What a snapshot of `length` bytes that begins with `head` is, in a region without a raw part.
pub fn snapshot(head: &[u8], length: u64, label: &str) -> Content {
    let is_part = PART_LABELS.iter().any(|part| label.starts_with(part));
    if is_part || head.starts_with(&MANIFEST_MAGIC) || head.starts_with(FILE_LIST) {
        Content::Group
    } else if head.starts_with(b"OLHEAP") {
        Content::Heap
    } else if is_pair_snapshot(head, length) {
        Content::Pair
    } else if label.starts_with(STEP_LABEL) && is_step(head) {
        Content::TrainingRun
    } else {
        Content::Checkpoints
    }
}

/// Whether a pair's member has saved the snapshot of `length` bytes that begins with `head`. Every
/// field is checked, because many binary formats begin with a byte 1.
pub fn is_pair_snapshot(head: &[u8], length: u64) -> bool {
    let check = |mut rest: &[u8]| {
        let [at_ms, _generation, ended, beginnings] = varints(&mut rest)?;
        let mut is_sane = PLAUSIBLE_MS.contains(&at_ms) && ended <= 1;
        for _ in 0..beginnings {
            let [began_ms] = varints(&mut rest)?;
            is_sane &= (PLAUSIBLE_MS.start..=at_ms).contains(&began_ms);
        }
        let [max_sessions, max_replies, max_bytes, sessions] = varints(&mut rest)?;
        is_sane &= max_sessions.min(max_replies).min(max_bytes) > 0 && sessions <= max_sessions;
        if sessions == 0 {
            // Only the service's own state follows, up to the end of the snapshot.
            let [state_bytes] = varints(&mut rest)?;
            is_sane &= state_bytes.checked_add((head.len() - rest.len()) as u64) == Some(length);
        }
        Some(is_sane)
    };
    matches!(head, [1, fields @ ..] if check(fields) == Some(true))
}

/// Whether a member begins to serve with this update. Every pair's journal starts with one.
pub fn is_pair_beginning(update: &[u8]) -> bool {
    let [1 | 2, 0 | 4, fields @ ..] = update else {
        return false;
    };
    let mut rest = fields;
    matches!(varints::<5>(&mut rest), Some([at_ms, 1..=u64::MAX, _, _, _]) if PLAUSIBLE_MS.contains(&at_ms))
        && rest.is_empty()
}

/// Whether this begins a safetensors image whose state has the first keys of a run.
fn is_step(head: &[u8]) -> bool {
    let text = String::from_utf8_lossy(head.get(8..).unwrap_or_default()).replace([' ', '\\', '"'], "");
    let second_key = text
        .split_once("{d:[[step,")
        .and_then(|(_, rest)| rest.split_once("],["));
    text.starts_with("{__metadata__:") && second_key.is_some_and(|(_, key)| key.starts_with("pinned,"))
}

/// Takes numbers in LEB128.
fn varints<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
        let digits = bytes.split_off(..last + 1)?;
        *number = digits
            .iter()
            .rfold(0, |high, byte| (high << 7) | u64::from(byte & 0x7f));
    }
    Some(numbers)
}

fn read<S: Source>(source: &mut S, offset: u64, len: u64) -> Result<Vec<u8>, ReadError<S::Error>> {
    let mut bytes = vec![0; index(len)];
    source
        .read_at(offset, &mut bytes)
        .map_err(|source| ReadError::Source { offset, len, source })?;
    Ok(bytes)
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
