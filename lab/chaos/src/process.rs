//! One process under test: it is started, killed, stopped and continued, and restarted after it has
//! ended.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_harness::{ChildProcess, Event, bound_to_this_thread};
use rustix::process::Signal;

use crate::lab::Host;
use crate::lock;

/// Delay before a process that ended by itself is restarted, as a service manager does.
const START_AGAIN_AFTER: Duration = Duration::from_millis(300);
/// Every process must end within this time after SIGTERM, even if it cannot reach any other
/// process.
const ENDS_WITHIN: Duration = Duration::from_secs(20);

/// A program, its arguments and its host.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) name: String,
    /// `None`: on this machine's own network.
    pub(crate) host: Option<Host>,
    pub(crate) path: PathBuf,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: Vec<(String, String)>,
}

/// A process that should run, whether or not it runs at the moment.
pub(crate) struct Process {
    program: Program,
    log: PathBuf,
    child: Option<ChildProcess>,
    paused: bool,
    /// When to start it if it is not running; `None`: only on request.
    start_at: Option<Instant>,
    told: Arc<Mutex<Told>>,
    asked_to_end: Option<Instant>,
    /// How it ended each time that it ended without a request, or not as requested.
    pub(crate) ended_by_itself: Vec<String>,
}

/// What the process has reported since its last start. Takeovers are counted over all starts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Told {
    pub(crate) ready: bool,
    /// It is a standby manager.
    pub(crate) is_standby: bool,
    pub(crate) role: String,
    /// The generation in which it has that role.
    pub(crate) generation: u64,
    pub(crate) takeovers: u64,
}

impl Program {
    /// The command. It is killed when the thread that starts it ends.
    pub(crate) fn command(&self) -> Command {
        let mut command = match &self.host {
            Some(host) => host.command(&self.path),
            None => Command::new(&self.path),
        };
        command
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .env_remove("RUST_LOG");
        bound_to_this_thread(&command)
    }
}

impl Process {
    pub(crate) fn new(program: Program, folder: &Path) -> Self {
        let log = folder.join(format!("{}.log", program.name));
        Self {
            program,
            log,
            child: None,
            paused: false,
            start_at: None,
            asked_to_end: None,
            told: Arc::default(),
            ended_by_itself: Vec::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.program.name
    }

    pub(crate) fn told(&self) -> Told {
        let told = lock(&self.told).clone();
        // After a request to end, the reported role is out of date.
        match (&self.child, self.asked_to_end) {
            (Some(_), None) => told,
            _ => Told {
                takeovers: told.takeovers,
                ..Told::default()
            },
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Starts it, unless it is running.
    pub(crate) fn start(&mut self) -> std::io::Result<()> {
        self.start_with(&[])
    }

    /// As [`start`](Self::start), with additional arguments for this start only.
    pub(crate) fn start_with(&mut self, more: &[&str]) -> std::io::Result<()> {
        if self.child.is_some() {
            return Ok(());
        }
        let mut log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        writeln!(log, "--- {} started", unix_ms())?;
        // A new value for this start: the thread that reads the previous start's output still
        // writes to the old one.
        let takeovers = lock(&self.told).takeovers;
        self.told = Arc::new(Mutex::new(Told {
            takeovers,
            ..Told::default()
        }));
        let told = self.told.clone();
        let mut command = self.program.command();
        let child = ChildProcess::start_reporting(command.args(more), &self.log, move |line| {
            // Continue if the log cannot be written, for example because the disk is full.
            let _ = writeln!(log, "{} {line}", unix_ms());
            if let Ok(event) = serde_json::from_str(&line) {
                lock(&told).hear(event);
            }
        });
        self.child = Some(child?);
        self.paused = false;
        self.asked_to_end = None;
        self.start_at = None;
        Ok(())
    }

    /// Sends a signal, if it is running.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // An error means that it has just ended.
            let _ = child.signal(signal);
        }
    }

    /// Kills it with SIGKILL. It is restarted at `again_at`.
    pub(crate) fn kill(&mut self, again_at: Option<Instant>) {
        // Dropping a child kills it.
        self.child = None;
        self.asked_to_end = None;
        self.start_at = again_at;
    }

    /// Sends SIGTERM. The process is restarted after it has ended, but not before `again_at`.
    pub(crate) fn ask_to_end(&mut self, again_at: Instant) {
        if self.child.is_some() {
            self.signal(Signal::TERM);
            self.resume();
            self.asked_to_end = Some(Instant::now());
        }
        self.start_at = Some(again_at);
    }

    /// Sends SIGTERM and waits until the process has ended. Returns its exit status; `None` if it
    /// had to be killed or was not running.
    pub(crate) fn stop(&mut self) -> Option<ExitStatus> {
        self.resume();
        self.start_at = None;
        self.child.take()?.stop(ENDS_WITHIN)
    }

    /// Has the next [`tend`](Self::tend) start it, if it is waiting for a restart.
    pub(crate) fn bring_back(&mut self) {
        self.resume();
        if self.start_at.is_some() {
            self.start_at = Some(Instant::now());
        }
    }

    pub(crate) fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.paused = true;
    }

    pub(crate) fn resume(&mut self) {
        if self.paused {
            self.signal(Signal::CONT);
            self.paused = false;
        }
    }

    /// Starts it if it should be running by now and is not.
    pub(crate) fn tend(&mut self) -> std::io::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.ended()?
        {
            let last_line = child.last_lines(1, "");
            self.child = None;
            let asked = self.asked_to_end.take().is_some();
            // SIGTERM is a normal end, too: a process that is still starting has no handler for it
            // yet.
            if asked && (status.success() || status.signal() == Some(Signal::TERM.as_raw())) {
                return Ok(());
            }
            let how = match (status.code(), status.signal()) {
                (Some(code), _) => format!("code {code}: {last_line}"),
                (None, signal) => format!("signal {}", signal.unwrap_or(0)),
            };
            self.ended_by_itself.push(how);
            self.start_at = Some(Instant::now() + START_AGAIN_AFTER);
        }
        if self.child.is_some()
            && self
                .asked_to_end
                .is_some_and(|asked| asked.elapsed() > ENDS_WITHIN)
        {
            self.ended_by_itself.push(format!(
                "did not end within {} s of SIGTERM and was killed",
                ENDS_WITHIN.as_secs()
            ));
            self.kill(self.start_at);
        }
        match self.start_at {
            Some(at) if self.child.is_none() && Instant::now() >= at => self.start(),
            _ => Ok(()),
        }
    }

    /// Lines of its log that report a panic. No fault may cause one.
    pub(crate) fn panics(&self) -> Vec<String> {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        text.lines()
            .filter(|line| line.contains("panicked at"))
            .map(str::to_owned)
            .collect()
    }
}

impl Told {
    fn hear(&mut self, event: Event) {
        match event {
            Event::Ready | Event::Listening { .. } => (self.ready, self.is_standby) = (true, false),
            Event::StandingBy => (self.ready, self.is_standby) = (false, true),
            Event::Role {
                role,
                generation,
                takeover,
                ..
            } => {
                // The member reports its last takeover with each role, so count it only in its own
                // generation.
                let by_takeover = takeover.is_some_and(|takeover| takeover.generation == generation);
                self.takeovers += u64::from(role == "primary" && by_takeover);
                self.role = role;
                self.generation = generation;
            }
        }
    }
}

fn unix_ms() -> u128 {
    std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |since| since.as_millis())
}
