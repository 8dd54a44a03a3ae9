//! Runs a program whose output is to be stored. The output counts only if the program ends with 0:
//! a broken pipe looks like the end of the stream, and half a dump must not replace a complete one.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::descendants::{self, Descendants};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;

/// Longest delay until Ctrl-C is noticed while the program prints nothing.
const NOTICE_INTERRUPT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// Pauses between two checks for the program's end. Most programs end right after they close their
/// output; some take longer.
const SHORTEST_LOOK: Duration = Duration::from_millis(1);
const LONGEST_LOOK: Duration = Duration::from_millis(50);

/// A running program. If it is dropped before [`finish`](Self::finish) succeeds, the program and
/// everything that it started are ended.
pub(crate) struct Producer {
    name: String,
    child: Child,
    stdout: ChildStdout,
    interrupt: Interrupt,
    descendants: Descendants,
    ended_well: bool,
}

impl Producer {
    /// Starts a program with its arguments. It shares this process's standard input, standard error
    /// and terminal.
    pub(crate) fn start(command: &[OsString]) -> Result<Self, Failure> {
        let [program, arguments @ ..] = command else {
            return Err(Failure::usage("no program is named behind --"));
        };
        let interrupt = Interrupt::hold()?;
        let descendants = descendants::adopt()?;
        let mut child = Command::new(program)
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| not_started(command, &error))?;
        let stdout = child.stdout.take().expect("its standard output was asked for");
        Ok(Self {
            name: program.to_string_lossy().into_owned(),
            child,
            stdout,
            interrupt,
            descendants,
            ended_well: false,
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The failure after a read error on the program's output.
    pub(crate) fn read_failed(&self, error: &io::Error) -> Failure {
        match self.interrupt.check() {
            Err(interrupted) => interrupted.and("nothing was stored"),
            Ok(()) => Failure::new(
                Exit::ProducerFailed,
                format!(
                    "cannot read the output of {}: {error}; nothing was stored",
                    self.name
                ),
            ),
        }
    }

    /// Waits for the program's end after its output was read. Afterwards a signal ends this process
    /// immediately, as it does without a program.
    pub(crate) fn finish(mut self) -> Result<(), Failure> {
        let status = self.await_end()?;
        if !status.success() {
            return Err(self.failed(status));
        }
        self.ended_well = true;
        self.interrupt.release()?;
        // A signal may have arrived before `release`.
        self.interrupted()
    }

    fn await_end(&mut self) -> Result<ExitStatus, Failure> {
        let mut pause = SHORTEST_LOOK;
        loop {
            self.interrupted()?;
            match self.child.try_wait() {
                Ok(Some(status)) => {
                    // Ctrl-C at a terminal reaches both processes, so the program may have ended
                    // because of it.
                    self.interrupted()?;
                    return Ok(status);
                }
                Ok(None) => self.interrupt.pause(pause),
                Err(error) => {
                    let message = format!("cannot wait for {}: {error}; nothing was stored", self.name);
                    return Err(Failure::new(Exit::ProducerFailed, message));
                }
            }
            pause = (pause * 2).min(LONGEST_LOOK);
        }
    }

    fn interrupted(&self) -> Result<(), Failure> {
        self.interrupt
            .check()
            .map_err(|failure| failure.and("nothing was stored"))
    }

    fn failed(&self, status: ExitStatus) -> Failure {
        let name = &self.name;
        let message = match (status.code(), status.signal()) {
            (Some(code), _) => format!("{name} ended with code {code}: nothing was stored"),
            (None, Some(signal)) => {
                let signal = signal_hook::low_level::signal_name(signal)
                    .map_or_else(|| format!("signal {signal}"), str::to_owned);
                format!("{name} was ended by {signal}: nothing was stored")
            }
            (None, None) => format!("{name} ended with {status}: nothing was stored"),
        };
        Failure::new(Exit::ProducerFailed, message)
    }
}

impl Read for Producer {
    /// Reads the program's output. Fails when a signal asks this process to end.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.interrupt.is_set() {
                // Not `ErrorKind::Interrupted`, which callers retry.
                return Err(io::Error::other("interrupted"));
            }
            match poll(
                &mut [PollFd::new(&self.stdout, PollFlags::IN)],
                Some(&NOTICE_INTERRUPT),
            ) {
                Ok(0) | Err(rustix::io::Errno::INTR) => {}
                Ok(_) => return self.stdout.read(into),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        if !self.ended_well {
            self.descendants.end(&mut self.child);
        }
    }
}

/// The failure for a program that did not start, with a hint at the likely mistake in the command
/// line.
fn not_started(command: &[OsString], error: &io::Error) -> Failure {
    let program = command[0].to_string_lossy();
    let failure = Failure::new(
        Exit::ProducerFailed,
        format!("cannot start {program}: {error}; nothing was stored"),
    );
    if command.len() == 1 && program.contains(char::is_whitespace) {
        failure.and("a program and its arguments are words of their own, and a pipeline takes a shell: -- bash -o pipefail -c '...'")
    } else if error.kind() != io::ErrorKind::NotFound && Path::new(&command[0]).is_file() {
        failure.and("behind -- stands a program to run: to store a file, name it before")
    } else {
        failure
    }
}
