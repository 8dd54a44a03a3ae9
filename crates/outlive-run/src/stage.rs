//! This executable started again as another process.
//!
//! A supervisor has threads, and a process with threads can neither be copied nor enter a user
//! namespace. So it starts its own executable again, with a first argument that says what for.

use std::ffi::CStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{SigSet, Signal};

use crate::program::Channel;

/// First arguments of stages. No user types them.
pub(crate) const PROGRAM: &str = "--outlive-run-program";
pub(crate) const ENTER: &str = "--outlive-run-enter";
pub(crate) const GUARD: &str = "--outlive-run-guard";
pub(crate) const SWEEP: &str = "--outlive-run-sweep";
pub(crate) const WRITE_BACK: &str = "--outlive-run-write-back";
pub(crate) const COVER: &str = "--outlive-run-cover";
pub(crate) const ADMIT: &str = "--outlive-run-admit";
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

/// Starts a stage that takes its orders from the returned channel, and ends after that is closed.
pub(crate) fn start_helper(stage: &str, argument: &Path) -> io::Result<(Channel, Child)> {
    let ((ours, theirs), mut command) = (Channel::pair()?, command(stage));
    command.arg(argument).current_dir("/").process_group(0);
    command
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Ok((ours, command.spawn()?))
}

/// Gives such a helper its name, and keeps the signals that stop its supervisor from ending it.
pub(crate) fn become_helper(name: &CStr) {
    let _ = rustix::thread::set_name(name);
    let _ = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block();
}
