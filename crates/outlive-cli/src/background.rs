//! `--detach`: a server that continues in the background once it is ready.
//!
//! The command starts itself again with `--detached-from` and waits for one byte on a socket, which
//! is the new process's standard input. Until the server is ready it keeps the terminal, so it
//! reports a failed start itself, with its own message and exit code. After that its output goes to
//! a log.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use clap::Args;
use outlive_server::files;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal, setsid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout, stdin};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::spool;

/// Whether a server leaves the terminal to others.
#[derive(Debug, Args)]
pub(crate) struct Background {
    /// Keep running in the background. The command returns when the process is ready, and prints
    /// its id and the path of its log
    #[arg(long)]
    detach: bool,
    /// The process that waits until this one is ready
    #[arg(long, hide = true, value_name = "PID", conflicts_with = "detach")]
    detached_from: Option<i32>,
}

impl Background {
    /// Whether this process must start a background process to do its work.
    pub(crate) fn is_wanted(&self) -> bool {
        self.detach
    }

    /// Whether this is the background process.
    pub(crate) fn is_entered(&self) -> bool {
        self.detached_from.is_some()
    }

    /// Starts the background process and returns when it is ready.
    pub(crate) fn start(&self) -> Result<(), Failure> {
        let cannot = |error: io::Error| {
            Failure::new(
                Exit::Failure,
                format!("cannot start a process in the background: {error}"),
            )
        };
        let (mut news, theirs) = UnixStream::pair().map_err(cannot)?;
        // The command's copy of the child's socket is dropped at the end of this statement, so the
        // socket closes when the child ends.
        let mut process = Command::new(std::env::current_exe().map_err(cannot)?)
            .args(arguments(std::env::args_os().skip(1), std::process::id()))
            // The output ends up in a log file, where colour codes would be noise.
            .env("NO_COLOR", "1")
            .stdin(OwnedFd::from(theirs))
            .spawn()
            .map_err(cannot)?;
        match news.read_exact(&mut [0]) {
            Ok(()) => Ok(()),
            Err(_) => Err(ended(process.wait().map_err(cannot)?)),
        }
    }

    /// Called first in the background process: makes it end if the waiting process ends, and leaves
    /// the terminal's session.
    pub(crate) fn enter(&self) -> Result<(), Failure> {
        let Some(parent) = self.detached_from else {
            return Ok(());
        };
        die_with(parent)?;
        setsid().map(drop).map_err(|error| {
            Failure::new(
                Exit::Failure,
                format!("cannot begin a session in the background: {error}"),
            )
        })
    }

    /// Opens the log of a background process; `None` in a foreground process.
    pub(crate) fn log(&self, path: PathBuf) -> Result<Option<Log>, Failure> {
        self.detached_from.map(|_| Log::open(path)).transpose()
    }
}

/// Asks the kernel to kill this process when the thread that started it ends, for any reason.
pub(crate) fn die_with(parent: i32) -> Result<(), Failure> {
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| {
        Failure::new(
            Exit::Failure,
            format!("cannot bind this process to its parent: {error}"),
        )
    })?;
    // The parent may have ended before the request took effect.
    if getppid()
        .map(Pid::as_raw_nonzero)
        .is_some_and(|found| found.get() == parent)
    {
        Ok(())
    } else {
        Err(Failure::new(Exit::Failure, "the parent process is gone"))
    }
}

/// The file that replaces the terminal as a background process's output.
pub(crate) struct Log {
    file: File,
    path: PathBuf,
}

impl Log {
    fn open(path: PathBuf) -> Result<Self, Failure> {
        let open = || {
            std::fs::create_dir_all(files::folder_of(&path))?;
            // Append: the entries before a restart may explain why it was needed.
            OpenOptions::new()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(&path)
        };
        match open() {
            Ok(file) => Ok(Self { file, path }),
            Err(error) => Err(Failure::file("write the log", &path, &error)),
        }
    }

    /// Prints the process id and the path of the log, redirects the output to the log, and lets the
    /// waiting process return.
    pub(crate) fn take_over_output(&self, output: Output) -> Result<(), Failure> {
        let process = std::process::id();
        let value = json!({"event": "detached", "process": process, "log": self.path});
        output.result(&value, || {
            format!(
                "process {process} goes on in the background: `kill {process}` ends it, its log is {}",
                self.path.display()
            )
        })?;
        spool::drain();
        let leave = || -> io::Result<()> {
            set_parent_process_death_signal(None)?;
            dup2_stdout(&self.file)?;
            dup2_stderr(&self.file)?;
            rustix::io::write(stdin(), b"\n")?;
            dup2_stdin(File::open("/dev/null")?)?;
            Ok(())
        };
        leave()
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot go on in the background: {error}")))
    }
}

/// The same command line, with `--detach` replaced for the background process.
fn arguments(given: impl Iterator<Item = OsString>, waiting: u32) -> Vec<OsString> {
    given
        .map(|word| match word.to_str() {
            Some("--detach") => format!("--detached-from={waiting}").into(),
            _ => word,
        })
        .collect()
}

/// The failure of a process that ended before it was ready. A process that has failed has reported
/// the reason itself. One that was told to stop has not.
fn ended(status: ExitStatus) -> Failure {
    let exit = status
        .code()
        .and_then(Exit::of_code)
        .filter(|exit| *exit != Exit::Success);
    match (exit, status.signal()) {
        (Some(exit), _) => Failure::reported(exit),
        (None, Some(signal)) => Failure::new(
            Exit::Failure,
            format!("signal {signal} ended the process before it was ready"),
        ),
        (None, None) => Failure::new(Exit::Failure, "the process ended before it was ready"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_is_stopped_before_it_is_ready_has_not_succeeded() {
        assert_eq!(ended(ExitStatus::from_raw(0)).exit, Exit::Failure);
    }
}
