//! Grows the region before the directory fills it: the places for contents, the snapshots with the
//! names, and the journal with the rest.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outlive::status::UnitView;
use outlive::writing::Obstacle;
use outlive::{Error, Growth, Primary, Session};
use rustix::fs::fstatvfs;

use crate::chunks::Places;
use crate::locks::lock;
use crate::new_region::MOST_JOURNAL_BYTES;
use crate::replica::Replica;
use crate::tree::{BLOCK_BYTES, Footprint};

/// Room in a snapshot that is kept for the directory's history.
const HISTORY_BYTES: u64 = 4 << 10;
/// A directory below this size gets twice its room, a larger one two fifths more.
const DOUBLES_BELOW: u64 = 1 << 30;
/// The journal grows when it is less than this part of the region, and then gets the second part.
const JOURNAL_SHARES: (u64, u64) = (24, 10);
/// Interval at which the manager is asked for the room of the units.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// After a growth has failed, changes that need one fail immediately for this long.
const FAILS_FOR: Duration = Duration::from_secs(1);
/// A change that was refused for lack of room is warned of for this long, unless it fits again.
const REFUSAL_SHOWN: Duration = Duration::from_secs(30);

/// What a region can take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    room: Growth,
    pub(crate) places: Places,
    pub(crate) most: Footprint,
}

impl Limits {
    pub(crate) fn of(primary: &Primary, chunk_bytes: Option<u64>) -> Self {
        Self::with(primary.room(), Places::of_owner(primary, chunk_bytes))
    }

    fn with(room: Growth, places: Places) -> Self {
        let most = Footprint {
            snapshot: room.max_snapshot.saturating_sub(HISTORY_BYTES),
            chunks: places.limit(),
        };
        Self { room, places, most }
    }

    pub(crate) fn take(&self, size: Footprint) -> bool {
        size.snapshot <= self.most.snapshot && size.chunks <= self.most.chunks
    }

    /// Whether a region of `largest` bytes would take a directory of this size. If not, growing for
    /// it would only take the unit's room.
    pub(crate) fn could_take(&self, size: Footprint, largest: u64) -> bool {
        let more = self
            .places
            .bytes_for(size.chunks)
            .saturating_sub(self.places.bytes().0);
        let moved = match size.snapshot > self.most.snapshot {
            true => self
                .room
                .size_beside_raw_part(grown_snapshot(size), self.room.journal),
            false => self.room.size,
        };
        more.saturating_add(moved) <= largest.max(self.room.size)
    }

    /// The room for a directory of this size and for its growth, in a region of at most `largest`
    /// bytes. `None` if nothing has to grow, or nothing can.
    pub(crate) fn plan(&self, size: Footprint, largest: u64) -> Option<Growth> {
        let (now, (usable, taken)) = (self.room, self.places.bytes());
        let chunks = match size.chunks {
            chunks if chunks <= self.most.chunks / 8 * 7 => 0,
            chunks if chunks.saturating_mul(self.places.chunk_bytes) < DOUBLES_BELOW => 2 * chunks,
            chunks => chunks / 5 * 7,
        };
        let more = self.places.bytes_for(chunks).saturating_sub(usable);
        // Once the contents have taken all the room, the snapshots could not grow for them.
        let then = size.with_chunks(chunks);
        let snapshot = match then.snapshot > self.most.snapshot / 8 * 7 {
            true => grown_snapshot(then),
            false => now.max_snapshot,
        };
        let grown = now.size.saturating_add(more);
        let journal = match now.journal < (grown / JOURNAL_SHARES.0).min(MOST_JOURNAL_BYTES) {
            true => (grown / JOURNAL_SHARES.1).min(MOST_JOURNAL_BYTES),
            false => now.journal,
        };
        // Snapshots and journal move to new space together, and leave their place to the contents.
        let moved = |journal| now.size_beside_raw_part(snapshot, journal);
        let all = |journal| moved(journal).saturating_add(more.saturating_sub(taken));
        let largest = largest / BLOCK_BYTES * BLOCK_BYTES;
        if journal > now.journal && all(journal) <= largest {
            Some(Growth::new(all(journal), snapshot, journal))
        } else if snapshot > now.max_snapshot && moved(now.journal) <= largest {
            Some(Growth::new(all(now.journal).min(largest), snapshot, now.journal))
        } else {
            (grown.min(largest) > now.size)
                .then(|| Growth::new(grown.min(largest), now.max_snapshot, now.journal))
        }
    }

    /// Grows the region to at most `largest` bytes, if it then takes a directory of this size.
    pub(crate) fn grow_for(&self, primary: &Primary, size: Footprint, largest: u64) -> Result<(), Error> {
        let growth = self
            .plan(size, largest)
            .filter(|_| self.could_take(size, largest));
        growth.map_or(Ok(()), |growth| primary.make_room(&growth))
    }

    /// The size of the region when it and a directory of so many chunks have filled their common
    /// disk, which has `on_disk` bytes free. The region first gets those that are free `in_medium`.
    fn size_beside(&self, chunks: u64, in_medium: u64, on_disk: u64) -> u64 {
        let size = self.room.size.saturating_add(in_medium);
        let unused = self.at_most(size).chunks.saturating_sub(chunks) * self.places.chunk_bytes;
        // Four more bytes of the region hold three of the directory.
        size + on_disk.saturating_sub(unused) / 7 * 4
    }

    /// What a directory can take at least, once the region has grown to `largest` bytes.
    fn at_most(&self, largest: u64) -> Footprint {
        let room = largest.saturating_sub(self.room.size);
        Footprint {
            snapshot: self.most.snapshot.max(room.saturating_sub(self.room.journal) / 4),
            chunks: self.most.chunks + room / 4 * 3 / self.places.chunk_bytes,
        }
    }
}

fn grown_snapshot(size: Footprint) -> u64 {
    (size.snapshot / 4 * 7 + HISTORY_BYTES).next_multiple_of(BLOCK_BYTES)
}

/// Where changes that lack room meet the thread that grows the region.
pub(crate) struct Grower {
    /// `None` if the region is not to grow.
    allowed: Option<(Session, u64)>,
    name: String,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The size to which the region can grow, why not further, and when that was found.
    largest: Option<(u64, Obstacle, Instant)>,
    /// No medium was found on the directory's disk, which is taken to hold until then.
    has_own_disk_until: Option<Instant>,
    /// What changes that wait need.
    demand: Footprint,
    /// Attempts that have begun, and that have ended.
    attempts: (u64, u64),
    /// When the last attempt left a demand unmet, and that demand.
    failed: Option<(Instant, Footprint)>,
    /// When the last change got `ENOSPC`, and the chunks that it would have added.
    refused: Option<(Instant, u64)>,
    is_over: bool,
}

impl Grower {
    pub(crate) fn new(allowed: Option<(Session, u64)>, name: &str) -> Self {
        let state = State {
            is_over: allowed.is_none(),
            ..State::default()
        };
        Self {
            allowed,
            name: name.to_owned(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    /// Asks the manager to which size the region can grow, if `is_urgent` or the last answer is
    /// old. The directory in `replica` has these limits now.
    pub(crate) fn largest(&self, is_urgent: bool, replica: &Replica, limits: &Limits) -> u64 {
        let Some((session, max_size)) = &self.allowed else {
            return 0;
        };
        if let Some((size, ..)) = lock(&self.state)
            .largest
            .as_ref()
            .filter(|(.., at)| !is_urgent && at.elapsed() < ASK_EVERY)
        {
            return *size;
        }
        let (size, why) = match session.ceiling(&self.name, *max_size) {
            // That room is promised to nobody, but a write that needs it waits for one attempt.
            Ok(ceiling) if matches!(ceiling.obstacle, Obstacle::Mirror) => {
                lock(&self.state).largest = Some((0, ceiling.obstacle, Instant::now()));
                return if is_urgent { ceiling.size } else { 0 };
            }
            Ok(ceiling) => match self.share_of_disk(session, replica, limits) {
                Some(share) if share < ceiling.size => (share, Obstacle::Units),
                _ => (ceiling.size, ceiling.obstacle),
            },
            // The room is still there while another manager takes over.
            Err(error @ Error::Unreachable { .. }) => (
                lock(&self.state).largest.as_ref().map_or(0, |(size, ..)| *size),
                error.into(),
            ),
            Err(error) => (0, error.into()),
        };
        lock(&self.state).largest = Some((size, why, Instant::now()));
        size
    }

    /// If a medium is on the directory's disk, the size at which both have filled that.
    fn share_of_disk(&self, session: &Session, replica: &Replica, limits: &Limits) -> Option<u64> {
        if lock(&self.state)
            .has_own_disk_until
            .is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        // A sparse medium takes from the disk also what it counts as free.
        let allocated_room = |unit: &UnitView| {
            let file = Path::new(unit.media.strip_prefix("file ")?).metadata().ok()?;
            let used = unit.media_bytes.saturating_sub(unit.free_bytes);
            let room = (file.blocks() * 512).saturating_sub(used).min(unit.free_bytes);
            (file.dev() == replica.device()).then_some(room)
        };
        let status = session.status().ok();
        let Some(in_medium) = status.and_then(|it| it.units.iter().find_map(allocated_room)) else {
            lock(&self.state).has_own_disk_until = Some(Instant::now() + 12 * ASK_EVERY);
            return None;
        };
        let disk = fstatvfs(replica.root()).ok()?;
        let used = replica.tree().footprint().chunks;
        Some(limits.size_beside(used, in_medium, disk.f_bavail.saturating_mul(disk.f_frsize)))
    }

    /// Growth has failed for this reason, though there seemed to be room.
    pub(crate) fn failed(&self, error: &Error) {
        lock(&self.state).largest = Some((0, error.clone().into(), Instant::now()));
    }

    /// A change that would have added so many chunks gets `ENOSPC`.
    pub(crate) fn refused(&self, chunks: u64) {
        lock(&self.state).refused = Some((Instant::now(), chunks));
    }

    /// What the directory can take, with the growth that is possible.
    pub(crate) fn at_most(&self, limits: &Limits) -> Footprint {
        limits.at_most(lock(&self.state).largest.as_ref().map_or(0, |(size, ..)| *size))
    }

    /// What to tell a person, if a directory of this size is near the end of its room.
    pub(crate) fn warning(&self, limits: &Limits, size: Footprint) -> Option<String> {
        let most = self.at_most(limits);
        let state = lock(&self.state);
        let (_, why, _) = state.largest.as_ref()?;
        let mib = |chunks: u64| chunks.saturating_mul(limits.places.chunk_bytes) >> 20;
        let what = if size.chunks > most.chunks / 8 * 7 {
            format!("its region has room for {} MiB", mib(most.chunks))
        } else if size.snapshot > most.snapshot / 8 * 7 {
            "its region has room for few more files".to_owned()
        } else {
            let (at, more) = state.refused?;
            return (at.elapsed() < REFUSAL_SHOWN && more > most.chunks - size.chunks).then(|| {
                format!(
                    "the program got ENOSPC for {} MiB, for which its region has no room; {why}",
                    mib(more)
                )
            });
        };
        Some(format!(
            "the directory is nearly full, and the program gets ENOSPC when it is: {what}; {why}"
        ))
    }

    /// Waits for one attempt to make room for this size. Returns false if there will be none.
    pub(crate) fn demand(&self, size: Footprint) -> bool {
        let mut state = lock(&self.state);
        let is_hopeless = state.failed.is_some_and(|(at, failed)| {
            at.elapsed() < FAILS_FOR && size.chunks >= failed.chunks && size.snapshot >= failed.snapshot
        });
        if is_hopeless {
            return false;
        }
        state.demand = state.demand.max(size);
        let next = state.attempts.0 + 1;
        self.changed.notify_all();
        let waited = self
            .changed
            .wait_while(state, |state| !state.is_over && state.attempts.1 < next);
        !waited.unwrap_or_else(PoisonError::into_inner).is_over
    }

    /// Calls `attempt` with each demand, and else at this interval, until [`end`](Self::end). It
    /// returns whether it has met the demand.
    pub(crate) fn serve(&self, interval: Duration, mut attempt: impl FnMut(Footprint) -> bool) {
        let mut state = lock(&self.state);
        while !state.is_over {
            let demand = std::mem::take(&mut state.demand);
            state.attempts.0 += 1;
            drop(state);
            let is_met = attempt(demand);
            state = lock(&self.state);
            state.attempts.1 += 1;
            if !is_met {
                state.failed = Some((Instant::now(), demand));
            }
            self.changed.notify_all();
            let idle = |state: &mut State| !state.is_over && state.demand == Footprint::default();
            state = self
                .changed
                .wait_timeout_while(state, interval, idle)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    pub(crate) fn end(&self) {
        lock(&self.state).is_over = true;
        self.changed.notify_all();
    }
}

/// Whether a mirror is unreachable, and the region cannot grow without it.
pub fn lacks_mirror(session: &Session, name: &str) -> bool {
    match session.ceiling(name, u64::MAX) {
        Ok(ceiling) => matches!(ceiling.obstacle, Obstacle::Mirror),
        Err(Error::NoAccess { .. }) => session.describe(name).is_ok_and(|region| region.lacks_mirror()),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::new_region::{region_with, sizes_for};

    const GIB: u64 = 1 << 30;

    fn limits() -> Limits {
        limits_of(&crate::region(512 << 20))
    }

    fn limits_of(spec: &outlive::RegionSpec) -> Limits {
        Limits::with(
            Growth::new(spec.size, spec.max_snapshot, spec.size / 8),
            Places::of(spec.raw_part, None),
        )
    }

    #[test]
    fn a_directory_and_its_medium_together_take_no_more_than_their_disk_has() {
        let limits = limits();
        for (in_medium, on_disk) in [(0, 3 * GIB), (GIB, 3 * GIB), (0, 100 * GIB)] {
            let size = limits.size_beside(0, in_medium, on_disk);
            let directory = limits.at_most(size).chunks * limits.places.chunk_bytes;
            let taken = directory + (size - limits.room.size - in_medium);
            assert!(
                on_disk / 100 * 99 <= taken && taken <= on_disk,
                "{taken} of {on_disk}"
            );
        }
    }

    #[test]
    fn only_what_is_nearly_full_grows_and_the_journal_with_the_region() {
        let limits = limits();
        let plan = |chunks, snapshot, largest| limits.plan(Footprint { snapshot, chunks }, largest);
        let Footprint { snapshot, chunks } = limits.most;
        assert_eq!(plan(chunks / 2, snapshot / 2, 99 * GIB), None);
        assert_eq!(plan(chunks, snapshot, 512 << 20), None);
        let contents = plan(chunks, 0, 99 * GIB).unwrap();
        assert_eq!(
            (contents.max_snapshot, contents.journal),
            (limits.room.max_snapshot, limits.room.journal)
        );
        assert_eq!(plan(chunks, 0, 600 << 20).unwrap().size, 600 << 20);
        assert!(plan(0, snapshot, 99 * GIB).unwrap().max_snapshot > snapshot / 2 * 3);
        assert!(plan(10 * GIB / 4096, 0, 99 * GIB).unwrap().journal > GIB);
    }

    #[test]
    fn snapshots_grow_with_the_contents_that_they_list() {
        let limits = limits();
        let size = Footprint {
            snapshot: limits.most.snapshot / 4 * 3,
            chunks: limits.most.chunks,
        };
        let planned = limits.plan(size, 99 * GIB).unwrap().max_snapshot;
        assert!(
            planned
                > size
                    .with_chunks(2 * size.chunks)
                    .snapshot
                    .max(limits.room.max_snapshot)
        );
    }

    #[test]
    fn a_million_small_files_take_at_most_twice_their_room_on_ext4() {
        let (files, each_on_ext4) = (1_000_000, 4096 + 256);
        let size = Footprint {
            snapshot: 270 * files,
            chunks: files,
        };
        assert!(limits().plan(size, 99 * GIB).unwrap().size <= 2 * files * each_on_ext4);
        // Also if they are there at the first start.
        let first = region_with(sizes_for(size)[0], size);
        assert!(first.size <= 2 * files * each_on_ext4);
        assert_eq!(limits_of(&first).plan(size, 99 * GIB), None);
    }
}
