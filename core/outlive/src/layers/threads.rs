//! Threads for users' code, and Tokio runtimes that return an error, instead of a panic, if the
//! system has no threads or descriptors left.

use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::{env, io, thread};

use rustix::process::{Resource, getrlimit};
use tokio::runtime::{Builder, Runtime};

/// Most pairs of descriptors that a runtime needs when it is built.
const DESCRIPTOR_PAIRS: usize = 4;
/// The smallest and the largest stack for users' code. The first is Linux's default limit. The
/// second stands for `ulimit -s unlimited`, because a thread's stack is mapped at its start.
const STACK_BYTES: (usize, usize) = (8 << 20, 256 << 20);

/// A thread that calls users' code. Its stack is as large as the main thread's may become, so code
/// that works there works here too. A larger `RUST_MIN_STACK` still applies.
pub fn for_callbacks(name: &str) -> thread::Builder {
    let limit = getrlimit(Resource::Stack).current;
    let limit = limit
        .and_then(|it| usize::try_from(it).ok())
        .unwrap_or(usize::MAX);
    let asked = env::var("RUST_MIN_STACK").ok().and_then(|it| it.parse().ok());
    let bytes = limit.clamp(STACK_BYTES.0, STACK_BYTES.1).max(asked.unwrap_or(0));
    thread::Builder::new().name(name.to_owned()).stack_size(bytes)
}

/// A runtime with this many threads of this name.
///
/// Tokio panics if it gets no thread, or no descriptors for signals. So this checks first that the
/// system has enough of them, with one more thread for blocking work.
///
/// # Errors
/// The system's error if a limit on threads, memory or descriptors is reached.
pub fn runtime(workers: usize, name: &str) -> io::Result<Runtime> {
    check_room(workers + 1)?;
    build(workers, name)
}

/// Checks that the system has room for this many more threads, and for the descriptors of a
/// runtime. Call this before connecting a [`Session`](crate::Session) to get a lack of them as a
/// single line of error.
///
/// # Errors
/// As for [`runtime`].
pub fn check_room(threads: usize) -> io::Result<()> {
    probe(threads)?;
    // A runtime opens descriptors for events, wake-ups and signals. One more pair is a reserve.
    let room = (0..DESCRIPTOR_PAIRS).map(|_| UnixStream::pair());
    room.collect::<io::Result<Vec<_>>>().map(drop)
}

/// Builds a runtime. Turns tokio's panic into an error.
pub(crate) fn build(workers: usize, name: &str) -> io::Result<Runtime> {
    let build = || {
        Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name(name)
            .enable_all()
            .build()
    };
    let none = |_| {
        Err(io::Error::other(
            "the system gives no threads or descriptors for it",
        ))
    };
    catch_unwind(AssertUnwindSafe(build)).unwrap_or_else(none)
}

/// Starts this many threads that exist at the same time, then ends them.
fn probe(count: usize) -> io::Result<()> {
    // Each thread waits until its sender is dropped: after all threads were started, or one could
    // not be.
    let mut threads = Vec::with_capacity(count);
    let mut waiting = Vec::with_capacity(count);
    let mut outcome = Ok(());
    for _ in 0..count {
        let (hold, held) = mpsc::channel::<()>();
        let started = thread::Builder::new().name("probe".into()).spawn(move || {
            // Returns an error when the sender is dropped.
            let _ = held.recv();
        });
        match started {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                outcome = Err(error);
                break;
            }
        }
        waiting.push(hold);
    }
    drop(waiting);
    threads.into_iter().for_each(|thread| drop(thread.join()));
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_runs_what_it_is_given() {
        let runtime = runtime(2, "test").unwrap();
        assert_eq!(
            runtime.block_on(async { tokio::spawn(async { 7 }).await.unwrap() }),
            7
        );
    }
}
