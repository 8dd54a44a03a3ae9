//! Slows down a medium to a chosen disk speed, for tests, demonstrations and rehearsals.
//!
//! [`SlowDisk::slow`] wraps a backend. Stores reach it immediately, like a system's page cache. A
//! flush then takes the time that [`DiskSpeed`] defines. Flushes run one at a time, as on a device
//! with one queue. The speed can be changed at any time, also for flushes that are running.
//!
//! Like `simulated` it is always built, since it needs no dependency. It gives
//! the same guarantees as the medium below.
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use outlive_media::simulated::SimulatedMedia;
//! use outlive_media::slowed::SlowDisk;
//! use outlive_media::Medium;
//!
//! let disk = SlowDisk::new("flush=50ms rate=20MB/s".parse()?);
//! let medium = Medium::new(disk.slow(Box::new(SimulatedMedia::new(8192))));
//! medium.store(0, b"state")?;
//! let began = Instant::now();
//! medium.persist()?;
//! assert!(began.elapsed() >= Duration::from_millis(50));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::fmt;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::{CachedBytes, Media, MediaError, Persistence};

/// Most bytes that may be stored and not yet written. Beyond this a store waits until as many bytes
/// are written, like the kernel's limit for dirty pages (`vm.dirty_ratio`).
const MOST_UNWRITTEN: u64 = 64 << 20;
/// How often a running flush checks the file with the speed for changes.
const LOOK: Duration = Duration::from_millis(50);

/// The speed of a disk. Its text form is `flush=400ms rate=20MB/s stores-wait`, where each part is
/// optional.
///
/// ```
/// use outlive_media::slowed::DiskSpeed;
///
/// let speed: DiskSpeed = "flush=1.5s rate=20MB/s stores-wait".parse()?;
/// assert_eq!(speed.to_string(), "flush=1500ms rate=20000000B/s stores-wait");
/// assert_eq!("".parse(), Ok(DiskSpeed::default()));
/// # Ok::<(), outlive_media::slowed::SpeedError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpeed {
    /// Duration of each flush, in addition to the time for writing.
    pub flush: Duration,
    /// Write rate. `None`: writing takes no time.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Whether stores wait for a running flush, as may happen on a journaling file system.
    pub stores_wait: bool,
}

/// The text is not a valid [`DiskSpeed`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("\"{0}\" is no speed of a disk; write for example flush=400ms rate=20MB/s")]
pub struct SpeedError(String);

impl FromStr for DiskSpeed {
    type Err = SpeedError;

    fn from_str(text: &str) -> Result<Self, SpeedError> {
        let mut speed = Self::default();
        for word in text.split_whitespace() {
            let bad = || SpeedError(word.to_owned());
            match word.split_once('=') {
                Some(("flush", time)) => speed.flush = parse_time(time).ok_or_else(bad)?,
                Some(("rate", rate)) => {
                    let bytes = rate.strip_suffix("/s").ok_or_else(bad)?;
                    let bytes = parse_size::parse_size(bytes).map_err(|_| bad())?;
                    speed.bytes_per_second = Some(NonZeroU64::new(bytes).ok_or_else(bad)?);
                }
                None if word == STORES_WAIT => speed.stores_wait = true,
                _ => return Err(bad()),
            }
        }
        Ok(speed)
    }
}

const STORES_WAIT: &str = "stores-wait";

/// Parses `400ms` or `1.5s`.
fn parse_time(text: &str) -> Option<Duration> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 1e-3),
        None => (text.strip_suffix('s')?, 1.0),
    };
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit).ok()
}

impl fmt::Display for DiskSpeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "flush={}ms", self.flush.as_millis())?;
        if let Some(rate) = self.bytes_per_second {
            write!(f, " rate={rate}B/s")?;
        }
        if self.stores_wait {
            write!(f, " {STORES_WAIT}")?;
        }
        Ok(())
    }
}

impl DiskSpeed {
    /// Time to write `bytes`.
    fn writing(&self, bytes: u64) -> Duration {
        let nanos = self.bytes_per_second.map_or(0, |rate| {
            u128::from(bytes) * 1_000_000_000 / u128::from(rate.get())
        });
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A slow disk. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct SlowDisk {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    /// A file with the speed, which is read repeatedly.
    file: Option<PathBuf>,
}

#[derive(Debug, Default)]
struct State {
    speed: DiskSpeed,
    /// The file's last known text.
    text: String,
    /// Bytes that are stored and not yet written.
    unwritten: u64,
    /// Whether the disk is writing or flushing. It does one thing at a time.
    is_busy: bool,
    is_flushing: bool,
}

impl SlowDisk {
    /// A disk with this speed.
    pub fn new(speed: DiskSpeed) -> Self {
        Self::with(speed, None, String::new())
    }

    /// A disk whose speed is read from a file, again after each change. Invalid text is ignored.
    ///
    /// # Errors
    /// If the file cannot be read, or holds no valid speed.
    pub fn of_file(path: &Path) -> io::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        let speed = text.parse().map_err(io::Error::other)?;
        Ok(Self::with(speed, Some(path.to_owned()), text))
    }

    fn with(speed: DiskSpeed, file: Option<PathBuf>, text: String) -> Self {
        let state = State {
            speed,
            text,
            ..State::default()
        };
        let shared = Shared {
            state: Mutex::new(state),
            changed: Condvar::new(),
            file,
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Puts a backend on this disk.
    pub fn slow(&self, media: Box<dyn Media>) -> Box<dyn Media> {
        let disk = self.clone();
        Box::new(SlowedMedia { media, disk })
    }

    /// The present speed.
    pub fn speed(&self) -> DiskSpeed {
        self.shared.look(&mut self.shared.lock())
    }

    /// Changes the speed, also for running writes and flushes.
    pub fn set_speed(&self, speed: DiskSpeed) {
        self.shared.lock().speed = speed;
        self.shared.changed.notify_all();
    }

    /// Waits until a flush is running.
    pub fn await_flushing(&self) {
        let flushing = self
            .shared
            .changed
            .wait_while(self.shared.lock(), |state| !state.is_flushing);
        drop(flushing.unwrap_or_else(PoisonError::into_inner));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        self.changed.wait(state).unwrap_or_else(PoisonError::into_inner)
    }

    /// The present speed, after reading its file again if there is one.
    fn look(&self, state: &mut State) -> DiskSpeed {
        let text = self
            .file
            .as_ref()
            .and_then(|path| std::fs::read_to_string(path).ok());
        // The file is empty for a moment while it is rewritten.
        let is_news = |text: &String| !text.is_empty() && *text != state.text;
        if let Some(text) = text.filter(is_news) {
            match text.parse() {
                Ok(speed) => {
                    tracing::warn!(%speed, "the disk is slowed down for a rehearsal");
                    state.speed = speed;
                }
                Err(error) => tracing::error!(%error, "the speed of the rehearsed disk stays as it was"),
            }
            state.text = text;
        }
        state.speed
    }

    /// Simulates writing up to `bytes` of the unwritten bytes, and a flush if `flushes` is set.
    /// Blocks for as long as that takes.
    fn work(&self, bytes: u64, flushes: bool) {
        let mut state = self.lock();
        while state.is_busy {
            state = self.wait(state);
        }
        let written = bytes.min(state.unwritten);
        (state.is_busy, state.is_flushing) = (true, flushes);
        state.unwritten -= written;
        self.changed.notify_all();
        let began = Instant::now();
        loop {
            let speed = self.look(&mut state);
            let flush = if flushes { speed.flush } else { Duration::ZERO };
            let takes = speed.writing(written).saturating_add(flush);
            let left = takes.saturating_sub(began.elapsed());
            if left.is_zero() {
                break;
            }
            let left = if self.file.is_some() { left.min(LOOK) } else { left };
            let waited = self.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        (state.is_busy, state.is_flushing) = (false, false);
        self.changed.notify_all();
    }

    /// Adds stored bytes to the cache. Waits first if stores have to wait for a flush.
    fn store(&self, bytes: u64) {
        let mut state = self.lock();
        while state.is_flushing && self.look(&mut state).stores_wait {
            state = self.wait(state);
        }
        state.unwritten += bytes;
        let is_full = state.unwritten > MOST_UNWRITTEN;
        drop(state);
        if is_full {
            self.work(bytes, false);
        }
    }
}

struct SlowedMedia {
    media: Box<dyn Media>,
    disk: SlowDisk,
}

impl SlowedMedia {
    /// Flushes the backend first, then waits. So bytes that are stored during the wait are not
    /// covered.
    fn flush_with(&self, bytes: u64, flush: impl FnOnce(&dyn Media) -> io::Result<()>) -> io::Result<()> {
        flush(&*self.media)?;
        self.disk.shared.work(bytes, true);
        Ok(())
    }
}

impl Media for SlowedMedia {
    fn len(&self) -> u64 {
        self.media.len()
    }

    fn persistence(&self) -> Persistence {
        self.media.persistence()
    }

    fn describe(&self) -> String {
        format!("{}, slowed down for a rehearsal", self.media.describe())
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.disk.shared.store(bytes.len() as u64);
        self.media.store(at, bytes)
    }

    fn store_cached(&self, at: u64, bytes: CachedBytes<'_>) -> Result<(), MediaError> {
        self.disk.shared.store(bytes.len());
        self.media.store_cached(at, bytes)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        self.media.load(at, into)
    }

    fn receive(
        &self,
        at: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        self.media.receive(at, len, socket)
    }

    fn send(
        &self,
        at: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        self.media.send(at, len, before, socket)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.disk.shared.store(len);
        self.media.zero(at, len)
    }

    fn allocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        self.media.allocate(range)
    }

    fn deallocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        self.media.deallocate(range)
    }

    fn shortfall(&self) -> u64 {
        self.media.shortfall()
    }

    fn room(&self) -> u64 {
        self.media.room()
    }

    fn reserve(&self, len: u64) -> Result<(), MediaError> {
        self.media.reserve(len)
    }

    fn resize(&self, len: u64) -> Result<(), MediaError> {
        self.media.resize(len)
    }

    fn share(&self) -> io::Result<Option<Arc<File>>> {
        self.media.share()
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.flush_with(range.end - range.start, |media| media.write_back(range))
    }

    fn store_through(&self, at: u64, blocks: &[u8]) -> io::Result<()> {
        let bytes = blocks.len() as u64;
        self.disk.shared.store(bytes);
        self.flush_with(bytes, |media| media.store_through(at, blocks))
    }

    fn is_much(&self, range: &Range<u64>) -> bool {
        self.media.is_much(range)
    }

    fn persist(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        self.flush_with(bytes, |media| media.persist(ranges))
    }

    fn flush(&self) -> io::Result<()> {
        self.flush_with(u64::MAX, |media| media.flush())
    }
}
