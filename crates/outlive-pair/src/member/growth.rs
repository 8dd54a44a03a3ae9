//! Grows the pair's region with its state.
//!
//! An expansion runs on another thread, beside requests and snapshots. Before the site's upgrade is
//! finished, that thread only obtains the space, and the member's own thread moves the contents.

mod sizes;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive::writing::{Ceiling, Extender, Obstacle, Offer};
use outlive::{Growth, Primary, Session};
use tracing::{debug, error, info};

use super::shared::{Shared, lock};
use crate::PairConfig;

/// A growth for which there was no room is tried again after this time.
const REST: Duration = Duration::from_secs(1);
/// The same after a call has failed. Requests may have waited for the manager meanwhile.
const REST_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// How often a backup with a large state asks how far the region could grow.
const BACKUP_ASKS_EVERY: Duration = Duration::from_secs(60);

/// Decides when the region grows, and runs the slow part on another thread.
pub(super) struct Grower {
    space: Arc<Space>,
    /// Returns the move that remains to be done, if any.
    providing: Option<JoinHandle<Option<Growth>>>,
    backup_asks_at: Instant,
}

/// Obtains room from the manager, on any thread.
struct Space {
    session: Session,
    pair: String,
    max_size: u64,
    shared: Arc<Shared>,
    /// Held during a growth.
    turn: Mutex<()>,
    rests_until: Mutex<Instant>,
    /// The largest snapshot that expansions could provide when that was last asked, or 0.
    reachable: AtomicU64,
}

impl Grower {
    pub(super) fn new(session: &Session, config: &PairConfig, shared: &Arc<Shared>) -> Self {
        Self {
            space: Arc::new(Space {
                session: session.clone(),
                pair: config.pair.clone(),
                max_size: config.max_size.unwrap_or(u64::MAX),
                shared: Arc::clone(shared),
                turn: Mutex::default(),
                rests_until: Mutex::new(Instant::now()),
                reachable: AtomicU64::new(0),
            }),
            providing: None,
            backup_asks_at: Instant::now(),
        }
    }

    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= *lock(&self.space.rests_until)
    }

    /// The size to which this state can grow with the room that the units have, up to its double.
    /// A large region has slots that are little larger than the state, so they are no limit.
    pub(super) fn prospect(&self, state_bytes: u64) -> u64 {
        self.space.reachable.load(Ordering::Relaxed).min(2 * state_bytes)
    }

    /// Called after each snapshot. Finishes a move, for which requests wait, and starts the next
    /// growth if one is due.
    pub(super) fn look_ahead(&mut self, primary: &Primary, state_bytes: u64) {
        if self.providing.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish(primary);
        }
        self.resume(primary, state_bytes);
    }

    /// Starts a growth if one is due. No request waits for that.
    pub(super) fn resume(&mut self, primary: &Primary, state_bytes: u64) {
        // The room may end during a rest.
        let owes_warning = sizes::is_urgent(state_bytes, primary.max_snapshot())
            && lock(&self.space.shared.warning).is_empty();
        if state_bytes <= primary.max_snapshot() / 2 {
            lock(&self.space.shared.warning).clear();
        } else if self.providing.is_none() && (self.is_due() || owes_warning) {
            self.begin(primary, state_bytes);
        }
    }

    /// Grows immediately. Returns whether a snapshot can hold the state now.
    pub(super) fn make_room(&mut self, primary: &Primary, state_bytes: u64) -> bool {
        self.finish(primary);
        if state_bytes > primary.max_snapshot() && self.is_due() {
            self.begin(primary, state_bytes);
            self.finish(primary);
        }
        state_bytes <= primary.max_snapshot()
    }

    /// For the thread of a snapshot: expands the region if a state of so many bytes needs that, and
    /// returns whether the state fits.
    pub(super) fn room_maker(&self, primary: &Primary) -> impl Fn(u64) -> bool + Send + use<> {
        let (space, extender) = (Arc::clone(&self.space), primary.extender());
        move |state_bytes| {
            let fits = || state_bytes <= extender.room().max_snapshot;
            fits() || space.provide(&extender, state_bytes).is_none() && fits()
        }
    }

    /// Keeps a backup's [prospect](Self::prospect) current.
    pub(super) fn follow(&mut self, max_snapshot: u64, state_bytes: u64) {
        let is_close = state_bytes > max_snapshot / 2 && sizes::is_large(max_snapshot, state_bytes);
        if !is_close || Instant::now() < self.backup_asks_at {
            return;
        }
        self.backup_asks_at = Instant::now() + BACKUP_ASKS_EVERY;
        let space = Arc::clone(&self.space);
        spawn(move || {
            if let Err(error) = space.ask_as_backup(max_snapshot) {
                debug!(%error, "the manager did not say how far the region can grow");
            }
        });
    }

    fn begin(&mut self, primary: &Primary, state_bytes: u64) {
        let (space, extender) = (Arc::clone(&self.space), primary.extender());
        self.providing = spawn(move || space.provide(&extender, state_bytes));
    }

    fn finish(&mut self, primary: &Primary) {
        let Some(Ok(Some(growth))) = self.providing.take().map(JoinHandle::join) else {
            return;
        };
        match primary.try_grow(&growth) {
            Ok(()) => self.space.note_growth(&growth),
            Err(error) => self.space.note_obstacle(&error.into(), true),
        }
    }
}

/// Without a thread, a later call tries again.
fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<JoinHandle<T>> {
    thread::Builder::new().name("pair-grow".into()).spawn(work).ok()
}

impl Space {
    /// Grows the region as far as this state calls for. Returns the move that remains, if any.
    fn provide(&self, extender: &Extender, state_bytes: u64) -> Option<Growth> {
        let _turn = lock(&self.turn);
        self.grow(extender, state_bytes).unwrap_or_else(|why| {
            if matches!(why, Obstacle::Failed(_) | Obstacle::Mirror) {
                self.reachable.store(0, Ordering::Relaxed);
            }
            self.note_obstacle(&why, sizes::is_urgent(state_bytes, extender.room().max_snapshot));
            None
        })
    }

    fn grow(&self, extender: &Extender, state_bytes: u64) -> Result<Option<Growth>, Obstacle> {
        let (now, slots) = (extender.room(), extender.slots());
        if state_bytes <= now.max_snapshot / 2 {
            return Ok(None);
        }
        let is_large = sizes::is_large(now.max_snapshot, state_bytes);
        let doubled = |most| sizes::doubled(now, slots, state_bytes, most);
        // Requests may wait for this, and the limit needs no manager.
        let may_step =
            is_large && sizes::reachable(now, slots, self.max_size) > now.max_snapshot.max(state_bytes);
        if !may_step && doubled(self.max_size).is_none() {
            self.reachable.store(0, Ordering::Relaxed);
            return Err(Obstacle::MaxSize);
        }
        let Offer { ceiling, expands, .. } = extender.offer(self.max_size)?;
        if is_large && expands {
            return self.step(extender, state_bytes, ceiling).map(|()| None);
        }
        self.reachable.store(0, Ordering::Relaxed);
        Ok(self.obtain(extender, &doubled(ceiling.size).ok_or(ceiling.obstacle)?)?)
    }

    /// Expands a large region if that is due. Also fails if the state is near the ceiling.
    fn step(&self, extender: &Extender, state_bytes: u64, ceiling: Ceiling) -> Result<(), Obstacle> {
        let note_reachable = || {
            let reachable = sizes::reachable(extender.room(), extender.slots(), ceiling.size);
            self.reachable.store(reachable, Ordering::Relaxed);
            reachable
        };
        note_reachable();
        if let Some(growth) = sizes::expanded(extender.room(), extender.slots(), state_bytes, ceiling.size) {
            self.obtain(extender, &growth)?;
        }
        if sizes::is_urgent(state_bytes, note_reachable()) {
            return Err(ceiling.obstacle);
        }
        lock(&self.shared.warning).clear();
        Ok(())
    }

    /// Returns the move that remains, if any.
    fn obtain(&self, extender: &Extender, growth: &Growth) -> outlive::Result<Option<Growth>> {
        let remaining = extender.provide(growth)?;
        if remaining.is_none() {
            self.note_growth(&extender.room());
        }
        Ok(remaining)
    }

    fn ask_as_backup(&self, max_snapshot: u64) -> outlive::Result<()> {
        let region = self.session.describe(&self.pair)?;
        let most = self.session.ceiling(&self.pair, self.max_size)?.size;
        let reachable = sizes::reachable(
            Growth::new(region.size, max_snapshot, 0),
            region.slots.max(1),
            most,
        );
        self.reachable.store(reachable, Ordering::Relaxed);
        Ok(())
    }

    fn note_growth(&self, growth: &Growth) {
        info!(pair = self.pair, size = growth.size, "the region has grown");
        lock(&self.shared.warning).clear();
    }

    fn note_obstacle(&self, why: &Obstacle, is_urgent: bool) {
        let has_failed = matches!(why, Obstacle::Failed(_));
        *lock(&self.rests_until) = Instant::now() + if has_failed { REST_AFTER_FAILURE } else { REST };
        let warning = format!("its state will soon fill the region, which cannot grow: {why}");
        if is_urgent && std::mem::replace(&mut *lock(&self.shared.warning), warning.clone()) != warning {
            error!(pair = self.pair, "{warning}");
        }
    }
}
