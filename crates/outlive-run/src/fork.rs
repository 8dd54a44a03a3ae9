//! `fork`, and code that runs between `fork` and `exec`.
//!
//! In a process with several threads the copy may
//! call only async-signal-safe functions, because another thread may have held a lock (such as the
//! allocator's) that nobody releases in the copy. So both functions refuse to run there, which
//! makes them safe to call.
#![allow(unsafe_code)]

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::sched::{CloneFlags, unshare};
use nix::unistd::{ForkResult, Pid};

/// Which of the two processes returned from [`fork`].
pub(crate) enum Fork {
    Parent(Pid),
    Child,
}

/// Copies this process.
pub(crate) fn fork() -> io::Result<Fork> {
    refuse_threads()?;
    // SAFETY: this is the only thread, so no lock is held by another one (fork(2),
    // signal-safety(7)).
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Parent { child } => Ok(Fork::Parent(child)),
        ForkResult::Child => Ok(Fork::Child),
    }
}

/// Starts the command. `last` runs in the new process as the last step before `exec`.
pub(crate) fn spawn(
    mut command: Command,
    last: impl FnMut() -> io::Result<()> + Send + Sync + 'static,
) -> io::Result<Child> {
    refuse_threads()?;
    // SAFETY: as above. `spawn` follows immediately, so no thread starts in between.
    unsafe { command.pre_exec(last) };
    command.spawn()
}

fn refuse_threads() -> io::Result<()> {
    // Changes nothing, and fails exactly if there is another thread (unshare(2)).
    unshare(CloneFlags::CLONE_THREAD)
        .map_err(|_| io::Error::other("a process with several threads cannot be copied"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_with_several_threads_is_not_copied() {
        // The test harness runs each test on a thread of its own.
        assert!(fork().is_err());
        assert!(spawn(Command::new("true"), || Ok(())).is_err());
    }
}
