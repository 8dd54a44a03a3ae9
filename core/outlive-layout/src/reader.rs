//! The reading side of a checkpoint region. A writer may be active at the same time.
//!
//! The writer never waits for readers, so a reader may see a set half written or being overwritten.
//! If something does not verify, the reader fetches the region's head again, looks a second time,
//! and only then decides: the journal's end (for now), overrun by the writer, another history, or
//! corrupt. Retries are bounded.

mod batched;
mod gathered;
mod history;
mod lost;
mod progress;
mod quiet;
mod ranges;
mod recheck;
mod scrub;
mod skimming;
mod snapshots;
mod streaming;
mod verifying;
mod walk;

use gathered::Gathered;
pub use progress::Progress;
use quiet::Quiet;
pub use quiet::{Scope, Sign};
pub use scrub::{SCRUB_CHUNK_BYTES, Scrubbed};
use snapshots::Payloads;
use walk::{Origin, Stop};

use crate::bounds::NEAR_SCAN_BYTES;
pub use crate::bounds::{FOLLOW_CHUNK_BYTES, READ_CHUNK_BYTES};
use crate::finding::{Finding, HeaderFault};
use crate::head::Head;
use crate::journal::{Journal, JournalPosition};
use crate::set::SetKind;
use crate::{ExtentMap, Geometry, ReadError, RegionId, Seal, Set, SetHeader, SnapshotCheck, Source};

/// One call of [`Reader::follow`] returns after about this many bytes, so that a backup that is far
/// behind can apply and free them before it reads on.
pub const FOLLOW_BATCH_BYTES: u64 = 64 << 20;
/// Most retries in a row after the region changed during a read. Each retry means that a snapshot
/// was verified or a slot was overwritten during one read. A region that reaches this limit is too
/// small for its load.
pub const MAX_ATTEMPTS: u32 = 16;

/// Reads one region. Keeps the geometry and a buffer between calls, so only one thread can use it
/// at a time.
#[derive(Debug)]
pub struct Reader {
    region: RegionId,
    data_len: u64,
    journal: Journal,
    /// Where the journal of the newest snapshot began, at the last read of the head.
    newest: JournalPosition,
    /// That snapshot's seal.
    newest_seal: Option<Seal>,
    /// See [`pinned`](Self::pinned).
    pinned: Vec<u64>,
    /// The head as it was last read. Its lineage is decoded only when that is needed.
    head_bytes: Vec<u8>,
    /// The progress of [`verify_step`](Self::verify_step).
    check: Option<SnapshotCheck>,
    quiet: Option<Quiet>,
    /// For `quiet`: the header at its place and the floor record, then the control blocks and the
    /// seals. Their memory is reused.
    signs: Vec<Sign>,
    /// What the last [`follow`](Self::follow) found. Under a steady load the next one finds as
    /// much.
    followed_bytes: u64,
    /// See [`set_skimming`](Self::set_skimming).
    skims: bool,
    payloads: Payloads,
}

/// A reader's position: it has seen every set up to here. A plain value that the caller keeps and
/// passes back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(crate) place: JournalPosition,
    /// Generation and sequence of the newest snapshot that the reader has verified.
    pub(crate) snapshot: Option<(u64, u64)>,
    /// The same for the newest one that did not verify.
    pub(crate) damaged_snapshot: Option<(u64, u64)>,
    /// See [`recheck_in`](Self::recheck_in).
    recheck: Option<Box<recheck::Recheck>>,
}

/// Which state of a region to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum View {
    /// The current state: everything after the last clear mark.
    #[default]
    Current,
    /// The state before a clear: the newest snapshot and its updates up to the first clear mark
    /// after it.
    Cleared,
}

/// Options for reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// Which state to read.
    pub view: View,
    /// Accept data loss. If a committed snapshot or set is damaged, return what comes before it (an
    /// older snapshot, or the updates up to the damage) and report the loss in the findings,
    /// instead of failing.
    pub accept_loss: bool,
}

/// Result of reading a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The snapshot; `None` if there is none or it was cleared.
    pub snapshot: Option<Set>,
    /// The updates after the snapshot, in order.
    pub updates: Vec<Set>,
    /// Sequence of the last clear mark that was passed; with [`View::Cleared`], of the first one.
    pub cleared: Option<u64>,
    /// Faults that were found.
    pub findings: Vec<Finding>,
    /// Position from which [`Reader::follow`] continues.
    pub cursor: Cursor,
}

/// All stored sets, ordered by generation and sequence, without payloads and including takeover and
/// clear marks; and the findings.
pub type Log = (Vec<Set>, Vec<Finding>);

/// Result of following from a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fresh {
    /// The new sets, in order: updates, and the takeover and clear marks between them. A clear mark
    /// discards everything before it. The cursor has moved behind them.
    Sets {
        /// The sets.
        sets: Vec<Set>,
        /// Whether to call again immediately: the batch reached its size limit, or a fault or an
        /// overrun follows.
        more: bool,
    },
    /// The primary saved a snapshot and reused the journal space at the cursor. The cursor has not
    /// moved. Read everything, and continue from there.
    Overrun {
        /// Last sequence that the reader saw.
        from: u64,
        /// Sequence of the snapshot that covers the gap.
        to: u64,
    },
    /// The reader has seen sets that the region no longer contains: they were not persistent when
    /// the unit lost power, and a later primary continued without them. The cursor has not moved.
    Diverged {
        /// Last sequence that the reader saw.
        from: u64,
        /// Last sequence that reader and region have in common, as far as the region can tell.
        common: u64,
        /// The generation that continued.
        generation: u64,
    },
}

impl Reader {
    /// Opens a region of `data_len` bytes for reading.
    ///
    /// # Errors
    /// [`ReadError::NotACheckpoint`]; errors of the source.
    pub fn open<S: Source>(
        source: &mut S,
        region: RegionId,
        data_len: u64,
    ) -> Result<Self, ReadError<S::Error>> {
        let (head, head_bytes) = Head::with_bytes(source, region, data_len)?;
        let pinned = head.pinned(region, &head_bytes);
        let newest = start_of(head.newest_snapshot());
        let newest_seal = head.newest_snapshot().cloned();
        let map = ExtentMap::decode(region, data_len, &head_bytes);
        let journal = Journal::new(region, head.control.geometry, map, NEAR_SCAN_BYTES);
        Ok(Self {
            region,
            data_len,
            journal,
            newest,
            newest_seal,
            pinned,
            head_bytes,
            check: None,
            quiet: None,
            signs: Vec::new(),
            followed_bytes: 0,
            skims: false,
            payloads: Payloads::Read,
        })
    }

    /// For a caller that does not need the state: snapshots are verified where they are, if the
    /// source can do that. Their payload is then empty. A [recovery](Self::recover) keeps no
    /// updates either, so its memory does not grow with the journal.
    #[must_use]
    pub fn without_payloads(self) -> Self {
        Self {
            payloads: Payloads::Summed,
            ..self
        }
    }

    /// Whether a recovery keeps the updates that it has verified.
    pub(crate) fn recovers_updates(&self) -> bool {
        !matches!(self.payloads, Payloads::Summed)
    }

    /// The geometry at the last read of the head.
    pub fn geometry(&self) -> &Geometry {
        self.journal.geometry()
    }

    /// The map for that geometry's addresses. The next writer must [know](crate::Writer::note_map)
    /// it.
    pub fn map(&self) -> &ExtentMap {
        self.journal.map()
    }

    /// The region.
    pub fn region(&self) -> RegionId {
        self.region
    }

    /// Tells the reader that the region has grown to `data_len` bytes.
    pub fn grown(&mut self, data_len: u64) {
        self.data_len = data_len;
    }

    /// Reads the region's head: geometry, heartbeat, floor, seals.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn head<S: Source>(&mut self, source: &mut S) -> Result<Head, ReadError<S::Error>> {
        let (head, bytes) = Head::with_bytes(source, self.region, self.data_len)?;
        (self.pinned, self.head_bytes) = (head.pinned(self.region, &bytes), bytes);
        let map = ExtentMap::decode(self.region, self.data_len, &self.head_bytes);
        if head.control.geometry != *self.geometry() || map != *self.map() {
            self.journal.remap(head.control.geometry.clone(), map);
        }
        self.newest = start_of(head.newest_snapshot());
        self.newest_seal = head.newest_snapshot().cloned();
        Ok(head)
    }

    /// Reads everything: the newest snapshot and the updates after it.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] naming the first damaged set, unless the options accept loss;
    /// [`ReadError::Busy`]; errors of the source.
    pub fn read<S: Source>(
        &mut self,
        source: &mut S,
        options: &ReadOptions,
    ) -> Result<Reading, ReadError<S::Error>> {
        let guess = (self.newest, self.geometry().sequence);
        let source = &mut self.batched(source)?;
        for _ in 0..MAX_ATTEMPTS {
            let Some((seal, payload, mut findings)) = self.newest_snapshot(source, options.accept_loss)?
            else {
                continue;
            };
            let mut gathered = Gathered::from_snapshot(seal.map(|seal| seal.into_set(payload)), options.view);
            let mut place = gathered.start();
            if (place, self.geometry().sequence) != guess {
                source.discard();
            }
            let end = place.logical.saturating_add(self.geometry().ring_len);
            let walked = self.walk(source, &mut place, &mut |header, payload| {
                let within = header.logical + header.stride <= end;
                if within {
                    gathered.take(header, payload);
                }
                within
            });
            match walked {
                Ok(Stop::End | Stop::Full) => {}
                // The snapshot that covers the remaining sets is itself damaged, so the readable
                // data ends here.
                Ok(Stop::Overrun(seal)) if findings.iter().any(|finding| is_of(finding, &seal)) => {
                    findings.push(Finding::Missing {
                        after: place.sequence,
                        to: seal.sequence,
                    });
                }
                Ok(Stop::Overrun(_) | Stop::Diverged { .. }) | Err(ReadError::Busy { .. }) => continue,
                Err(ReadError::Corrupt { finding }) if options.accept_loss => findings.push(finding),
                Err(error) => return Err(error),
            }
            return Ok(gathered.into_reading(place, findings));
        }
        Err(ReadError::Busy {
            attempts: MAX_ATTEMPTS,
        })
    }

    /// Reads the sets after `cursor` and moves it behind them. Cheap if there are none: two small
    /// reads.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if a committed set does not verify; the previous call returned the
    /// sets before it. [`ReadError::Busy`]; errors of the source.
    pub fn follow<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
    ) -> Result<Fresh, ReadError<S::Error>> {
        let mut sets = Vec::new();
        let keep = |header: &SetHeader, payload: &[u8]| sets.push(header.clone().into_set(payload.to_vec()));
        Ok(match self.follow_with(source, cursor, keep)? {
            Fresh::Sets { more, .. } => Fresh::Sets { sets, more },
            gap => gap,
        })
    }

    /// Like [`follow`](Self::follow), but lends each set's header and payload to `visit`. The
    /// result holds no sets. After an error the cursor has not moved, so what was lent comes again.
    ///
    /// # Errors
    /// As for [`follow`](Self::follow).
    pub fn follow_with<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
        visit: impl FnMut(&SetHeader, &[u8]),
    ) -> Result<Fresh, ReadError<S::Error>> {
        let is_lent = |kind| kind != SetKind::Wrap;
        self.follow_some(source, cursor, FOLLOW_BATCH_BYTES, is_lent, visit)
    }

    /// Like [`follow_with`](Self::follow_with), for about `batch_bytes` of the journal, and for the
    /// kinds of sets that `is_lent` chooses.
    ///
    /// # Errors
    /// As for [`follow`](Self::follow).
    pub fn follow_some<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
        batch_bytes: u64,
        is_lent: impl Fn(SetKind) -> bool,
        mut visit: impl FnMut(&SetHeader, &[u8]),
    ) -> Result<Fresh, ReadError<S::Error>> {
        self.quiet = None;
        self.journal.forget();
        match self.skims && self.followed_bytes < FOLLOW_CHUNK_BYTES {
            true => self.journal.expect_few(self.followed_bytes),
            false => self.journal.expect(self.followed_bytes),
        }
        let (mut bytes, mut has_lent) = (0, false);
        let mut place = cursor.place;
        let from = cursor.place.sequence;
        let stop = self.walk_from(source, &mut place, Origin::Cursor, &mut |header, payload| {
            // The next call reads this set again.
            if bytes >= batch_bytes {
                return false;
            }
            bytes += header.stride;
            if is_lent(header.kind) {
                visit(header, payload);
                has_lent = true;
            }
            true
        });
        self.followed_bytes = bytes;
        self.journal.set_chunk(NEAR_SCAN_BYTES);
        // Sets before damage or an overrun are valid: return them now. The next call reports the
        // rest.
        let more = !matches!(stop, Ok(Stop::End));
        let stop = match stop {
            _ if has_lent => Stop::End,
            stop => stop?,
        };
        match stop {
            Stop::End | Stop::Full => {
                if !more {
                    self.quiet = self.quiet_at(source, place)?;
                }
                cursor.place = place;
                let sets = Vec::new();
                Ok(Fresh::Sets { sets, more })
            }
            Stop::Overrun(seal) => Ok(Fresh::Overrun {
                from,
                to: seal.sequence,
            }),
            Stop::Diverged { common, generation } => Ok(Fresh::Diverged {
                from,
                common,
                generation,
            }),
        }
    }

    /// Whether the set before `cursor` is the one that was read. After a medium was restored from a
    /// copy, a generation can be given again, and another set can then have the same numbers and
    /// place. `None` if the region has no set with them.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn has_same_set<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
    ) -> Result<Option<bool>, ReadError<S::Error>> {
        let place = &cursor.place;
        if place.time_ns == 0 {
            return Ok(Some(true));
        }
        let found = if place.begin == place.logical {
            let head = self.head(source)?;
            let mut starts = head.snapshots().into_iter().map(|seal| start_of(Some(seal)));
            starts.find(|start| start == place)
        } else {
            self.journal.found_at(source, place)?
        };
        Ok(found.map(|found| found.is_behind_set_of(place)))
    }

    /// Whether the region holds the last set before `cursor`, whole. For a cursor that was reached
    /// in another copy of the region: a copy gets a writer's sets in order, so the sets before that
    /// one are there, too. It says nothing about later generations.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn has_reached<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
    ) -> Result<bool, ReadError<S::Error>> {
        let place = &cursor.place;
        if place.begin != place.logical {
            return self.journal.still_holds_whole(source, place);
        }
        // A snapshot is not in the journal.
        let head = self.head(source)?;
        let begins_here = |seal: &&Seal| start_of(Some(seal)).is_behind_set_of(place);
        Ok(*place == start_of(None) || head.snapshots().iter().any(begins_here))
    }

    /// Lists every stored set, oldest first and without payload: the snapshots in their slots and
    /// everything in the journal, including marks; and the findings.
    ///
    /// # Errors
    /// Errors of the source. Damage is reported in the findings.
    pub fn log<S: Source>(&mut self, source: &mut S) -> Result<Log, ReadError<S::Error>> {
        let mut sets = Vec::new();
        let scrubbed = self.scrub(source, &mut |set| sets.push(set.clone()))?;
        sets.sort_by_key(|set| (set.generation, set.sequence));
        Ok((sets, scrubbed.findings))
    }

    /// Reads one stored set: a snapshot in a slot, or an update in the journal.
    ///
    /// # Errors
    /// [`ReadError::NoSuchSet`]; [`ReadError::Corrupt`] if the set is damaged; errors of the
    /// source.
    pub fn set<S: Source>(&mut self, source: &mut S, sequence: u64) -> Result<Set, ReadError<S::Error>> {
        let head = self.head(source)?;
        if let Some(seal) = head
            .snapshots()
            .into_iter()
            .find(|seal| seal.sequence == sequence)
        {
            return match self.load(source, seal)? {
                Ok(payload) => Ok(seal.clone().into_set(payload)),
                Err(fault) => Err(ReadError::Corrupt {
                    finding: self.snapshot_finding(seal, fault),
                }),
            };
        }
        for _ in 0..MAX_ATTEMPTS {
            let mut found = None;
            let head = self.head(source)?;
            let mut place = self.oldest_start(source, &head)?;
            let stop = self.walk(source, &mut place, &mut |header, payload| {
                if header.sequence == sequence && header.kind == SetKind::Update {
                    found = Some(header.clone().into_set(payload.to_vec()));
                }
                header.sequence < sequence
            })?;
            match (found, stop) {
                (Some(set), _) => return Ok(set),
                (None, Stop::Overrun(_) | Stop::Diverged { .. }) => {}
                (None, _) => return Err(ReadError::NoSuchSet { sequence }),
            }
        }
        Err(ReadError::Busy {
            attempts: MAX_ATTEMPTS,
        })
    }

    pub(crate) fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }
}

impl Cursor {
    /// A cursor at the beginning of an empty region.
    pub fn beginning() -> Self {
        Self::new(start_of(None), None)
    }

    pub(crate) fn new(place: JournalPosition, snapshot: Option<(u64, u64)>) -> Self {
        Self {
            place,
            snapshot,
            damaged_snapshot: None,
            recheck: None,
        }
    }

    /// Sequence of the last set that the reader has seen.
    pub fn sequence(&self) -> u64 {
        self.place.sequence
    }

    /// Generation of that set.
    pub fn generation(&self) -> u64 {
        self.place.generation
    }

    /// Generation and sequence of that set.
    pub fn order(&self) -> (u64, u64) {
        (self.place.generation, self.place.sequence)
    }

    /// Whether its last set is later than that of `other`, by their writers' clocks. `false` if
    /// `other` was decoded from a position, which has no time.
    pub fn is_later_than(&self, other: &Self) -> bool {
        other.place.time_ns != 0 && self.place.time_ns > other.place.time_ns
    }

    /// Logical journal offset of the next set.
    pub fn logical(&self) -> u64 {
        self.place.logical
    }
}

/// Start of the journal behind a snapshot, or the journal's very beginning.
pub(crate) fn start_of(seal: Option<&Seal>) -> JournalPosition {
    seal.map_or(JournalPosition::behind_snapshot(0, 0, 0, 0), |seal| {
        JournalPosition::behind_snapshot(seal.journal_start, seal.generation, seal.sequence, seal.time_ns)
    })
}

pub(crate) fn corrupt_finding(
    journal: &Journal,
    place: &JournalPosition,
    floor: u64,
    fault: HeaderFault,
) -> Finding {
    Finding::Corrupt {
        offset: journal.offset(place.logical),
        logical: place.logical,
        after: place.sequence,
        floor,
        fault,
    }
}

/// A set of a newer release is intact, so it is neither reported as damage nor given up.
pub(crate) fn refuse_newer<E: std::error::Error>(fault: &HeaderFault) -> Result<(), ReadError<E>> {
    match *fault {
        HeaderFault::Version(version @ 1..) => Err(ReadError::Newer(crate::codec::NewerRelease(version))),
        _ => Ok(()),
    }
}

/// Whether the finding reports damage to this snapshot's payload.
fn is_of(finding: &Finding, seal: &Seal) -> bool {
    matches!(finding, Finding::SnapshotCorrupt { slot, generation, sequence, .. }
        if *slot == seal.slot && (*generation, *sequence) == seal.order())
}

/// Damage and interrupted overwrites that the head itself shows.
pub(crate) fn head_findings(head: &Head) -> Vec<Finding> {
    let control = head.control.damaged_copy.map(|copy| Finding::ControlCopy {
        copy,
        offset: crate::geometry::CONTROL_OFFSETS[copy],
    });
    let seals = (0u32..)
        .zip(&head.seals)
        .filter(|(_, state)| **state == crate::seal::SealState::Broken);
    let seals = seals.map(|(slot, _)| Finding::SealBroken {
        slot,
        offset: head.control.geometry.seal_offset(slot),
    });
    let floor = head.floor_broken.then_some(Finding::FloorBroken {
        offset: crate::heartbeat::FLOOR_OFFSET,
    });
    let unreadable = head.unreadable.iter();
    let unreadable = unreadable.map(|(offset, len)| Finding::Unreadable {
        offset: *offset,
        len: *len,
    });
    control
        .into_iter()
        .chain(floor)
        .chain(seals)
        .chain(unreadable)
        .collect()
}
