//! A command that `run` starts itself, in the namespaces that hold the mount.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use outlive_directory::{processes, refuse_writers};

use super::input::Input;
use super::installed::Installation;
use super::managed::container_of;
use super::{Running, Service, Start};
use crate::enter::shell_beside;
use crate::error::SupervisorError;
use crate::gate::Senders;
use crate::launch::on_this_host;
use crate::machine::restarts::Failure;
use crate::machine::{End, RunView, StartError};
use crate::program::{Program, ProgramError, ProgramOptions, find_command};
use crate::shell::Shell;

/// A killed program that has not ended after this time waits for its directory.
const DIES_WITHIN: Duration = Duration::from_secs(1);
/// The exit code of a command that was killed beside the program.
const KILLED: i32 = 128 + Signal::SIGKILL as i32;

pub(crate) struct Command {
    options: ProgramOptions,
    input: Input,
    stop_signal: i32,
    stop_command: Option<OsString>,
}

struct Run {
    command: Arc<Command>,
    workdir: PathBuf,
    has_ended: bool,
    /// It was asked to end, so what is left of its input would end the next run.
    is_stopping: bool,
    stop_command: Option<Shell>,
    signalled: Option<Result<(), String>>,
    remarks: Vec<String>,
}

impl Command {
    pub(crate) fn new(
        options: ProgramOptions,
        stop_signal: i32,
        stop_command: Option<OsString>,
    ) -> Result<Self, SupervisorError> {
        Ok(Self {
            options,
            input: Input::new(stop_command.is_some())?,
            stop_signal,
            stop_command,
        })
    }

    /// Whether a second start would get only what the first one has left of its input.
    pub(crate) fn has_stream_input(&self) -> bool {
        self.input.is_stream()
    }

    fn find(&self, workdir: &Path) -> Result<PathBuf, ProgramError> {
        let command = self.options.command.first().ok_or(ProgramError::NoCommand)?;
        find_command(command, workdir, &|path| {
            on_this_host(&self.options.directory, path)
        })
    }
}

impl Senders for Command {}

impl Service for Command {
    fn refuse_region(&self, workdir: &Path, files: &Path) -> Result<(), SupervisorError> {
        self.find(workdir)?;
        // The unit's own medium may be among those files, and would grow with the region.
        Ok(refuse_writers(files)?)
    }

    fn obstacle(&self, workdir: &Path) -> Option<String> {
        self.find(workdir).err().map(|error| error.to_string())
    }

    fn installation(&self, workdir: &Path) -> Option<Installation> {
        Some(Installation {
            command: self.find(workdir).ok()?,
            user: self.options.user.clone(),
        })
    }

    fn start(
        self: Arc<Self>,
        start: Start<'_>,
    ) -> Result<Result<Box<dyn Running>, StartError>, SupervisorError> {
        match start.stage.run_with(self.input.for_program()) {
            Err(error) if !error.is_final() => return Ok(Err(StartError::Command(error))),
            started => started?,
        }
        Ok(Ok(Box::new(Run {
            command: self,
            workdir: start.workdir.to_owned(),
            has_ended: false,
            is_stopping: false,
            stop_command: None,
            signalled: None,
            remarks: Vec::new(),
        })))
    }

    fn shell(
        &self,
        stage: &Program,
        workdir: &Path,
        script: &OsStr,
    ) -> Result<std::process::Command, String> {
        shell_beside(stage, self.options.user.as_deref(), workdir, script).map_err(|error| error.to_string())
    }

    fn processes(&self, init: u32) -> Vec<u32> {
        processes::family(init)
    }

    /// An entered command is stopped with the program.
    fn has_thread(&self, init: u32, thread: u32) -> Option<bool> {
        let namespace = |id| std::fs::read_link(format!("/proc/{id}/ns/pid")).ok();
        let is_own = || Some(!processes::is_foreign(thread)? || namespace(thread)? == namespace(init)?);
        container_of(thread).map_or_else(is_own, |_| Some(false))
    }

    fn kill(&self, init: u32) {
        signal_below(init, Signal::SIGKILL, |_| true);
    }
}

impl Run {
    fn signal_instead(&mut self, stage: &Program, how: &str) -> Result<(), ProgramError> {
        let remark = format!("--stop-command failed ({how}), so the program gets the stop signal");
        self.remarks.push(remark);
        stage.signal(self.command.stop_signal)
    }
}

impl Running for Run {
    fn watch(&mut self, stage: &mut Program, time: Duration) -> Result<RunView, SupervisorError> {
        match self.stop_command.as_mut().and_then(Shell::ended) {
            // A command that ends the program is killed with it.
            Some(Ok(status)) if status.code() == Some(KILLED) => stage.signal(self.command.stop_signal)?,
            Some(Ok(status)) if !status.success() => self.signal_instead(stage, &status.to_string())?,
            Some(Err(how)) => self.signal_instead(stage, &how.to_string())?,
            _ => {}
        }
        let ended = stage.wait_for(time)?;
        self.has_ended |= ended.is_some();
        Ok(RunView {
            end: ended.map(|it| End::Exited {
                failure: Failure::of(it.status),
                detail: None,
                killed: None,
            }),
            signalled: self.signalled.take(),
            ..RunView::default()
        })
    }

    fn lease(&self, stage: &Program, until: Duration) -> Result<(), ProgramError> {
        stage.lease(until)
    }

    fn remarks(&mut self) -> Vec<String> {
        std::mem::take(&mut self.remarks)
    }

    fn signal(&mut self, stage: &Program, name: String) {
        self.signalled = Some(match format!("SIG{name}").parse::<Signal>() {
            Ok(signal) => stage.signal(signal as i32).map_err(|error| error.to_string()),
            Err(_) => Err(format!("its host has no signal {name}")),
        });
    }

    fn stop(&mut self, stage: &Program) -> Result<(), ProgramError> {
        let command = Arc::clone(&self.command);
        self.is_stopping = true;
        stage.end_others_with(command.stop_signal)?;
        let Some(script) = &command.stop_command else {
            return stage.signal(command.stop_signal);
        };
        let started = command.shell(stage, &self.workdir, script).and_then(|mut shell| {
            Shell::start(shell.stdout(command.input.for_stop_command())).map_err(|how| how.to_string())
        });
        match started {
            Ok(shell) => self.stop_command = Some(shell),
            Err(how) => self.signal_instead(stage, &how)?,
        }
        Ok(())
    }

    fn signal_all(&self, stage: &Program) -> bool {
        let is_unasked = |id| processes::parent(id) != Some(stage.init());
        Signal::try_from(self.command.stop_signal)
            .is_ok_and(|it| signal_below(stage.init(), it, is_unasked) > 0)
    }

    fn end(self: Box<Self>, stage: &mut Program) -> bool {
        let mut kill = || {
            stage
                .signal(Signal::SIGKILL as i32)
                .and_then(|()| stage.wait_for(DIES_WITHIN))
        };
        let has_ended = self.has_ended || matches!(kill(), Ok(Some(_)));
        if self.is_stopping {
            self.abandon();
        }
        has_ended
    }

    fn abandon(mut self: Box<Self>) {
        self.stop_command = None;
        self.command.input.drain();
    }
}

/// Signals some of the program's processes without a message to its init, which would take a
/// moment. Returns how many it has reached.
fn signal_below(init: u32, signal: Signal, is_chosen: impl Fn(u32) -> bool) -> usize {
    if !processes::shows_own_numbers() {
        return 0;
    }
    let chosen = processes::family(init)
        .into_iter()
        .filter(|id| *id != init && is_chosen(*id));
    // A process whose parent has just ended would no longer be chosen.
    let chosen = Vec::from_iter(chosen.map(|id| Pid::from_raw(id.cast_signed())));
    chosen.into_iter().filter(|id| kill(*id, signal).is_ok()).count()
}
