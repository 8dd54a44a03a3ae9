//! This executable started again as another process.
//!
//! A supervisor has threads, and a process with threads can neither be copied nor enter a user
//! namespace. So it starts its own executable again, with a first argument that says what for.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// First arguments of stages. No user types them.
pub(crate) const PROGRAM: &str = "--outlive-run-program";
pub(crate) const ENTER: &str = "--outlive-run-enter";
pub(crate) const GUARD: &str = "--outlive-run-guard";
pub(crate) const SWEEP: &str = "--outlive-run-sweep";
pub(crate) const WRITE_BACK: &str = "--outlive-run-write-back";
pub(crate) const FLUSH: &str = "--outlive-run-flush";

/// This executable as a stage. An upgrade may have replaced its file, so it is not started by name.
pub(crate) fn command(stage: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    if let Some(name) = std::env::args_os().next() {
        command.arg0(name);
    }
    command.arg(stage);
    command
}
