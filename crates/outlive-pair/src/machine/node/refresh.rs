//! Keeps the snapshot of a small state recent, and replaces that of a state that has shrunk.
//!
//! A quiet pair may take months to fill its journal. Without a recent snapshot, the first handover
//! would be the first time that any `restore` meets the real state.

use crate::{Role, Service};

use super::{Clock, Effect, Node, Urgency};

/// First and longest wait from a change to its snapshot; the wait doubles in between. New code
/// fills most of its new fields soon after it has begun to serve.
const WAIT_MS: (u64, u64) = (1000, 300_000);

/// A state has shrunk once it is below half of its largest size, not counting so many bytes.
const NEGLIGIBLE_BYTES: u64 = 16 << 20;

/// The schedule of one tenure, in monotonic time.
#[derive(Debug, Default)]
pub(super) struct Refresh {
    due_ms: Option<u64>,
    wait_ms: u64,
    /// The state's largest size since it has last shrunk. At first, all that the region holds.
    peak_bytes: Option<u64>,
}

impl<S: Service> Node<S> {
    /// The region's snapshot is older than the state.
    pub(super) fn plan_refresh(&mut self, now: Clock) {
        if self.leading.refresh.due_ms.is_none() && self.replica.saves_early() {
            self.leading.refresh.wait_ms = (2 * self.leading.refresh.wait_ms).clamp(WAIT_MS.0, WAIT_MS.1);
            self.leading.refresh.due_ms = Some(now.mono_ms + self.leading.refresh.wait_ms);
        }
    }

    /// Saves a snapshot if the region holds mostly what was deleted since.
    pub(super) fn save_if_shrunk(&mut self, now: Clock) -> Vec<Effect> {
        let Some(bytes) = self.replica.service().size_hint() else {
            return vec![];
        };
        let peak = self
            .leading
            .refresh
            .peak_bytes
            .unwrap_or(self.state_bytes + self.room.used())
            .max(bytes);
        let is_due = bytes < peak.saturating_sub(NEGLIGIBLE_BYTES) / 2 && self.may_save(now);
        self.leading.refresh.peak_bytes = Some(if is_due { bytes } else { peak });
        match is_due {
            true => self.save(now, Urgency::Wanted),
            false => vec![],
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
