//! Which future drives the connection in its own polls, and for how long; see
//! [`polling`](super::polling).

use std::time::{Duration, Instant};

use outlive_fabric::spin::{INITIATOR_SPINNERS, Spinning};

use super::target::Target;

/// Which future leads.
#[derive(Default)]
pub(in crate::primary) struct Polling {
    pub(super) leader: Option<Leader>,
}

pub(super) struct Leader {
    pub(in crate::primary) target: Target,
    pub(in crate::primary) quiet_since: Instant,
    pub(in crate::primary) until: Instant,
    /// `None` once its time is over. It stays the leader until a thread leads, so that it does not
    /// begin again.
    pub(in crate::primary) spinning: Option<Spinning>,
}

impl Leader {
    /// `None` if too many threads and futures spin already.
    pub(in crate::primary) fn begin(target: Target, spin_for: Duration) -> Option<Self> {
        let now = Instant::now();
        Some(Self {
            target,
            quiet_since: now,
            until: now + spin_for,
            spinning: Some(INITIATOR_SPINNERS.enter()?),
        })
    }
}

impl Polling {
    /// Whether a future leads, and has time left.
    pub(in crate::primary) fn goes_on(&self) -> bool {
        let leader = self.leader.as_ref();
        leader.is_some_and(|leader| Instant::now() < leader.until)
    }

    /// Whether a future leads, also if its time is over.
    pub(in crate::primary) fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// A thread leads instead.
    pub(super) fn depose(&mut self) {
        self.leader = None;
    }
}
