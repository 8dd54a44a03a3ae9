//! Media whose stores and loads the test can delay, and whose flushes it can make fail.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use outlive_media::{Media, MediaError, Medium, MemoryMedia, Persistence, Stored, Volume};

const LEN: u64 = 16 << 20;

/// Media on memory that claims to be persistent. The test keeps a handle to it.
#[derive(Clone)]
pub(crate) struct Controlled(Arc<Inner>);

struct Inner {
    bytes: MemoryMedia,
    fail_flush: AtomicBool,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Stores at this address or above wait.
    hold_from: Option<u64>,
    /// Loads of this address wait after they have read their bytes.
    hold_load_of: Option<u64>,
    held: usize,
    /// Addresses of completed stores.
    stored: Vec<u64>,
}

impl Controlled {
    pub(crate) fn new() -> Self {
        let bytes = MemoryMedia::new(LEN).unwrap();
        Self(Arc::new(Inner {
            bytes,
            fail_flush: AtomicBool::new(false),
            state: Mutex::default(),
            changed: Condvar::new(),
        }))
    }

    pub(crate) fn volume(&self, stored: Stored) -> Volume {
        Volume::start(Medium::new(Box::new(self.clone())), stored).unwrap()
    }

    pub(crate) fn fail_flushes(&self, fail: bool) {
        self.0.fail_flush.store(fail, Ordering::SeqCst);
    }

    /// Stores at `at` or above wait until the returned value is dropped. A failing test drops it
    /// before it ends its unit.
    pub(crate) fn hold(&self, at: u64) -> Held {
        self.0.state.lock().unwrap().hold_from = Some(at);
        Held(self.clone())
    }

    /// Like [`hold`](Self::hold), for loads that include `at`. They return the bytes from before.
    pub(crate) fn hold_loads(&self, at: u64) -> Held {
        self.0.state.lock().unwrap().hold_load_of = Some(at);
        Held(self.clone())
    }

    /// Waits until a store or a load is being delayed.
    pub(crate) fn await_held(&self) {
        let state = self.0.state.lock().unwrap();
        drop(self.0.changed.wait_while(state, |state| state.held == 0).unwrap());
    }

    /// Addresses of the stores completed so far, in order.
    pub(crate) fn stored(&self) -> Vec<u64> {
        self.0.state.lock().unwrap().stored.clone()
    }
}

/// Delayed stores or loads; dropping this releases them.
#[must_use]
pub(crate) struct Held(Controlled);

impl Drop for Held {
    fn drop(&mut self) {
        let Controlled(inner) = &self.0;
        let mut state = inner.state.lock().unwrap_or_else(PoisonError::into_inner);
        (state.hold_from, state.hold_load_of) = (None, None);
        inner.changed.notify_all();
    }
}

impl Media for Controlled {
    fn len(&self) -> u64 {
        LEN
    }

    fn persistence(&self) -> Persistence {
        Persistence::AfterFlush
    }

    fn describe(&self) -> String {
        "controlled".into()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let mut state = self.0.state.lock().unwrap();
        let held = |state: &State| state.hold_from.is_some_and(|from| at >= from);
        if held(&state) {
            state.held += 1;
            self.0.changed.notify_all();
            state = self.0.changed.wait_while(state, |state| held(state)).unwrap();
            state.held -= 1;
        }
        state.stored.push(at);
        self.0.bytes.store(at, bytes)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        self.0.bytes.load(at, into)?;
        let range = at..at + into.len() as u64;
        let held = |state: &mut State| state.hold_load_of.is_some_and(|at| range.contains(&at));
        let mut state = self.0.state.lock().unwrap();
        state.held += 1;
        self.0.changed.notify_all();
        self.0.changed.wait_while(state, held).unwrap().held -= 1;
        Ok(())
    }

    fn receive(&self, _: u64, _: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        Ok(None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.0.bytes.zero(at, len)
    }

    fn flush(&self) -> io::Result<()> {
        if self.0.fail_flush.load(Ordering::SeqCst) {
            Err(io::Error::other("the device is gone"))
        } else {
            Ok(())
        }
    }
}
