//! The unit's entries in the audit log. Operations that are allowed write none, so the log does not
//! slow them down.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use outlive_audit::{Act, Audit, Entry};
use outlive_fabric::{CloseReason, Refusal, RegionId};
use outlive_proto::ControlError;

use crate::gauges::Gauges;
use crate::registry::Live;

/// Refused operations of one connection that get their own line: the first attempts show what is
/// wrong. The line that ends the connection counts the rest.
const TOLD_ONE_BY_ONE: u64 = 8;

impl Live {
    /// Adds the connection's fields to an entry.
    pub(crate) fn entry(&self, entry: Entry) -> Entry {
        entry
            .by(&self.identity)
            .from(self.connection.peer())
            .region(self.region)
            .connection(self.connection.id().0)
    }

    /// The entry for its admission.
    pub(crate) fn connected(&self) -> Entry {
        let entry = self.entry(Entry::done(Act::Connect));
        entry.right(right(self.writable)).generation(self.generation)
    }

    /// The entry for its end.
    pub(crate) fn disconnected(&self, reason: Option<&CloseReason>) -> Entry {
        let mut entry = self.entry(Entry::done(Act::Disconnect));
        let refused = self.gauges.refused.load(Ordering::Relaxed);
        if refused > TOLD_ONE_BY_ONE {
            entry = entry.count(refused - TOLD_ONE_BY_ONE);
        }
        match (self.gauges.stopped.get(), reason) {
            (Some(refusal), _) | (None, Some(CloseReason::Stopped(refusal))) => entry.because(refusal),
            (None, Some(CloseReason::Broken(why))) => entry.because(why),
            (None, Some(CloseReason::Closed) | None) => entry,
        }
    }
}

/// The entry for the result of a call that stops connections, also if it failed.
pub(crate) fn end_of_stop(stopped: &Result<u32, ControlError>, act: Act) -> Entry {
    match stopped {
        Ok(stopped) => Entry::done(act).count(u64::from(*stopped)),
        Err(error) => Entry::failed(act, &error.message),
    }
}

/// Records the refused operations of one connection.
pub(crate) struct RefusedOperations {
    audit: Audit,
    identity: String,
    source: String,
    region: RegionId,
    connection: u64,
    gauges: Arc<Gauges>,
}

/// An operation, as its audit entry names it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) act: Act,
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

impl RefusedOperations {
    pub(crate) fn of(live: &Live, audit: Audit) -> Self {
        Self {
            audit,
            identity: live.identity.clone(),
            source: live.connection.peer(),
            region: live.region,
            connection: live.connection.id().0,
            gauges: Arc::clone(&live.gauges),
        }
    }

    /// Counts a refusal, and records the first few.
    pub(crate) fn note(&self, attempt: Attempt, refusal: &Refusal) {
        if let Refusal::Unreadable(why) = refusal
            && self.gauges.unreadable.fetch_add(1, Ordering::Relaxed) < TOLD_ONE_BY_ONE
        {
            tracing::error!(
                region = %self.region, offset = attempt.offset, len = attempt.len, why,
                "a region has bytes that cannot be read"
            );
        }
        // These refusals come from the medium, not from missing rights.
        if matches!(
            refusal,
            Refusal::Media(_) | Refusal::DiskFull(_) | Refusal::Unreadable(_) | Refusal::NotPersistent
        ) {
            return;
        }
        let before = self.gauges.refused.fetch_add(1, Ordering::Relaxed);
        if before >= TOLD_ONE_BY_ONE {
            return;
        }
        let mut entry = Entry::refused(attempt.act, refusal)
            .by(&self.identity)
            .from(&self.source)
            .region(self.region)
            .connection(self.connection)
            .range(attempt.offset, attempt.len);
        if *refusal == Refusal::ReadOnly {
            entry = entry.right(right(true));
        }
        self.audit.record(&entry);
    }
}

/// The right that an access needs, as the audit log names it.
pub(crate) fn right(writable: bool) -> &'static str {
    if writable { "write" } else { "read" }
}
