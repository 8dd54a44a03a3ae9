//! The records of changes on their way to the region.
//!
//! Records are gathered and sent as sets, in the order in which the changes were made. A change
//! first [reserves](Journal::reserve) room in the region. So every change that was made can be
//! sent, whatever else happens, and a snapshot can always be written. Callers wait for room, and
//! never see an error for the lack of it.

mod gathered;
mod pages;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use outlive::writing::{JournalUsage, OwnerReader, RawRegion, Saving};
use outlive::{Commit, Error, Primary};
use rustix::io::Errno;

use self::gathered::{Gathered, Need, Set};
pub(crate) use self::gathered::{LEAST_JOURNAL_BYTES, Unsent};
use self::pages::Pages;
use crate::change::{Change, note_set};
use crate::chunks::Table;
use crate::locks::{lock, read, write};
use crate::replica::Replica;
use crate::snapshot::Snapshot;

/// Changes for which nobody waits are sent after this time.
const SEND_AFTER: Duration = Duration::from_millis(10);
/// How often an idle owner checks whether it was fenced: as often as it writes heartbeats.
const CHECK_AFTER: Duration = Duration::from_millis(100);
/// Interval between two looks at the contact with the unit, while a confirmation waits.
const CONTACT_LOOK: Duration = Duration::from_millis(50);
/// Pause before something is tried again that failed without ending the primary.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Longest single wait for a commit. The result of a commit is not lost in between.
const WAIT_SLICE: Duration = Duration::from_secs(3600);

/// The way of changes to the region.
pub struct Journal {
    /// `None` after it was closed.
    primary: RwLock<Option<Primary>>,
    /// Locked before `gathered` while a change is recorded, and while a snapshot begins.
    pages: Mutex<Pages>,
    /// Never locked during a wait for the unit, because the threads that renew the lease need it.
    gathered: Mutex<Gathered>,
    /// Signals room in the region.
    room: Condvar,
    /// Signals that a snapshot is needed.
    need: Condvar,
    /// Signals that the owner has ended, as the other two do.
    end: Condvar,
    /// The last set that was sent. Locked while sets are sent, which keeps their order.
    last: Mutex<Option<Arc<Commit>>>,
    /// See [`before_failing`](Self::before_failing). Locked while the owner ends.
    before_failing: Mutex<Option<Weak<dyn Fn() + Send + Sync>>>,
    /// Whether changes are still possible. Operations check this without a lock.
    is_live: AtomicBool,
    /// The last thread that uses the primary is to drop it.
    is_abandoned: AtomicBool,
}

/// Room in the region. Returned when it is dropped without having been used.
pub(crate) struct Reserved<'a> {
    journal: &'a Journal,
    need: Need,
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if self.need != Need::default() {
            let mut gathered = lock(&self.journal.gathered);
            gathered.room.release(self.need);
            self.journal.signal(&gathered);
        }
    }
}

impl Journal {
    /// At most `chunks` chunks may be written between two snapshots.
    pub(crate) fn new(primary: Primary, chunks: u64) -> Self {
        Self {
            gathered: Mutex::new(Gathered::new(primary.usage(), chunks)),
            primary: RwLock::new(Some(primary)),
            pages: Mutex::default(),
            room: Condvar::new(),
            need: Condvar::new(),
            end: Condvar::new(),
            last: Mutex::new(None),
            before_failing: Mutex::default(),
            is_live: AtomicBool::new(true),
            is_abandoned: AtomicBool::new(false),
        }
    }

    /// Has this called if the owner ends with an error, before any operation fails for that reason.
    pub fn before_failing(&self, call: Weak<dyn Fn() + Send + Sync>) {
        *lock(&self.before_failing) = Some(call);
    }

    /// `EIO` once the owner has ended.
    pub fn check(&self) -> io::Result<()> {
        if self.is_live.load(Ordering::Acquire) {
            Ok(())
        } else {
            Err(Errno::IO.into())
        }
    }

    /// Reserves room for a record, after which so many chunks may have to be written. Waits while
    /// there is none: a snapshot is under way then. Before that, it keeps the snapshot's
    /// [pace](Primary::pace).
    pub(crate) fn reserve(&self, record_bytes: usize, chunks: u64) -> io::Result<Reserved<'_>> {
        let mut gathered = lock(&self.gathered);
        loop {
            self.check()?;
            if let Some(need) = gathered.room.reserve(record_bytes, chunks) {
                if gathered.room.waiting == 0 {
                    gathered.room.full_since = None;
                }
                let step = gathered.room.take_step();
                drop(gathered);
                if let Some((taken, free)) = step {
                    // If the owner has ended, the change fails later.
                    let wait = self.with_primary(|primary| Ok(primary.pace(taken, free)));
                    std::thread::sleep(wait.unwrap_or_default());
                }
                return Ok(Reserved { journal: self, need });
            }
            gathered.room.full_since.get_or_insert_with(Instant::now);
            self.signal(&gathered);
            gathered.room.waiting += 1;
            gathered = wait(&self.room, gathered);
            gathered.room.waiting -= 1;
        }
    }

    /// Records a change that was just made in the directory. Returns whether much is gathered, so
    /// that the caller should [send](Self::send) it.
    pub(crate) fn record(
        &self,
        mut reserved: Reserved<'_>,
        change: &Change<'_>,
        replica: &Replica,
    ) -> io::Result<bool> {
        let mut pages = lock(&self.pages);
        let mut gathered = lock(&self.gathered);
        let is_followed = replica.tree().is_followed(change);
        replica.note(change)?;
        gathered.room.wrote(replica.tree().written());
        if is_followed {
            let parts = pages.shorten(change);
            let records = parts.as_deref().unwrap_or(std::slice::from_ref(change));
            gathered.add(records, std::mem::take(&mut reserved.need.bytes));
        }
        let is_much = gathered.is_much();
        drop(gathered);
        Ok(is_much)
    }

    /// Sends what was gathered. Returns the last set of all.
    pub(crate) fn send(&self) -> Result<Option<Arc<Commit>>, Error> {
        let mut last = self.turn_to_send()?;
        self.send_in_order(&mut last)?;
        Ok(last.clone())
    }

    /// Fails if an earlier sender has given up on a set, which may hold other threads' changes. The
    /// last set then no longer stands for all changes, and no later one may follow it.
    fn turn_to_send(&self) -> Result<MutexGuard<'_, Option<Arc<Commit>>>, Error> {
        let last = lock(&self.last);
        let gathered = lock(&self.gathered);
        if gathered.has_taken_unsent() {
            return Err(gathered.ended.clone().unwrap_or(Error::Closed));
        }
        Ok(last)
    }

    fn send_in_order(&self, last: &mut Option<Arc<Commit>>) -> Result<(), Error> {
        let sets = lock(&self.gathered).take();
        for set in sets {
            let (commit, usage, committed) = self.append(&set)?;
            let mut gathered = lock(&self.gathered);
            gathered.sent(&set, commit.sequence(), usage);
            gathered.committed(committed);
            self.signal(&gathered);
            drop(gathered);
            *last = Some(Arc::new(commit));
        }
        Ok(())
    }

    /// Also returns how full the region's journal is, and what is committed.
    fn append(&self, set: &Set) -> Result<(Commit, JournalUsage, u64), Error> {
        loop {
            let appended = self.with_primary(|primary| {
                Ok((primary.append(&set.bytes)?, primary.usage(), primary.committed()))
            });
            match appended {
                Err(error) if !self.is_ended() => self.pause(&error)?,
                appended => return appended,
            }
        }
    }

    /// Waits until everything before this call is committed, but only for `patience`. Returns the
    /// set that is still on its way.
    pub fn sync_within(&self, patience: Duration) -> Result<Option<Arc<Commit>>, Error> {
        let Some(commit) = self.send()? else {
            return Ok(None);
        };
        match commit.wait_for(patience) {
            Ok(Some(_)) => Ok(None),
            Ok(None) => Ok(Some(commit)),
            Err(error) => Err(self.end(error)),
        }
    }

    /// Waits for a set.
    pub fn wait(&self, commit: &Commit) -> Result<(), Error> {
        loop {
            match commit.wait_for(WAIT_SLICE) {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => {}
                Err(error) => return Err(self.end(error)),
            }
        }
    }

    /// Returns once everything before this call is committed.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        match self.send()? {
            Some(commit) => self.wait(&commit),
            None => Ok(()),
        }
    }

    /// Sends changes for which nobody waits, until the owner ends.
    pub(crate) fn keep_sending(&self) {
        loop {
            let gathered = lock(&self.gathered);
            let pause = if gathered.is_empty() {
                CHECK_AFTER
            } else {
                SEND_AFTER
            };
            let waited = self.end.wait_timeout(gathered, pause);
            let is_idle = waited.unwrap_or_else(PoisonError::into_inner).0.is_empty();
            // An error has ended the owner, which is noticed below.
            if !is_idle {
                let _ = self.sync();
            }
            if let Ok(true) = self.with_primary(|primary| Ok(primary.has_found_loss())) {
                self.note_damage();
            }
            if self.check().is_err() {
                return;
            }
        }
    }

    /// Asks for a snapshot that replaces whatever is damaged in the region.
    pub(crate) fn note_damage(&self) {
        let mut gathered = lock(&self.gathered);
        gathered.room.is_damaged = true;
        self.signal(&gathered);
    }

    /// Whether such a snapshot was asked for since the last call.
    pub(crate) fn take_damage(&self) -> bool {
        std::mem::take(&mut lock(&self.gathered).room.is_damaged)
    }

    /// The contents of files in the region, for reading.
    pub(crate) fn raw_part(&self) -> Result<RawRegion, Error> {
        self.reader()?.raw_part()
    }

    /// Reading needs a manager, so it holds no lock that [`finish`](Self::finish) would wait for.
    fn reader(&self) -> Result<OwnerReader, Error> {
        self.with_primary(|primary| Ok(primary.reader()))
    }

    /// Begins a snapshot at a moment between two changes. `describe` runs at that moment, and gets
    /// the snapshot's sequence.
    pub(crate) fn begin_save<T>(&self, describe: impl FnOnce(u64) -> T) -> Result<(Saving, T), Error> {
        // Most of what is gathered is committed while changes go on, and the rest then needs no
        // waiting. Nothing is locked meanwhile: while the unit is unreachable, callers of `fsync`
        // would wait for the lock in the threads that also serve reads.
        self.sync()?;
        let mut last = self.turn_to_send()?;
        let mut pages = lock(&self.pages);
        *pages = Pages::default();
        self.send_in_order(&mut last)?;
        self.with_primary(|primary| {
            let saving = primary.begin_save()?;
            let described = describe(saving.sequence());
            Ok((saving, described))
        })
    }

    /// What the newest snapshot refers to.
    pub(crate) fn newest_table(&self) -> Result<Table, Error> {
        let newest = match self.reader()?.newest_snapshot() {
            // This directory is whole. The next snapshot writes all of it.
            Err(error @ Error::Corrupt { .. }) => {
                tracing::warn!(%error, "the newest snapshot is damaged");
                None
            }
            newest => newest?,
        };
        let Some(newest) = newest else {
            return Ok(Table::default());
        };
        let snapshot = Snapshot::decode(&newest.bytes, newest.sequence);
        let snapshot = snapshot.map_err(|reason| Error::Invalid {
            reason: format!("snapshot {}: {reason}", newest.sequence),
        })?;
        Ok(snapshot.table)
    }

    /// Counts, between two changes, the chunks that have to be written.
    pub(crate) fn recount(&self, count: impl FnOnce() -> u64) {
        let mut gathered = lock(&self.gathered);
        gathered.room.wrote(count());
        self.signal(&gathered);
    }

    /// Has the region's newest snapshot verified, as the first save after an open does. That takes
    /// as long as reading it, and no change should have to wait for it.
    pub(crate) fn prepare_save(&self) -> Result<(), Error> {
        self.with_primary(|primary| primary.begin_save().map(drop))
    }

    /// Takes note of the room that a snapshot has made.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        let usage = self.with_primary(|primary| Ok(primary.usage()))?;
        let mut gathered = lock(&self.gathered);
        gathered.room.refresh(usage);
        self.signal(&gathered);
        Ok(())
    }

    /// Takes note of the room that growth has made.
    pub(crate) fn grown(&self, chunks: u64) -> Result<(), Error> {
        lock(&self.gathered).room.allow(chunks);
        self.refresh()
    }

    /// Returns once the unit has said that this owner still was one when this was called.
    /// Meanwhile, `heard` is told of each [contact](Primary::last_contact) with the unit.
    pub(crate) fn confirm(&self, heard: impl Fn(Instant)) -> Result<(), Error> {
        let confirm = self.with_primary(Primary::confirm)?;
        while confirm.wait_for(CONTACT_LOOK)?.is_none() {
            self.check().map_err(|_| Error::Closed)?;
            if let Some(contact) = self.with_primary(|primary| Ok(primary.last_contact()))? {
                heard(contact);
            }
        }
        Ok(())
    }

    /// Waits for this time. Returns false, and immediately, if the owner has ended.
    pub fn rest(&self, time: Duration) -> bool {
        let gathered = lock(&self.gathered);
        drop(self.end.wait_timeout_while(gathered, time, |_| !self.is_ended()));
        !self.is_ended()
    }

    /// Waits until a snapshot is needed. Returns false if the owner has ended.
    pub(crate) fn await_need(&self) -> bool {
        let mut gathered = lock(&self.gathered);
        while self.check().is_ok() {
            if gathered.room.needs_snapshot() {
                return true;
            }
            gathered = wait(&self.need, gathered);
        }
        false
    }

    /// Waits up to `timeout` for the error that ended this owner.
    pub(crate) fn await_end(&self, timeout: Duration) -> Option<Error> {
        let deadline = Instant::now().checked_add(timeout);
        let mut gathered = lock(&self.gathered);
        loop {
            if gathered.ended.is_some() {
                return gathered.ended.clone();
            }
            let left = deadline.map_or(WAIT_SLICE, |deadline| {
                deadline.saturating_duration_since(Instant::now())
            });
            if left.is_zero() {
                return None;
            }
            let waited = self.end.wait_timeout(gathered, left);
            gathered = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// What is not committed yet, how full the region's journal is, and what is being retried.
    pub(crate) fn unsent(&self) -> Unsent {
        let committed = self.committed();
        let mut gathered = lock(&self.gathered);
        gathered.committed(committed);
        gathered.unsent()
    }

    /// Commits everything, leaves a note if there is one, and returns the primary to be closed.
    pub(crate) fn finish(&self, note: &[u8]) -> Result<Option<Primary>, Error> {
        let synced = self.sync();
        self.last_committed();
        self.stop();
        let primary = write(&self.primary).take();
        synced?;
        if let Some(primary) = primary.as_ref().filter(|_| !note.is_empty()) {
            let left = primary.append(note_set(note)).and_then(Commit::wait);
            if let Err(error) = left {
                // The next owner does without: it starts the program as after a crash.
                tracing::warn!(%error, "no note was left to the next owner");
            }
        }
        Ok(primary)
    }

    /// The last set with changes that is known to be committed. Snapshots have sequences, too, but
    /// readers see those only of the newest one.
    pub(crate) fn last_committed(&self) -> u64 {
        let committed = self.committed();
        let mut gathered = lock(&self.gathered);
        gathered.committed(committed);
        gathered.last_committed
    }

    /// Sequence up to which all changes are committed; 0 after the owner has ended.
    pub(crate) fn committed(&self) -> u64 {
        // `finish` waits for the lock while another thread waits for the unit, and readers would
        // queue behind it.
        if self.is_ended() {
            return 0;
        }
        self.with_primary(|primary| Ok(primary.committed())).unwrap_or(0)
    }

    /// Ends without waiting for anything. Returns false if a thread still uses the primary.
    pub(crate) fn abandon(&self) -> bool {
        self.stop();
        self.is_abandoned.store(true, Ordering::SeqCst);
        self.drop_primary_if_unused()
    }

    /// The lineage of what is committed, also after the primary has ended.
    pub(crate) fn lineage(&self) -> outlive::layers::Lineage {
        read(&self.primary)
            .as_ref()
            .map_or_else(outlive::layers::Lineage::unknown, Primary::lineage)
    }

    /// That ends each wait for a commit.
    fn drop_primary_if_unused(&self) -> bool {
        match self.primary.try_write() {
            Ok(mut primary) => {
                *primary = None;
                true
            }
            Err(_) => false,
        }
    }

    /// Refuses all changes from now on.
    fn stop(&self) {
        // Locked, so that no thread misses the signal between its check and its wait.
        let _gathered = lock(&self.gathered);
        self.is_live.store(false, Ordering::Release);
        self.signal_end();
    }

    /// Wakes threads that wait for room, or for the need of a snapshot. Almost always there are
    /// none, so a sync wakes no thread but its own.
    fn signal(&self, gathered: &Gathered) {
        if gathered.room.waiting > 0 {
            self.room.notify_all();
        }
        if gathered.room.needs_snapshot() {
            self.need.notify_all();
        }
    }

    /// Records a transient failure, and waits a moment.
    pub(crate) fn pause(&self, error: &Error) -> Result<(), Error> {
        let mut gathered = lock(&self.gathered);
        // Checked under the lock, so that the signal of the end is not missed.
        if !self.is_ended() {
            tracing::warn!(%error, "the region refused a set; trying again");
            gathered.problem = Some(error.to_string());
            let _ = self.end.wait_timeout(gathered, RETRY_AFTER);
        }
        self.check().map_err(|_| Error::Closed)
    }

    /// Runs `step`. If the primary has ended, so has the owner.
    pub(crate) fn with_primary<T>(
        &self,
        step: impl FnOnce(&Primary) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let guard = read(&self.primary);
        let primary = guard.as_ref().ok_or(Error::Closed)?;
        let done = step(primary);
        let ended = primary.ended();
        drop(guard);
        if self.is_abandoned.load(Ordering::SeqCst) {
            self.drop_primary_if_unused();
        }
        ended.map_or(done, |error| Err(self.end(error)))
    }

    fn is_ended(&self) -> bool {
        self.check().is_err()
    }

    /// Ends the owner with this error, unless it has ended already.
    pub(crate) fn end(&self, error: Error) -> Error {
        let call = lock(&self.before_failing);
        if !self.is_ended() {
            tracing::error!(%error, "the directory is no longer kept: every operation fails from now on");
            lock(&self.gathered).ended = Some(error.clone());
            call.as_ref().and_then(Weak::upgrade).inspect(|call| call());
            self.stop();
        }
        error
    }

    fn signal_end(&self) {
        self.room.notify_all();
        self.need.notify_all();
        self.end.notify_all();
    }
}

fn wait<'a>(signal: &Condvar, gathered: MutexGuard<'a, Gathered>) -> MutexGuard<'a, Gathered> {
    signal.wait(gathered).unwrap_or_else(PoisonError::into_inner)
}
