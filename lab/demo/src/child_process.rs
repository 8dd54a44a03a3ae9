//! `outlive` as a child process that ends with this process and reports events on standard output.

use std::ffi::{OsStr, OsString};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use outlive_harness::Event;
use rustix::process::Signal;
use serde::de::DeserializeOwned;

use crate::Failure;
use crate::Interrupt;

/// Timeout for any single event of a child process.
const PATIENCE: Duration = Duration::from_secs(60);
/// Longest delay until Ctrl-C is noticed.
const NOTICE_INTERRUPT: Duration = Duration::from_millis(50);
/// Last lines of the child's log to include in a failure.
const LOG_LINES: usize = 3;

/// A child process; killed when dropped. The kernel also kills it when the thread that started it
/// ends.
pub(crate) struct ChildProcess {
    name: String,
    process: outlive_harness::ChildProcess,
    lines: Receiver<(Instant, String)>,
}

impl ChildProcess {
    /// Starts `outlive --json` with these arguments. `name` is the child's name in failures. Its
    /// standard error goes to `log`.
    pub(crate) fn start<A: AsRef<OsStr>>(
        name: &str,
        arguments: impl IntoIterator<Item = A>,
        log: &Path,
    ) -> Result<Self, Failure> {
        let mut command = Command::new(own_program()?);
        command
            .args(["--json", "--die-with-parent", &std::process::id().to_string()])
            .args(arguments);
        // Demonstrations and benchmarks throw their data away, so any temporary folder will do.
        command.env(outlive_server::node::volatile::VOLATILE_MEDIUM, "1");
        Self::start_command(name, &mut command, log)
    }

    /// Like [`start`](Self::start), for any program. It must end by itself if this process dies.
    pub(crate) fn start_command(name: &str, command: &mut Command, log: &Path) -> Result<Self, Failure> {
        let (sender, lines) = channel();
        let started = outlive_harness::ChildProcess::start_reporting(command, log, move |line| {
            // An error means that no thread waits for events any more.
            let _ = sender.send((Instant::now(), line));
        });
        let process = started.map_err(|error| Failure::new(format!("cannot start {name}: {error}")))?;
        Ok(Self {
            name: name.to_owned(),
            process,
            lines,
        })
    }

    /// Returns the next event and the time at which it arrived. Lines that are no `E` are skipped.
    pub(crate) fn event<E: DeserializeOwned>(
        &self,
        awaited: &str,
        interrupt: &Interrupt,
    ) -> Result<(Instant, E), Failure> {
        let event = self.event_within(PATIENCE, interrupt)?;
        event.ok_or_else(|| self.failed(&format!("did not {awaited} within {} s", PATIENCE.as_secs())))
    }

    /// Like [`event`](Self::event). `None` if there is none within `patience`.
    pub(crate) fn event_within<E: DeserializeOwned>(
        &self,
        patience: Duration,
        interrupt: &Interrupt,
    ) -> Result<Option<(Instant, E)>, Failure> {
        let deadline = Instant::now() + patience;
        loop {
            interrupt.check()?;
            match self.lines.recv_timeout(NOTICE_INTERRUPT) {
                Ok((at, line)) => {
                    if let Ok(event) = serde_json::from_str(&line) {
                        return Ok(Some((at, event)));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.failed("ended by itself")),
                Err(RecvTimeoutError::Timeout) if Instant::now() > deadline => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// The events that a child which was killed has left.
    pub(crate) fn last_events<E: DeserializeOwned>(&self) -> impl Iterator<Item = E> {
        self.lines
            .iter()
            .filter_map(|(_, line)| serde_json::from_str(&line).ok())
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// What it has written to its log.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.process.ended().is_ok_and(|status| status.is_some())
    }

    /// Fails if it has ended by itself.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        match self.has_ended() {
            true => Err(self.failed("ended by itself")),
            false => Ok(()),
        }
    }

    /// Sends a signal to the child; does not wait for its effect.
    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        let sent = self.process.signal(signal);
        sent.map_err(|error| self.failed(&format!("takes no signal: {error}")))
    }

    /// Sends SIGKILL and returns when the process is gone.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends SIGTERM and waits for a clean end.
    pub(crate) fn stop(&mut self) -> Result<(), Failure> {
        match self.process.stop(PATIENCE) {
            Some(status) if status.success() => Ok(()),
            _ => Err(self.failed("did not end cleanly")),
        }
    }

    /// A failure that says what went wrong and quotes the last lines of the child's log.
    pub(crate) fn failed(&self, how: &str) -> Failure {
        let said = self.process.last_lines(LOG_LINES, " / ");
        Failure::new(format!("{} {how}", self.name)).and(&said)
    }
}

/// The path of this executable.
pub(crate) fn own_program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| Failure::new(format!("cannot find this program: {error}")))
}

/// A unit and its manager as a child process that can be started again.
pub(crate) struct ServerProcess {
    process: ChildProcess,
    arguments: Vec<OsString>,
    log: PathBuf,
    /// The administrator's context file.
    pub(crate) context: PathBuf,
}

impl ServerProcess {
    /// Starts `outlive serve` with more arguments, and waits until it serves. Its files are in
    /// `folder`.
    pub(crate) fn start(
        media: OsString,
        host: IpAddr,
        more: impl IntoIterator<Item = OsString>,
        folder: &Path,
        interrupt: &Interrupt,
    ) -> Result<Self, Failure> {
        let context = folder.join("context.json");
        let mut arguments = outlive_harness::serve(media, host);
        arguments.extend(["--context".into(), context.clone().into()]);
        arguments.extend(more);
        let log = folder.join("unit.log");
        let server = Self {
            process: ChildProcess::start("the unit", &arguments, &log)?,
            arguments,
            log,
            context,
        };
        server.process.event::<Event>("serve", interrupt)?;
        Ok(server)
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.process_id()
    }

    /// Kills the server and starts it again. Returns the time from the start until it served.
    pub(crate) fn restart(&mut self, interrupt: &Interrupt) -> Result<Duration, Failure> {
        self.process.kill();
        let began = Instant::now();
        self.process = ChildProcess::start("the unit", &self.arguments, &self.log)?;
        let (ready, _) = self.process.event::<Event>("serve", interrupt)?;
        Ok(ready - began)
    }

    /// Sends SIGTERM and waits for a clean end.
    pub(crate) fn stop(mut self) -> Result<(), Failure> {
        self.process.stop()
    }
}
