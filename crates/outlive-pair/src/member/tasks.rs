//! Tasks that run while a member is primary, and the pair's time for those that fire timers.

use std::sync::Arc;

use outlive::status::RegionId;
use tokio::sync::{oneshot, watch};

use super::shared::{Input, lock};
use super::{Inner, Member};
use crate::Role;

impl Member {
    /// Waits until this member is primary, and returns its generation. `None` if it has stopped.
    #[doc(hidden)]
    pub async fn tenure(&self) -> Option<u64> {
        let view = self.wait_until(|view| view.role == Role::Primary).await;
        (view.role == Role::Primary).then_some(view.generation)
    }

    /// Waits until this member is not the primary of this generation.
    #[doc(hidden)]
    pub async fn end_of_tenure(&self, generation: u64) {
        self.wait_until(|view| view.role != Role::Primary || view.generation != generation)
            .await;
    }

    /// Runs `task` until it or this tenure ends, and returns when the tenure has ended.
    pub(crate) async fn during(&self, generation: u64, task: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.end_of_tenure(generation) => {}
            () = task => self.end_of_tenure(generation).await,
        }
    }

    /// Runs a task on the member's own thread, between the requests of a primary. The task's handle
    /// does not keep the member alive. Dropping it ends the member, so the task must hold it until
    /// that has stopped.
    pub(crate) fn accompany<F>(&self, task: impl FnOnce(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let inner = Arc::new(Inner::clone(&self.inner));
        self.inner.own_runtime.spawn(task(Self { inner }));
    }

    /// The pair's time, while this member is primary.
    #[doc(hidden)]
    pub fn now_ms(&self) -> u64 {
        self.inner.shared.now_ms()
    }

    /// While the result exists, the member finds out whether its region waits for an operator.
    pub(crate) fn watch_activation(&self) -> watch::Receiver<Option<RegionId>> {
        self.inner.shared.active_region.subscribe()
    }

    /// Waits until its region is known to be no copy, or one that an operator has activated.
    pub(crate) async fn activated(&self, mut activation: watch::Receiver<Option<RegionId>>) {
        let region = lock(&self.inner.shared.state).region;
        // This member keeps the sender.
        drop(activation.wait_for(|it| it.is_some() && *it == region).await);
    }

    /// Moves the pair's time forward to this one, unless it is there already.
    pub(crate) async fn skip_to(&self, at_ms: u64) {
        let (done, dropped) = oneshot::channel();
        self.tell(Input::SkipTo(at_ms, done));
        // The core answers by dropping the sender.
        let _ = dropped.await;
    }
}
