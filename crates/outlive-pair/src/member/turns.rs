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
}

impl Turns {
    pub(super) fn of_this_runtime() -> Self {
        Self {
            has_one_worker: Handle::current().metrics().num_workers() == 1,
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

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_call_that_has_arrived_is_received_within_one_round() {
        let serving = tokio::spawn(async {
            let turns = Turns::of_this_runtime();
            let (mut client, socket) = UnixStream::pair().expect("sockets");
            socket.set_nonblocking(true).expect("a socket");
            let socket = tokio::net::UnixStream::from_std(socket).expect("a runtime");
            let receiving = tokio::spawn(async move { socket.readable().await });
            turns.after_ready_tasks().await;
            client.write_all(b"call").expect("sent");
            turns.after_sockets().await;
            receiving.is_finished()
        });
        assert!(serving.await.expect("no panic"));
    }
}
