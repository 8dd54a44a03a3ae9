//! What was recorded and is not committed yet, and the room for more. No system call is made here.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use outlive::Error;
use outlive::writing::JournalUsage;

use crate::change::{Change, begin_set};

/// Records are gathered into sets of up to this size. The library sends them together, too.
const SET_BYTES: usize = 256 << 10;
/// Bytes that a set takes in the region's journal beside its records, rounded up generously. Each
/// record may end up in a set of its own.
const SET_OVERHEAD_BYTES: u64 = 256;
/// Room that is never reserved: where the journal wraps, up to a set's length is lost, and a new
/// owner writes sets of its own.
const SPARE_BYTES: u64 = 2 * SET_BYTES as u64;
/// The smallest journal in which changes go on during a snapshot.
pub(crate) const LEAST_JOURNAL_BYTES: u64 = 3 * SPARE_BYTES;

/// Changes are paced each time that they have taken one part in this many of the free room.
const PACE_SHARE: u64 = 256;

/// Records that will be one set.
pub(crate) struct Set {
    pub(crate) bytes: Vec<u8>,
    /// What was reserved for its records.
    reserved: u64,
    since: Instant,
}

/// A set that was handed to the primary, or is about to be.
struct OnItsWay {
    /// `None` until the primary has it.
    sequence: Option<u64>,
    bytes: u64,
    since: Instant,
}

/// What is not committed yet.
pub(crate) struct Gathered {
    sets: VecDeque<Set>,
    on_their_way: VecDeque<OnItsWay>,
    pub(crate) room: Room,
    /// Sequence of the last set that is committed.
    pub(crate) last_committed: u64,
    /// The error that ended the owner.
    pub(crate) ended: Option<Error>,
    /// The last failure that is being retried.
    pub(crate) problem: Option<String>,
}

/// Room in the region for changes until the next snapshot begins.
pub(crate) struct Room {
    /// Bytes of the journal.
    capacity: u64,
    used: u64,
    /// Most chunks that may be written.
    chunks: u64,
    written: u64,
    /// Reserved for changes that are being made or were not sent yet.
    reserved: Need,
    /// What was used and written when changes were last paced.
    paced: Need,
    /// Threads that wait for room.
    pub(crate) waiting: u32,
    /// Since when there have been such threads.
    pub(crate) full_since: Option<Instant>,
    /// The region has damage that no mirror can repair, and only this directory is whole.
    pub(crate) is_damaged: bool,
}

/// What changes take in the region, at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Need {
    /// Bytes of the journal.
    pub(crate) bytes: u64,
    /// Chunks that the next snapshot writes.
    pub(crate) chunks: u64,
}

/// What is not committed, for a status.
pub(crate) struct Unsent {
    pub(crate) bytes: u64,
    pub(crate) waiting: Option<Duration>,
    pub(crate) journal: JournalUsage,
    pub(crate) problem: Option<String>,
}

impl Gathered {
    /// At most `chunks` chunks may be written between two snapshots.
    pub(crate) fn new(usage: JournalUsage, chunks: u64) -> Self {
        Self {
            sets: VecDeque::new(),
            on_their_way: VecDeque::new(),
            room: Room {
                capacity: usage.capacity,
                used: usage.used,
                chunks,
                written: 0,
                reserved: Need::default(),
                paced: Need::default(),
                waiting: 0,
                full_since: None,
                is_damaged: false,
            },
            last_committed: 0,
            ended: None,
            problem: None,
        }
    }

    /// Adds the records of one change, for which `reserved` bytes were reserved. They share a set,
    /// so the region has all of them or none.
    pub(crate) fn add(&mut self, records: &[Change<'_>], reserved: u64) {
        let length: usize = records.iter().map(Change::record_bytes).sum();
        let fits = |set: &&mut Set| set.bytes.len() + length <= SET_BYTES;
        if let Some(set) = self.sets.back_mut().filter(fits) {
            records.iter().for_each(|record| record.encode(&mut set.bytes));
            set.reserved += reserved;
            return;
        }
        let mut bytes = Vec::with_capacity(length * 2);
        begin_set(&mut bytes);
        records.iter().for_each(|record| record.encode(&mut bytes));
        self.sets.push_back(Set {
            bytes,
            reserved,
            since: Instant::now(),
        });
    }

    /// Whether a whole set is gathered.
    pub(crate) fn is_much(&self) -> bool {
        self.sets.len() > 1
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Takes everything, to send it.
    pub(crate) fn take(&mut self) -> VecDeque<Set> {
        let sets = std::mem::take(&mut self.sets);
        self.on_their_way.extend(sets.iter().map(OnItsWay::new));
        sets
    }

    /// The primary has this set, which was [taken](Self::take).
    pub(crate) fn sent(&mut self, set: &Set, sequence: u64, usage: JournalUsage) {
        if let Some(first) = self.on_their_way.iter_mut().find(|set| set.sequence.is_none()) {
            first.sequence = Some(sequence);
        }
        self.room.refresh(usage);
        self.room.release(Need {
            bytes: set.reserved,
            chunks: 0,
        });
        self.problem = None;
    }

    /// Whether a set was [taken](Self::take) and not [sent](Self::sent).
    pub(crate) fn has_taken_unsent(&self) -> bool {
        self.on_their_way.back().is_some_and(|set| set.sequence.is_none())
    }

    /// Drops what is committed from the books.
    pub(crate) fn committed(&mut self, through: u64) {
        while self
            .on_their_way
            .front()
            .is_some_and(|set| set.sequence.is_some_and(|at| at <= through))
        {
            let set = self.on_their_way.pop_front();
            self.last_committed = set.and_then(|set| set.sequence).unwrap_or(self.last_committed);
        }
    }

    pub(crate) fn unsent(&self) -> Unsent {
        let on_their_way = self.on_their_way.iter().map(|set| (set.bytes, set.since));
        let here = self.sets.iter().map(|set| (set.bytes.len() as u64, set.since));
        let mut all = on_their_way.chain(here).peekable();
        let waiting = all.peek().map(|(_, since)| since.elapsed());
        Unsent {
            bytes: all.map(|(bytes, _)| bytes).sum(),
            waiting: waiting.max(self.room.full_since.map(|since| since.elapsed())),
            journal: JournalUsage {
                used: self.room.used,
                capacity: self.room.capacity,
            },
            problem: self.problem.clone(),
        }
    }
}

impl OnItsWay {
    fn new(set: &Set) -> Self {
        Self {
            sequence: None,
            bytes: set.bytes.len() as u64,
            since: set.since,
        }
    }
}

impl Room {
    /// Reserves room for a record, after which so many chunks may have to be written. `None`: there
    /// is none at the moment.
    pub(crate) fn reserve(&mut self, record_bytes: usize, chunks: u64) -> Option<Need> {
        let bytes = record_bytes as u64 + SET_OVERHEAD_BYTES;
        let taken = self.used + self.reserved.bytes + bytes + SPARE_BYTES;
        let written = self.written + self.reserved.chunks + chunks;
        if taken > self.capacity || written > self.chunks {
            return None;
        }
        self.reserved.bytes += bytes;
        self.reserved.chunks += chunks;
        Some(Need { bytes, chunks })
    }

    /// What changes have taken since the last step, and what is free: of the journal or of the
    /// chunks, whichever runs out sooner. `None` while that is too little for a step.
    pub(crate) fn take_step(&mut self) -> Option<(u64, u64)> {
        let step = |paced: &mut u64, now: u64, most: u64| {
            // A snapshot may have made room since.
            *paced = now.min(*paced);
            (now - *paced, most.saturating_sub(now))
        };
        let steps = [
            step(
                &mut self.paced.bytes,
                self.used,
                self.capacity.saturating_sub(SPARE_BYTES),
            ),
            step(&mut self.paced.chunks, self.written, self.chunks),
        ];
        let due = steps
            .into_iter()
            .filter(|(taken, free)| *taken > free / PACE_SHARE);
        let tightest = due.min_by_key(|(taken, free)| free / taken)?;
        (self.paced.bytes, self.paced.chunks) = (self.used, self.written);
        Some(tightest)
    }

    pub(crate) fn release(&mut self, need: Need) {
        self.reserved.bytes -= need.bytes;
        self.reserved.chunks -= need.chunks;
    }

    /// So many chunks have to be written since the last snapshot began.
    pub(crate) fn wrote(&mut self, chunks: u64) {
        self.written = chunks;
    }

    /// So many chunks may be written between two snapshots from now on.
    pub(crate) fn allow(&mut self, chunks: u64) {
        self.chunks = chunks;
    }

    pub(crate) fn refresh(&mut self, usage: JournalUsage) {
        (self.used, self.capacity) = (usage.used, usage.capacity);
    }

    /// At half, so that changes go on while the snapshot is written.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.used > self.capacity / 2 || self.written > self.chunks / 2 || self.is_damaged
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{FileId, Time, WRITE_BYTES};

    fn usage(used: u64) -> JournalUsage {
        JournalUsage {
            used,
            capacity: LEAST_JOURNAL_BYTES,
        }
    }

    #[test]
    fn room_that_is_reserved_is_there_until_it_is_used_or_released() {
        let mut room = Gathered::new(usage(0), 100).room;
        let mut reserved = Vec::new();
        while let Some(need) = room.reserve(WRITE_BYTES, 1) {
            reserved.push(need);
        }
        assert!(reserved.len() >= 4, "{}", reserved.len());
        room.release(reserved[0]);
        assert!(room.reserve(WRITE_BYTES, 1).is_some());
        room.refresh(usage(LEAST_JOURNAL_BYTES / 2 + 1));
        assert!(room.needs_snapshot() && room.reserve(0, 0).is_none());
    }

    #[test]
    fn chunks_are_counted_like_the_journals_bytes() {
        let mut room = Gathered::new(usage(0), 10).room;
        let need = room.reserve(0, 10).expect("room");
        assert!(room.reserve(0, 1).is_none() && !room.needs_snapshot());
        room.release(need);
        room.wrote(6);
        assert!(room.needs_snapshot() && room.reserve(0, 5).is_none() && room.reserve(0, 4).is_some());
    }

    #[test]
    fn sets_have_a_bound_and_are_counted_until_they_are_committed() {
        let mut gathered = Gathered::new(usage(0), 100);
        let bytes = [1; WRITE_BYTES];
        let write = Change::Write {
            file: FileId(2),
            offset: 0,
            bytes: &bytes,
            time: Time::default(),
        };
        for _ in 0..5 {
            let reserved = gathered.room.reserve(write.record_bytes(), 0).expect("room");
            gathered.add(&[write], reserved.bytes);
        }
        assert!(gathered.is_much());
        let sets = gathered.take();
        assert!(sets.iter().all(|set| set.bytes.len() <= SET_BYTES));
        for (sequence, set) in (1..).zip(&sets) {
            gathered.sent(set, sequence, usage(0));
        }
        assert_eq!(gathered.room.reserved, Need::default());
        assert!(gathered.unsent().bytes >= 5 * WRITE_BYTES as u64);
        gathered.committed(sets.len() as u64);
        let unsent = gathered.unsent();
        assert_eq!((unsent.bytes, unsent.waiting), (0, None));
    }
}
