//! What a primary's handle, its commits and its driver thread share.
//!
//! The first thread that waits becomes the leader: it drives the connection itself, so a single
//! commit costs one round trip and wakes no thread. Other threads sleep in the
//! [queue](super::wait::wait_queue). While no thread waits, a future [leads](super::wait::polling)
//! for a moment. The driver leads for futures that wait longer and for a snapshot, and otherwise
//! only sends heartbeats.

use std::ops::{Deref, DerefMut};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use outlive_fabric::spin::INITIATOR_SPINNERS;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::OpenOptions;
use super::bounds::{BLOCK, BLOCK_MIRRORED, LETS_OTHERS_IN, POLL_PAUSE, POLL_PAUSE_LONGEST};
use super::engine::{Engine, Turn};
use super::wait::target::Target;
use super::wait::wait_queue::Bells;
use crate::damage::DamagePoll;
use crate::locks::lock;
use crate::status::RegionId;
use crate::{Error, Result, Session};

pub(super) struct PrimaryShared {
    pub(super) session: Session,
    pub(super) name: String,
    pub(super) id: RegionId,
    pub(super) generation: u64,
    /// As in [`OpenOptions::owner`].
    pub(super) owner: String,
    /// How long to try to reach a lost unit.
    pub(super) retry_for: Duration,
    pub(super) heartbeat: Duration,
    engine: Mutex<Engine>,
    bells: Bells,
    /// Threads that wait for the lock.
    waiting: AtomicUsize,
    /// The primary's own thread, once it runs.
    pub(super) driver: OnceLock<Thread>,
    pub(super) closing: AtomicBool,
    /// See [`Primary::outlast_outages`](super::Primary::outlast_outages).
    pub(super) outlasts_outages: AtomicBool,
    pub(super) damage: DamagePoll,
    /// Turns true when the driver has ended.
    pub(super) is_over: tokio::sync::watch::Sender<bool>,
}

/// The engine, locked. Dropping it releases the lock and then wakes threads and futures.
pub(super) struct Held<'a> {
    engine: Option<MutexGuard<'a, Engine>>,
    bells: &'a Bells,
}

impl Deref for Held<'_> {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        self.engine.as_ref().expect("it is held until it is dropped")
    }
}

impl DerefMut for Held<'_> {
    fn deref_mut(&mut self) -> &mut Engine {
        self.engine.as_mut().expect("it is held until it is dropped")
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let Some(mut engine) = self.engine.take().filter(|engine| engine.waiters.wakes()) else {
            return;
        };
        let threads = engine.waiters.threads.take_rings();
        let futures = engine.waiters.futures.take_woken();
        drop(engine);
        threads.ring(self.bells);
        futures.wake();
    }
}

impl PrimaryShared {
    pub(super) fn new(
        session: &Session,
        engine: Engine,
        id: RegionId,
        retry_for: Duration,
        options: &OpenOptions,
    ) -> Self {
        Self {
            session: session.clone(),
            name: engine.name.clone(),
            id,
            generation: engine.writer.generation(),
            retry_for,
            owner: options.owner.clone(),
            heartbeat: options.heartbeat,
            engine: Mutex::new(engine),
            bells: Bells::default(),
            waiting: AtomicUsize::new(0),
            driver: OnceLock::new(),
            damage: DamagePoll::default(),
            is_over: tokio::sync::watch::Sender::new(false),
            closing: AtomicBool::new(false),
            outlasts_outages: AtomicBool::new(false),
        }
    }

    /// How much longer to retry in an outage that `began` then. The time does not run while the
    /// primary outlasts outages.
    pub(super) fn retry_left(&self, began: &mut Instant) -> Duration {
        if self.outlasts_outages.load(Ordering::Relaxed) {
            *began = Instant::now();
            return Duration::MAX;
        }
        self.retry_for.saturating_sub(began.elapsed())
    }

    pub(super) fn lock(&self) -> Held<'_> {
        let engine = self.engine.try_lock().unwrap_or_else(|_| {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            let engine = lock(&self.engine);
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            engine
        });
        Held {
            engine: Some(engine),
            bells: &self.bells,
        }
    }

    /// Yields until a waiting thread has the lock. Without this the calling thread would take the
    /// lock again each time before a sleeping one wakes up.
    fn let_others_in(&self) {
        let waiting = self.waiting.load(Ordering::Relaxed);
        let began = Instant::now();
        while waiting > 0
            && self.waiting.load(Ordering::Relaxed) >= waiting
            && began.elapsed() < LETS_OTHERS_IN
        {
            thread::yield_now();
        }
    }

    /// Wakes the driver, to look for something to do.
    pub(super) fn wake_driver(&self) {
        if let Some(driver) = self.driver.get() {
            driver.unpark();
        }
    }

    /// Wakes the waiting threads and the driver after the engine was changed outside of a wait.
    pub(super) fn announce(&self) {
        self.lock().waiters.threads.wake_decided(|_| true);
        self.wake_driver();
    }

    /// Waits until `target` is decided. Returns the result of `then` where it was reached, and
    /// `None` after `timeout`.
    pub(super) fn wait<T>(
        &self,
        target: Target,
        timeout: Option<Duration>,
        then: impl Fn(&Engine) -> Result<T>,
    ) -> Option<Result<T>> {
        self.drive_until(Some(target), timeout, |engine| {
            let outcome = engine.outcome(target)?;
            Some(outcome.and_then(|()| then(engine)))
        })
    }

    /// Waits until `decide` returns something, and drives the connection meanwhile. Returns `None`
    /// after `timeout`.
    pub(super) fn wait_until<T>(
        &self,
        timeout: Option<Duration>,
        decide: impl FnMut(&mut Engine) -> Option<T>,
    ) -> Option<T> {
        self.drive_until(None, timeout, decide)
    }

    /// Drives the connection, or waits for the thread that does, until `decide` returns something.
    /// Returns `None` after `timeout`. With a `target`, `decide` returns something only once that
    /// is decided.
    fn drive_until<T>(
        &self,
        target: Option<Target>,
        timeout: Option<Duration>,
        mut decide: impl FnMut(&mut Engine) -> Option<T>,
    ) -> Option<T> {
        // A timeout too large for `Instant` means no deadline.
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut engine = self.lock();
        // What this thread has appended must be on its way, whichever thread leads.
        if target.is_none_or(|target| engine.needs_turn_for(target)) {
            engine.turn();
        }
        let mut decided = None;
        loop {
            decided = decided.or_else(|| decide(&mut engine));
            let left = deadline.map_or(BLOCK, |deadline| {
                deadline.saturating_duration_since(Instant::now())
            });
            if decided.is_some() || left.is_zero() {
                if !engine.waiters.led {
                    engine.waiters.threads.wake_next();
                }
                return decided;
            }
            if !engine.is_connected() && engine.ended.is_none() {
                self.wake_driver();
            }
            if engine.waiters.led || !engine.is_connected() {
                engine = self.sleep(engine, target, left.min(BLOCK));
            } else {
                (engine, decided) = self.lead(engine, target, deadline, &mut decide);
            }
        }
    }

    /// Sleeps until the target may be decided, or there is no leader any more.
    fn sleep<'a>(&'a self, mut held: Held<'a>, target: Option<Target>, timeout: Duration) -> Held<'a> {
        if held.waiters.wakes() {
            // Others are woken first, which releases the lock. The caller then looks again.
            drop(held);
            return self.lock();
        }
        let place = held.waiters.threads.join(target);
        held.engine = held.engine.take().map(|engine| {
            let woken = self.bells[place.bell].wait_timeout(engine, timeout);
            woken.unwrap_or_else(PoisonError::into_inner).0
        });
        held.waiters.threads.leave(place);
        held
    }

    /// Drives the connection until `decide` returns something, the deadline has passed, or the
    /// connection is lost.
    fn lead<'a, T>(
        &'a self,
        mut engine: Held<'a>,
        target: Option<Target>,
        deadline: Option<Instant>,
        decide: &mut impl FnMut(&mut Engine) -> Option<T>,
    ) -> (Held<'a>, Option<T>) {
        engine.waiters.lead(target);
        let mut decided = None;
        let mut quiet_since = Instant::now();
        let mut spinning = INITIATOR_SPINNERS.enter();
        while engine.is_connected() && engine.ended.is_none() {
            let turn = engine.turn();
            if turn != Turn::Idle {
                let now = Instant::now();
                engine.waiters.patience.waited(now - quiet_since);
                quiet_since = now;
                spinning = spinning.or_else(|| INITIATOR_SPINNERS.enter());
            }
            decided = decide(&mut engine);
            if decided.is_some() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                break;
            }
            if turn == Turn::Unfinished {
                drop(engine);
                self.let_others_in();
                engine = self.lock();
                continue;
            }
            let spins = spinning.is_some() && quiet_since.elapsed() < engine.waiters.patience.spin_for();
            // Sets that were delayed are posted by another turn before this thread blocks, even
            // where the delay is over by now.
            if spins || engine.delays_sending || engine.should_delay_sending() {
                drop(engine);
                // Gives appending threads the lock, and the unit the processor if there is only
                // one.
                thread::yield_now();
                engine = self.lock();
                continue;
            }
            spinning = None;
            engine = self.block(engine, quiet_since, deadline);
        }
        engine.waiters.stop_leading();
        if engine.wants_driver() {
            // Futures have no thread in the queue that could lead next.
            self.wake_driver();
        }
        (engine, decided)
    }

    /// Blocks, without the lock, until the connection has something, or another thread took it.
    fn block<'a>(
        &'a self,
        mut engine: Held<'a>,
        quiet_since: Instant,
        deadline: Option<Instant>,
    ) -> Held<'a> {
        let Some(link) = engine.channel.link.as_ref() else {
            return engine;
        };
        let ready = link.readiness();
        let awaited = match link.endpoint.has_unsent() {
            true => PollFlags::IN | PollFlags::OUT,
            false => PollFlags::IN,
        };
        let longest = if link.mirrors.is_some() {
            BLOCK_MIRRORED
        } else {
            BLOCK
        };
        let wake = engine.waiters.block();
        drop(engine);
        match ready {
            Some(ready) => {
                let left = deadline.map_or(BLOCK, |deadline| {
                    deadline.saturating_duration_since(Instant::now())
                });
                block(&ready, awaited, &wake, left.min(longest));
            }
            // A provider without a descriptor, as the simulated one, is polled.
            None => {
                thread::sleep((quiet_since.elapsed() / 8).clamp(POLL_PAUSE, POLL_PAUSE_LONGEST));
            }
        }
        let mut engine = self.lock();
        engine.waiters.blocked = false;
        engine
    }
}

/// Blocks until the connection has something, or another thread took it.
fn block(ready: &OwnedFd, awaited: PollFlags, wake: &OwnedFd, timeout: Duration) {
    let mut fds = [PollFd::new(ready, awaited), PollFd::new(wake, PollFlags::IN)];
    let timeout = Timespec::try_from(timeout).ok();
    // An error counts as ready: the next poll of the connection will name it.
    let _ = poll(&mut fds, timeout.as_ref());
    if !fds[1].revents().is_empty() {
        // Resets the event. It is no error if another read was faster.
        let _ = rustix::io::read(wake, &mut [0; 8]);
    }
}

impl PrimaryShared {
    /// An error if the primary has ended.
    pub(super) fn check(engine: &Engine) -> Result<()> {
        engine.ended.clone().map_or(Ok(()), Err::<(), Error>)
    }
}
