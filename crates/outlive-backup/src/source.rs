//! Reads a region in bounded pieces: its seals, its sets, and the bytes of its snapshots.

use bytes::Bytes;
use outlive::Backup;
use outlive::layers::{DirectRead, Lineage};
use outlive::writing::RawRegion;
use outlive_directory::continued_from;
use outlive_layout::lineage::Records;
use outlive_layout::recognise::is_pair_beginning;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{Annex, Cursor, Fresh, Geometry, ReadError, Reader, Seal, SetHeader, SetKind, Source};

use crate::format::layer::{STRIPE_BYTES, Sums, sum};
use crate::format::{Content, Mark, NS_PER_MS, Set, Shape, frame};
use crate::places::Places;
use crate::{Result, index_of, now_ms};

/// Bytes of the journal in one read.
const BATCH_BYTES: u64 = 2 << 20;
/// Chunks that lie this close together are read at once: a round trip costs more than the rest.
const NEAR_BYTES: usize = 64 << 10;
/// A set's time may contradict the backup's clock, or the set before it, by this much.
const STAMP_SLACK_MS: u64 = 1000;

type Read<T, S> = std::result::Result<T, ReadError<<S as Source>::Error>>;

/// A snapshot in its slot.
#[derive(Clone)]
pub(crate) struct Kept {
    sealed: (Seal, Annex),
    pub(crate) is_pinned: bool,
    /// Set once it was [read ahead](Self::read_ahead).
    payload: Option<Bytes>,
}

/// What a region's head says.
#[derive(Default)]
pub(crate) struct Look {
    /// Oldest first.
    pub(crate) kept: Vec<Kept>,
    geometry: Option<Geometry>,
    records: Records,
    /// The generation and sequence that the owner has announced as committed.
    committed: Option<(u64, u64)>,
}

/// Sets between which nothing has replaced the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) first: u64,
    pub(crate) last: Mark,
}

/// A takeover that has skipped sequences: it has given up sets that may have been committed.
pub(crate) struct Loss {
    /// The journal's last set before it.
    pub(crate) before: Mark,
    pub(crate) takeover: Mark,
}

/// The sets of one read.
pub(crate) struct Batch {
    pub(crate) segment: Vec<u8>,
    /// What they take in a journal.
    pub(crate) bytes: u64,
    pub(crate) runs: Vec<Run>,
    pub(crate) losses: Vec<Loss>,
    /// What the first update suggests.
    pub(crate) began: Option<Content>,
    pub(crate) cursor: Cursor,
    pub(crate) last: Mark,
    pub(crate) is_at_end: bool,
    /// Whether a set has a time at which it cannot have been committed.
    pub(crate) is_misdated: bool,
    not_before_ms: u64,
}

pub(crate) enum Followed {
    Sets(Box<Batch>),
    /// The next sets were overwritten.
    Overrun,
    /// The region has lost sets that were read.
    Diverged,
}

/// Finds where to begin in the journal: behind the newest snapshot, or as early as possible.
pub(crate) struct Begin {
    pub(crate) is_early: bool,
}

/// Reads the sets behind a cursor, and then the head. So a snapshot that the look lacks was not
/// committed when the sets were read.
pub(crate) struct Follow<'a> {
    pub(crate) cursor: &'a Cursor,
    pub(crate) last: Mark,
    /// The lineage up to the cursor.
    pub(crate) read: Lineage,
    /// Whether the cursor is from this incarnation of the unit.
    pub(crate) is_same_unit: bool,
    /// When the region is known to have had none of these sets, or 0.
    pub(crate) not_before_ms: u64,
}

struct Payload<'a>(&'a Kept, u64, &'a mut [u8]);

impl Kept {
    pub(crate) fn mark(&self) -> Mark {
        let Seal {
            generation,
            sequence,
            time_ns,
            ..
        } = self.sealed.0;
        Mark {
            generation,
            sequence,
            time_ns,
            ..Mark::default()
        }
    }

    pub(crate) fn label(&self) -> &str {
        self.sealed.1.label()
    }

    pub(crate) fn length(&self) -> u64 {
        self.sealed.0.length
    }

    pub(crate) fn stripes(&self) -> usize {
        index_of(self.length()).div_ceil(STRIPE_BYTES)
    }

    /// Takes the payload into memory, where later reads find it. `None` if it was overwritten.
    pub(crate) fn read_ahead(&mut self, region: &mut Backup) -> Result<Option<&[u8]>> {
        self.payload = self.read(region, 0, usize::MAX)?.map(Bytes::from);
        Ok(self.payload.as_deref())
    }

    /// Up to `most` verified bytes of the payload. `None` if the snapshot was overwritten.
    pub(crate) fn read(&self, region: &mut Backup, offset: usize, most: usize) -> Result<Option<Vec<u8>>> {
        let length = most.min(index_of(self.length()) - offset);
        if let Some(payload) = &self.payload {
            return Ok(Some(payload[offset..][..length].to_vec()));
        }
        let mut bytes = vec![0; length];
        if bytes.is_empty() {
            return Ok(Some(bytes));
        }
        match region.read_directly(Payload(self, offset as u64, &mut bytes)) {
            Ok(()) => Ok(Some(bytes)),
            Err(outlive::Error::NoSuchSet { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl Look {
    fn read<S: Source>(reader: &mut Reader, source: &mut S) -> Read<Self, S> {
        // Fails if a seal was lost. An older snapshot must not stand in for it.
        reader.newest_seal(source)?;
        let (sealed, pinned) = reader.snapshots_and_pins(source)?;
        let kept = sealed.into_iter().rev().map(|sealed| Kept {
            is_pinned: pinned.contains(&sealed.0.sequence),
            payload: None,
            sealed,
        });
        Ok(Self {
            kept: kept.collect(),
            geometry: Some(reader.geometry().clone()),
            records: reader.records(),
            committed: reader.committed(),
        })
    }

    /// The lineage of the announced commits. `None` at level *placed*, where a power cut may
    /// rightly take them.
    pub(crate) fn commits(&self) -> Option<Lineage> {
        let lineage = self.records.lineage(self.committed?);
        let writer = self.records.of(lineage.last()?.generation)?;
        writer.is_persistent().then_some(lineage)
    }

    /// The id of the epoch that a cursor is in, or 0.
    pub(crate) fn epoch_at(&self, cursor: &Cursor) -> u64 {
        cursor
            .epoch_in(&self.records.lineage(cursor.order()))
            .unwrap_or(0)
    }

    pub(crate) fn newest(&self) -> Mark {
        self.kept.last().map(Kept::mark).unwrap_or_default()
    }

    pub(crate) fn shape(&self, region_bytes: u64) -> Shape {
        self.geometry
            .as_ref()
            .map_or_else(Shape::default, |geometry| Shape {
                slots: geometry.slots,
                keep_for_s: geometry.keep_for_s,
                max_snapshot: geometry.max_snapshot,
                journal_bytes: geometry.ring_len,
                raw_bytes: geometry
                    .raw_part()
                    .map_or(0, |start| region_bytes.saturating_sub(start)),
            })
    }
}

impl DirectRead for Begin {
    /// The cursor, the set before it, and the head.
    type Found = (Cursor, Mark, Look);

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<Self::Found, S> {
        let is_early = self.is_early && !reader.geometry().has_raw_part;
        let oldest = is_early.then(|| reader.oldest_cursor(source)).transpose()?;
        let look = Look::read(reader, source)?;
        let behind = |kept: Option<&Kept>| Cursor::behind(kept.map(|kept| &kept.sealed.0));
        let mut starts = std::iter::once(None).chain(look.kept.iter().map(Some));
        let start = starts
            .find(|start| Some(behind(*start)) == oldest)
            .unwrap_or(look.kept.last());
        Ok((behind(start), start.map(Kept::mark).unwrap_or_default(), look))
    }
}

impl DirectRead for Follow<'_> {
    type Found = (Followed, Look);

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<Self::Found, S> {
        let has_gone_back = !self.is_same_unit
            && reader
                .lineage_for(source, &self.read)?
                .relate(&self.read)
                .is_missing();
        // The last set's time also decides for owners that have recorded no epoch.
        let followed = match reader.time_before(source, self.cursor)? {
            _ if has_gone_back => Followed::Diverged,
            Some(time_ns) if time_ns == self.last.time_ns => self.sets(reader, source)?,
            // A newer snapshot frees the last set's space, which may be all that was overwritten.
            None if Look::read(reader, source)?.newest().sequence > self.last.sequence => {
                match self.is_same_unit {
                    true => self.sets(reader, source)?,
                    false => Followed::Overrun,
                }
            }
            _ => Followed::Diverged,
        };
        Ok((followed, Look::read(reader, source)?))
    }
}

impl Follow<'_> {
    fn sets<S: Source>(&self, reader: &mut Reader, source: &mut S) -> Read<Followed, S> {
        let mut cursor = self.cursor.clone();
        let mut batch = Box::new(Batch::new(cursor.clone(), self.last, self.not_before_ms));
        let add = |header: &SetHeader, payload: &[u8]| batch.add(header, payload);
        Ok(
            match reader.follow_some(source, &mut cursor, BATCH_BYTES, |_| true, add)? {
                Fresh::Sets { more, .. } => {
                    (batch.cursor, batch.is_at_end) = (cursor, !more);
                    Followed::Sets(batch)
                }
                Fresh::Overrun { .. } => Followed::Overrun,
                Fresh::Diverged { .. } => Followed::Diverged,
            },
        )
    }
}

impl Batch {
    fn new(cursor: Cursor, last: Mark, not_before_ms: u64) -> Self {
        Self {
            segment: Vec::new(),
            bytes: 0,
            runs: Vec::new(),
            losses: Vec::new(),
            began: None,
            cursor,
            last,
            is_at_end: false,
            is_misdated: false,
            not_before_ms,
        }
    }

    fn add(&mut self, header: &SetHeader, payload: &[u8]) {
        let SetHeader {
            generation,
            sequence,
            time_ns,
            kind,
            ..
        } = *header;
        let is_own_update = match kind {
            // Copies date their sets in whole milliseconds.
            SetKind::Update => time_ns % NS_PER_MS != 0,
            SetKind::Wrap => self.last.is_own_update && self.last.generation == generation,
            _ => false,
        };
        // A directory's new owner may begin a snapshot before its first update. That update shows
        // whether it had just what the journal leads to, so that the snapshot replaces nothing.
        let Mark {
            continues,
            sequence: before,
            ..
        } = self.last;
        let joins =
            continues > 0 && is_own_update && continued_from(payload).is_some_and(|had| had <= continues);
        let continues = if kind == SetKind::Takeover {
            header.continues
        } else {
            0
        };
        let last = self.last;
        self.last = Mark {
            generation,
            sequence,
            time_ns,
            is_own_update,
            continues,
        };
        // Only the first mark of an owner counts: a wrap before its takeover takes a sequence, too.
        let is_first = header.predecessor != generation && last.generation != generation;
        if is_first && sequence > header.continues + 1 {
            self.losses.push(Loss {
                before: last,
                takeover: self.last,
            });
        }
        Run {
            first: if joins { before + 1 } else { sequence },
            last: self.last,
        }
        .add_to(&mut self.runs);
        let time_ms = self.commit_ms(last);
        let update = match kind {
            SetKind::Update => Some(payload),
            SetKind::Clear => None,
            _ => return,
        };
        if self.began.is_none() {
            self.began = update.map(|first| {
                if is_pair_beginning(first) {
                    Content::Pair
                } else {
                    Content::Sets
                }
            });
        }
        let set = Set {
            sequence,
            time_ms,
            update,
        };
        self.bytes += journal_bytes(&set);
        frame::append(&mut self.segment, &set);
    }

    /// When the last set was committed: at its owner's time, unless the reads disprove that. A
    /// restore ends at the first later set, so one wrong time would hide the right ones behind it.
    fn commit_ms(&mut self, before: Mark) -> u64 {
        let stamp_ms = self.last.time_ms();
        // Copies keep the times of their originals.
        if self.last.time_ns.is_multiple_of(NS_PER_MS) {
            return stamp_ms;
        }
        let possible_ms = stamp_ms.max(self.not_before_ms).min(now_ms());
        let is_disproved = stamp_ms.abs_diff(possible_ms) > STAMP_SLACK_MS;
        self.is_misdated |= is_disproved || stamp_ms + STAMP_SLACK_MS < before.time_ms();
        if is_disproved { possible_ms } else { stamp_ms }
    }
}

impl Run {
    pub(crate) fn add_to(self, runs: &mut Vec<Self>) {
        match runs.last_mut() {
            Some(before) if before.last.sequence + 1 == self.first => before.last = self.last,
            _ => runs.push(self),
        }
    }
}

impl DirectRead for Payload<'_> {
    type Found = ();

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<(), S> {
        reader.read_ranges(source, &self.0.sealed, &mut [(self.1, self.2)])
    }
}

/// What a set takes in a region's journal.
pub(crate) fn journal_bytes(set: &Set<'_>) -> u64 {
    (SET_HEADER_BYTES + set.update.map_or(0, <[u8]>::len)).next_multiple_of(8) as u64
}

/// Reads the chunks of a directory's snapshot. Later snapshots use their places again.
pub(crate) struct Chunks {
    raw: RawRegion,
    /// Whether every chunk so far was still there.
    pub(crate) is_whole: bool,
}

impl Chunks {
    /// Call this after the snapshot was seen: a connection does not reach later growth.
    pub(crate) fn open(region: &mut Backup) -> Result<Self> {
        Ok(Self {
            raw: region.raw_part()?,
            is_whole: true,
        })
    }

    /// Returns those of a stripe's `wanted` chunks that verify, and their bytes.
    pub(crate) fn read(&mut self, places: &Places, stripe: usize, wanted: &Sums) -> Result<(Sums, Vec<u8>)> {
        let size = places.chunk_bytes;
        let (mut found, mut bytes) = (Sums::new(), Vec::new());
        for run in wanted.chunk_by(|a, b| usize::from(b.0 - a.0 - 1) * size <= NEAR_BYTES) {
            let start = found.len() * size;
            let position = |block: u16| start + usize::from(block - run[0].0) * size;
            bytes.resize(position(run[run.len() - 1].0) + size, 0);
            match self
                .raw
                .read(places.offset(stripe, run[0].0), &mut bytes[start..])
            {
                // Chunks that the device cannot read do not verify.
                Ok(()) | Err(outlive::Error::Unreadable { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            for &(block, expected) in run {
                let at = position(block);
                let (chunk, verifies) = (&mut bytes[at..at + size], |chunk: &[u8]| sum(chunk) == expected);
                // Once the snapshot is known to be outdated, other mirrors cannot help.
                if verifies(chunk)
                    || self.is_whole
                        && self
                            .raw
                            .read_verified(places.offset(stripe, block), chunk, verifies)?
                {
                    bytes.copy_within(at..at + size, found.len() * size);
                    found.push((block, expected));
                } else {
                    self.is_whole = false;
                }
            }
        }
        bytes.truncate(found.len() * size);
        Ok((found, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_gets_a_time_between_the_reads_around_it() {
        let (now, hour) = (now_ms(), 3_600_000);
        let mark = |ms: u64| Mark {
            time_ns: ms * NS_PER_MS + 1,
            ..Mark::default()
        };
        let dated = |before_ms, stamp_ms| {
            let mut batch = Batch::new(Cursor::behind(None), mark(stamp_ms), now - hour);
            (batch.commit_ms(mark(before_ms)), batch.is_misdated)
        };
        assert_eq!(dated(0, now - 9), (now - 9, false));
        assert_eq!(dated(0, now - 2 * hour), (now - hour, true));
        assert_eq!(dated(now, now - hour / 2), (now - hour / 2, true));
        let (ahead_ms, is_misdated) = dated(0, now + hour);
        assert!(is_misdated && (now..=now_ms()).contains(&ahead_ms));
    }
}
