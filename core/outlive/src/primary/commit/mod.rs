//! Commits and ownership confirmations that a caller can wait for.

mod commit_delay;
pub(super) mod flush_policy;
pub(super) mod incarnations;
pub(super) mod resend_buffer;
pub(super) mod window;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use super::engine::{Ending, Engine};
use super::shared::PrimaryShared;
use super::wait::target::Target;
use crate::{Receipt, Result};

/// A set that is being committed. Wait for it on a thread, or await it. Dropping it does not affect
/// the set.
///
/// A waiting thread drives the connection itself. If several threads wait, the first one drives it
/// for all. An awaited commit drives it in its polls, and wakes its task meanwhile, as a yield
/// does. If the unit is silent for more than a fraction of a millisecond, the primary's own thread
/// takes that over.
#[must_use = "a set is safe only when its commit is there"]
pub struct Commit {
    pub(super) pending: Pending,
    pub(super) sequence: u64,
    pub(super) bytes: u64,
    pub(super) began: Instant,
    /// `Some` for a snapshot.
    pub(super) snapshot: Option<Arc<Ending>>,
}

/// How much of a set is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Bytes that the unit holds, at the level of the commits. Decreases if the unit loses some of
    /// them.
    pub written: u64,
    /// Bytes of the whole set.
    pub total: u64,
}

/// An ownership confirmation in progress. Wait for it on a thread, or await it.
#[must_use = "ownership is confirmed only when this has succeeded"]
pub struct Confirm {
    pub(super) pending: Pending,
}

/// A target, and whether a future is registered to be woken for it.
pub(super) struct Pending {
    shared: Arc<PrimaryShared>,
    target: Target,
    registered: bool,
}

impl Commit {
    /// The set's sequence.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// How much of the set is committed. A [saved](crate::Primary::save) set is committed piece by
    /// piece. It counts only once it is complete and verified, and a wait ends only then. Other
    /// sets are committed in one step.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// use std::time::Duration;
    ///
    /// let saving = primary.save(vec![7; 200_000])?;
    /// while saving.wait_for(Duration::from_millis(100))?.is_none() {
    ///     let progress = saving.progress();
    ///     println!("{} of {} bytes", progress.written, progress.total);
    /// }
    /// assert_eq!(saving.progress().written, 200_000);
    /// # Ok(())
    /// # }
    /// ```
    pub fn progress(&self) -> Progress {
        let written = match &self.snapshot {
            Some(ending) => ending.written.load(Ordering::Relaxed),
            None if self.pending.is_done() => self.bytes,
            None => 0,
        };
        Progress {
            written,
            total: self.bytes,
        }
    }

    /// Waits until the set and all sets before it are committed.
    ///
    /// # Errors
    /// The error that ended the primary before that. It is then not known whether the region holds
    /// the set.
    pub fn wait(self) -> Result<Receipt> {
        let decided = self.pending.wait(None, |engine| self.receipt(engine));
        // Without a timeout the wait ends only with a decision.
        decided.unwrap_or(Err(crate::Error::Closed))
    }

    /// Like [`wait`](Self::wait), but returns `None` after `timeout`. The commit can then be waited
    /// for again.
    ///
    /// # Errors
    /// As for [`wait`](Self::wait).
    pub fn wait_for(&self, timeout: Duration) -> Result<Option<Receipt>> {
        let decided = self.pending.wait(Some(timeout), |engine| self.receipt(engine));
        decided.transpose()
    }

    /// Gives up a save that is still being sent, so that its commit fails with
    /// [`Error::Withdrawn`](crate::Error::Withdrawn) and this `reason`. Returns false if that is
    /// too late, or if the set is no snapshot.
    pub fn withdraw(&self, reason: &str) -> bool {
        self.mark_told();
        match self.pending.target {
            Target::Snapshot(number) => self.pending.shared.lock().withdraw_snapshot(number, reason),
            _ => false,
        }
    }

    fn mark_told(&self) {
        if let Some(ending) = &self.snapshot {
            ending.mark_told();
        }
    }

    fn receipt(&self, engine: &Engine) -> Result<Receipt> {
        self.mark_told();
        let incarnation = match (&self.snapshot, self.pending.target) {
            (Some(ending), _) => ending
                .outcome
                .get()
                .cloned()
                .unwrap_or(Err(crate::Error::Closed))?,
            (None, Target::Set(index)) => engine.incarnations.of(index),
            (None, _) => engine.incarnations.current(),
        };
        Ok(Receipt {
            region: self.pending.shared.id,
            level: engine.level,
            copies: engine.holders(),
            method: engine.method,
            incarnation,
            generation: self.pending.shared.generation,
            sequence: self.sequence,
            bytes: self.bytes,
            took: self.began.elapsed(),
        })
    }
}

impl Future for Commit {
    type Output = Result<Receipt>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.pending.poll(context, |engine| self.receipt(engine));
        self.pending.registered = polled.is_pending();
        polled
    }
}

impl Confirm {
    /// Waits for the confirmation.
    ///
    /// # Errors
    /// [`Error::Fenced`](crate::Error::Fenced), or another error that ended the primary.
    pub fn wait(self) -> Result<()> {
        let decided = self.pending.wait(None, |_| Ok(()));
        decided.unwrap_or(Err(crate::Error::Closed))
    }

    /// Like [`wait`](Self::wait), but returns `None` after `timeout`. The confirmation can then be
    /// waited for again.
    ///
    /// # Errors
    /// As for [`wait`](Self::wait).
    pub fn wait_for(&self, timeout: Duration) -> Result<Option<()>> {
        self.pending.wait(Some(timeout), |_| Ok(())).transpose()
    }
}

impl Future for Confirm {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.pending.poll(context, |_| Ok(()));
        self.pending.registered = polled.is_pending();
        polled
    }
}

impl Pending {
    pub(super) fn new(shared: &Arc<PrimaryShared>, target: Target) -> Self {
        Self {
            shared: Arc::clone(shared),
            target,
            registered: false,
        }
    }

    fn is_done(&self) -> bool {
        matches!(self.shared.lock().outcome(self.target), Some(Ok(())))
    }

    /// Waits until the target is decided, and returns the result of `then`. Returns `None` after
    /// `timeout`.
    fn wait<T>(&self, timeout: Option<Duration>, then: impl Fn(&Engine) -> Result<T>) -> Option<Result<T>> {
        self.shared.wait(self.target, timeout, then)
    }

    fn poll<T>(&self, context: &Context<'_>, then: impl FnOnce(&Engine) -> Result<T>) -> Poll<Result<T>> {
        self.shared.poll(self.target, context, then)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.registered {
            self.shared.leave(self.target);
        }
    }
}
