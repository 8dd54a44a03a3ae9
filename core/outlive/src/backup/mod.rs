//! The reading side of a checkpoint region, and the takeover.

mod bookmark;
mod connection;
mod direct;
mod following;
mod lineage;
mod liveness;
mod marks;
mod options;
mod polling;
mod snapshots;
mod spare;
mod steps;
mod streaming;
mod takeover;

pub use bookmark::Bookmark;
pub use direct::DirectRead;
pub use following::{Fresh, Overrun};
pub use lineage::Renewal;
pub(crate) use marks::Marks;
pub use options::{BackupOptions, Follow, LoadOptions, TakeoverOptions};
pub use steps::{Restart, Snapshot, Step};
pub use takeover::TakenOver;

use std::collections::VecDeque;
use std::time::Duration;

use outlive_layout::{Cursor, Finding, ReadError, ReadOptions, Reader, Reading, View};
use outlive_proto::v1;

use self::connection::Connection;
use self::lineage::Trail;
use self::liveness::Liveness;
use self::polling::Polling;
use self::spare::Spare;
use self::steps::Steps;
use crate::control::{Watch, Watched};
use crate::layers::Content;
use crate::link::{Link, LinkError};
use crate::reading::{SetInfo, Sets};
use crate::set::findings;
use crate::status::{RegionMetadata, RegionView};
use crate::writing::RawRegion;
use crate::{Error, Growth, Result, Session, Set, SetKind, raw};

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
    /// The primary closed the region cleanly.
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
    /// continues without the lost sets. Says nothing about a mirrored region, because a backup can
    /// read one mirror after another; see [`takeover`](Self::takeover).
    cursor_incarnation: u64,
    /// The last incarnation that was found to have the sets before the cursor.
    confirmed_incarnation: u64,
    trail: Trail,
    /// See [`keep_state`](Self::keep_state).
    keeps_state: bool,
    /// See [`follow_losses`](Self::follow_losses).
    follows_losses: bool,
    /// See [`reread_at_most`](Self::reread_at_most).
    reread_bytes: u64,
    marks: Marks,
    /// Generation and sequence of the newest snapshot that was returned.
    snapshot_seen: (u64, u64),
    /// Sets that were read but not returned yet, because one read brought more than a batch.
    ready: VecDeque<Set>,
    steps: Steps,
    spare: Spare,
    polling: Polling,
}

impl Backup {
    pub(crate) fn open(session: &Session, name: &str, options: &BackupOptions) -> Result<Self> {
        let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
        let mut connection = Connection::open(session, name, retry_for)?;
        let session = &match options.stand_by {
            Some(_) => session.admitted(&connection.region(), || connection.recognise())?,
            None => session.clone(),
        };
        let successor = options.stand_by.as_ref().map(takeover::successor);
        let watch = session.control().watch(name, successor);
        connection.stand_by(watch.standby_reader());
        if options.stand_by.is_some() {
            connection.show_reach(session.reaches().add(name));
        }
        let mut liveness = Liveness::new(options);
        liveness.connected(connection.incarnation_of_primary());
        Ok(Self {
            session: session.clone(),
            name: name.to_owned(),
            options: options.clone(),
            connection,
            watch,
            liveness,
            cursor: None,
            cursor_incarnation: 0,
            confirmed_incarnation: 0,
            trail: Trail::default(),
            keeps_state: false,
            follows_losses: false,
            reread_bytes: u64::MAX,
            marks: Marks::default(),
            snapshot_seen: (0, 0),
            ready: VecDeque::new(),
            steps: Steps::default(),
            spare: Spare::default(),
            polling: Polling::default(),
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
        self.accept(reading).inspect(|_| self.ready.clear())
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
    /// wait immediately.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`] if the region was deleted; [`Error::Unreachable`] if the backup
    /// itself cannot read for longer than `retry_for`: then it cannot judge the primary.
    pub fn await_failure(&mut self, timeout: Duration) -> Result<Option<Suspicion>> {
        self.liveness.rest = Duration::ZERO;
        self.watch_primary(timeout, false)
    }

    /// Like [`await_failure`](Self::await_failure), and returns the generation whose owner has
    /// failed. [`region`](Self::region) may name its living successor, before the wait or after it.
    ///
    /// # Errors
    /// As for [`await_failure`](Self::await_failure).
    pub fn await_failed_generation(&mut self, timeout: Duration) -> Result<Option<u64>> {
        Ok(self.await_failure(timeout)?.and(self.liveness.suspected))
    }

    /// The time of the last heartbeat by the primary's clock, in milliseconds since 1970. `None` if
    /// its record cannot be read now.
    ///
    /// # Errors
    /// As for [`await_failure`](Self::await_failure).
    pub fn last_heartbeat_ms(&mut self) -> Result<Option<u64>> {
        match self.connection.floor_record() {
            Err(Error::Unreadable { .. }) => Ok(None),
            record => Ok(record?.map(|record| record.time_ns / 1_000_000)),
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

    /// What the region holds; see [`Session::content`].
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn content(&mut self) -> Result<Option<Content>> {
        crate::session::content(&self.region(), || self.recognise())
    }

    pub(crate) fn recognise(&mut self) -> Result<Option<Content>> {
        self.connection.recognise()
    }

    /// Whether the manager has reported that this region no longer has the name that it was opened
    /// by. A region that was renamed can still be read, but is not what the name means. Never
    /// blocks.
    pub fn has_lost_name(&self) -> bool {
        let known = self.watch.now();
        known.deleted
            || known
                .region
                .is_some_and(|region| region.id != self.connection.region().id.0)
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

    /// Waits for up to a quarter of a second until [`incarnations`](Self::incarnations) has all
    /// units that the manager reaches. A backup opens as soon as a majority has answered.
    #[doc(hidden)]
    pub fn await_units(&mut self) {
        self.connection.await_units();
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

    /// Largest snapshot in bytes, which [growth](crate::Primary::grow) may have raised above what
    /// the manager knows.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn max_snapshot(&mut self) -> Result<u64> {
        Ok(self.room()?.max_snapshot)
    }

    /// The [room](crate::Primary::room) that the region's sets have now, without a raw part.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn room(&mut self) -> Result<Growth> {
        let room = |reader: &Reader| {
            let geometry = reader.geometry();
            Growth::new(geometry.size, geometry.max_snapshot, geometry.ring_len)
        };
        match self.connection.reader().filter(|_| self.is_caught_up()) {
            Some(reader) => Ok(room(reader)),
            None => self.connection.with(|reader, _| Ok(room(reader))),
        }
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
        let (head, map) = self
            .connection
            .with(|reader, link| Ok((reader.head(link)?, reader.map().clone())))?;
        let retry_for = self.options.retry_for.unwrap_or(self.session.options().retry_for);
        let region = (&*self.name, self.connection.region().id);
        raw::open_part(&self.session, region, (&head.control.geometry, map), retry_for)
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
        self.connection.with(|reader, link| {
            let reading = reader.read(link, &options)?;
            link.doubt = may_hide_damage(reader, link, &reading)?;
            Ok(reading)
        })
    }

    /// Moves the cursor after the sets of a reading, and records its snapshot as seen.
    fn accept(&mut self, reading: Reading) -> Result<Sets> {
        if reading.cursor.sequence() > self.cursor.as_ref().map_or(0, Cursor::sequence) {
            self.liveness.sign_of_life();
        }
        self.polling.begin_read();
        self.begin_at(reading.cursor.clone())?;
        self.steps = Steps::default();
        if let Some(snapshot) = &reading.snapshot {
            self.snapshot_seen = (snapshot.generation, snapshot.sequence);
        }
        Ok(sets_of(reading))
    }

    /// The region as the manager last reported it. Without a manager, only the sets that were read
    /// show that another backup has taken over.
    fn known_owner(&mut self) -> Watched {
        let known = self.watch.now();
        let is_behind = |region: &v1::Region| region.generation < self.generation_read();
        if known.region.as_ref().is_some_and(is_behind)
            && let Some(page) = self.connection.page_at_unit()
            && !page.owner.is_empty()
        {
            self.watch.learn_owner(page.generation, &page.owner);
            return self.watch.now();
        }
        known
    }
}

/// Whether another mirror may have a newer state than a reading that has succeeded. A living owner
/// names its last set as committed with its next heartbeat, and damage then is an error.
fn may_hide_damage(
    reader: &mut Reader,
    link: &mut Link,
    reading: &Reading,
) -> std::result::Result<bool, ReadError<LinkError>> {
    if link.view_check.is_none() {
        // An older snapshot has stood in for a damaged one.
        let is_damaged = |finding: &Finding| matches!(finding, Finding::SnapshotCorrupt { .. });
        return Ok(reading.findings.iter().any(is_damaged));
    }
    let is_of_seal = |finding: &Finding| matches!(finding, Finding::SealBroken { .. });
    Ok(reading.findings.iter().any(is_of_seal)
        || !link.region.owner_alive && may_end_in_damage(reader, link, &reading.cursor)?)
}

/// Whether the set after `end` looks torn, and another mirror may have it intact.
fn may_end_in_damage(
    reader: &mut Reader,
    link: &mut Link,
    end: &Cursor,
) -> std::result::Result<bool, ReadError<LinkError>> {
    Ok(link.view_check.is_some() && reader.ends_torn(link, end)?)
}

fn sets_of(reading: Reading) -> Sets {
    Sets {
        snapshot: reading.snapshot.map(Set::from),
        updates: reading.updates.into_iter().map(Set::from).collect(),
    }
}
