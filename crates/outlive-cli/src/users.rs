//! `serve --while-locked`: an embedded server, which ends when no program uses it any more.
//!
//! Each program holds a shared lock on one file. The system releases it however the program ends.

use std::fs::File;
use std::io;
use std::path::Path;
use std::thread;

use rustix::fs::{FlockOperation, flock};
use rustix::io::retry_on_intr;
use rustix::process::{Signal, getpid, kill_process};

use crate::failure::Failure;

/// Ends this server cleanly once no other process has a lock on the file. The server must be
/// catching signals already.
pub(crate) fn end_without_users(path: &Path) -> Result<(), Failure> {
    let begin = || -> io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        let thread = thread::Builder::new().name("outlive-users".to_owned());
        thread.spawn(move || await_last_user(file)).map(drop)
    };
    begin().map_err(|error| Failure::file("watch the lock", path, &error))
}

fn await_last_user(file: File) {
    let alone = retry_on_intr(|| flock(&file, FlockOperation::LockExclusive));
    if let Err(error) = alone.and_then(|()| kill_process(getpid(), Signal::TERM)) {
        tracing::warn!(%error, "this server does not end by itself");
        return;
    }
    tracing::info!("no program uses this server any more");
    // The lock lasts until the process has ended. A new user waits, and then starts a server.
    std::mem::forget(file);
}
