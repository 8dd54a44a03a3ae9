//! Lets a thread serve connections in the order in which their bytes arrived.
//!
//! The kernel reports sockets in that order, and Tokio wakes their tasks in it. But Tokio then runs
//! the last of them first, from its LIFO slot, which only an unstable option turns off. So that
//! task yields once.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

thread_local! {
    /// How many clients this thread has woken since it last served one, and the last of them.
    static WOKEN: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
}

/// Wakes a client's task, and notes that.
struct Arrival(u64, Waker);

impl Wake for Arrival {
    fn wake(self: Arc<Self>) {
        WOKEN.set((WOKEN.get().0.saturating_add(1), self.0));
        self.1.wake_by_ref();
    }
}

/// Awaits a read. `waker` saves an allocation for each, and must stay with one task.
pub(super) async fn in_order<F: Future>(
    client: u64,
    waker: &mut Option<Waker>,
    mut read: Pin<&mut F>,
) -> F::Output {
    poll_fn(|task| {
        if matches!(WOKEN.take(), (2.., last) if last == client) {
            task.waker().wake_by_ref();
            return Poll::Pending;
        }
        let waker = waker.get_or_insert_with(|| Arc::new(Arrival(client, task.waker().clone())).into());
        read.as_mut().poll(&mut Context::from_waker(waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn tasks_that_are_woken_together_run_in_that_order() {
        let (tell, mut told) = mpsc::unbounded_channel();
        let mut sockets = Vec::new();
        for client in 0..4 {
            let (tell, (socket, mut read)) = (tell.clone(), oneshot::channel::<()>());
            tokio::spawn(async move {
                tell.send(client).unwrap();
                let _ = in_order(client, &mut None, Pin::new(&mut read)).await;
                tell.send(client).unwrap();
            });
            told.recv().await;
            sockets.push(socket);
        }
        tokio::spawn(async { drop(sockets) });
        for client in 0..4 {
            assert_eq!(told.recv().await, Some(client));
        }
    }
}
