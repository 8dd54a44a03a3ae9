//! The ways in which a run can fail.

use std::time::Duration;

use thiserror::Error;

/// The reason why a run returned no value.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Failure {
    /// A simulated thread panicked, in a process that was not killed.
    #[error("thread {thread} of {process} panicked: {message}")]
    Panicked {
        /// The process's name.
        process: String,
        /// The thread's name.
        thread: String,
        /// The panic's message and location.
        message: String,
    },
    /// [`fail`](super::fail) was called.
    #[error("{kind}: {text}")]
    Broken {
        /// The kind of failure. Shrinking keeps it.
        kind: String,
        /// What happened in detail.
        text: String,
    },
    /// All threads wait, and none can be woken.
    #[error("deadlock: no thread can ever run again\n{}", lines(threads))]
    Deadlock {
        /// Each thread's number, and what it waits for.
        threads: Vec<(usize, String)>,
    },
    /// The run exceeded its limit of virtual time.
    #[error("the run lasts longer than its limit\n{}", lines(threads))]
    TimeLimit {
        /// Each thread's number, and what it waits for.
        threads: Vec<(usize, String)>,
    },
    /// A thread has run for this much real time without a call to the machine. It is in an endless
    /// loop, or in a system call that is not simulated.
    #[error("thread {thread} has kept the machine for {} s of real time", real.as_secs())]
    Stuck {
        /// The thread's name.
        thread: String,
        /// How long, in real time.
        real: Duration,
    },
}

impl Failure {
    /// The kind of failure, without details that differ between runs.
    pub fn kind(&self) -> &str {
        match self {
            Self::Panicked { .. } => "panic",
            Self::Broken { kind, .. } => kind,
            Self::Deadlock { .. } => "deadlock",
            Self::TimeLimit { .. } => "time limit",
            Self::Stuck { .. } => "stuck",
        }
    }
}

impl Failure {
    /// Adds the names of the threads to the descriptions of what they wait for.
    pub(super) fn named(mut self, name: impl Fn(usize) -> String) -> Self {
        if let Self::Deadlock { threads } | Self::TimeLimit { threads } = &mut self {
            for (number, what) in threads {
                *what = format!("({}) {what}", name(*number));
            }
        }
        self
    }
}

fn lines(threads: &[(usize, String)]) -> String {
    let lines: Vec<String> = threads
        .iter()
        .map(|(number, what)| format!("  thread {number} {what}"))
        .collect();
    lines.join("\n")
}
