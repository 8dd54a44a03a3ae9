//! Deletes old commits in the background. No commit waits for that, or fails because of it.
//!
//! Listings move past old commits even if the store refuses to delete them. The [`Hint`] records
//! where those begin, so that a writer with more rights deletes them without a listing.

use std::collections::BTreeSet;

use object_store::PutMode;

use super::{Listed, Objects, Store, Task};
use crate::format::Id;
use crate::format::commit::Hint;
use crate::format::frame::{self, Kind};
use crate::{Error, Result};

/// Old commits are deleted when there are so many.
const LEAST_OLD: usize = 4;
/// The hint is written again when it is so many commits behind.
const HINT_EVERY: u64 = 64;
/// The most commits of the backlog that one task deletes.
const BACKLOG_STEP: u64 = 10_000;

pub(super) struct Pruner {
    store: Store,
    /// Where this writer's listings begin.
    first: u64,
    progress: Progress,
    task: Option<Task<(Progress, Result<()>)>>,
    failure: Option<Error>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The store has no commit with a lower number.
    oldest: u64,
    stored: Hint,
}

impl Pruner {
    /// `needed` is the lowest commit of the newest state.
    pub(super) fn new(store: &Store, stored: Hint, needed: u64) -> Self {
        let first = stored.first.min(needed);
        let oldest = stored.oldest().min(first);
        Self {
            store: store.clone(),
            first,
            progress: Progress { oldest, stored },
            task: None,
            failure: None,
        }
    }

    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Why commits have stayed since the last call.
    pub(super) fn take_failure(&mut self) -> Option<Error> {
        self.failure.take()
    }

    /// Takes the result of a task that has ended.
    pub(super) fn poll(&mut self) {
        if self.task.as_ref().is_some_and(|task| task.0.is_finished()) {
            self.join();
        }
    }

    /// Begins to delete the commits of a confirming listing that are not `kept`, unless an earlier
    /// task is still at work.
    pub(super) fn begin(&mut self, listed: &[Listed], kept: &BTreeSet<u64>) {
        let is_old = |id: &Id| id.number >= self.first && !kept.contains(&id.number);
        let old: Vec<_> = listed.iter().map(|it| it.id).filter(is_old).collect();
        if old.len() < LEAST_OLD {
            return;
        }
        let listed_from = self.first;
        if self.store.folder().is_none() {
            self.first = kept.first().copied().unwrap_or(0);
        }
        if self.task.is_none() {
            // Without a backlog, the listing shows the oldest commit.
            if self.progress.oldest >= listed_from {
                self.progress.oldest = listed[0].id.number;
            }
            self.spawn(listed_from, old);
        }
    }

    /// Like [`begin`](Self::begin), after a writer's last commit. Returns when all is deleted, or
    /// at the first failure.
    pub(super) fn finish(&mut self, listed: &[Listed], kept: &BTreeSet<u64>) {
        self.join();
        self.begin(listed, kept);
        while self.join() && self.progress.oldest < self.first && !self.store.must_stop() {
            self.spawn(self.first, Vec::new());
        }
    }

    /// Deletes `old`, and a step of the backlog below `listed_from`.
    fn spawn(&mut self, listed_from: u64, mut old: Vec<Id>) {
        let (first, mut progress) = (self.first, self.progress);
        let end = listed_from.min(progress.oldest.saturating_add(BACKLOG_STEP));
        old.extend((progress.oldest.max(1)..end).map(Id::of_head));
        self.task = Some(self.store.spawn(|view| async move {
            let deleted = view.objects.delete(&old).await;
            if deleted.is_ok() {
                progress.oldest = if end < listed_from { end } else { first };
            }
            let recorded = progress.record(&view.objects, first).await;
            Ok((progress, deleted.and(recorded)))
        }));
    }

    /// Waits for the task, if there is one. Returns false if it has failed.
    fn join(&mut self) -> bool {
        let Some(task) = self.task.take() else { return true };
        let outcome = self.store.join(task).and_then(|(progress, outcome)| {
            self.progress = progress;
            outcome
        });
        outcome.map_err(|error| self.failure = Some(error)).is_ok()
    }
}

impl Progress {
    async fn record(&mut self, objects: &Objects, first: u64) -> Result<()> {
        let hint = Hint {
            first,
            backlog: first.saturating_sub(self.oldest),
        };
        if first.abs_diff(self.stored.first) >= HINT_EVERY || hint.backlog < self.stored.backlog {
            let object = frame::seal(Id::FIRST_HEAD, Kind::Number, &frame::encode(&hint));
            objects
                .write(Id::FIRST_HEAD, object.into(), PutMode::Overwrite)
                .await?;
            self.stored = hint;
        }
        Ok(())
    }
}
