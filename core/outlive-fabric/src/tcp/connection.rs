//! The state of a target's connection that its thread shares with the threads that may stop it.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::line::Line;
use super::read_ahead::ReadAhead;
use super::silence;
use super::wire::Wire;
use crate::verbs::Attachment;
use crate::verbs::requests::Ring;
use crate::wait::Wake;
use crate::{Connection, ConnectionId, Pulse, Refusal};

/// The target's handle to a connection.
///
/// A stop sets a flag and wakes the connection's thread wherever it waits (its socket never
/// blocks). The thread reads the flag before every operation and before every piece of a large one.
/// It confirms the stop when it has left the code that places bytes. The stop does not depend on
/// the initiator, which may be hostile or dead.
///
/// A flush places nothing, and may take seconds. So a thread inside a flush counts as stopped.
/// After the flush it reads the flag before it does anything else.
pub(super) struct TcpConnection {
    this: Weak<Self>,
    id: ConnectionId,
    peer: String,
    stopping: AtomicBool,
    /// The connection's thread is in code that places nothing, and reads the stop flag when it
    /// leaves that code.
    places_nothing: AtomicBool,
    /// Changes whenever something arrives from the initiator.
    received: Arc<AtomicU64>,
    /// The connection's line, after admission, and the socket that the line owns.
    line: OnceLock<(Weak<Mutex<Line>>, RawFd)>,
    /// Where the initiator's adapter puts its requests, if it makes any.
    ring: OnceLock<Weak<Ring>>,
    wake: Wake,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    reason: Option<Refusal>,
    stopped: bool,
    /// The adapter, while the connection's thread is inside a flush.
    parked: Option<Attachment>,
}

impl TcpConnection {
    pub(super) fn new(id: ConnectionId, peer: String) -> io::Result<Arc<Self>> {
        let wake = Wake::new()?;
        Ok(Arc::new_cyclic(|this| Self {
            this: this.clone(),
            id,
            peer,
            stopping: AtomicBool::new(false),
            places_nothing: AtomicBool::new(false),
            received: Arc::default(),
            line: OnceLock::new(),
            ring: OnceLock::new(),
            wake,
            state: Mutex::default(),
            changed: Condvar::new(),
        }))
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// The reason of the requested stop, if there is one.
    pub(super) fn stop_reason(&self) -> Option<Refusal> {
        self.state().reason.clone()
    }

    pub(super) fn wake(&self) -> &Wake {
        &self.wake
    }

    /// Runs `work` on the connection's thread. `work` must not place anything that the initiator
    /// sent.
    pub(super) fn run_without_placing<T>(&self, work: impl FnOnce() -> T) -> T {
        self.places_nothing.store(true, Ordering::SeqCst);
        if self.is_stopping() {
            // Taking the lock ensures that a thread which has just checked the condition already
            // waits, and gets the notification.
            drop(self.state());
            self.changed.notify_all();
        }
        let done = work();
        self.places_nothing.store(false, Ordering::SeqCst);
        done
    }

    /// Runs `flush` on the connection's thread. A stop need not wait for it, since another thread
    /// may end the adapter meanwhile. Returns the adapter unless that has happened.
    pub(super) fn run_parked(&self, attachment: Attachment, flush: impl FnOnce()) -> Option<Attachment> {
        self.state().parked = Some(attachment);
        if self.is_stopping() {
            self.changed.notify_all();
        }
        // Even after a panic, the adapter must be gone before the stop is confirmed.
        let flushed = catch_unwind(AssertUnwindSafe(flush));
        let ended = self
            .changed
            .wait_while(self.state(), |state| state.parked.is_none() && !state.stopped);
        let attachment = ended.unwrap_or_else(PoisonError::into_inner).parked.take();
        flushed.unwrap_or_else(|panic| resume_unwind(panic));
        attachment
    }

    /// Ends a parked adapter on a new thread, because its last writes may wait for the medium. If
    /// there is no thread, the connection's own ends it after the flush.
    fn end_parked(&self) {
        let Some(this) = self.this.upgrade() else { return };
        let _ = thread::Builder::new()
            .name("outlive-fence".into())
            .spawn(move || {
                let Some(parked) = this.state().parked.take() else {
                    return;
                };
                // A panic in an exposure must not block the fence for ever.
                let _ = catch_unwind(AssertUnwindSafe(|| drop(parked)));
                this.confirm_stopped();
            });
    }

    /// From now on, requests in `ring` count as signs of life.
    pub(super) fn watch_ring(&self, ring: &Arc<Ring>) {
        // Set only once, because a connection gets only one adapter.
        let _ = self.ring.set(Arc::downgrade(ring));
    }

    /// Creates the line of an admitted connection. Other threads service it while the connection's
    /// thread is busy with the medium.
    pub(super) fn line(&self, wire: Wire, understands: bool, shared: &Arc<ReadAhead>) -> Arc<Mutex<Line>> {
        let (received, shared) = (Arc::clone(&self.received), Arc::clone(shared));
        let socket = wire.stream().as_raw_fd();
        let line = Arc::new(Mutex::new(Line::new(wire, understands, received, shared)));
        // Set only once, because a connection is admitted over a new socket only once.
        let _ = self.line.set((Arc::downgrade(&line), socket));
        line
    }

    /// Runs `look` on the line, if the connection's thread is busy with the medium.
    pub(super) fn while_busy<T>(&self, look: impl FnOnce(&mut Line) -> T) -> Option<T> {
        let line = self.line.get()?.0.upgrade()?;
        let mut line = match line.try_lock() {
            Ok(line) => line,
            Err(TryLockError::Poisoned(line)) => line.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        Some(look(&mut line))
    }

    /// Confirms that the connection's thread will place nothing any more.
    pub(super) fn confirm_stopped(&self) {
        self.state().stopped = true;
        self.changed.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection for TcpConnection {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn peer(&self) -> String {
        self.peer.clone()
    }

    fn pulse(&self) -> Pulse {
        let waits_for = self.while_busy(|line| {
            line.read_ahead();
            line.left()
        });
        let ring = self.ring.get().and_then(Weak::upgrade);
        Pulse {
            received: self.received.load(Ordering::Relaxed) + ring.map_or(0, |ring| ring.signs_of_life()),
            waits_for: waits_for.unwrap_or(0),
        }
    }

    fn host_silent_for(&self) -> Duration {
        let silence = self.line.get().and_then(|(line, socket)| {
            let _keeps_socket_open = line.upgrade()?;
            silence::of(*socket)
        });
        silence.unwrap_or_default()
    }

    fn stop(&self, reason: Refusal) {
        self.state().reason.get_or_insert(reason);
        self.stopping.store(true, Ordering::SeqCst);
        self.wake.wake();
    }

    fn await_stopped(&self, timeout: Duration) -> bool {
        let begun = Instant::now();
        let mut state = self.state();
        // The order matters: the thread clears `places_nothing` before it reads the stop flag.
        let is_as_good = || self.is_stopping() && self.places_nothing.load(Ordering::SeqCst);
        while !state.stopped && !is_as_good() {
            if state.parked.is_some() && self.is_stopping() {
                self.end_parked();
            }
            let Some(left) = timeout
                .checked_sub(begun.elapsed())
                .filter(|left| !left.is_zero())
            else {
                return false;
            };
            let waited = self.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }
}
