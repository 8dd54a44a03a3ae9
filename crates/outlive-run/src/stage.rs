//! This executable started again as another process.
//!
//! A supervisor has threads, and a process with threads can neither be copied nor enter a user
//! namespace. So it starts its own executable again, with a first argument that says what for.
//!
//! [`program`] and [`enter`] refer to this module and it to them, because the same executable
//! starts a stage and carries it out.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::{enter, program};

/// First arguments of stages. No user types them.
pub(crate) const PROGRAM: &str = "--outlive-run-program";
pub(crate) const ENTER: &str = "--outlive-run-enter";
pub(crate) const FLUSH: &str = "--outlive-run-flush";

/// Carries out a stage, if this process was started as one, and then does not return. Call it
/// first in `main`, before the first thread and before arguments are parsed.
pub fn run_stage_if_asked() {
    let mut arguments = std::env::args_os().skip(1);
    let Some(stage) = arguments.next() else { return };
    let arguments: Vec<OsString> = arguments.collect();
    let code = match stage.to_str() {
        Some(PROGRAM) => program::run_stage(&arguments),
        Some(ENTER) => enter::run_stage(&arguments),
        Some(FLUSH) => program::flush_others(&arguments),
        _ => return,
    };
    std::process::exit(code)
}

/// This executable as a stage. An upgrade may have replaced its file, so it is not started by name.
pub(crate) fn command(stage: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    if let Some(name) = std::env::args_os().next() {
        command.arg0(name);
    }
    command.arg(stage);
    command
}
