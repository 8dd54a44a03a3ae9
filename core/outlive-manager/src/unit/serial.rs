//! Runs the tasks of one gRPC channel one at a time.
//!
//! One task passes calls to the connection's task through a queue. If the connection ends on
//! another thread while a call is being queued, the call stays in the queue, and gets neither an
//! answer nor an error until the channel is used again
//! (<https://github.com/hyperium/hyper/issues/4122>). A manager calls a unit just when it has lost
//! it, so it meets that moment.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns tasks on tokio, of which no two are polled at the same time.
#[derive(Default)]
pub(crate) struct SerialExecutor {
    turn: Arc<Mutex<()>>,
}

impl hyper::rt::Executor<Task> for SerialExecutor {
    fn execute(&self, task: Task) {
        let (turn, mut running) = (self.turn.clone(), Some(task));
        tokio::spawn(poll_fn(move |context| {
            let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
            let mut task = running.take().expect("not polled after its end");
            // A task that has ended is dropped within its turn, and its queue with it.
            let polled = task.as_mut().poll(context);
            if polled.is_pending() {
                running = Some(task);
            }
            polled
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::task::Poll;

    use hyper::rt::Executor;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    /// Tells whether the other tasks have to wait: when asked, and when it is dropped.
    struct Probe(Arc<Mutex<()>>, UnboundedSender<bool>);

    impl Probe {
        fn tell(&self) {
            let _ = self.1.send(self.0.try_lock().is_err());
        }
    }

    impl Drop for Probe {
        fn drop(&mut self) {
            self.tell();
        }
    }

    #[tokio::test]
    async fn a_task_runs_and_is_dropped_in_its_own_turn_and_waits_outside_it() {
        let executor = SerialExecutor::default();
        let (tell, mut told) = unbounded_channel();
        let probe = Probe(executor.turn.clone(), tell);
        executor.execute(Box::pin(pending()));
        executor.execute(Box::pin(poll_fn(move |_| {
            probe.tell();
            Poll::Ready(())
        })));
        assert_eq!([told.recv().await, told.recv().await], [Some(true); 2]);
        assert!(executor.turn.try_lock().is_ok());
    }
}
