//! Lets `outlive run` be the first process of a container.
//!
//! Process 1 inherits all orphans, such as those of hooks and of `kubectl exec`, and must reap
//! them. Waiting for any child would take the results of the supervisor's own children. So process
//! 1 starts the same command again, and only forwards signals and reaps.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, wait};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::exit::Exit;
use crate::failure::Failure;

/// Returns immediately unless this is process 1, which ends with the command's exit code.
pub(crate) fn split_if_first() -> Result<(), Failure> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let code = run_below()
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot run as process 1: {error}")))?;
    std::process::exit(code)
}

fn run_below() -> io::Result<i32> {
    let mut signals = Signals::new([SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    crate::first_process::signals_are_handled();
    let mut line = std::env::args_os();
    let mut command = Command::new("/proc/self/exe");
    command.arg0(line.next().unwrap_or_default()).args(line);
    // In this process's group it would get Ctrl-C twice, and not wait for its program.
    let child = Pid::from_child(&command.process_group(0).spawn()?);
    if rustix::termios::tcsetpgrp(io::stdin(), child).is_ok() {
        // It was stopped if it has used the terminal already.
        let _ = kill_process_group(child, Signal::CONT);
    }
    for signal in signals.forever() {
        if let Some(signal) = Signal::from_named_raw(signal).filter(|it| *it != Signal::CHILD) {
            // An error means that it has just ended.
            let _ = kill_process(child, signal);
        } else if let Some(code) = reap(child)? {
            return Ok(code);
        }
    }
    Err(io::Error::other("no more signals arrive"))
}

/// Reaps all that have ended. If `child` is among them, returns its code as a shell reports it.
fn reap(child: Pid) -> io::Result<Option<i32>> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((ended, status))) if ended == child => {
                let killed = status.terminating_signal().map(|signal| 128 + signal);
                return Ok(status.exit_status().or(killed));
            }
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Ok(None) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
}
