//! A connection's RDMA adapter, in front of a unit that pins memory.
//!
//! The pieces of a write land in that memory, where other adapters read them immediately. The unit
//! learns of the write after its last piece, or when the connection ends. Until the unit has the
//! memory, the connection works as over TCP.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive_fabric::verbs::{Cached, Pin};
use outlive_fabric::{Exposure, Refusal, RemoteKey};

/// How one unit uses pinned memory.
#[derive(Clone)]
pub(super) struct Pinning {
    pub(super) budget_bytes: u64,
    /// Whether every third connection has no adapter.
    pub(super) is_mixed: bool,
    /// Counts the writes of adapters.
    pub(super) writes: Arc<AtomicU64>,
}

pub(super) struct Adapter {
    exposure: Arc<dyn Exposure>,
    writes: Arc<AtomicU64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cached: Option<Cached>,
    /// The write whose pieces are landing.
    declared: Option<(RemoteKey, Range<u64>)>,
}

impl Adapter {
    pub(super) fn new(exposure: Arc<dyn Exposure>, pinning: &Pinning) -> Self {
        Self {
            exposure,
            writes: Arc::clone(&pinning.writes),
            state: Mutex::default(),
        }
    }

    /// Announces a write that has passed the checks.
    pub(super) fn declare(&self, key: RemoteKey, offset: u64, len: u64) {
        let mut state = self.attach();
        state.declared = state.cached.is_some().then_some((key, offset..offset + len));
    }

    /// Takes a piece of the announced write.
    pub(super) fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let mut state = self.lock();
        let Some(parts) = state.parts(key, offset, bytes.len()) else {
            return self.exposure.write(key, offset, bytes);
        };
        for (memory, at, part) in parts {
            memory.write_all_at(&bytes[part], at).expect("memory works");
        }
        self.report(
            state
                .declared
                .take_if(|(_, range)| range.end == offset + bytes.len() as u64),
        )
    }

    pub(super) fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        let state = self.attach();
        let Some(parts) = state.parts(key, offset, into.len()) else {
            return self.exposure.read(key, offset, into);
        };
        for (memory, at, part) in parts {
            memory.read_exact_at(&mut into[part], at).expect("memory works");
        }
        Ok(())
    }

    /// Nothing can land any more.
    pub(super) fn detach(&self) {
        let mut state = self.lock();
        // The unit remembers a write that it has refused.
        let _ = self.report(state.declared.take());
        state.cached = None;
    }

    fn report(&self, write: Option<(RemoteKey, Range<u64>)>) -> Result<(), Refusal> {
        write.map_or(Ok(()), |(key, range)| {
            self.writes.fetch_add(1, Ordering::SeqCst);
            self.exposure.written(key, range.start, range.end - range.start)
        })
    }

    fn attach(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.cached.is_none() {
            let pin: Pin = Arc::new(|_| Ok(()));
            state.cached = self.exposure.cache(&pin).ok();
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Each part of an access: its memory, its offset there, and its place in the buffer. `None`
    /// unless the memory has all of it.
    fn parts(&self, key: RemoteKey, offset: u64, len: usize) -> Option<Vec<(&File, u64, Range<usize>)>> {
        let (mut parts, mut done) = (Vec::new(), 0);
        for (memory, range) in &self.cached.as_ref()?.ranges {
            let at = offset + done as u64;
            if range.key == key && (range.offset..range.offset + range.len).contains(&at) {
                let end = len.min(usize::try_from(range.offset + range.len - offset).ok()?);
                parts.push((memory.file(), range.at + at - range.offset, done..end));
                done = end;
            }
        }
        (done == len).then_some(parts)
    }
}
