//! A server process that runs during a measurement.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use outlive_harness::{ChildProcess, bound_to_this_thread};
use outlive_procfs::{Io, Status};
use rustix::process::{Pid, Signal, kill_process};

use crate::error::{PeerError, Result};

/// A server that does not report that it is ready within this time has failed to start.
const STARTS_WITHIN: Duration = Duration::from_secs(60);
/// A server that has not ended this long after SIGTERM is killed.
const ENDS_WITHIN: Duration = Duration::from_secs(10);
/// Interval at which a starting process is checked.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Number of log lines in the error when a server does not start.
const LOG_LINES: usize = 3;

/// A running server. Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Server {
    name: String,
    process: ChildProcess,
    ends_within: Duration,
}

impl Server {
    /// Starts `command` and waits until its output contains `ready`. The log is `name.log` in
    /// `folder`.
    ///
    /// The kernel kills the server when the calling thread ends for any reason.
    ///
    /// # Errors
    /// [`PeerError::Start`] with the end of its log.
    pub(crate) fn start(name: &str, folder: &Path, command: &Command, ready: &str) -> Result<Self> {
        let log = folder.join(format!("{name}.log"));
        let process = ChildProcess::start(&mut bound_to_this_thread(command), &log);
        let mut server = Self {
            name: name.to_owned(),
            process: process.map_err(|source| PeerError::File { path: log, source })?,
            ends_within: ENDS_WITHIN,
        };
        server.await_said(ready)?;
        Ok(server)
    }

    /// Dropping the result kills it at once, for a rig, which removes what a server leaves behind.
    pub(crate) fn without_grace(mut self) -> Self {
        self.ends_within = Duration::ZERO;
        self
    }

    /// Ends it with SIGTERM.
    pub(crate) fn stop(mut self) {
        self.process.stop(ENDS_WITHIN);
    }

    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.process.ended(), Ok(None))
    }

    /// Waits until the server has printed `text`.
    ///
    /// # Errors
    /// [`PeerError::Start`] if the server ends first, or does not print it within a minute.
    pub(crate) fn await_said(&mut self, text: &str) -> Result<()> {
        let deadline = Instant::now() + STARTS_WITHIN;
        loop {
            // Check for the end before reading the log, so that the log of an ended server is
            // complete.
            let ended = self.process.ended()?.is_some();
            if self.process.log().contains(text) {
                return Ok(());
            }
            if ended || Instant::now() > deadline {
                return Err(self.failed_start());
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// The error for a server that has not become ready, with the end of its log.
    pub(crate) fn failed_start(&self) -> PeerError {
        PeerError::Start {
            server: self.name.clone(),
            log: self.process.last_lines(LOG_LINES, "; "),
        }
    }

    /// The bytes that the server has written to files so far.
    pub(crate) fn written(&self) -> Result<u64> {
        Ok(outlive_procfs::read::<Io>(self.process.id(), "io")?.wchar)
    }

    /// An absolute path as the server sees it, with its own mounts.
    pub(crate) fn view_of(&self, path: &Path) -> PathBuf {
        format!("/proc/{}/root{}", self.process.id(), path.display()).into()
    }

    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.memory(|status| status.vmrss)
    }

    /// The peak of its resident memory since the last call, without that of its children.
    pub(crate) fn take_peak_bytes(&self) -> Result<u64> {
        let bytes = self.memory(|status| status.vmhwm)?;
        std::fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5")?;
        Ok(bytes)
    }

    fn memory(&self, kib: fn(Status) -> Option<u64>) -> Result<u64> {
        let ended = || std::io::Error::other(format!("{} has ended", self.name));
        Ok(kib(outlive_procfs::read(self.process.id(), "status")?).ok_or_else(ended)? << 10)
    }

    pub(crate) fn has_thread(&self, name: &str) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.process.id()));
        let mut files = threads
            .into_iter()
            .flatten()
            .flatten()
            .map(|thread| thread.path().join("comm"));
        files.any(|file| std::fs::read_to_string(file).is_ok_and(|its| its.trim_end() == name))
    }

    /// Sends SIGKILL to the server and its children, without waiting for their end.
    pub(crate) fn kill(&self) {
        // An error means that it has just ended.
        let _ = self.process.signal(Signal::KILL);
    }

    /// Stops the server and its descendants, so that they close no connection, as on a dead host.
    pub(crate) fn silence(&self) -> Silenced {
        let (mut stopped, mut left) = (Vec::new(), vec![self.process.id().to_string()]);
        while let Some(id) = left.pop() {
            let process = id.parse().ok().and_then(Pid::from_raw);
            stopped.extend(process.filter(|process| kill_process(*process, Signal::STOP).is_ok()));
            for thread in std::fs::read_dir(format!("/proc/{id}/task"))
                .into_iter()
                .flatten()
                .flatten()
            {
                let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
                left.extend(children.split_whitespace().map(str::to_owned));
            }
        }
        Silenced(stopped)
    }
}

/// Stopped processes. Dropping this continues them, so that they can clean up at their end.
pub(crate) struct Silenced(Vec<Pid>);

impl Drop for Silenced {
    fn drop(&mut self) {
        self.0
            .iter()
            .for_each(|process| _ = kill_process(*process, Signal::CONT));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGTERM first, since PostgreSQL leaves shared memory behind when it is killed.
        self.process.stop(self.ends_within);
    }
}

/// A loopback address that was free a moment ago.
///
/// # Errors
/// An error of the operating system.
pub(crate) fn free_address() -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(listener.local_addr()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    /// Whether the process still exists. An ended process disappears only once it was waited for.
    fn exists(server: &Server) -> impl Fn() -> bool + use<> {
        let process = PathBuf::from(format!("/proc/{}", server.process.id()));
        move || process.exists()
    }

    #[test]
    fn a_server_lives_until_it_is_dropped() {
        let folder = tempfile::tempdir().expect("a folder");
        let stand_in = shell("echo starting; echo ready; exec sleep 1000");
        let server = Server::start("stand-in", folder.path(), &stand_in, "ready").expect("it starts");
        let exists = exists(&server);
        assert!(exists());
        drop(server);
        assert!(!exists());
    }

    #[test]
    fn one_that_was_killed_is_waited_for() {
        let folder = tempfile::tempdir().expect("a folder");
        let stand_in = shell("trap '' TERM; echo ready; while :; do sleep 1000; done");
        let server = Server::start("stand-in", folder.path(), &stand_in, "ready").expect("it starts");
        let exists = exists(&server);
        server.kill();
        drop(server);
        assert!(!exists());
    }

    #[test]
    fn one_that_does_not_start_tells_why() {
        let folder = tempfile::tempdir().expect("a folder");
        let stand_in = shell("echo one; echo two; echo three >&2; echo no room; exit 1");
        let error = Server::start("stand-in", folder.path(), &stand_in, "ready").expect_err("it ends");
        assert_eq!(error.to_string(), "stand-in did not start: two; three; no room");
    }
}
