//! Follows the journal of one region, and stores it in segments.

use outlive::{Backup, Session};
use outlive_layout::{Cursor, Position, RegionId};

use super::now_ms;
use super::reach::Seen;
use crate::Result;
use crate::format::frame::Kind;
use crate::format::{Chain, Content, Doubt, Entry, Mark, NS_PER_MS, Part, Shape, Track};
use crate::source::{Batch, Begin, Follow, Followed, Kept, Look, Loss, Run};
use crate::store::index;
use crate::store::uploads::Uploads;

/// Runs that are remembered for snapshots which are not copied yet. A region keeps at most 64.
const MOST_RUNS: usize = 256;
/// A segment is stored early at this size. Each object costs a folder two flushes, for which a
/// program on the same disk waits.
const SEGMENT_BYTES: usize = 8 << 20;
/// Smaller shares would cost a busy region too many requests.
const MOST_SHARES: usize = 4;

pub(super) struct Tail {
    pub(super) track: Track,
    pub(super) look: Look,
    pub(super) shape: Shape,
    /// Whether the last read came to the journal's end.
    pub(super) is_at_end: bool,
    /// The stored journal is in doubt, so the next read ends the chain.
    pub(super) must_begin: bool,
    /// The times before and after each stretch of states that the region has given up.
    pub(super) losses: Vec<(u64, u64)>,
    /// What the last read has put in doubt about the time since the read before.
    pub(super) doubts: Vec<Doubt>,
    /// The unit of the read before still runs, although the last read may have used another mirror.
    pub(super) has_former_unit: bool,
    session: Session,
    pub(super) name: String,
    region: Option<Backup>,
    pub(super) looked_ms: u64,
    runs: Vec<Run>,
    /// The sets after the sequence `stored`, and what they take in a journal.
    segment: (Vec<u8>, u64),
    stored: u64,
}

/// Why a chain has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Break {
    OtherRegion,
    Overrun,
    Diverged,
}

impl Tail {
    pub(super) fn new(session: &Session, name: &str, track: Track) -> Self {
        Self {
            look: Look::default(),
            shape: Shape::default(),
            is_at_end: false,
            must_begin: false,
            losses: Vec::new(),
            doubts: Vec::new(),
            has_former_unit: false,
            session: session.clone(),
            name: format!("{name}{}", track.suffix),
            region: None,
            looked_ms: 0,
            runs: Vec::new(),
            segment: Default::default(),
            stored: track.last.sequence,
            track,
        }
    }

    pub(super) fn region(&mut self) -> Result<&mut Backup> {
        let region = self
            .region
            .take()
            .map_or_else(|| self.session.backup(&self.name), Ok)?;
        Ok(self.region.insert(region))
    }

    /// Reads one batch of sets. After a break, [flush](Self::flush) and [begin](Self::begin).
    /// `known_ms` is the time up to which this chain is read.
    pub(super) fn read(&mut self, known_ms: u64) -> Result<Option<Break>> {
        self.is_at_end = false;
        self.region.take_if(|region| region.has_lost_name());
        let was_open = self.region.is_some();
        let read =
            match self.read_once(known_ms) {
                // A handle stays with its region, and refuses an older medium.
                Err(crate::Error::Region(
                    outlive::Error::NoSuchRegion { .. } | outlive::Error::Older { .. },
                )) if was_open => {
                    self.region = None;
                    self.read_once(known_ms)
                }
                // An owner repairs damage with a snapshot. The sets before that are a gap.
                Err(crate::Error::Region(
                    outlive::Error::Corrupt { .. } | outlive::Error::Unreadable { .. },
                )) if self.has_snapshot_ahead() => Ok(Some(Break::Overrun)),
                read => read,
            };
        read.inspect_err(|_| self.region = None)
    }

    fn has_snapshot_ahead(&mut self) -> bool {
        let newest = self.region.as_mut().and_then(|it| it.newest_snapshot().ok()?);
        newest.is_some_and(|it| it.sequence > self.track.last.sequence)
    }

    fn read_once(&mut self, known_ms: u64) -> Result<Option<Break>> {
        let (position, last) = (Position::decode(&self.track.position), self.track.last);
        let known = self.track.chain.region;
        let region = self.region()?;
        let view = region.region();
        let Some(position) = position.ok().filter(|_| known == view.id.0) else {
            return Ok(Some(Break::OtherRegion));
        };
        let (at_ms, incarnation) = (now_ms(), region.incarnation());
        let is_same_unit = position.incarnation == incarnation;
        let (followed, look) = region.read_directly(Follow {
            cursor: &position.cursor,
            read: position.cursor.lineage_from(position.snapshot.0),
            last,
            is_same_unit,
            not_before_ms: if is_same_unit { known_ms + 1 } else { 0 },
        })?;
        if region.incarnation() != incarnation {
            // `is_same_unit` was wrong. The next read decides again.
            return Ok(None);
        }
        if !is_same_unit {
            region.await_units();
        }
        let has_former_unit = region.incarnations().any(|it| it == position.incarnation);
        self.has_former_unit = has_former_unit;
        self.doubts.extend((!is_same_unit).then_some(Doubt::Restart));
        let (known, newest) = (self.track.newest, look.newest());
        match followed {
            _ if newest != known && newest.sequence <= known.sequence => Ok(Some(Break::Diverged)),
            Followed::Diverged => Ok(Some(Break::Diverged)),
            Followed::Overrun => Ok(Some(Break::Overrun)),
            Followed::Sets(_) if self.must_begin => Ok(Some(Break::Overrun)),
            Followed::Sets(batch) => {
                self.note(batch.cursor.clone(), look, at_ms)?;
                self.add(*batch);
                Ok(None)
            }
        }
    }

    /// Begins another chain.
    pub(super) fn begin(&mut self, why: Break) -> Result<()> {
        let is_first = self.track.position.is_empty();
        let region = self.region()?;
        let (at_ms, view) = (now_ms(), region.region());
        let (cursor, last, look) = region.read_directly(Begin { is_early: is_first })?;
        let since_ms = match why {
            Break::OtherRegion if is_first => view.created_unix_ms.min(at_ms),
            Break::Overrun => self.track.chain.since_ms,
            // A region that was renamed does not say since when it has this name.
            Break::OtherRegion | Break::Diverged => at_ms,
        };
        self.track = Track {
            suffix: std::mem::take(&mut self.track.suffix),
            chain: Chain {
                region: view.id.0,
                random: fastrand::u64(..),
                since_ms,
            },
            last,
            start: last.sequence,
            ..Track::default()
        };
        (self.stored, self.runs, self.must_begin) = (last.sequence, Vec::new(), false);
        self.note(cursor, look, at_ms)
    }

    fn note(&mut self, cursor: Cursor, look: Look, at_ms: u64) -> Result<()> {
        let region = self.region()?;
        let (size, incarnation) = (region.region().size, region.incarnation());
        let position = Position {
            region: RegionId(self.track.chain.region),
            incarnation,
            snapshot: (look.epoch_at(&cursor), 0),
            cursor,
        };
        (self.track.position, self.track.newest) = (position.encode().into(), look.newest());
        (self.shape, self.look, self.looked_ms) = (look.shape(size), look, at_ms);
        Ok(())
    }

    fn add(&mut self, batch: Batch) {
        self.doubts.extend(batch.is_misdated.then_some(Doubt::Clock));
        for Loss { before, takeover } in batch.losses {
            let saved = self.look.kept.iter().map(Kept::mark);
            let saved = saved.filter(|mark| mark.sequence < takeover.sequence);
            let before_ms = saved.map(Mark::time_ms).fold(before.time_ms(), u64::max);
            self.losses
                .push((before_ms, takeover.time_ms().min(self.looked_ms)));
        }
        self.runs.drain(..self.runs.len().saturating_sub(MOST_RUNS));
        batch.runs.into_iter().for_each(|run| run.add_to(&mut self.runs));
        self.segment.0.extend(batch.segment);
        self.segment.1 += batch.bytes;
        self.track.bytes += batch.bytes;
        self.track.began = self.track.began.or(batch.began);
        (self.track.last, self.is_at_end) = (batch.last, batch.is_at_end);
    }

    /// Whether the region was restored with its site, has replaced the region `before` in a resize,
    /// or has a copy of its snapshot `saved`. Copies keep the times of their originals.
    pub(super) fn has_inherited(&mut self, before: [u8; 16], saved: Mark) -> Result<bool> {
        let has_copy = self
            .look
            .kept
            .iter()
            .any(|kept| kept.mark().time_ns == saved.time_ms() * NS_PER_MS);
        let region = self.region()?;
        Ok(has_copy
            || region.region().purpose.restore_mark != 0
            || region.predecessors()?.iter().any(|it| it.region.0 == before))
    }

    /// Whether the region was read at all.
    pub(super) fn has_looked(&self) -> bool {
        self.looked_ms > 0
    }

    pub(super) fn has_unstored(&self) -> bool {
        self.track.last.sequence > self.stored
    }

    /// The `tails` of a name share the memory for a segment, and so do some of the `names`.
    pub(super) fn is_full(&self, tails: usize, names: usize) -> bool {
        self.segment.0.len() >= SEGMENT_BYTES / tails / names.clamp(1, MOST_SHARES)
    }

    /// Stores the sets that were read as a segment.
    pub(super) fn flush(&mut self, uploads: &mut Uploads) -> Result<()> {
        if !self.has_unstored() {
            return Ok(());
        }
        let (segment, bytes) = std::mem::take(&mut self.segment);
        let entry = Entry {
            object: uploads.add(vec![(Kind::Segment, segment)])?,
            level: 0,
            first: self.stored + 1,
            last: self.track.last.sequence,
            bytes,
        };
        self.stored = entry.last;
        index::push(&mut self.track.journal, entry, uploads)
    }

    /// Tells a part of this chain what was read. Its journal is complete only after a flush.
    pub(super) fn advance(&self, part: &mut Part, content: Content) {
        if part.chain != self.track.chain || !self.has_looked() {
            return;
        }
        let seen = Seen {
            runs: &self.runs,
            last: self.track.last,
            newest: self.track.newest,
            at_ms: self.looked_ms,
            is_at_end: self.is_at_end,
        };
        part.advance(content, &seen);
        part.shape = self.shape;
        part.journal.clone_from(&self.track.journal);
        if self.track.newest == part.base() {
            for snapshot in &mut part.snapshots {
                snapshot.is_pinned = self
                    .look
                    .kept
                    .iter()
                    .any(|kept| kept.mark() == snapshot.mark && kept.is_pinned);
            }
        }
    }

    /// Forgets the segments before a new base.
    pub(super) fn rebase(&mut self, part: &Part) {
        if part.chain == self.track.chain {
            let start = part.base().sequence;
            self.track.journal.retain(|entry| entry.last > start);
            (self.track.start, self.track.bytes) = (start, 0);
        }
    }
}
