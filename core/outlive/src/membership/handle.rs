//! What the threads of a member share with its reporter.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::permission::Permission;
use crate::clock::now_ns;
use crate::holding::stall;
use crate::locks::lock;
use crate::status::TakeoverView;

/// One process's part in a service. Clones share it, and any thread may use them.
#[derive(Clone, Debug)]
pub struct Membership(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    id: [u8; 16],
    follow_every: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) permission: Permission,
    /// When the process last read its region and applied the result.
    followed: Option<Instant>,
    /// The next report is to be sent immediately.
    pub(super) is_due: bool,
    /// Counts the calls that wait for a report, and those whose report was answered or has failed.
    pub(super) wanted_reports: u64,
    pub(super) made_reports: u64,
    /// A takeover that no manager knows of yet.
    pub(super) takeover: Option<TakeoverView>,
    /// The last takeover and its end, until the process says that it serves.
    unserved: Option<(TakeoverView, Instant)>,
    pub(super) refusal: Option<String>,
    pub(super) phase: Phase,
}

/// How far the reporter is from its end.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Reporting,
    /// The last report is due, with this failure if it is not empty.
    Leaving(String),
    Ended,
}

impl Membership {
    /// For a process that, as a standby, pauses for up to `follow_every` between two reads.
    #[must_use]
    pub fn new(follow_every: Duration) -> Self {
        let random = || u128::from(RandomState::new().hash_one((now_ns(), std::process::id())));
        Self(Arc::new(Shared {
            id: (random() << 64 | random()).to_le_bytes(),
            follow_every,
            state: Mutex::default(),
            changed: Condvar::new(),
        }))
    }

    /// The process's [id in a status](crate::status::MemberView::id).
    #[must_use]
    pub fn id(&self) -> [u8; 16] {
        self.0.id
    }

    /// Has the next report sent immediately, because something has changed.
    pub fn report_now(&self) {
        self.change(|state| state.is_due = true);
    }

    /// The same, and waits at most so long for the manager's answer. Call it before a step that
    /// the status must not lag behind.
    pub fn report_within(&self, most: Duration) {
        let mut wanted = 0;
        self.change(|state| {
            state.wanted_reports += 1;
            (wanted, state.is_due) = (state.wanted_reports, true);
        });
        drop(self.wait(most, |state| state.made_reports >= wanted));
    }

    /// Adds this process's takeover to the next report.
    pub fn has_taken_over(&self, takeover: TakeoverView) {
        let mut state = self.lock();
        state.unserved = Some((takeover.clone(), Instant::now()));
        state.takeover = Some(takeover);
    }

    /// For a process that has more to do after a takeover, such as starting a program: says that it
    /// serves in this generation now. The time since the takeover counts as part of its last step.
    pub fn has_begun_to_serve(&self, generation: u64) {
        let mut state = self.lock();
        if let Some((mut takeover, ended)) = state.unserved.take_if(|(it, _)| it.generation == generation) {
            let took_us = u64::try_from(ended.elapsed().as_micros()).unwrap_or(u64::MAX);
            takeover.resume_us = takeover.resume_us.saturating_add(took_us);
            takeover.total_us = takeover.total_us.saturating_add(took_us);
            state.takeover = Some(takeover);
        }
    }

    /// Says that the process has become a standby, or has read its region and applied the result.
    pub fn has_followed(&self) {
        let (mut state, now) = (self.lock(), Instant::now());
        let gap = self.overdue(state.followed.replace(now));
        state.permission.follow(gap, now);
    }

    /// Says so if a standby has not [followed](Self::has_followed) for too long.
    #[must_use]
    pub fn stall(&self) -> Option<String> {
        stall(self.overdue(self.lock().followed))
    }

    /// Whether a standby that has suspected the primary for so long may take over now. If not, it
    /// asks again later. This call does not wait.
    #[must_use]
    pub fn may_take_over(&self, suspected_for: Duration) -> bool {
        self.lock().permission.allows(suspected_for, Instant::now())
    }

    /// Whether the process may open a region that has no owner. If it has no recent orders, the
    /// call waits for them for a few seconds at most.
    #[must_use]
    pub fn may_open(&self) -> bool {
        let doubt = self.lock().permission.doubt(Instant::now());
        let state = self.wait(doubt, |state| state.permission.doubt(Instant::now()).is_zero());
        !state.permission.orders.stay_back
    }

    /// Whether an operator has [paused](crate::admin::PairOrder::Pause) takeovers.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.lock().permission.orders.is_paused()
    }

    /// Restores a [pause count](crate::membership::MemberOrders::pause_count) that the process has
    /// stored. Call it before the first report.
    pub fn recall_pause(&self, count: u64) {
        self.lock().permission.recall_pause(count);
    }

    /// Why the process's identity may not be a member, while the manager refuses its reports.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.lock().refusal.clone()
    }

    /// Like [`Reporter::leave`](super::Reporter::leave), but does not wait for the last report.
    pub fn resign(&self, failure: Option<&str>) {
        self.change(|state| {
            if state.phase == Phase::Reporting {
                (state.phase, state.is_due) = (Phase::Leaving(failure.unwrap_or_default().to_owned()), true);
            }
        });
    }

    fn overdue(&self, followed: Option<Instant>) -> Duration {
        followed.map_or(Duration::ZERO, |at| {
            at.elapsed().saturating_sub(self.0.follow_every)
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.0.changed.notify_all();
    }

    pub(super) fn wait(&self, most: Duration, until: impl Fn(&mut State) -> bool) -> MutexGuard<'_, State> {
        let waited = self
            .0
            .changed
            .wait_timeout_while(self.lock(), most, |state| !until(state));
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}
