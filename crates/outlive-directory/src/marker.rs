//! The file by which a directory is known to belong to a region. Programs do not see it.
//!
//! Its first line names the region. The second says how far the directory had come, and until when
//! Outlive changed it. So whatever has a later time of change was changed by somebody else. Lines
//! after the first sector hold the stamps of the files that Outlive has changed last.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive::membership::{boot_id, is_same_boot};
use outlive::status::RegionId;
use rustix::fs::{AtFlags, Mode, OFlags, fstat, openat, renameat, unlinkat};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::chunks::sum;
use crate::error::{RunError, naming};
use crate::files::keeping_times;
use crate::history::Point;
use crate::kept::has_program_files;
use crate::locks::lock;
use crate::processes;
use crate::reserved::{MARKER, NEW_MARKER};
use crate::tree::Stamp;

/// Begins the second line: a word and the version of the format.
const STATE: &str = "state 1 ";
/// The marker is rewritten in place, within one sector.
const BYTES: usize = 512;
/// A stamp is a line of two hexadecimal numbers.
const STAMP_BYTES: usize = 34;
/// A change is announced for this long ahead. The marker is rewritten when a quarter is left.
pub(crate) const AHEAD: Duration = Duration::from_millis(200);
/// A power cut comes at most this long after the last time that the marker on the disk names. A
/// supervisor syncs the marker every 2 s. On a slower disk, files are only set aside without need.
const CUT_WITHIN: Duration = Duration::from_secs(5);
/// Bounds the wait for a clock that was set back meanwhile.
const LONGEST_TICK: Duration = Duration::from_millis(50);

/// What a marker says beside its region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// Outlive has changed nothing after this time, in microseconds since 1970.
    pub(crate) until_us: u64,
    /// Changes after this time may be another process's all the same: they were not set aside.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) checked_us: Option<u64>,
    /// What other processes had changed until this time was set aside. Zero: not known.
    pub(crate) swept_us: u64,
    /// It ended in good order, so that time is exact.
    pub(crate) is_clean: bool,
    pub(crate) was_owner: bool,
    /// The files may be no state that the program ever had: a restore has not ended, or has left
    /// [doubtful](crate::replica::Replica::is_doubtful) ones unread.
    pub(crate) is_partial: bool,
    /// The directory has the committed changes up to here.
    pub(crate) reached: Option<Point>,
    /// A follower may have applied changes up to here. It says so before it applies them.
    pub(crate) applied: Option<Point>,
    /// The [origin](super::history::History::origin) of the files.
    pub(crate) origin: Option<u64>,
    /// The last [pause count](outlive::membership::MemberOrders::pause_count) that this host was
    /// told.
    pub(crate) pause: u64,
    /// Changes with each start of the host.
    pub(crate) boot: String,
    /// When the marker's file was made. One that was made later is a copy. Zero: not known.
    made_us: u64,
}

impl State {
    /// Whether the host has started again since, without an orderly end.
    pub(crate) fn has_lost_power(&self) -> bool {
        !self.is_clean && is_same_boot(&self.boot, boot_id()) != Some(true)
    }

    /// After a power cut, the time from which the stamps on the disk may not match their files.
    pub(crate) fn unstamped_from_us(&self) -> Option<u64> {
        self.is_cut_off()
            .then(|| self.until_us.saturating_sub(2 * micros(CUT_WITHIN)))
    }

    /// Extends `until_us` over the changes whose announcement a power cut may have lost. A change
    /// after the host's next start is never among them.
    fn allow_for_cut(&mut self, booted_us: Option<u64>) {
        if self.is_cut_off() {
            let known_us = self.until_us.max(self.swept_us);
            let booted_us = booted_us.filter(|booted| *booted > known_us);
            self.until_us = (known_us + micros(CUT_WITHIN)).min(booted_us.unwrap_or(u64::MAX));
        }
    }

    /// Unlike [`has_lost_power`](Self::has_lost_power), false where that cannot be known.
    fn is_cut_off(&self) -> bool {
        !self.is_clean && is_same_boot(&self.boot, boot_id()) == Some(false)
    }
}

/// What is found in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// No marker, or that of another region.
    Foreign,
    /// The marker of an earlier build, which says nothing else.
    Plain,
    Stated(State),
}

/// The marker of a directory that this process keeps or follows.
pub(crate) struct Marker {
    file: File,
    /// Formatted once, because each sync of the program rewrites the marker.
    first_line: String,
    state: Mutex<State>,
    /// Until then changes need no further word.
    renew_at_us: AtomicU64,
}

pub(crate) fn find(root: &File, region: RegionId) -> io::Result<Found> {
    if read(root)?.lines().next() != Some(&first_line(region)) {
        return Ok(Found::Foreign);
    }
    Ok(stated(root)?.map_or(Found::Plain, Found::Stated))
}

/// What the marker says, whichever region it names.
pub(crate) fn stated(root: &File) -> io::Result<Option<State>> {
    Ok(state_in(&read(root)?).map(|mut state| {
        let uptime = processes::age_of_first();
        state.allow_for_cut(uptime.map(|uptime| now_us().saturating_sub(micros(uptime))));
        // A quick copy has times that its marker announced, but its files are not Outlive's work.
        if state.made_us != 0 && born_us(root).is_some_and(|born| born > state.made_us) {
            state.until_us = 0;
        }
        state
    }))
}

/// When the marker's file was made, if the file system records that.
fn born_us(root: &File) -> Option<u64> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let marker = File::from(openat(root, MARKER, flags, Mode::empty()).ok()?);
    birth(&marker)
}

fn birth(file: &File) -> Option<u64> {
    let born = file.metadata().and_then(|found| found.created()).ok()?;
    born.duration_since(UNIX_EPOCH).ok().map(micros)
}

/// Whether this directory's host ran the program when it last had a part in it.
pub fn was_owner(dir: &Path) -> bool {
    state_of(dir).was_owner
}

/// The last commit of this region that the directory is known to have.
pub(crate) fn reached_in(dir: &Path, region: RegionId) -> Option<u64> {
    match File::open(dir).and_then(|root| find(&root, region)).ok()? {
        Found::Stated(state) => Some(state.reached?.sequence),
        Found::Foreign | Found::Plain => None,
    }
}

/// Whether it did, and did not end in good order.
pub fn died_as_owner(dir: &Path) -> bool {
    let state = state_of(dir);
    state.was_owner && !state.is_clean
}

/// Refuses to fill a region from files that another region has kept. No host can know whether
/// another one went on with them, so only a person can choose the newest.
pub(crate) fn refuse_kept(dir: &Path) -> Result<(), RunError> {
    let is_marked = File::open(dir).and_then(|root| open(&root));
    match is_marked.is_ok_and(|marker| marker.is_some()) && has_program_files(dir) {
        true => Err(RunError::Kept {
            dir: dir.to_owned(),
            was_owner: was_owner(dir),
        }),
        false => Ok(()),
    }
}

/// The pause count that this host had when it last had a part in this region.
pub fn pause_count(dir: &Path, region: RegionId) -> u64 {
    match File::open(dir).and_then(|root| find(&root, region)) {
        Ok(Found::Stated(state)) => state.pause,
        _ => 0,
    }
}

/// Refuses to make a half-restored directory the source of a region. The same holds after a crash
/// of its host: only the region makes files durable, so the disk may lack what was acknowledged.
pub(crate) fn refuse_partial(dir: &Path) -> Result<(), RunError> {
    let state = state_of(dir);
    match state.is_partial || !state.boot.is_empty() && state.has_lost_power() {
        true => Err(RunError::Partial { dir: dir.to_owned() }),
        false => Ok(()),
    }
}

/// What the marker says, whichever region it names.
fn state_of(dir: &Path) -> State {
    let text = File::open(dir).and_then(|root| read(&root)).unwrap_or_default();
    state_in(&text).unwrap_or_default()
}

fn open(root: &File) -> io::Result<Option<File>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match openat(root, MARKER, flags, Mode::empty()) {
        Ok(marker) => Ok(Some(marker.into())),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(naming(MARKER.as_ref(), error.into())),
    }
}

fn read(root: &File) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(marker) = open(root)? {
        marker.take(BYTES as u64).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The stamps that were [stored](Marker::store_stamp). A damaged one matches no file.
pub(crate) fn stamps(root: &File) -> io::Result<HashSet<Stamp>> {
    let Some(mut marker) = open(root)? else {
        return Ok(HashSet::new());
    };
    marker.seek(SeekFrom::Start(BYTES as u64))?;
    let stamp_in = |line: Vec<u8>| {
        // A slot that could not be written is a hole before the next one.
        let (inode, look) = str::from_utf8(&line)
            .ok()?
            .trim_start_matches('\0')
            .split_once(' ')?;
        Some(Stamp {
            inode: u64::from_str_radix(inode, 16).ok()?,
            look: u64::from_str_radix(look, 16).ok()?,
        })
    };
    let lines = BufReader::new(marker).split(b'\n');
    lines.filter_map(|line| line.map(stamp_in).transpose()).collect()
}

/// A line that does not verify vouches for nothing: everything may have been changed since.
fn state_in(text: &str) -> Option<State> {
    let line = text.lines().nth(1).filter(|line| !line.is_empty())?;
    let verified = line.strip_prefix(STATE).and_then(|rest| {
        let (checksum, json) = rest.split_once(' ')?;
        (checksum == format!("{:016x}", sum(json.as_bytes()))).then(|| serde_json::from_str(json).ok())?
    });
    Some(verified.unwrap_or_default())
}

impl Marker {
    /// Marks the directory as the region's. The directory's own times stay.
    pub(crate) fn write(
        root: &File,
        region: RegionId,
        reached: Option<Point>,
        pause: u64,
    ) -> io::Result<Self> {
        let begin = |name, flags| {
            let flags = flags | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let file = File::from(openat(root, name, flags, Mode::from_raw_mode(0o644))?);
            let state = State {
                reached,
                pause,
                made_us: birth(&file).unwrap_or(0),
                boot: boot_id().to_owned(),
                ..State::default()
            };
            let marker = Self {
                file,
                first_line: first_line(region),
                state: Mutex::new(state),
                renew_at_us: AtomicU64::new(0),
            };
            marker.cover()?;
            marker.clear_stamps()?;
            marker.file.sync_all().map(|()| marker)
        };
        let remove_new = || match unlinkat(root, NEW_MARKER, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            removed => removed,
        };
        let replace = || {
            remove_new()?;
            let marker = begin(NEW_MARKER, OFlags::CREATE | OFlags::EXCL)?;
            renameat(root, NEW_MARKER, root, MARKER)?;
            // After a power cut, a directory without it would be refused as unrelated.
            root.sync_all()?;
            io::Result::Ok(marker)
        };
        keeping_times(root, || {
            replace().or_else(|error| {
                remove_new()?;
                // Only a marked directory may lose the files that have filled its disk.
                let is_full = matches!(Errno::from_io_error(&error), Some(Errno::NOSPC | Errno::DQUOT));
                match is_full && find(root, region)? != Found::Foreign {
                    true => begin(MARKER, OFlags::empty()),
                    false => Err(error),
                }
            })
        })
    }

    /// Call this before each change of the directory.
    pub(crate) fn cover(&self) -> io::Result<()> {
        let now = now_us();
        if now < self.renew_at_us.load(Ordering::Acquire) {
            return Ok(());
        }
        self.change(|state| {
            (state.until_us, state.is_clean) = (state.until_us.max(now + micros(AHEAD)), false)
        })?;
        self.renew_at_us
            .store(now + micros(AHEAD) / 4 * 3, Ordering::Release);
        Ok(())
    }

    /// Whether a change was announced since the last [`leave`](Self::leave).
    pub(crate) fn has_covered(&self) -> bool {
        self.renew_at_us.load(Ordering::Acquire) != 0
    }

    /// Says that changes after `at_us` are somebody else's. `is_clean`: not because of a failure.
    pub(crate) fn leave(&self, at_us: u64, is_clean: bool) -> io::Result<()> {
        self.renew_at_us.store(0, Ordering::Release);
        self.change(|state| {
            // After the clock was set back, earlier changes have later times.
            if state.until_us <= now_us() + micros(AHEAD) {
                state.until_us = at_us;
            }
            state.is_clean = is_clean;
        })
    }

    /// Rewrites the marker if that changes what it says.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let mut state = lock(&self.state);
        let mut new = state.clone();
        change(&mut new);
        if new == *state {
            return Ok(());
        }
        self.store(&new)?;
        *state = new;
        Ok(())
    }

    /// Notes a sweep that began after the last change. An idle host saves that only with its next
    /// [`rewrite`](Self::rewrite).
    pub(crate) fn note_idle_sweep(&self, began_us: u64) {
        let mut state = lock(&self.state);
        state.swept_us = state.swept_us.max(began_us);
    }

    /// Writes what it says once more, through to the disk.
    pub(crate) fn rewrite(&self) -> io::Result<()> {
        self.store(&lock(&self.state))?;
        self.sync()
    }

    fn store(&self, state: &State) -> io::Result<()> {
        let json = serde_json::to_string(state)?;
        let mut sector = Vec::with_capacity(BYTES);
        write!(
            sector,
            "{}\n{STATE}{:016x} {json}\n\nKept by `outlive run`: direct changes are set aside.",
            self.first_line,
            sum(json.as_bytes())
        )?;
        sector.resize(BYTES - 1, b' ');
        sector.push(b'\n');
        self.file.write_all_at(&sector, 0)
    }

    /// Writes a stamp into this slot. If that fails, as on a full disk, a start after a kill only
    /// sets the file aside without need.
    pub(crate) fn store_stamp(&self, slot: usize, stamp: Stamp) {
        let line = format!("{:016x} {:016x}\n", stamp.inode, stamp.look);
        let offset = BYTES + slot * STAMP_BYTES;
        drop(self.file.write_all_at(line.as_bytes(), offset as u64));
    }

    pub(crate) fn clear_stamps(&self) -> io::Result<()> {
        self.file.set_len(BYTES as u64)
    }

    /// Makes what it says survive a loss of power.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Whether its file system keeps times in whole seconds.
    pub(crate) fn has_whole_seconds(&self) -> bool {
        fstat(&self.file).is_ok_and(|stat| stat.st_ctime_nsec == 0)
    }

    /// Whether the directory still has this very file.
    pub(crate) fn is_there(&self) -> bool {
        fstat(&self.file).is_ok_and(|stat| stat.st_nlink > 0)
    }
}

fn first_line(region: RegionId) -> String {
    format!("region {region}")
}

/// A time that no earlier change of a file exceeds, and every later one does. Files get their times
/// from a clock that lags by up to a tick, so this waits for that clock.
pub(crate) fn dividing_us(has_whole_seconds: bool) -> u64 {
    let (mut now, mut longest, began) = (now_us() + 1, LONGEST_TICK, Instant::now());
    if has_whole_seconds {
        now = now / 1_000_000 * 1_000_000 + 999_999;
        longest += Duration::from_secs(1);
    }
    while file_clock_us() <= now && began.elapsed() < longest {
        std::thread::sleep(Duration::from_millis(1));
    }
    now
}

/// The earliest time that a file can get now.
pub(crate) fn file_clock_us() -> u64 {
    micros(Duration::try_from(clock_gettime(ClockId::RealtimeCoarse)).unwrap_or_default())
}

pub(crate) fn now_us() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[test]
fn the_longest_state_fits_into_a_sector() {
    let (time, root) = (9_999_999_999_999_999, tempfile::tempdir().unwrap());
    let point = Some(Point {
        owner: time,
        sequence: time,
    });
    let (root, region) = (File::open(root.path()).unwrap(), RegionId([7; 16]));
    let marker = Marker::write(&root, region, point, 99_999).unwrap();
    let longest = |state: &mut State| {
        (state.checked_us, state.swept_us) = (Some(time), time);
        (state.applied, state.origin) = (point, Some(time));
    };
    marker.change(longest).unwrap();
    let state = lock(&marker.state).clone();
    assert_eq!(find(&root, region).unwrap(), Found::Stated(state));
}

#[test]
fn nothing_after_the_next_boot_counts_as_written_before_a_power_cut() {
    let until_after = |is_clean, booted_us| {
        let mut state = State {
            until_us: 1000,
            is_clean,
            boot: "an earlier one".to_owned(),
            ..State::default()
        };
        state.allow_for_cut(Some(booted_us));
        state.until_us
    };
    assert_eq!(until_after(false, 3000), 3000);
    assert_eq!(until_after(false, u64::MAX), 1000 + micros(CUT_WITHIN));
    assert_eq!(until_after(true, 3000), 1000);
}

#[test]
fn a_dividing_time_also_divides_times_in_whole_seconds() {
    let in_whole_seconds = || {
        let seconds = (file_clock_us() / 1_000_000).cast_signed();
        let nanoseconds = 0;
        super::change::Time { seconds, nanoseconds }.latest_us()
    };
    let (before, dividing, after) = (in_whole_seconds(), dividing_us(true), in_whole_seconds());
    assert!((before..after).contains(&dividing.into()));
}
