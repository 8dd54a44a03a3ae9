//! The reading side of a checkpoint region, and the takeover.

mod connection;
mod liveness;
mod options;
mod snapshots;
mod spare;
mod takeover;

pub use options::{BackupOptions, Follow, LoadOptions, TakeoverOptions};
pub use takeover::TakenOver;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use outlive_layout::{Cursor, Fresh as Followed, Position, ReadOptions, Reading, View, bugs};

use self::connection::Connection;
use self::liveness::Liveness;
use self::spare::Spare;
use crate::control::Watch;
use crate::link::Link;
use crate::set::findings;
use crate::{
    Error, RawRegion, RegionMetadata, RegionView, Result, Session, Set, SetInfo, SetKind, Sets, raw,
};

/// Sets that a backup had not read yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fresh {
    /// Snapshots, updates and clears in order of sequence. A caller that applies them in turn has
    /// the primary's state: a snapshot replaces it, an update changes it, a clear empties it.
    /// Updates that follow a new snapshot are returned after it, even if they were returned
    /// earlier.
    pub sets: Vec<Set>,
    /// Sets that were overwritten before they were read. `sets` then continues with the snapshot
    /// that covers them.
    pub overrun: Option<Overrun>,
    /// Sets that were read but that the region no longer holds: the unit lost them (they were only
    /// placed), and a later primary continued without them. `sets` then starts over: with the
    /// snapshot if there is one, else with a clear.
    pub diverged: Option<Overrun>,
    /// Whether more sets are ready: one call returns a bounded number of bytes.
    pub more: bool,
}

impl Fresh {
    fn clear(&mut self) {
        self.sets.clear();
        (self.overrun, self.diverged, self.more) = (None, None, false);
    }
}

/// Sequences that were overwritten before a backup read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overrun {
    /// The last sequence read before the gap, plus one.
    pub from: u64,
    /// The last sequence that is missing.
    pub to: u64,
}

/// Why the primary is suspected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Suspicion {
    /// Its connection to the unit broke: its process or its network has failed.
    OwnerLost,
    /// Its heartbeat word did not change for this long, though the unit could be read.
    Silent {
        /// Time since its last sign of life.
        since: Duration,
    },
    /// The primary closed the region in good order.
    Closed,
}

/// A reader of a checkpoint region. The primary does not notice it. Use it from one thread at a
/// time.
///
/// It keeps a cursor: [`read_new`](Self::read_new) returns the sets after it. If the connection is
/// lost, the next call reconnects and retries for `retry_for`.
pub struct Backup {
    session: Session,
    name: String,
    options: BackupOptions,
    connection: Connection,
    watch: Watch,
    liveness: Liveness,
    cursor: Option<Cursor>,
    /// The unit's incarnation in which everything before the cursor was read. Another incarnation
    /// may have lost some of it. Following the journal does not show that until a later primary
    /// continues without the lost sets. Says nothing about a region with several copies, because a
    /// backup can read one copy after another; see [`takeover`](Self::takeover).
    cursor_incarnation: u64,
    /// Generation and sequence of the newest snapshot that was returned.
    snapshot_seen: (u64, u64),
    /// Sets that were read but not returned yet, because one read brought more than a batch.
    ready: VecDeque<Set>,
    spare: Spare,
}

impl Backup {
    pub(crate) fn open(session: &Session, name: &str, options: &BackupOptions) -> Result<Self> {
        let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
        let connection = Connection::open(session, name, retry_for)?;
        let mut liveness = Liveness::new(options);
        liveness.connected(connection.incarnation_of_primary());
        Ok(Self {
            session: session.clone(),
            name: name.to_owned(),
            options: options.clone(),
            connection,
            watch: session
                .control()
                .watch(name, options.stand_by.as_ref().map(takeover::successor)),
            liveness,
            cursor: None,
            cursor_incarnation: 0,
            snapshot_seen: (0, 0),
            ready: VecDeque::new(),
            spare: Spare::default(),
        })
    }

    /// On how many units the region was complete when this backup last connected to it.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::RegionSpec;
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// assert_eq!(session.backup("r")?.copies(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn copies(&self) -> u32 {
        self.connection.copies()
    }

    /// Returns the newest snapshot and all updates after it. Moves the cursor after them.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with the set that does not verify; [`Error::Overwritten`] if the primary
    /// overwrote the data at every attempt; [`Error::Unreachable`].
    pub fn read_all(&mut self) -> Result<Sets> {
        let reading = self.read(View::Current)?;
        self.ready.clear();
        Ok(self.accept(reading))
    }

    /// Returns the sets after the cursor and moves the cursor after them. The first call begins
    /// with the newest snapshot.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut backup = session.backup("r")?;
    /// primary.append(b"one")?.wait()?;
    /// assert_eq!(backup.read_new()?.sets[0].bytes, b"one");
    /// primary.append(b"two")?.wait()?;
    /// assert_eq!(backup.read_new()?.sets[0].bytes, b"two");
    /// assert!(backup.read_new()?.sets.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn read_new(&mut self) -> Result<Fresh> {
        let mut fresh = Fresh::default();
        self.read_new_into(&mut fresh)?;
        Ok(fresh)
    }

    /// Like [`read_new`](Self::read_new), but replaces what `fresh` holds and uses its memory
    /// again. Small sets then need no allocation each, which matters to a follower of many.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{Fresh, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut backup = session.backup("r")?;
    /// let mut fresh = Fresh::default();
    /// for update in ["the first", "the next", "another one"] {
    ///     primary.append(update)?.wait()?;
    ///     backup.read_new_into(&mut fresh)?;
    ///     assert_eq!(fresh.sets.len(), 1);
    ///     assert_eq!(fresh.sets[0].bytes, update.as_bytes());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). `fresh` is then empty.
    pub fn read_new_into(&mut self, fresh: &mut Fresh) -> Result<()> {
        self.spare.take_back(&mut fresh.sets);
        fresh.clear();
        let batch_bytes = self.options.batch_bytes;
        if self.ready.is_empty() {
            self.follow(fresh).inspect_err(|_| fresh.clear())?;
            let count = fitting(&fresh.sets, batch_bytes);
            self.ready = fresh.sets.drain(count..).collect();
        } else {
            let count = fitting(&self.ready, batch_bytes);
            fresh.sets.extend(self.ready.drain(..count));
        }
        fresh.more |= !self.ready.is_empty();
        Ok(())
    }

    /// The current position of [`read_new`](Self::read_new), as bytes. Store them together with the
    /// state that was built from the sets. Another process can [resume](Self::resume) there, and
    /// then reads only what this one had not read. `None` before the first read, and while
    /// [`more`](Fresh::more) sets are ready.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.append(b"one")?.wait()?;
    /// let mut backup = session.backup("r")?;
    /// backup.read_new()?;
    /// let position = backup.position().expect("everything was read");
    /// drop(backup);
    ///
    /// primary.append(b"two")?.wait()?;
    /// let mut next = session.backup("r")?;
    /// next.resume(&position)?;
    /// assert_eq!(next.read_new()?.sets[0].bytes, b"two");
    /// # Ok(())
    /// # }
    /// ```
    pub fn position(&self) -> Option<Vec<u8>> {
        let cursor = self.cursor.clone().filter(|_| self.ready.is_empty())?;
        let position = Position {
            region: outlive_layout::RegionId(self.connection.region().id.0),
            incarnation: self.cursor_incarnation,
            cursor,
            snapshot: self.snapshot_seen,
        };
        Some(position.encode().to_vec())
    }

    /// Continues at the [position](Self::position) of another backup of this region, in this or an
    /// earlier process. If the region no longer holds the sets that come next,
    /// [`read_new`](Self::read_new) reports that as usual.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bytes are not a position, or belong to another region. A region
    /// that was deleted and created again is another region.
    pub fn resume(&mut self, position: &[u8]) -> Result<()> {
        let refuse = |reason: String| Err(Error::Invalid { reason });
        let position = match Position::decode(position) {
            Ok(position) => position,
            Err(error) => return refuse(error.to_string()),
        };
        if position.region.0 != self.connection.region().id.0 {
            return refuse(format!(
                "the position belongs to region {}, and {} is another one",
                crate::RegionId(position.region.0),
                self.name
            ));
        }
        self.ready.clear();
        self.cursor = Some(position.cursor);
        self.cursor_incarnation = position.incarnation;
        self.snapshot_seen = position.snapshot;
        Ok(())
    }

    /// Whether the journal seems to hold nothing new since [`read_new`](Self::read_new) last found
    /// nothing. For callers that poll often: this reads only one set's header, while `read_new`
    /// also reads the region's head.
    ///
    /// After `false`, call `read_new`. `true` covers only the journal at the cursor. It can miss a
    /// snapshot, growth of the region, damage, and sets that were overwritten or lost, so call
    /// `read_new` now and then anyway.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn is_quiet(&mut self) -> Result<bool> {
        match &self.cursor {
            Some(cursor) if self.ready.is_empty() => {
                self.connection.with(|reader, link| reader.is_quiet(link, cursor))
            }
            _ => Ok(false),
        }
    }

    /// Loads sets without moving the cursor: an earlier set, only the sets after a sequence, or the
    /// sets that were cleared.
    ///
    /// # Errors
    /// [`Error::NoSuchSet`], and as for [`read_all`](Self::read_all).
    pub fn load(&mut self, options: &LoadOptions) -> Result<Sets> {
        if let Some(sequence) = options.sequence {
            let set = Set::from(self.connection.with(|reader, link| reader.set(link, sequence))?);
            let mut sets = Sets::default();
            match set.kind {
                SetKind::Snapshot => sets.snapshot = Some(set),
                _ => sets.updates.push(set),
            }
            return Ok(sets);
        }
        let reading = self.read(if options.cleared {
            View::Cleared
        } else {
            View::Current
        })?;
        let mut sets = sets_of(reading);
        if let Some(after) = options.after {
            sets.snapshot = sets.snapshot.filter(|set| set.sequence > after);
            sets.updates.retain(|set| set.sequence > after);
        }
        Ok(sets)
    }

    /// Lists every set that the region keeps, snapshots and journal, in order of sequence, each
    /// with the result of its check.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Overwritten`]. Broken sets are part of the result, not
    /// errors.
    pub fn log(&mut self) -> Result<Vec<SetInfo>> {
        let (sets, found) = self.connection.with(|reader, link| reader.log(link))?;
        let mut infos: Vec<_> = sets.into_iter().map(SetInfo::verified).collect();
        infos.extend(found.iter().filter_map(findings));
        infos.sort_by_key(|info| info.sequence);
        Ok(infos)
    }

    /// Why the primary is suspected, if it is, from what is known now. Never blocks.
    pub fn suspicion(&mut self) -> Option<Suspicion> {
        self.liveness.judge(&self.watch.now())
    }

    /// Waits up to `timeout` for a reason to suspect the primary, or until it has closed the
    /// region, and reads its heartbeat word meanwhile. A broken connection of the primary ends the
    /// wait at once.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`] if the region was deleted; [`Error::Unreachable`] if the backup
    /// itself cannot read for longer than `retry_for`: then it cannot judge the primary.
    pub fn await_failure(&mut self, timeout: Duration) -> Result<Option<Suspicion>> {
        let deadline = Instant::now() + timeout;
        loop {
            let known = self.watch.now();
            if known.deleted {
                return Err(Error::NoSuchRegion {
                    region: self.name.clone(),
                });
            }
            if self.liveness.wants_look(&known) {
                self.look()?;
            }
            let suspicion = self.liveness.judge(&known);
            let left = deadline.saturating_duration_since(Instant::now());
            if suspicion.is_some() || left.is_zero() {
                return Ok(suspicion);
            }
            self.watch.wait(known.events, left.min(self.liveness.next_look()));
        }
    }

    /// Sequence of the last set before the cursor.
    pub fn sequence(&self) -> u64 {
        let read = self.cursor.as_ref().map_or(0, Cursor::sequence);
        self.ready
            .front()
            .map_or(read, |set| set.sequence.saturating_sub(1))
    }

    /// The region as the manager last reported it: owner, generation, and so on.
    pub fn region(&self) -> RegionView {
        self.watch
            .now()
            .region
            .map_or_else(|| self.connection.region(), RegionView::from)
    }

    /// Whether a [`takeover`](Self::takeover) now would need only the unit and not the manager; see
    /// [`stand_by`](BackupOptions::stand_by). This becomes true a moment after the backup was
    /// opened, and a moment after each change of the owner.
    pub fn stands_by(&self) -> bool {
        self.watch.has_standby_ticket(self.region().generation + 1)
    }

    /// The incarnation of the unit at the present or last connection.
    pub fn incarnation(&self) -> u64 {
        self.connection.incarnation()
    }

    /// The [`incarnation`](Self::incarnation), and for a mirrored region those of the other units
    /// that this backup is connected to. A takeover may go on from any mirror among them.
    pub fn incarnations(&self) -> impl Iterator<Item = u64> + Clone {
        self.connection.incarnations()
    }

    /// Whether the unit's medium keeps nothing beyond the unit's own process; see
    /// [`Primary::is_volatile`](crate::Primary::is_volatile).
    pub fn is_volatile(&self) -> bool {
        self.connection.is_volatile()
    }

    /// The time span over which the region's snapshots are spread. Zero: the region keeps the
    /// newest ones. See [`Primary::keep_for`](crate::Primary::keep_for).
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn keep_for(&mut self) -> Result<Duration> {
        let head = self.connection.with(|reader, link| reader.head(link))?;
        let seconds = head.control.geometry.keep_for_s;
        Ok(Duration::from_secs(seconds.into()))
    }

    /// Bytes of the region's [raw part](crate::RegionSpec::raw_part); 0 if it was created without
    /// one.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn raw_part_bytes(&mut self) -> Result<u64> {
        let (start, len) = self.connection.with(|reader, link| {
            let head = reader.head(link)?;
            Ok((head.control.geometry.raw_part(), link.len()))
        })?;
        Ok(start.map_or(0, |start| len.saturating_sub(start)))
    }

    /// Opens the region's [raw part](crate::RegionSpec::raw_part) for reading, over a connection of
    /// its own.
    ///
    /// # Errors
    /// [`Error::Range`] if the region was created without one; [`Error::Unreachable`].
    pub fn raw_part(&mut self) -> Result<RawRegion> {
        let head = self.connection.with(|reader, link| reader.head(link))?;
        let retry_for = self.options.retry_for.unwrap_or(self.session.options().retry_for);
        let region = (&*self.name, self.connection.region().id);
        let start = head.control.geometry.raw_part();
        raw::open_part(&self.session, region, start, retry_for)
    }

    /// Reads the region's metadata page one-sidedly from the unit's memory.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn metadata(&mut self) -> Result<RegionMetadata> {
        self.connection
            .with_link(Link::read_metadata)
            .map(RegionMetadata::from)
    }
}

impl Backup {
    fn read(&mut self, view: View) -> Result<Reading> {
        let options = ReadOptions {
            view,
            accept_loss: false,
        };
        self.connection.with(|reader, link| reader.read(link, &options))
    }

    /// Moves the cursor after the sets of a reading, and records its snapshot as seen.
    fn accept(&mut self, reading: Reading) -> Sets {
        if reading.cursor.sequence() > self.cursor.as_ref().map_or(0, Cursor::sequence) {
            self.liveness.sign_of_life();
        }
        self.cursor = Some(reading.cursor.clone());
        self.cursor_incarnation = self.connection.incarnation();
        if let Some(snapshot) = &reading.snapshot {
            self.snapshot_seen = (snapshot.generation, snapshot.sequence);
        }
        sets_of(reading)
    }

    /// Fills `fresh`, which is empty, with everything new that one read brings, without the limit
    /// on a batch.
    fn follow(&mut self, fresh: &mut Fresh) -> Result<()> {
        let Some(before) = self.cursor.clone() else {
            fresh.sets = in_order(self.read_all()?);
            return Ok(());
        };
        let (followed, cursor) = self.connection.with(|reader, link| {
            // A read may be repeated, and then begins at the same place.
            let mut cursor = before.clone();
            fresh.sets.clear();
            let followed = reader.follow_with(link, &mut cursor, |header, payload| {
                if SetKind::from(header.kind) != SetKind::Takeover {
                    fresh.sets.push(Set::of(header, self.spare.copy_of(payload)));
                }
            })?;
            Ok((followed, cursor))
        })?;
        match followed {
            Followed::Sets { more, .. } => {
                if cursor.sequence() > before.sequence() {
                    self.liveness.sign_of_life();
                }
                self.cursor = Some(cursor);
                fresh.more = more;
            }
            Followed::Overrun { from, to } => {
                fresh.overrun = Some(Overrun {
                    from: from + 1,
                    to: to.saturating_sub(1),
                });
                fresh.sets = self.begin_anew()?;
            }
            Followed::Diverged { from, common, .. } => {
                fresh.diverged = Some(Overrun {
                    from: common + 1,
                    to: from,
                });
                fresh.sets = self.begin_anew()?;
            }
        }
        if self.options.follow == Follow::Everything && !fresh.more {
            let added = self.add_snapshot(fresh);
            let nothing = fresh.sets.is_empty() && fresh.overrun.is_none() && fresh.diverged.is_none();
            match added {
                Err(error) if nothing => return Err(error),
                // The cursor is already past the sets that were read, so return them even if the
                // search for a snapshot failed. The next call searches again.
                added => fresh.more = added.is_err(),
            }
        }
        Ok(())
    }

    /// Reads everything for a caller that already has a state. If the result does not begin with a
    /// snapshot, it begins with a clear.
    fn begin_anew(&mut self) -> Result<Vec<Set>> {
        let stood = self
            .cursor
            .as_ref()
            .map_or((0, 0), |cursor| (cursor.sequence(), cursor.generation()));
        let sets = self.read_all()?;
        let emptied = sets
            .snapshot
            .is_none()
            .then(|| takeover::clear_mark(stood.0, stood.1));
        Ok(emptied.into_iter().chain(in_order(sets)).collect())
    }

    /// Inserts a new snapshot among the sets in order of sequence, followed by the updates after
    /// it.
    fn add_snapshot(&mut self, fresh: &mut Fresh) -> Result<()> {
        let head = self.connection.with(|reader, link| reader.head(link))?;
        let newest = head.newest_snapshot().map_or((0, 0), |seal| seal.order());
        if newest <= self.snapshot_seen {
            return Ok(());
        }
        let reading = self.read(View::Current)?;
        let begin = reading.snapshot.as_ref().map(|snapshot| snapshot.sequence);
        if let Some(begin) = begin {
            fresh.sets.retain(|set| set.sequence < begin);
            fresh.sets.extend(in_order(self.accept(reading)));
        }
        if begin.is_none() && bugs::is_made("clear-is-missed") {
            self.read_all()?;
        }
        // A snapshot that was cleared meanwhile is not returned, but counts as seen. The cursor
        // does not move then: the clear and the sets after it may have been written only now, and
        // the next call must return them.
        self.snapshot_seen = self.snapshot_seen.max(newest);
        Ok(())
    }

    /// Reads the heartbeat word. Reconnects if the connection is lost; until then nothing is known
    /// about the primary.
    fn look(&mut self) -> Result<()> {
        let word = self.connection.heartbeat();
        self.liveness.connected(self.connection.incarnation_of_primary());
        match word {
            Err(Error::Unreadable { .. }) => self.liveness.blind(),
            word => self.liveness.saw(word?),
        }
        if self.liveness.wants_pulse() {
            let pulse = self.connection.pulse()?;
            self.liveness.felt(pulse);
        }
        Ok(())
    }
}

/// How many of the sets make a batch: the first one, and further ones within `batch_bytes`.
fn fitting<'a>(sets: impl IntoIterator<Item = &'a Set>, batch_bytes: u64) -> usize {
    let mut bytes = 0;
    let fitting = sets.into_iter().enumerate().take_while(|(index, set)| {
        bytes += set.bytes.len() as u64;
        *index == 0 || bytes <= batch_bytes
    });
    fitting.count()
}

fn sets_of(reading: Reading) -> Sets {
    Sets {
        snapshot: reading.snapshot.map(Set::from),
        updates: reading.updates.into_iter().map(Set::from).collect(),
    }
}

fn in_order(sets: Sets) -> Vec<Set> {
    sets.snapshot.into_iter().chain(sets.updates).collect()
}
