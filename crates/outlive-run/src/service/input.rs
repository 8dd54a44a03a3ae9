//! The program's standard input: that of the supervisor, and the output of the stop command.

use std::io::{self, IsTerminal, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::Stdio;

use nix::sys::signal::{SigSet, Signal};
use rustix::fs::{FileType, SeekFrom, fstat, seek, tell};
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

use crate::error::SupervisorError;
use crate::threads::spawn;

pub(crate) enum Input {
    /// The program reads the supervisor's input itself. A file has the offset at which it begins.
    Inherited(io::Stdin, Option<u64>),
    /// It reads from a pipe that never ends, so that a stop command can still be typed.
    Piped(PipeReader, PipeWriter),
}

impl Input {
    pub(crate) fn new(has_stop_command: bool) -> Result<Self, SupervisorError> {
        if !has_stop_command {
            return Ok(Self::Inherited(io::stdin(), tell(io::stdin()).ok()));
        }
        let (reader, writer) = io::pipe().map_err(SupervisorError::Thread)?;
        let mut copy = writer.try_clone().map_err(SupervisorError::Thread)?;
        spawn("run-input", move || {
            // In the background a read from the terminal then fails, and stops nothing.
            if SigSet::from(Signal::SIGTTIN).thread_block().is_ok() {
                pump(&mut copy);
            }
        })?;
        Ok(Self::Piped(reader, writer))
    }

    /// A file begins anew for each start. `None` for the terminal of a supervisor in the
    /// background: what is typed is for the shell.
    pub(crate) fn for_program(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Inherited(input, start) => {
                // An error means a device, which has no beginning.
                let _ = start.map(|start| seek(input, SeekFrom::Start(start)));
                let is_background =
                    input.is_terminal() && tcgetpgrp(input).is_ok_and(|group| group != getpgrp());
                (!is_background).then(|| input.as_fd())
            }
            Self::Piped(reader, _) => Some(reader.as_fd()),
        }
    }

    /// Whether a second start would get only what the first one has left.
    pub(crate) fn is_stream(&self) -> bool {
        let Self::Inherited(input, _) = self else {
            return false;
        };
        let kind = fstat(input).map(|found| FileType::from_raw_mode(found.st_mode));
        matches!(kind, Ok(FileType::Fifo | FileType::Socket))
    }

    pub(crate) fn for_stop_command(&self) -> Stdio {
        match self {
            Self::Piped(_, writer) => writer.try_clone().map_or_else(|_| Stdio::null(), Stdio::from),
            Self::Inherited(..) => Stdio::null(),
        }
    }

    /// Takes out what a program that was stopped has not read. It would stop the next one.
    pub(crate) fn drain(&self) {
        if let Self::Piped(reader, _) = self {
            let unread = rustix::io::ioctl_fionread(reader).unwrap_or(0);
            drop(io::copy(&mut reader.take(unread), &mut io::sink()));
        }
    }
}

/// Not `io::copy`: it splices, which keeps the pipe locked while the input is silent.
fn pump(pipe: &mut PipeWriter) {
    let mut bytes = [0; 4096];
    while let Ok(length @ 1..) = rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut bytes)) {
        if pipe.write_all(&bytes[..length]).is_err() {
            return;
        }
    }
}
