//! Simulated persistent memory that loses power at any point that a test chooses.
//!
//! [`SimulatedMedia`] tracks separately which bytes are *placed* and which are *persistent*. It
//! does so for each word of 8 bytes: a processor stores these atomically, and nothing larger is
//! atomic. It records every store and every persist in a [`Trace`]. [`Trace::each_cut`] then cuts
//! the power between any two of them, and a [`Cut`] yields the possible contents. Each word that is
//! not persistent is kept or lost independently. If it was placed several times, any of its values
//! may be left.
//!
//! Short traces are tested exhaustively ([`Cut::every_outcome`]). Long ones are tested with
//! patterns that have broken systems ([`Survival::ADVERSARIAL`]) and with seeded samples.
//! [`SimulatedMedia::of`] is the medium after the power came back. [`SimulatedMedia::left`] is the
//! medium after a crash of its users: the bytes that they placed are still there, and still not
//! persistent.
//!
//! A persist is one event of the trace. A cut before it also covers words that the device had
//! already written back, since any of them may be left.
//!
//! Simulated media errors: an unreadable cache line, a flush that fails wholly or half done, a full
//! device, a flipped bit.
//!
//! It does not simulate a device that tears words or loses persistent bytes. The only false reports
//! that it simulates are whole [`Flushes`] that never reach the device.
//!
//! ```
//! use outlive_media::simulated::{SimulatedMedia, Survival};
//!
//! let media = SimulatedMedia::new(4096);
//! let medium = media.medium();
//! medium.store(0, b"first is ")?;
//! medium.persist()?;
//! medium.store(9, b"persistent")?;
//! let mut lost = 0;
//! media.trace().each_cut(|cut| {
//!     let mut text = [0; 19];
//!     cut.survivors(Survival::None).read(0, &mut text);
//!     lost += usize::from(!text.starts_with(b"first is "));
//!     Ok::<_, !>(())
//! }).unwrap();
//! assert_eq!(lost, 2); // before the first store, and between it and the persist
//! # Ok::<(), outlive_media::MediaError>(())
//! ```

mod cells;
mod cut;
mod image;
mod random;
mod trace;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use cells::{Cells, Part};
pub use cut::{Cut, Survival};
pub use image::Image;
pub use random::Random;
use trace::Event;
pub use trace::{Happened, Trace};

use crate::media::check_range;
use crate::{Media, MediaError, Medium, Persistence};

/// The unit of atomic stores: a word is never torn.
const WORD: u64 = 8;
/// The unit of media errors.
const LINE: u64 = 64;

type Word = [u8; 8];
const _: () = assert!(size_of::<Word>() as u64 == WORD);

/// How flushes fail. Both faults poison the [`Medium`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushFault {
    /// Makes nothing persistent, and returns an error.
    Fails,
    /// Makes half of the words persistent, and returns an error.
    Short,
}

/// Which flushes reach the device. It reports success for all of them. With this a test proves that
/// it would notice a missing flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushes {
    /// All.
    Honest,
    /// None.
    Skipped,
    /// All but the first.
    FirstSkipped,
    /// The second, the fourth, and so on.
    EveryOtherSkipped,
}

/// Simulated persistent memory. Clones share the same memory: a test gives one to a [`Medium`] and
/// keeps the other.
#[derive(Clone, Debug)]
pub struct SimulatedMedia {
    device: Arc<Device>,
    len: u64,
    flushes: Flushes,
    /// Number of flushes, whether or not they reached the device.
    flushed: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Device {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    cells: Cells,
    before: Cells,
    trace: Vec<Event>,
    unreadable: BTreeSet<u64>,
    flush_fault: Option<FlushFault>,
    room: Option<u64>,
    flip: Option<Vec<u8>>,
    holding: bool,
    flushing: bool,
    flush_time: Duration,
}

impl Flushes {
    /// Whether flush `number`, counted from 0, reaches the device.
    fn reach(self, number: u64) -> bool {
        match self {
            Self::Honest => true,
            Self::Skipped => false,
            Self::FirstSkipped => number > 0,
            Self::EveryOtherSkipped => number % 2 == 1,
        }
    }
}

impl SimulatedMedia {
    /// `len` zero bytes, all persistent.
    pub fn new(len: u64) -> Self {
        Self::of(Image::zeroed(len))
    }

    /// The medium after a power loss that left `image`. All of it is persistent.
    pub fn of(image: Image) -> Self {
        Self::with(Cells::new(image))
    }

    /// The medium after a crash of its users, without a power loss. Users see `placed`, but only
    /// `persistent` is certain to survive.
    ///
    /// # Panics
    /// If the two differ in length.
    pub fn left(persistent: Image, placed: Image) -> Self {
        assert_eq!(persistent.len(), placed.len(), "images of one medium");
        Self::with(Cells::left(persistent, placed))
    }

    /// Opens the medium, as a unit would. Only one may be open at a time, as for every medium.
    pub fn medium(&self) -> Medium {
        self.medium_with(Flushes::Honest)
    }

    /// Like [`medium`](Self::medium), but only these flushes reach the device.
    pub fn medium_with(&self, flushes: Flushes) -> Medium {
        Medium::new(Box::new(Self {
            flushes,
            flushed: Arc::default(),
            ..self.clone()
        }))
    }

    /// Number of stores and persists since the trace began.
    pub fn events(&self) -> usize {
        self.lock().trace.len()
    }

    /// All events since the trace began.
    pub fn trace(&self) -> Trace {
        let state = self.lock();
        Trace {
            before: state.before.clone(),
            events: state.trace.clone(),
        }
    }

    /// Starts a new trace, without the events up to now.
    pub fn forget(&self) {
        let mut state = self.lock();
        state.cells.rebase();
        state.before = state.cells.clone();
        state.trace.clear();
    }

    /// The content that users of the medium see.
    pub fn placed(&self) -> Image {
        self.lock().cells.placed.clone()
    }

    /// The content that is certain to survive.
    pub fn persistent(&self) -> Image {
        self.lock().cells.persistent.clone()
    }

    /// The content after a power loss now, if these words survive.
    pub fn survivors(&self, survival: Survival) -> Image {
        Cut::new(&self.lock().cells).survivors(survival)
    }

    /// Makes the cache line of 64 bytes that holds `at` unreadable, until it is rewritten whole.
    pub fn poison(&self, at: u64) {
        self.lock().unreadable.insert(at / LINE);
    }

    /// Makes all further flushes fail in this way, or work again.
    pub fn fail_flushes(&self, fault: Option<FlushFault>) {
        self.lock().flush_fault = fault;
    }

    /// Limits the device to `room` more bytes, like a sparse file on a disk that other files fill.
    /// A store beyond that places the part that fits, and fails. `None` removes the limit.
    pub fn fill_up(&self, room: Option<u64>) {
        self.lock().room = room;
    }

    /// Flips one bit in the next store that contains these bytes. `None` cancels this.
    pub fn flip_in(&self, bytes: Option<&[u8]>) {
        self.lock().flip = bytes.map(<[u8]>::to_vec);
    }

    /// Whether a bit flip is still pending.
    pub fn will_flip(&self) -> bool {
        self.lock().flip.is_some()
    }

    /// Blocks all flushes until they are released again. A flush covers only bytes that were placed
    /// before it began.
    pub fn hold_flushes(&self, hold: bool) {
        self.lock().holding = hold;
        self.device.changed.notify_all();
    }

    /// Makes each further flush take this long.
    pub fn slow_down(&self, flush_time: Duration) {
        self.lock().flush_time = flush_time;
    }

    /// Waits until a flush is running or blocked.
    pub fn await_flushing(&self) {
        let waiting = self
            .device
            .changed
            .wait_while(self.lock(), |state| !state.flushing);
        drop(waiting.unwrap_or_else(PoisonError::into_inner));
    }

    fn with(cells: Cells) -> Self {
        let len = cells.placed.len();
        let state = State {
            before: cells.clone(),
            cells,
            trace: Vec::new(),
            unreadable: BTreeSet::new(),
            flush_fault: None,
            room: None,
            flip: None,
            holding: false,
            flushing: false,
            flush_time: Duration::ZERO,
        };
        let device = Device {
            state: Mutex::new(state),
            changed: Condvar::new(),
        };
        Self {
            device: Arc::new(device),
            len,
            flushes: Flushes::Honest,
            flushed: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.device.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn happen(&mut self, event: Event) {
        event.happen(&mut self.cells);
        self.trace.push(event);
    }

    /// How many of `len` bytes still fit on the device.
    fn take_room(&mut self, len: u64) -> u64 {
        let taken = self.room.map_or(len, |room| room.min(len));
        self.room = self.room.map(|room| room - taken);
        taken
    }

    /// The bytes to store, with the pending bit flip.
    fn written(&mut self, bytes: &[u8]) -> Arc<[u8]> {
        let mut written: Arc<[u8]> = bytes.into();
        let wanted = self.flip.as_deref().filter(|wanted| !wanted.is_empty());
        let found = wanted.and_then(|wanted| bytes.windows(wanted.len()).position(|window| window == wanted));
        if let Some(at) = found {
            self.flip = None;
            Arc::make_mut(&mut written)[at] ^= 0x10;
        }
        written
    }

    /// Makes lines readable again that were rewritten whole.
    fn heal(&mut self, at: u64, len: u64) {
        if !self.unreadable.is_empty() {
            let (first, end) = (at.div_ceil(LINE), (at + len) / LINE);
            self.unreadable.retain(|line| !(first..end).contains(line));
        }
    }
}

impl Media for SimulatedMedia {
    fn len(&self) -> u64 {
        self.len
    }

    fn persistence(&self) -> Persistence {
        Persistence::AfterFlush
    }

    fn describe(&self) -> String {
        "simulated memory".to_owned()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let len = bytes.len() as u64;
        check_range(at, len, self.len)?;
        let mut state = self.lock();
        let taken = state.take_room(len);
        let fits = usize::try_from(taken).expect("no more than there are");
        if fits > 0 {
            let bytes = state.written(&bytes[..fits]);
            state.happen(Event::Store { at, bytes });
            state.heal(at, taken);
        }
        check_room(at, len, taken)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        let len = into.len() as u64;
        check_range(at, len, self.len)?;
        let state = self.lock();
        let lines = at / LINE..(at + len).div_ceil(LINE);
        if len > 0 && state.unreadable.range(lines).next().is_some() {
            let source = io::Error::from(rustix::io::Errno::IO);
            return Err(MediaError::Load { at, len, source });
        }
        state.cells.placed.read(at, into);
        Ok(())
    }

    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len)?;
        Ok(None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        check_range(at, len, self.len)?;
        let mut state = self.lock();
        let taken = state.take_room(len);
        if taken > 0 {
            state.happen(Event::Zero { at, len: taken });
            state.heal(at, taken);
        }
        check_room(at, len, taken)
    }

    /// Persists exactly this range. Callers use it for memory on which a persist covers only the
    /// named ranges.
    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.persist_words(range.start / WORD..range.end.div_ceil(WORD))
    }

    fn flush(&self) -> io::Result<()> {
        self.persist_words(0..self.len.div_ceil(WORD))
    }
}

impl SimulatedMedia {
    fn persist_words(&self, words: Range<u64>) -> io::Result<()> {
        if !self.flushes.reach(self.flushed.fetch_add(1, Ordering::Relaxed)) {
            return Ok(());
        }
        let mut state = self.lock();
        let covers = state.cells.events;
        state.flushing = true;
        self.device.changed.notify_all();
        let held = self.device.changed.wait_while(state, |state| state.holding);
        let held = held.unwrap_or_else(PoisonError::into_inner);
        let flush_time = held.flush_time;
        drop(held);
        thread::sleep(flush_time);
        let mut state = self.lock();
        state.flushing = false;
        let part = match state.flush_fault {
            None => Part::Whole,
            Some(FlushFault::Short) => Part::FirstHalf,
            Some(FlushFault::Fails) => return Err(io::Error::other("the device is gone")),
        };
        state.happen(Event::Persist { covers, part, words });
        match part {
            Part::Whole => Ok(()),
            Part::FirstHalf => Err(io::Error::other("the device wrote half of it")),
        }
    }
}

fn check_room(at: u64, len: u64, taken: u64) -> Result<(), MediaError> {
    if taken == len {
        return Ok(());
    }
    let source = io::Error::from(io::ErrorKind::StorageFull);
    Err(MediaError::Store { at, len, source })
}
