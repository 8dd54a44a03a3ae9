//! Surveys the journal: one walk, which takes each set from any mirror that has it intact.

use super::{Piece, PieceKind, Surveyor};
use crate::bounds::FOLLOW_CHUNK_BYTES;
use crate::finding::HeaderFault;
use crate::head::Head;
use crate::journal::{Journal, JournalPosition};
use crate::reader::{MAX_ATTEMPTS, start_of};
use crate::recovery::names_this_place;
use crate::set::SET_HEADER_BYTES;
use crate::{Cursor, Geometry, ReadError, Reader, SetHeader, Source};

/// A set that some mirrors in sync lack.
struct Gap {
    header: SetHeader,
    /// Header and payload.
    bytes: Vec<u8>,
    lacking: Vec<usize>,
}

/// A walk over all mirrors.
struct Walk<'a> {
    geometry: &'a Geometry,
    /// One for each mirror.
    journals: Vec<Journal>,
    /// Highest sequence known to be committed.
    floor: u64,
    /// The newest generation that the heads name.
    generation: u64,
    gaps: Vec<Gap>,
}

/// Why each mirror in sync has no set at a position.
type Faults = Vec<(usize, HeaderFault)>;

impl Reader {
    /// Whether a set was begun at `cursor` and is not whole. Without a floor that names it, only
    /// another mirror can tell a damaged set from a torn one.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn ends_torn<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
    ) -> Result<bool, ReadError<S::Error>> {
        let fault = self.journal().step(source, &cursor.place)?.err();
        let is_begun =
            |fault| names_this_place(&fault, &cursor.place) || matches!(fault, HeaderFault::Payload { .. });
        Ok(fault.is_some_and(is_begun))
    }
}

impl<S: Source> Surveyor<'_, S> {
    /// Surveys the journal behind the newest snapshot, and then the older sets that it still holds.
    pub(super) fn journal(&mut self, geometry: &Geometry) {
        let mut walk = self.begin_walk(geometry);
        for _ in 0..MAX_ATTEMPTS {
            let starts = walk.learn(&self.heads());
            let newest = starts[starts.len() - 1];
            let (end, faults) = self.walk(&mut walk, newest, newest.logical + geometry.ring_len);
            if self.heads().iter().any(|(_, head)| head.covers(end.logical)) {
                // The writer has overtaken the walk, and may have overwritten what it found.
                walk.gaps.clear();
                continue;
            }
            let is_cut = walk.floor > end.sequence || faults.iter().all(|(_, fault)| fault.is_unreadable());
            if is_cut && !faults.is_empty() {
                self.lose(set_piece(geometry, end.logical, end.sequence + 1));
                break;
            }
            self.patch_unreadable_end(geometry, &end, &faults);
            let mut reached = end.logical.saturating_sub(geometry.ring_len);
            for start in starts {
                if (reached..newest.logical).contains(&start.logical) {
                    reached = self.walk(&mut walk, start, newest.logical).0.logical;
                }
            }
            // An older set that the writer has overwritten meanwhile is not damage.
            if !walk.gaps.is_empty() {
                let (end, _) = self.walk(&mut walk, end, end.logical + geometry.ring_len);
                walk.gaps
                    .retain(|gap| gap.header.logical + geometry.ring_len >= end.logical);
            }
            break;
        }
        self.fill_gaps(&walk);
    }

    /// Surveys only the sets behind a cursor.
    pub(super) fn journal_behind(&mut self, geometry: &Geometry, cursor: &Cursor) {
        let mut walk = self.begin_walk(geometry);
        walk.learn(&self.heads());
        self.walk(&mut walk, cursor.place, cursor.logical() + geometry.ring_len);
        self.fill_gaps(&walk);
    }

    fn begin_walk<'a>(&self, geometry: &'a Geometry) -> Walk<'a> {
        let journal = |_| {
            Journal::new(
                self.region,
                geometry.clone(),
                self.map.clone(),
                FOLLOW_CHUNK_BYTES,
            )
        };
        Walk {
            geometry,
            journals: self.mirrors.iter().map(journal).collect(),
            floor: 0,
            generation: 0,
            gaps: Vec::new(),
        }
    }

    /// Walks from `place` until no mirror has the next set, at most to the logical offset `until`.
    /// Returns the end, and what the mirrors in sync hold there.
    ///
    /// A stale mirror may have sets that were never acknowledged, and that a later owner has
    /// replaced. So its sets count only once the mirrors in sync confirm one of them or a later
    /// one.
    fn walk(
        &mut self,
        walk: &mut Walk<'_>,
        mut place: JournalPosition,
        until: u64,
    ) -> (JournalPosition, Faults) {
        walk.journals.iter_mut().for_each(restart);
        let in_sync = self.in_sync();
        let mut end = (place, Faults::new());
        let mut unconfirmed = Vec::new();
        while place.logical < until {
            let (mut whole, mut faults) = (Vec::new(), Faults::new());
            for mirror in &in_sync {
                match self.step(walk, *mirror, &place) {
                    Some(Ok(header)) => whole.push((*mirror, header)),
                    Some(Err(fault)) => faults.push((*mirror, fault)),
                    None => {}
                }
            }
            // While a takeover set is in flight, one mirror may still hold the set that it
            // replaces.
            let newest = whole
                .into_iter()
                .rev()
                .max_by_key(|(_, header)| header.generation);
            let is_in_sync = newest.is_some();
            let found = newest.or_else(|| {
                let mut stale = self.stale().into_iter();
                stale.find_map(|mirror| Some((mirror, self.step(walk, mirror, &place)?.ok()?)))
            });
            if !is_in_sync && unconfirmed.is_empty() {
                end.1.clone_from(&faults);
            }
            let Some((source, header)) = found else { break };
            let is_confirmed = is_in_sync || walk.confirms(&header, &faults);
            let gap = self.gap(walk, &place, (source, &header), &faults);
            unconfirmed.extend(gap);
            place.pass(&header);
            if is_confirmed {
                walk.floor = walk.floor.max(header.floor);
                walk.gaps.append(&mut unconfirmed);
                end = (place, Faults::new());
            }
        }
        end
    }

    /// The set that `source` has just shown at `place`, if other mirrors lack it.
    fn gap(
        &mut self,
        walk: &mut Walk<'_>,
        place: &JournalPosition,
        (source, header): (usize, &SetHeader),
        faults: &Faults,
    ) -> Option<Gap> {
        // The buffer of another mirror may have been read before the set was written.
        let lacks = |mirror: &usize| {
            restart(&mut walk.journals[*mirror]);
            self.step(walk, *mirror, place)
                .is_some_and(|found| found.is_err())
        };
        let lacking: Vec<_> = faults.iter().map(|(mirror, _)| *mirror).filter(lacks).collect();
        if lacking.is_empty() {
            return None;
        }
        let journal = &walk.journals[source];
        let bytes = [&journal.buffered_header(place)?[..], journal.payload(header)].concat();
        Some(Gap {
            header: header.clone(),
            bytes,
            lacking,
        })
    }

    fn step(
        &mut self,
        walk: &mut Walk<'_>,
        mirror: usize,
        place: &JournalPosition,
    ) -> Option<Result<SetHeader, HeaderFault>> {
        self.ask(mirror, |source, _| walk.journals[mirror].step(source, place))
    }

    /// An unreadable range at the journal's end might hide a set. Another mirror in sync shows that
    /// it does not.
    fn patch_unreadable_end(&mut self, geometry: &Geometry, end: &JournalPosition, faults: &Faults) {
        let piece = set_piece(geometry, end.logical, end.sequence + 1);
        for (mirror, _) in faults.iter().filter(|(_, fault)| fault.is_unreadable()) {
            self.patch(*mirror, piece, &[0; SET_HEADER_BYTES]);
        }
    }

    fn fill_gaps(&mut self, walk: &Walk<'_>) {
        for Gap {
            header,
            bytes,
            lacking,
        } in &walk.gaps
        {
            let piece = set_piece(walk.geometry, header.logical, header.sequence);
            for mirror in lacking {
                if header.sequence <= walk.floor {
                    self.patch(*mirror, piece, bytes);
                } else {
                    self.add_patch(*mirror, piece.offset, bytes);
                }
            }
        }
    }
}

impl Walk<'_> {
    /// Takes floor and generation from the heads. Returns the journal's beginning and the start
    /// behind each snapshot, oldest first.
    fn learn(&mut self, heads: &[(usize, Head)]) -> Vec<JournalPosition> {
        let mut seals = Vec::new();
        for (_, head) in heads {
            self.floor = self.floor.max(head.best_floor());
            self.generation = self.generation.max(head.generation());
            seals.extend(head.snapshots());
        }
        seals.sort_by_key(|seal| seal.order());
        seals.dedup();
        let seals = std::iter::once(None).chain(seals.into_iter().map(Some));
        seals.map(start_of).collect()
    }

    /// Whether the mirrors in sync confirm a set that only a stale mirror has intact: they hold its
    /// header, or its owner has recorded it as committed. An owner writes one set to each position.
    fn confirms(&self, header: &SetHeader, faults: &Faults) -> bool {
        let names = |(_, fault): &(usize, HeaderFault)| match fault {
            HeaderFault::Payload {
                generation, sequence, ..
            }
            | HeaderFault::UnreadablePayload {
                generation, sequence, ..
            } => (*generation, *sequence) == (header.generation, header.sequence),
            _ => false,
        };
        faults.iter().any(names) || header.generation == self.generation && header.sequence <= self.floor
    }
}

/// Drops a journal's buffer. Its next read is small, because this may happen for each of many sets.
fn restart(journal: &mut Journal) {
    journal.forget();
    journal.set_chunk(FOLLOW_CHUNK_BYTES);
}

fn set_piece(geometry: &Geometry, logical: u64, sequence: u64) -> Piece {
    Piece {
        kind: PieceKind::Set,
        offset: geometry.journal_offset(logical),
        sequence,
    }
}
