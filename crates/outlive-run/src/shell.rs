//! A command that must end in time: a hook, a check, a stop command, or a call of a manager.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use thiserror::Error;

use crate::threads::spawn;

/// Interval at which a caller that waits is asked whether it still wants to.
const SLICE: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// How a command has failed.
#[derive(Debug, Error)]
pub(crate) enum ShellError {
    #[error("it did not start: {0}")]
    NotStarted(io::Error),
    #[error("{0}")]
    Lost(io::Error),
    #[error("{0}")]
    Exited(ExitStatus),
    #[error("it did not end within {0:?}")]
    TimedOut(Duration),
    #[error("it was broken off")]
    Cancelled,
}

/// A command that runs. Dropping it kills it, with what it has started.
pub(crate) struct Shell(Option<Child>);

impl Shell {
    pub(crate) fn start(command: &mut Command) -> Result<Self, ShellError> {
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        child
            .map(|child| Self(Some(child)))
            .map_err(ShellError::NotStarted)
    }

    /// The id of its process, until that has ended.
    pub(crate) fn id(&self) -> Option<u32> {
        self.0.as_ref().map(Child::id)
    }

    /// How it has ended. Does not wait.
    pub(crate) fn ended(&mut self) -> Option<Result<ExitStatus, ShellError>> {
        let status = self.0.as_mut()?.try_wait().transpose()?;
        self.0 = None;
        Some(status.map_err(ShellError::Lost))
    }

    /// Waits for its end for up to `limit`, and only while it `is_wanted`.
    pub(crate) fn wait(mut self, limit: Duration, is_wanted: &dyn Fn() -> bool) -> Result<(), ShellError> {
        let began = Instant::now();
        let end = self
            .0
            .as_ref()
            .and_then(|child| pidfd_open(Pid::from_child(child), PidfdFlags::empty()).ok());
        loop {
            if let Some(status) = self.ended().transpose()? {
                return status.success().then_some(()).ok_or(ShellError::Exited(status));
            }
            if began.elapsed() >= limit {
                return Err(ShellError::TimedOut(limit));
            }
            if !is_wanted() {
                return Err(ShellError::Cancelled);
            }
            let mut events: Vec<_> = end.iter().map(|end| PollFd::new(end, PollFlags::IN)).collect();
            // A signal only shortens the wait.
            let _ = poll(&mut events, Some(&SLICE));
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let Some(mut child) = self.0.take() else { return };
        // An error means that it has just ended.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        // It may wait for a disk, and cannot be killed until then.
        drop(spawn("run-reap", move || drop(child.wait())));
    }
}
