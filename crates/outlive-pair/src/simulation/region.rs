//! A model of the region in its unit and manager: generations, one write connection, sets.

use std::collections::BTreeSet;

use crate::machine::{Fed, Place};

use super::Bug;

/// Number of a write connection. It is never reused.
pub(super) type Conn = u64;

#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) sequence: u64,
    pub(super) generation: u64,
    pub(super) set: Vec<u8>,
    pub(super) persistent: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    /// Its position. The snapshot covers every set with a lower sequence.
    pub(super) name: Name,
    pub(super) bytes: Vec<u8>,
}

#[derive(Clone)]
pub(super) struct Region {
    /// Changes when the region is lost, because the next one is another region.
    pub(super) id: u64,
    /// Whether the unit has the region.
    pub(super) exists: bool,
    pub(super) generation: u64,
    /// The member that owns the region; `None` after it was closed.
    pub(super) owner: Option<usize>,
    /// The owner's write connection, while it is open.
    pub(super) writer: Option<Conn>,
    /// Every set that was ever placed and not lost, for the checks. Readers see only the sets after
    /// the snapshot.
    pub(super) sets: Vec<Stored>,
    /// Sets that the region has lost. A reader may still know them.
    lost: Vec<Stored>,
    pub(super) snapshot: Option<Snapshot>,
    pub(super) capacity: u64,
    /// A backup that has kept up reads on past a snapshot, without loading it.
    pub(super) skips_snapshots: bool,
    next_conn: Conn,
    bug: Bug,
}

/// Unique identity of a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) sequence: u64,
    pub(super) generation: u64,
}

/// The sets that a backup has read.
#[derive(Clone, Debug, Default)]
pub(super) struct Reader {
    pub(super) last: Name,
    seen: BTreeSet<Name>,
}

/// Result of a read.
pub(super) struct Reading {
    pub(super) fed: Vec<Fed>,
    /// The reader has read more than the region still holds.
    pub(super) ahead: bool,
}

/// The old owner's write connection, which the unit stops.
pub(super) struct Fenced(pub(super) Option<Conn>);

impl Region {
    pub(super) fn new(capacity: u64, bug: Bug) -> Self {
        Self {
            id: 1,
            exists: true,
            generation: 0,
            owner: None,
            writer: None,
            sets: Vec::new(),
            lost: Vec::new(),
            snapshot: None,
            capacity,
            skips_snapshots: false,
            next_conn: 1,
            bug,
        }
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.end().sequence
    }

    pub(super) fn used(&self) -> u64 {
        self.after(self.covered())
            .map(|stored| stored.set.len() as u64 + 128)
            .sum()
    }

    /// Makes `member` the owner under a new generation, above `above` and the region's own. The old
    /// connection is stopped before the new one is granted.
    pub(super) fn grant(&mut self, member: usize, above: u64) -> (Conn, Fenced) {
        self.generation = self.generation.max(above) + 1;
        self.owner = Some(member);
        let before = self.writer.take();
        for stored in &mut self.sets {
            stored.persistent = true;
        }
        (self.connect(), Fenced(before))
    }

    pub(super) fn connect(&mut self) -> Conn {
        let conn = self.next_conn;
        self.next_conn += 1;
        self.writer = Some(conn);
        conn
    }

    /// Whether the unit carries out an operation of this connection.
    pub(super) fn admits(&self, conn: Conn, generation: u64) -> bool {
        if self.bug == Bug::GrantBeforeFence {
            // The bug: the unit does not stop the old connection when it grants a new one.
            return generation <= self.generation && generation + 1 >= self.generation;
        }
        self.writer == Some(conn)
    }

    /// Stores a set that arrives. A repeated set is ignored.
    pub(super) fn place(&mut self, sequence: u64, generation: u64, set: Vec<u8>) {
        let known = |stored: &Stored| stored.sequence == sequence && stored.generation == generation;
        if !self.sets.iter().rev().take(64).any(known) {
            self.sets.push(Stored {
                sequence,
                generation,
                set,
                persistent: false,
            });
        }
    }

    pub(super) fn persist(&mut self) {
        for stored in self.sets.iter_mut().rev().take_while(|stored| !stored.persistent) {
            stored.persistent = true;
        }
    }

    pub(super) fn is_persistent(&self, sequence: u64, generation: u64) -> bool {
        let this = |stored: &&Stored| stored.sequence == sequence && stored.generation == generation;
        // A committed set that was later lost with its medium was persistent when the unit
        // acknowledged it.
        let gone = self.lost.iter().filter(|stored| stored.persistent);
        self.sets
            .iter()
            .rev()
            .find(this)
            .or_else(|| gone.rev().find(this))
            .is_some_and(|stored| stored.persistent)
    }

    /// Commits a snapshot, and with it everything that it covers. Sets that the unit had lost, but
    /// the writer still knew, become part of the history again.
    pub(super) fn save(&mut self, snapshot: Snapshot, known_by_writer: &Reader) {
        let last = self.last_sequence();
        let back = |stored: &Stored| stored.sequence > last && known_by_writer.seen.contains(&stored.name());
        let (mut back, lost): (Vec<_>, _) = std::mem::take(&mut self.lost).into_iter().partition(back);
        // A set may have been lost, sent again, and lost again.
        back.sort_by_key(Stored::name);
        back.dedup_by_key(|stored| stored.name());
        for stored in &mut back {
            stored.persistent = true;
        }
        self.persist();
        self.sets.append(&mut back);
        self.lost = lost;
        self.persist();
        self.snapshot = Some(snapshot);
    }

    /// The unit loses power. Of the sets that are not persistent, only the first `kept` survive.
    pub(super) fn lose_power(&mut self, kept: usize) {
        let persistent = self.sets.iter().take_while(|stored| stored.persistent).count();
        let end = (persistent + kept).min(self.sets.len());
        self.lost.extend(self.sets.drain(end..));
        self.persist();
        self.writer = None;
    }

    /// Records a set that only its writer knows, because it may never have arrived.
    pub(super) fn miss(&mut self, name: Name, set: Vec<u8>) {
        self.lost.push(Stored {
            sequence: name.sequence,
            generation: name.generation,
            set,
            persistent: false,
        });
    }

    /// The unit comes back without the region.
    pub(super) fn vanish(&mut self) {
        self.lost.append(&mut self.sets);
        self.snapshot = None;
        self.id += 1;
        (self.exists, self.generation) = (false, 0);
        (self.owner, self.writer) = (None, None);
    }

    /// The unit comes back with an older copy of its medium.
    pub(super) fn go_back(&mut self, image: &Self) {
        let kept: BTreeSet<_> = image.sets.iter().map(Stored::name).collect();
        let gone = self
            .sets
            .drain(..)
            .filter(|stored| !kept.contains(&stored.name()));
        self.lost.extend(gone);
        self.sets = image.sets.clone();
        self.persist();
        self.snapshot = image.snapshot.clone();
        (self.owner, self.generation) = (image.owner, image.generation);
        self.writer = None;
    }

    /// Every set that a reader finds, the snapshot first.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        let snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.name);
        let sets = self.after(self.covered()).map(Stored::name);
        snapshot.into_iter().chain(sets).map(Place::from)
    }

    /// Returns the sets that the reader has not read. Returns everything if the reader has read
    /// another history.
    pub(super) fn read(&self, reader: &mut Reader) -> Reading {
        let end = self.end();
        let mut fed = Vec::new();
        if end == reader.last {
            return Reading { fed, ahead: false };
        }
        if end == Name::default() || reader.seen.contains(&end) {
            return Reading { fed, ahead: true };
        }
        let from = if self.holds(reader.last) {
            reader.last.sequence
        } else {
            *reader = Reader::default();
            fed.push(match &self.snapshot {
                Some(snapshot) => Fed::Snapshot(snapshot.bytes.clone()),
                None => Fed::Clear,
            });
            let covered = self.covered();
            // The snapshot covers these sets.
            let before = self.sets.iter().take_while(|stored| stored.sequence <= covered);
            reader.seen.extend(before.map(Stored::name));
            covered
        };
        for stored in self.after(from) {
            fed.push(Fed::Update(stored.set.clone()));
            reader.seen.insert(stored.name());
        }
        reader.seen.insert(end);
        reader.last = end;
        Reading { fed, ahead: false }
    }

    /// The newest snapshot and the sets after it, up to `last`.
    pub(super) fn up_to(&self, last: Name) -> (Option<&[u8]>, impl Iterator<Item = &[u8]>) {
        let sets = self
            .after(self.covered())
            .take_while(move |it| it.sequence <= last.sequence);
        (
            self.snapshot.as_ref().map(|it| &it.bytes[..]),
            sets.map(|it| &it.set[..]),
        )
    }

    pub(super) fn holds(&self, name: Name) -> bool {
        let covered = self.covered();
        (name.sequence >= covered || self.skips_snapshots)
            && (self
                .snapshot
                .as_ref()
                .is_some_and(|snapshot| snapshot.name == name)
                || self
                    .after(name.sequence.saturating_sub(1))
                    .next()
                    .is_some_and(|s| s.name() == name))
    }

    fn end(&self) -> Name {
        let last = self.sets.last().map(Stored::name);
        let snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.name);
        last.into_iter().chain(snapshot).max().unwrap_or_default()
    }

    fn covered(&self) -> u64 {
        self.snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.name.sequence)
    }

    fn after(&self, sequence: u64) -> impl Iterator<Item = &Stored> {
        let from = self.sets.partition_point(|stored| stored.sequence <= sequence);
        self.sets[from..].iter()
    }
}

impl Reader {
    /// Records a set that the reader has written itself.
    pub(super) fn wrote(&mut self, name: Name) {
        self.seen.insert(name);
    }
}

impl From<Name> for Place {
    fn from(name: Name) -> Self {
        Self {
            generation: name.generation,
            sequence: name.sequence,
        }
    }
}

impl Stored {
    pub(super) fn name(&self) -> Name {
        Name {
            sequence: self.sequence,
            generation: self.generation,
        }
    }
}
