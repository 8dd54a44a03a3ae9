//! Recovery of a region whose writer is fenced: what is there, what was torn, and where the next
//! writer continues.

mod salvage;

use salvage::Salvage;

pub use crate::bounds::NEAR_SCAN_BYTES;
use crate::bounds::{FOLLOW_CHUNK_BYTES, VERIFY_STEP_BYTES};
use crate::finding::{Finding, HeaderFault};
use crate::head::Head;
use crate::heartbeat::FLOOR_OFFSET;
use crate::journal::JournalPosition;
use crate::lineage::Records;
use crate::reader::{MAX_ATTEMPTS, corrupt_finding, refuse_newer, start_of};
use crate::renewal::renewals;
use crate::set::SET_HEADER_BYTES;
use crate::slots::{SlotCheck, SlotState};
use crate::source::{BEFORE_LOOKING_AGAIN, LOOKS_AT_UNREADABLE};
use crate::{Cursor, Geometry, ReadError, Reader, RegionWrite, Seal, Set, Source, bugs};

/// Usual distance between a backup's cursor and the journal's end.
const UNREAD_BYTES: u64 = 4 * FOLLOW_CHUNK_BYTES;
/// First piece of the journal: the unread sets and the scan behind them.
const RECOVERY_PIECE_BYTES: u64 = UNREAD_BYTES + NEAR_SCAN_BYTES;
/// First read of a backup that takes over, before it checks whether the rest is zeroes. Usually the
/// rest is not: it holds sets of an earlier lap.
const TAKEOVER_READ_BYTES: u64 = 64 << 10;

/// Start of a recovery.
#[derive(Clone, Copy, Debug)]
pub enum Start<'a> {
    /// Start at the newest snapshot.
    Everything,
    /// Start behind the sets that a backup has already read. Valid only if the unit is still in the
    /// incarnation in which they were read. A unit that lost power may have lost sets before the
    /// cursor, and a journal that continued behind such a gap would be unreadable. After a change
    /// of incarnation [check them](Reader::finish_recheck), or read everything:
    /// [`Again`](Self::Again).
    Cursor(&'a Cursor),
    /// Start at the newest snapshot, and check whether the sets that a backup has read up to this
    /// cursor still exist.
    Again(&'a Cursor),
}

/// Options for a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryOptions {
    /// Whether the operator accepts data loss, so that recovery continues past damage. The findings
    /// name what is lost.
    pub accept_loss: bool,
    /// Whether to scan the whole ring behind the journal's end.
    pub scan_whole: bool,
}

/// Content of a region, with everything that the next writer and the takeover certificate need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// State from which the next writer continues.
    pub point: ResumePoint,
    /// The newest snapshot; `None` if there is none, if it was cleared, or if the recovery
    /// continued from a cursor.
    pub snapshot: Option<Set>,
    /// The updates after it (or after the cursor), in order.
    pub updates: Vec<Set>,
    /// Sequence of the last clear mark that was passed. All data from before it is discarded.
    pub cleared: Option<u64>,
    /// Set if the recovery started at a cursor whose journal space may have been reused:
    /// `(from, to)` in sequences. Everything was then read, beginning with the snapshot.
    pub overrun: Option<(u64, u64)>,
    /// Whether everything was read although the recovery started at a cursor, as with
    /// [`Start::Again`]. This happens if the device fails at the place where the journal continues,
    /// because then the sets before it must be checked, too.
    pub again: bool,
    /// Whether the walk passed the backup's cursor ([`Start::Again`]), so that the sets that it has
    /// read are part of this recovery.
    pub passed: bool,
    /// Sequence of the last valid set, from which the next generation continues.
    pub last_sequence: u64,
    /// Number of torn sets at the end: 0 or 1, because everything behind a torn set is void.
    pub torn_sets: u64,
    /// Number of valid sets behind the torn one. They were never acknowledged, and are void.
    pub void_sets: u64,
    /// Faults that were found.
    pub findings: Vec<Finding>,
    /// Writes to commit before the next writer's first set, in the order of
    /// [`settling`](Self::settling). They renew a damaged or outdated control block copy, and
    /// rewrite the parts of the head that the device cannot read. After an accepted loss they also
    /// invalidate the seals of damaged snapshots. If the device fails in the journal, they also
    /// rewrite the unreadable free space.
    pub repairs: Vec<RegionWrite>,
    /// The records of the region's lineage.
    pub records: Records,
    /// Generation and sequence of the last valid set, which may be a snapshot.
    pub end: (u64, u64),
    /// Position from which a reader can follow.
    pub cursor: Cursor,
}

/// One step to make the recovered data safe to build on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settling<'a> {
    /// Make everything placed persistent, at the region's level, and wait for it.
    Persist,
    /// Write these bytes at this offset.
    Write(u64, &'a [u8]),
}

/// State from which the next writer continues. Plain data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumePoint {
    /// The region's geometry.
    pub geometry: Geometry,
    /// Index of the control block copy that holds it.
    pub newest_control_copy: usize,
    /// Logical journal offset of the next set.
    pub head: u64,
    /// Logical journal offset before which space may be reused.
    pub tail: u64,
    /// Highest generation found anywhere in the region.
    pub generation: u64,
    /// Sequence of the last valid set.
    pub last_sequence: u64,
    /// Sequence of the next set, above every sequence found, including those of void sets.
    pub next_sequence: u64,
    /// Highest sequence known to be committed.
    pub floor: u64,
    /// Sequence of the newest snapshot that the floor record names as verified, or 0.
    pub recorded_snapshot: u64,
    /// State of each slot.
    pub slots: Vec<SlotState>,
}

impl ResumePoint {
    /// Whether the newest snapshot's seal may only be placed. The floor record names a snapshot
    /// only when it is as durable as the medium allows.
    pub fn has_unrecorded_snapshot(&self) -> bool {
        let seals = self.slots.iter().filter_map(|slot| slot.seal.as_ref());
        let newest = seals.max_by_key(|seal| seal.order());
        newest.is_some_and(|seal| seal.sequence > self.recorded_snapshot)
    }

    /// Whether the next writer's first set may overwrite journal space that would be needed if the
    /// newest snapshot were lost.
    fn reuses_space(&self) -> bool {
        // The set, a wrap before it, and a stride that leaves no gap at the ring's end.
        const MOST_BYTES: u64 = 3 * SET_HEADER_BYTES as u64;
        let mut seals: Vec<_> = self.slots.iter().filter_map(|slot| slot.seal.as_ref()).collect();
        seals.sort_unstable_by_key(|seal| seal.order());
        let previous = seals.into_iter().nth_back(1);
        self.has_unrecorded_snapshot()
            && self.head.saturating_sub(start_of(previous).logical) + MOST_BYTES > self.geometry.ring_len
    }
}

impl Recovery {
    /// Steps to carry out before the next writer's first set. The recovered data may only be
    /// placed, not persistent. Usually the commit of that first set makes it persistent as well. It
    /// must be persistent earlier in two cases:
    ///
    /// - A repair depends on it. Otherwise a power failure could leave both a control block copy
    ///   and its repair torn.
    /// - Journal space is reused because of it. Otherwise a power failure could take the newest
    ///   snapshot after the journal behind the older one was overwritten.
    pub fn settling(&self) -> impl Iterator<Item = Settling<'_>> {
        let first = !self.repairs.is_empty() || self.point.reuses_space();
        let writes = self
            .repairs
            .iter()
            .map(|(offset, bytes)| Settling::Write(*offset, bytes));
        let again = (!self.repairs.is_empty()).then_some(Settling::Persist);
        let first = first.then_some(Settling::Persist);
        first.into_iter().chain(writes).chain(again)
    }

    /// Payload bytes of the recovered snapshot and updates.
    pub fn bytes(&self) -> u64 {
        self.snapshot
            .iter()
            .chain(&self.updates)
            .map(|set| set.length)
            .sum()
    }
}

impl Reader {
    /// Recovers the region's content from `start` on. The previous writer must be fenced.
    ///
    /// The newest snapshot is read and verified, except from a [cursor](Start::Cursor) behind it.
    /// That cursor may have [verified](Self::verify_step) it. Otherwise a snapshot of more than a
    /// mebibyte is left to the [next writer](crate::Writer::unverified), so that the time of a
    /// takeover does not grow with the state.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] at damage, unless the options accept loss; [`ReadError::Busy`] if a
    /// writer is still active; errors of the source.
    pub fn recover<S: Source>(
        &mut self,
        source: &mut S,
        start: Start<'_>,
        options: &RecoveryOptions,
    ) -> Result<Recovery, ReadError<S::Error>> {
        for _ in 0..MAX_ATTEMPTS {
            let head = self.head_looked_at(source)?;
            let recovery = self.recover_from(source, &head, start, options)?;
            let unreadable = |finding: &Finding| match finding {
                Finding::Unreadable { offset, len } => Some((*offset, *len)),
                _ => None,
            };
            // Repairs overwrite pieces that were unreadable when they were judged. Check that they
            // still are: if the device can read them again, their content counts.
            let judged: Vec<_> = recovery.findings.iter().filter_map(unreadable).collect();
            let still =
                head.unreadable.is_empty() || self.head_looked_at(source)?.unreadable == head.unreadable;
            if still && judged == head.unreadable {
                return Ok(recovery);
            }
        }
        Err(ReadError::Busy {
            attempts: MAX_ATTEMPTS,
        })
    }

    /// What [`recover`](Self::recover) reads first from this cursor, as offsets and lengths: the
    /// head and the journal behind the cursor; and the range that follows, which may hold only
    /// zeroes. Usually that is all. A source can fetch it in one round trip.
    pub fn first_reads(&self, cursor: &Cursor) -> ([(u64, u64); 2], (u64, u64)) {
        let geometry = self.geometry();
        let JournalPosition { logical, begin, .. } = cursor.place;
        let locate = |logical| {
            self.map()
                .locate(geometry.journal_offset(logical), geometry.ring_room(logical))
        };
        let (from, room) = locate(logical);
        let piece = RECOVERY_PIECE_BYTES.min(room);
        let first = TAKEOVER_READ_BYTES.min(piece);
        // With the last set, for `has_reached`, if that one is small and not at the ring's end.
        let last = logical - begin;
        let last = if last <= FOLLOW_CHUNK_BYTES && locate(begin).0 + last == from {
            last
        } else {
            0
        };
        let reads = [(0, geometry.head_len()), (from - last, last + first)];
        (reads, (from + first, piece - first))
    }

    fn recover_from<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
        start: Start<'_>,
        options: &RecoveryOptions,
    ) -> Result<Recovery, ReadError<S::Error>> {
        let newest = head.newest_snapshot().cloned();
        let mut salvage = Salvage::new(head, options);
        let mut place = match (start, newest) {
            (Start::Cursor(cursor), newest) if !behind(newest.as_ref(), cursor) => {
                self.verify_newest(source, cursor, &mut salvage)?;
                cursor.place
            }
            (start, newest) => {
                if let (Start::Cursor(cursor), Some(seal)) = (start, &newest) {
                    salvage.overrun = Some((cursor.sequence(), seal.sequence));
                }
                let (seal, payload) = self.load_newest(source, &mut salvage)?;
                let place = start_of(seal.as_ref());
                salvage.snapshot = seal.map(|seal| seal.into_set(payload));
                place
            }
        };
        let tail = salvage.tail().min(place.logical);
        let seen = match start {
            Start::Again(cursor) => Some(cursor.place),
            Start::Everything | Start::Cursor(_) => None,
        };
        salvage.passed = seen.is_some_and(|seen| place.is_snapshot_at(&seen));
        self.journal().forget();
        // Usually one read is enough: it covers a few sets and the scan behind them.
        self.journal().set_chunk(RECOVERY_PIECE_BYTES);
        if let Start::Cursor(_) = start {
            self.journal().begin_with(TAKEOVER_READ_BYTES);
        }
        let mut looks = 1;
        let fault = loop {
            match self.journal().step(source, &place)? {
                Err(fault) if fault.is_unreadable() && looks < LOOKS_AT_UNREADABLE => {
                    looks += 1;
                    source.pause(BEFORE_LOOKING_AGAIN);
                    self.journal().forget();
                }
                Ok(header) => {
                    looks = 1;
                    let is_kept = self.recovers_updates();
                    salvage.take(&header, is_kept.then(|| self.journal().payload(&header)));
                    place.pass(&header);
                    salvage.passed |= seen.is_some_and(|seen| place.is_behind_set_of(&seen));
                }
                Err(fault) => break fault,
            }
        };
        let unreadable = fault.is_unreadable();
        if unreadable && let (Start::Cursor(cursor), None) = (start, salvage.overrun) {
            // The device may have lost more than the next set: sets that the backup has already
            // read may be damaged, too.
            let again = self.recover_from(source, head, Start::Again(cursor), options)?;
            return Ok(Recovery { again: true, ..again });
        }
        self.judge_end(source, &place, fault, &mut salvage)?;
        if unreadable {
            salvage.renewals = renewals(source, self.journal(), &place, tail)?;
        }
        Ok(salvage.finish(self, &place, tail))
    }

    /// Reads the newest snapshot for the next writer, and records which slots verify.
    fn load_newest<S: Source>(
        &mut self,
        source: &mut S,
        salvage: &mut Salvage,
    ) -> Result<Loaded, ReadError<S::Error>> {
        for _ in 0..MAX_ATTEMPTS {
            let Some((seal, payload, findings)) =
                self.newest_snapshot(source, salvage.options.accept_loss)?
            else {
                continue;
            };
            salvage.findings = findings;
            for slot in &mut salvage.slots {
                let failed = |finding: &Finding| matches!(finding, Finding::SnapshotCorrupt { slot: bad, .. } if *bad == slot.slot);
                if salvage.findings.iter().any(failed) {
                    slot.check = SlotCheck::Failed;
                }
                if seal.as_ref().is_some_and(|seal| Some(seal) == slot.seal.as_ref()) {
                    slot.check = SlotCheck::Verified;
                }
            }
            return Ok((seal, payload));
        }
        Err(ReadError::Busy {
            attempts: MAX_ATTEMPTS,
        })
    }

    /// Verifies the newest snapshot if necessary. A backup that starts at its cursor does not need
    /// the data. The next writer may reuse the journal before this snapshot, because the previous
    /// one compared the payload before it wrote the seal. But it overwrites no other slot until it
    /// knows that the snapshot is still valid.
    fn verify_newest<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
        salvage: &mut Salvage,
    ) -> Result<(), ReadError<S::Error>> {
        let head = &salvage.head;
        let missing = head.unreadable_seal().is_some() || head.lost_snapshot().is_some();
        let must_read = missing || bugs::is_made("takeover-reads-snapshot");
        // A caller that accepts loss or scans everything wants to know all damage now.
        let is_thorough = salvage.options != RecoveryOptions::default();
        let may_wait = |seal: &Seal| {
            let is_damaged = cursor.damaged_snapshot == Some(seal.order());
            seal.length > VERIFY_STEP_BYTES.into() && !is_damaged && !is_thorough
        };
        let newest = salvage
            .slots
            .iter_mut()
            .filter(|slot| slot.seal.is_some())
            .max_by_key(|slot| slot.order());
        match newest {
            Some(slot) if !must_read && cursor.snapshot == Some(slot.order()) => {
                slot.check = SlotCheck::Verified;
            }
            Some(slot) if !must_read && slot.seal.as_ref().is_some_and(may_wait) => {
                salvage.unverified.clone_from(&slot.seal);
            }
            None if !missing => {}
            Some(_) | None => {
                self.load_newest(source, salvage)?;
            }
        }
        Ok(())
    }

    /// Decides whether the fault at which the walk ended is a torn set, corruption or simply the
    /// journal's end. No writer is active.
    fn judge_end<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
        fault: HeaderFault,
        salvage: &mut Salvage,
    ) -> Result<(), ReadError<S::Error>> {
        let begun = names_this_place(&fault, place) || matches!(fault, HeaderFault::Payload { .. });
        // A crash never makes bytes unreadable, so the set there may have been acknowledged.
        let unreadable = fault.is_unreadable();
        let unusable = unreadable || matches!(fault, HeaderFault::Version(_) | HeaderFault::Shape(_));
        // A crash does not make the floor record unreadable, either. Without the record, a torn set
        // looks the same as a damaged one.
        let blind = salvage.head.is_unreadable(FLOOR_OFFSET);
        let whole = salvage.options.scan_whole || begun || unusable || blind;
        let window = if whole { u64::MAX } else { NEAR_SCAN_BYTES };
        let beyond = self.journal().scan(source, place, window)?;
        salvage.floor = salvage.floor.max(beyond.floor);
        let offset = self.journal().offset(place.logical);
        let untold = (blind || beyond.given_up) && (begun || beyond.sets > 0);
        if salvage.floor > place.sequence || unusable || untold {
            refuse_newer(&fault)?;
            let finding = corrupt_finding(self.journal(), place, salvage.floor, fault);
            if !salvage.options.accept_loss {
                return Err(ReadError::Corrupt { finding });
            }
            salvage.findings.push(finding);
        } else if begun || beyond.sets > 0 {
            salvage.torn_sets = 1;
            salvage.findings.push(Finding::Torn {
                offset,
                logical: place.logical,
                after: place.sequence,
                fault,
            });
        } else if let HeaderFault::OtherLap {
            generation, sequence, ..
        } = fault
        {
            salvage.findings.push(Finding::Stale {
                offset,
                generation,
                sequence,
            });
        } else if let HeaderFault::Void { generation, sequence } = fault {
            salvage.findings.push(Finding::Void {
                offset,
                generation,
                sequence,
            });
        }
        salvage.beyond(beyond);
        Ok(())
    }
}

/// A snapshot's seal, if there is one, and its payload.
type Loaded = (Option<Seal>, Vec<u8>);

/// Whether the journal space at the cursor may have been reused.
fn behind(newest: Option<&Seal>, cursor: &Cursor) -> bool {
    newest.is_some_and(|seal| seal.journal_start > cursor.logical())
}

/// Whether a damaged header was meant for this place. Two of its three numbers must match, so that
/// damage to one field does not hide the set, and a set of an earlier lap does not match.
pub(crate) fn names_this_place(fault: &HeaderFault, place: &JournalPosition) -> bool {
    let HeaderFault::Checksum {
        sequence,
        generation,
        logical,
    } = *fault
    else {
        return false;
    };
    let agreeing = [
        sequence > place.sequence,
        generation >= place.generation,
        logical == place.logical,
    ];
    agreeing.into_iter().filter(|agrees| *agrees).count() >= 2
}
