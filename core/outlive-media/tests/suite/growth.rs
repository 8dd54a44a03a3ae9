//! A medium grows without losing a byte, wherever that is interrupted.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use outlive_media::redo::{self, Settling, with_log};
use outlive_media::simulated::{SimulatedMedia, Survival};
use outlive_media::superblock::{BLOCK, MIN_MEDIA_LEN, SPARSE_VERSION};
use outlive_media::{
    FileMedia, Media, MediaError, MediaSpec, Medium, Persistence, Stored, Superblock, Volume,
};

const SMALL: u64 = MIN_MEDIA_LEN;
const LARGE: u64 = 3 * SMALL;

/// A client that acts in the middle of another operation. Its argument says whether it may commit,
/// which is not so while a batch of the log is written.
type Client = Box<dyn FnMut(bool) + Send>;

/// A file on a simulated disk.
#[derive(Clone)]
struct SimulatedFile {
    disk: SimulatedMedia,
    /// Each length, with the number of the disk's events before it.
    lengths: Arc<Mutex<Vec<(usize, u64)>>>,
    longest: u64,
    /// Acts before and after each flush, except for its own.
    client: Arc<Mutex<Option<Client>>>,
}

impl SimulatedFile {
    fn new(disk: SimulatedMedia, len: u64) -> Self {
        Self {
            longest: disk.len(),
            client: Arc::default(),
            disk,
            lengths: Arc::new(Mutex::new(vec![(0, len)])),
        }
    }

    fn start(&self, stored: Stored) -> Volume {
        let logged = redo::open(Box::new(self.clone()), stored, Settling::Inline).unwrap();
        Volume::start(Medium::new(logged), stored).unwrap()
    }

    fn beside_client(&self, may_commit: bool, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let act = || {
            if let Ok(mut client) = self.client.try_lock()
                && let Some(client) = &mut *client
            {
                client(may_commit);
            }
        };
        act();
        flush().inspect(|()| act())
    }

    /// The lengths that a crash after this many events may leave.
    fn lengths_at(&self, event: usize) -> Vec<u64> {
        let lengths = self.lengths.lock().unwrap();
        let first = lengths.iter().rposition(|(at, _)| *at < event).unwrap_or(0);
        let possible = lengths[first..].iter().filter(|(at, _)| *at <= event);
        possible.map(|(_, len)| *len).collect()
    }
}

impl Media for SimulatedFile {
    fn len(&self) -> u64 {
        self.lengths.lock().unwrap().last().unwrap().1
    }

    fn persistence(&self) -> Persistence {
        self.disk.persistence()
    }

    fn describe(&self) -> String {
        self.disk.describe()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        assert!(at + bytes.len() as u64 <= self.len());
        self.disk.store(at, bytes)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        assert!(at + into.len() as u64 <= self.len());
        self.disk.load(at, into)
    }

    fn receive(&self, _: u64, _: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        Ok(None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.disk.zero(at, len)
    }

    fn reserve(&self, _: u64) -> Result<(), MediaError> {
        Ok(())
    }

    fn resize(&self, len: u64) -> Result<(), MediaError> {
        if len > self.longest {
            let (medium, why) = (self.describe(), "the disk is full".to_owned());
            return Err(MediaError::CannotGrow { medium, len, why });
        }
        self.lengths.lock().unwrap().push((self.disk.events(), len));
        Ok(())
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.beside_client(true, || self.disk.write_back(range))
    }

    fn store_through(&self, at: u64, blocks: &[u8]) -> io::Result<()> {
        self.beside_client(false, || self.disk.store_through(at, blocks))
    }

    fn deallocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        self.disk.zero(range.start, range.end - range.start)
    }

    fn flush(&self) -> io::Result<()> {
        self.disk.flush()
    }
}

/// Commits `value` to two places, which takes the redo log.
fn commit(medium: &Medium, at: u64, value: u8) {
    let places = [at..at + 64, at + 512..at + 576];
    for place in &places {
        medium.store(place.start, &[value; 64]).unwrap();
    }
    medium.persist_ranges(places).unwrap();
}

fn committed(medium: &Medium, at: u64) -> u8 {
    let [mut first, mut second] = [[0; 64]; 2];
    medium.load(at, &mut first).unwrap();
    medium.load(at + 512, &mut second).unwrap();
    assert_eq!([first, second], [[first[0]; 64]; 2]);
    first[0]
}

fn open(path: &Path, size: Option<u64>) -> Result<Volume, MediaError> {
    let path = path.to_owned();
    MediaSpec::File { path, size }.open_volume()
}

/// Cuts the power, and kills the unit, at every event of one growth.
fn crash_everywhere(to: u64) {
    let file = SimulatedFile::new(SimulatedMedia::new(with_log(to)), with_log(SMALL));
    let volume = file.start(Stored::New);
    let last = SMALL - BLOCK;
    commit(volume.medium(), last, 7);
    file.disk.forget();
    volume.grow_to(to).unwrap();
    let grown_at = file.disk.events();
    let checked = file.disk.trace().each_cut(|cut| {
        let random = Survival::Sampled(cut.event() as u64);
        for len in file.lengths_at(cut.event()) {
            let killed = SimulatedMedia::left(cut.persistent().clone(), cut.placed().clone());
            let powerless = [cut.persistent().clone(), cut.survivors(random)].map(SimulatedMedia::of);
            for disk in powerless.into_iter().chain([killed]) {
                let left = SimulatedFile::new(disk, len);
                let (view, problem) = redo::open_for_check(Box::new(left.clone()), false).unwrap();
                assert!(problem.is_none(), "{problem:?} at event {}", cut.event());
                let seen = Superblock::read(&Medium::new(view)).unwrap().geometry;
                let again = left.start(Stored::Before);
                assert_eq!(again.geometry(), seen);
                assert!(seen.media_len == to || seen.media_len == SMALL && cut.event() < grown_at);
                assert_eq!(left.len(), with_log(seen.media_len));
                assert_eq!(committed(again.medium(), last), 7);
            }
        }
        Ok::<_, !>(())
    });
    let Ok(()) = checked;

    commit(volume.medium(), to - BLOCK, 8);
    let left = SimulatedFile::new(SimulatedMedia::of(file.disk.persistent()), file.len());
    assert_eq!(committed(left.start(Stored::Before).medium(), to - BLOCK), 8);
}

#[test]
fn a_crash_at_any_point_of_growing_leaves_the_old_or_the_new_length() {
    crash_everywhere(LARGE);
}

#[test]
fn the_new_log_may_overlap_the_old_one() {
    crash_everywhere(SMALL + BLOCK);
}

#[test]
fn commits_end_during_each_step_of_a_growth_and_survive_a_crash_at_any_point() {
    let place = |value: u8| SMALL / 2 + u64::from(value) * 1024;
    let file = SimulatedFile::new(SimulatedMedia::new(with_log(LARGE)), with_log(SMALL));
    let volume = file.start(Stored::New);
    commit(volume.medium(), place(0), 0);
    file.disk.forget();
    // The number of events at each acknowledgement, the value, and whether it is persistent.
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let (medium, disk, told) = (
        Arc::clone(volume.medium()),
        file.disk.clone(),
        Arc::clone(&acknowledged),
    );
    let mut value = 0;
    *file.client.lock().unwrap() = Some(Box::new(move |may_commit| {
        value += 1;
        if may_commit {
            commit(&medium, place(0), value);
            commit(&medium, place(value), value);
        } else {
            medium.store(place(0), &[value; 64]).unwrap();
        }
        told.lock().unwrap().push((disk.events(), value, may_commit));
    }));
    volume.grow_to(LARGE).unwrap();
    let mut client = file.client.lock().unwrap().take().unwrap();
    client(true);
    let acknowledged = acknowledged.lock().unwrap();
    assert!(acknowledged.len() > 20, "{acknowledged:?}");

    let Ok(()) = file.disk.trace().each_cut(|cut| {
        let random = cut.survivors(Survival::Sampled(cut.event() as u64));
        let len = *file.lengths_at(cut.event()).last().unwrap();
        for (image, has_power) in [(cut.persistent(), false), (&random, false), (cut.placed(), true)] {
            let left = SimulatedFile::new(SimulatedMedia::of(image.clone()), len);
            let (view, problem) = redo::open_for_check(Box::new(left), false).unwrap();
            assert!(problem.is_none(), "{problem:?} at event {}", cut.event());
            let (view, mut overwritten) = (Medium::new(view), [0; 64]);
            view.load(place(0), &mut overwritten).unwrap();
            for &(_, value, is_persistent) in acknowledged.iter().filter(|(at, ..)| *at <= cut.event()) {
                if is_persistent {
                    assert_eq!(committed(&view, place(value)), value, "at event {}", cut.event());
                }
                if is_persistent || has_power {
                    assert!(
                        overwritten.iter().all(|byte| *byte >= value),
                        "at event {}",
                        cut.event()
                    );
                }
            }
        }
        Ok::<_, !>(())
    });
}

#[test]
fn a_growth_does_not_flush_a_snapshot_that_is_being_written() {
    let file = SimulatedFile::new(SimulatedMedia::new(with_log(LARGE)), with_log(SMALL));
    let volume = file.start(Stored::New);
    let (medium, at, mut snapshot) = (volume.medium(), SMALL / 2, vec![9; 2 << 20]);
    commit(medium, at - BLOCK, 7);
    commit(medium, SMALL - BLOCK, 7);
    medium.store(at, &snapshot).unwrap();
    volume.grow_to(LARGE).unwrap();
    file.disk.persistent().read(at, &mut snapshot);
    assert!(!snapshot.contains(&9));
    medium.persist_ranges(std::iter::once(at..SMALL)).unwrap();
    file.disk.persistent().read(at, &mut snapshot);
    assert!(!snapshot.contains(&0), "its own persist still flushes it");
}

#[test]
fn a_replay_writes_nothing_into_space_that_was_given_back_and_keeps_other_commits() {
    let file = SimulatedFile::new(SimulatedMedia::new(with_log(SMALL)), with_log(SMALL));
    let volume = file.start(Stored::New).growing_by_itself();
    volume.raise_format_level(SPARSE_VERSION).unwrap();
    let [deleted, kept] = [SMALL / 2, SMALL - BLOCK];
    commit(volume.medium(), deleted, 6);
    commit(volume.medium(), kept, 7);
    file.disk.forget();
    volume.trim(deleted, BLOCK).unwrap();
    let restarted = |image| SimulatedFile::new(SimulatedMedia::of(image), file.len()).start(Stored::Before);
    assert_eq!(committed(restarted(file.disk.placed()).medium(), deleted), 0);
    let Ok(()) = file.disk.trace().each_cut(|cut| {
        assert_eq!(committed(restarted(cut.persistent().clone()).medium(), kept), 7);
        Ok::<_, !>(())
    });
}

#[test]
fn a_disk_that_fills_up_in_the_middle_leaves_the_medium_working() {
    let file = SimulatedFile::new(SimulatedMedia::new(with_log(SMALL)), with_log(SMALL));
    let volume = file.start(Stored::New);
    assert!(matches!(
        volume.grow_to(LARGE),
        Err(MediaError::CannotGrow { .. })
    ));
    commit(volume.medium(), SMALL - BLOCK, 7);
    let left = SimulatedFile::new(SimulatedMedia::of(file.disk.persistent()), file.len());
    assert_eq!(committed(left.start(Stored::Before).medium(), SMALL - BLOCK), 7);
}

#[test]
fn a_file_grows_to_a_larger_size_and_owns_that_space() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("m");
    let small = open(&path, Some(SMALL)).unwrap();
    commit(small.medium(), SMALL - BLOCK, 7);
    let before = small.geometry();
    drop(small);

    let error = open(&path, Some(1 << 60)).unwrap_err();
    assert!(matches!(error, MediaError::CannotGrow { .. }), "{error}");
    assert_eq!(path.metadata().unwrap().len(), with_log(SMALL));

    let large = open(&path, Some(LARGE)).unwrap();
    assert_eq!(large.geometry(), before.grown_to(LARGE));
    assert!(path.metadata().unwrap().blocks() * 512 >= with_log(LARGE));
    assert!(large.superblock_problems().is_empty());
    commit(large.medium(), LARGE - BLOCK, 8);
    drop(large);
    let again = open(&path, None).unwrap();
    assert_eq!(
        [SMALL, LARGE].map(|end| committed(again.medium(), end - BLOCK)),
        [7, 8]
    );
}

#[test]
fn a_file_without_a_log_grows() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("m");
    let (media, stored) = FileMedia::open(&path, Some(SMALL)).unwrap();
    let plain = Volume::start(Medium::new(Box::new(media)), stored).unwrap();
    commit(plain.medium(), SMALL - BLOCK, 7);
    drop(plain);
    drop(open(&path, Some(LARGE)).unwrap());
    let again = open(&path, None).unwrap();
    assert_eq!(again.medium().len(), LARGE);
    assert_eq!(committed(again.medium(), SMALL - BLOCK), 7);
}

#[test]
fn commits_continue_while_a_file_grows() {
    let folder = tempfile::tempdir().unwrap();
    let volume = open(&folder.path().join("m"), Some(SMALL)).unwrap();
    let watch = volume.medium().file_watch();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for value in (0..=u8::MAX)
                .cycle()
                .take_while(|_| !is_done.load(Ordering::Relaxed))
            {
                let last = volume.geometry().media_len - BLOCK;
                commit(volume.medium(), last, value);
                assert_eq!(committed(volume.medium(), last), value);
                watch.iter().for_each(|watch| watch.check().unwrap());
            }
        });
        let grown = (2..6).try_for_each(|times| volume.grow_to(times * SMALL));
        is_done.store(true, Ordering::Relaxed);
        grown.unwrap();
    });
}

#[test]
fn only_a_medium_that_was_told_so_grows_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let volume = open(&folder.path().join("m"), Some(SMALL)).unwrap();
    assert_eq!(volume.growable_bytes(), None);
    let error = volume.make_room(LARGE).unwrap_err().to_string();
    assert!(error.contains("--grow"), "{error}");

    let volume = volume.growing_by_itself();
    let error = volume.make_room(1 << 60).unwrap_err().to_string();
    assert!(error.contains("its disk can spare"), "{error}");
    if volume.growable_bytes() < Some(1 << 30) {
        return println!("SKIPPED: the temporary folder's disk is nearly full");
    }
    volume.make_room(LARGE).unwrap();
    assert_eq!(volume.geometry().allocatable_len, LARGE);
    volume.make_room(LARGE + BLOCK).unwrap();
    assert!(
        volume.geometry().allocatable_len < LARGE + LARGE / 25,
        "its steps are small"
    );
}
