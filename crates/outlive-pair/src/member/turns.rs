//! How the serving task takes turns with the tasks that receive its calls and send its replies.
//!
//! Tokio's `yield_now` polls the sockets, which is a system call. It then resumes the yielding task
//! before the tasks that those sockets have woken, so a call would wait for a whole further round.
//! A task that wakes itself goes to the back of the queue instead, and polls nothing. Only speed
//! depends on these orders.

use std::future::poll_fn;
use std::mem::replace;
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::task::yield_now;

#[derive(Clone, Copy)]
pub(super) struct Turns {
    /// With several workers, a task that wakes itself also wakes a sleeping worker.
    has_one_worker: bool,
    pub(super) x: u8,
}

impl Turns {
    pub(super) fn of_this_runtime() -> Self {
        let x = std::env::var("KVX")
            .ok()
            .and_then(|x| x.parse::<u8>().ok())
            .unwrap_or(0);
        Self {
            x,
            has_one_worker: x & 1 == 0 && Handle::current().metrics().num_workers() == 1,
        }
    }

    /// Continues after the tasks that are ready now.
    pub(super) async fn after_ready_tasks(self) {
        if !self.has_one_worker {
            return yield_now().await;
        }
        let mut has_waited = false;
        poll_fn(|context| {
            if replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Polls the sockets, and continues after the tasks that they wake.
    pub(super) async fn after_sockets(self) {
        yield_now().await;
        if self.has_one_worker {
            self.after_ready_tasks().await;
        }
    }
}
