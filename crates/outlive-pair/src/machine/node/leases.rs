//! What a member does about [leases](crate::lease) when it begins to serve.

use super::{Clock, Effect, Node, Role};
use crate::Service;
use crate::lease::SUCCESSOR_WAITS_MS;

/// A beginning that waits for the end of the last primary's lease.
#[derive(Clone, Copy)]
pub(super) struct Deferred {
    /// Monotonic time.
    until_ms: u64,
    anew: bool,
}

impl<S: Service> Node<S> {
    /// See [`PairConfig::leased_reads`](crate::PairConfig::leased_reads).
    pub(crate) fn with_leases(mut self, wants_leases: bool) -> Self {
        self.wants_leases = wants_leases;
        self
    }

    pub(super) fn takes_leases(&self) -> bool {
        self.wants_leases
    }

    /// The wait that must precede a beginning, if any. Even the set that begins the tenure waits:
    /// it would hide the lease from the next successor.
    pub(super) fn await_lease(&mut self, now: Clock, anew: bool) -> Option<Effect> {
        // After a rollback, the lease is this member's own.
        if !self.replica.is_leased() || self.served == Some(self.generation) {
            return None;
        }
        let until_ms = now.mono_ms + SUCCESSOR_WAITS_MS;
        let deferred = self
            .leading
            .deferred
            .take()
            .unwrap_or(Deferred { until_ms, anew });
        let ms = deferred.until_ms.checked_sub(now.mono_ms).filter(|ms| *ms > 0)?;
        (self.role, self.leading.deferred) = (Role::TakingOver, Some(deferred));
        Some(Effect::Rest { ms })
    }

    /// Handles a tick during a takeover.
    pub(super) fn begin_deferred(&mut self, now: Clock) -> Vec<Effect> {
        let Some(Deferred { anew, .. }) = self.leading.deferred else {
            return vec![];
        };
        let mut effects = self.begin(now, anew);
        // The wait has replaced the tick that a full pair had asked for.
        if self.role == Role::Primary && self.is_outgrown() {
            effects.extend(self.serve_on(now));
        }
        effects
    }
}
