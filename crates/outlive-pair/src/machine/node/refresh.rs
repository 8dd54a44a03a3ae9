//! Keeps the snapshot of a small state recent.
//!
//! A quiet pair may take months to fill its journal. Without a recent snapshot, the first handover
//! would be the first time that any `restore` meets the real state.

use crate::{Role, Service};

use super::{Clock, Effect, Node, Urgency};

/// First and longest wait from a change to its snapshot; the wait doubles in between. New code
/// fills most of its new fields soon after it has begun to serve.
const WAIT_MS: (u64, u64) = (1000, 300_000);

/// The schedule of one tenure, in monotonic time.
#[derive(Debug, Default)]
pub(super) struct Refresh {
    due_ms: Option<u64>,
    wait_ms: u64,
}

impl<S: Service> Node<S> {
    /// The region's snapshot is older than the state.
    pub(super) fn plan_refresh(&mut self, now: Clock) {
        if self.leading.refresh.due_ms.is_none() && self.replica.saves_early() {
            self.leading.refresh.wait_ms = (2 * self.leading.refresh.wait_ms).clamp(WAIT_MS.0, WAIT_MS.1);
            self.leading.refresh.due_ms = Some(now.mono_ms + self.leading.refresh.wait_ms);
        }
    }

    /// Whether the driver should send [`Event::Tick`](super::Event::Tick).
    pub(crate) fn wants_refresh(&self, now: Clock) -> bool {
        self.role == Role::Primary
            && self.may_save(now)
            && self
                .leading
                .refresh
                .due_ms
                .is_some_and(|due_ms| due_ms <= now.mono_ms)
    }

    pub(super) fn refresh(&mut self, now: Clock) -> Vec<Effect> {
        if !self.wants_refresh(now) {
            return vec![];
        }
        self.leading.refresh.due_ms = None;
        match self.replica.saves_early() {
            true => self.save(now, Urgency::Early),
            false => vec![],
        }
    }
}
