//! Ends the program in good order when the supervisor is told to, and kills it if that takes too
//! long.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use outlive_directory::processes;

use super::{Watch, signal_below};
use crate::program::Program;
use crate::relay::Target;
use crate::supervisor::roles::serving::Cause;
use crate::supervisor::shell::Shell;
use crate::supervisor::site::orders::Told;
use crate::supervisor::state::Topic;
use crate::supervisor::{Supervisor, SupervisorError};

/// The exit code of a command that was killed beside the program.
const KILLED: i32 = 128 + Signal::SIGKILL as i32;

/// The program was asked to end.
pub(super) struct Ending {
    pub(super) told: Told,
    since: Instant,
    stop_command: Option<Shell>,
    /// The stop signal has gone to the children of the program's processes, too.
    has_asked_all: bool,
}

impl Watch<'_> {
    pub(super) fn mind_orders(&mut self) -> Result<Option<Cause>, SupervisorError> {
        let (host, told) = (self.host, self.host.orders.wait(Duration::ZERO));
        let Some(ending) = &mut self.ending else {
            let told = told.or(self.runaway.as_ref().map(|_| Told::Stop)).or_else(|| {
                host.finds_relief(self.held, Duration::ZERO)
                    .then_some(Told::HandOver)
            });
            self.ending = told.map(|told| self.ask_to_end(told)).transpose()?;
            return Ok(None);
        };
        ending.told = told.filter(|told| *told != Told::HandOver).unwrap_or(ending.told);
        match ending.stop_command.as_mut().and_then(Shell::ended) {
            // A command that ends the program is killed with it.
            Some(Ok(status)) if status.code() == Some(KILLED) => {
                self.program.signal(host.options.stop_signal)?
            }
            Some(Ok(status)) if !status.success() => {
                host.signal_instead(self.program, &status.to_string())?
            }
            Some(Err(how)) => host.signal_instead(self.program, &how)?,
            _ => {}
        }
        if ending.since.elapsed() < host.options.stop_within {
            return Ok(None);
        }
        // A start script with a trap waits for its server, which has not heard of the stop yet.
        let may_end = self.managed.is_none() && !self.is_frozen;
        if may_end && !std::mem::replace(&mut ending.has_asked_all, true) {
            let (init, signal) = (self.program.init(), Signal::try_from(host.options.stop_signal));
            let is_unasked = |id| processes::parent(id) != Some(init);
            if signal.is_ok_and(|signal| signal_below(init, signal, is_unasked) > 0) {
                host.remark(format!(
                    "the program did not end within {:?}, so its children get the stop signal, and the same time",
                    host.options.stop_within
                ));
                ending.since = Instant::now();
                return Ok(None);
            }
        }
        host.remark(format!(
            "the program did not end within {:?}, and is killed",
            host.options.stop_within
        ));
        host.state.note_killed(true);
        Ok(Some(Cause::Told(ending.told)))
    }

    fn ask_to_end(&mut self, told: Told) -> Result<Ending, SupervisorError> {
        let host = self.host;
        host.aim_at(Target::Nobody);
        if host.state.warns_of(Topic::LostPages) {
            self.held.directory.lost_pages().acknowledge();
        }
        self.program.end_others_with(host.options.stop_signal)?;
        let started = host.supervision.stop_command.as_ref().map(|script| {
            Shell::start(
                host.beside(self.program, script)?
                    .stdout(host.input.for_stop_command()),
            )
        });
        match &started {
            None if let Some(managed) = &mut self.managed => managed.stop(),
            None => self.program.signal(host.options.stop_signal)?,
            Some(Err(how)) => host.signal_instead(self.program, how)?,
            Some(Ok(_)) => {}
        }
        Ok(Ending {
            told,
            since: Instant::now(),
            stop_command: started.and_then(Result::ok),
            has_asked_all: false,
        })
    }
}

impl Supervisor<'_> {
    fn signal_instead(&self, program: &Program, how: &str) -> Result<(), SupervisorError> {
        self.remark(format!(
            "--stop-command failed ({how}), so the program gets the stop signal"
        ));
        Ok(program.signal(self.options.stop_signal)?)
    }
}
