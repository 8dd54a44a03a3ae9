//! Running the program in the directory that this host owns.

use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use outlive::Error;

use super::note::Note;
use super::report::{Doing, spawn};
use super::{Held, Notice, Order, Outcome, Supervisor, SupervisorError};
use crate::Mounted;
use crate::enter::Registration;
use crate::program::{Ended, Program, ProgramError};
use crate::restarts::{Failure, Next, Restarts};

/// Longest delay until a fence or an order is noticed. The program gets errors from a fence at
/// once.
const NOTICE: Duration = Duration::from_millis(50);
/// How long another host has to take the region over, before this one may take it back.
const YIELDS_FOR: Duration = Duration::from_millis(1500);
/// A program that starts a daemon ends within this time, and leaves the daemon running.
const DAEMON_STARTS: Duration = Duration::from_secs(5);
/// A disk that completes no change for this long has failed. A mirror's disk has as long.
const HUNG_DISK: Duration = Duration::from_secs(10);

/// Why a host runs the program no longer.
pub(super) enum End {
    Over(Outcome),
    StandBy,
}

/// What ended one run of the program.
enum Cause {
    /// It ended by itself.
    Itself(Ended),
    /// It could not be started.
    NotStarted(ProgramError),
    /// It was ended because of this order.
    Order(Order),
    /// This host does not own the directory any more.
    Lost(Error),
}

impl Supervisor<'_> {
    pub(super) fn serve(&mut self, held: &Held) -> Result<End, SupervisorError> {
        self.on_takeover()?;
        let mut restarts = Restarts::new(self.options.restarts.clone(), held.elsewhere);
        loop {
            let began = Instant::now();
            let cause = self.run_once(held);
            self.forward_to(None);
            // After a fence the program fails before this host notices why.
            let cause = match held.directory.await_end(Duration::ZERO) {
                Some(reason) => Cause::Lost(reason),
                None => cause?,
            };
            let (failure, error) = match cause {
                Cause::Itself(ended) => {
                    if ended.left_running && ended.status.success() && began.elapsed() < DAEMON_STARTS {
                        self.give_up(held, Note::HandedOver)?;
                        return Err(SupervisorError::Daemon);
                    }
                    (Failure::of(ended.status), None)
                }
                Cause::NotStarted(error) => (Some(Failure::NotStarted), Some(error)),
                Cause::Order(order) => return self.obey(held, order),
                Cause::Lost(reason) if reason.is_fenced() => {
                    (self.tell)(Notice::Lost { reason });
                    return Ok(End::StandBy);
                }
                Cause::Lost(source) => {
                    let directory = self.options.program.directory.clone();
                    return Err(SupervisorError::Lost { directory, source });
                }
            };
            let Some(failure) = failure else {
                self.give_up(held, Note::Finished)?;
                return Ok(End::Over(Outcome::Finished));
            };
            let stand_by = self.has_stand_by();
            if let Some(error) = error
                && !stand_by
                && !self.has_run
            {
                // Most likely the command is mistyped.
                self.give_up(held, Note::HandedOver)?;
                return Err(error.into());
            }
            match restarts.failed(failure, began.elapsed(), stand_by) {
                Next::Restart(pause) => {
                    (self.tell)(Notice::Restarting { failure, pause });
                    if let Some(order) = self.await_order(pause) {
                        return self.obey(held, order);
                    }
                }
                Next::HandOver => {
                    (self.tell)(Notice::HandingOver { failure });
                    self.give_up(held, Note::Failed(failure))?;
                    return Ok(End::StandBy);
                }
                Next::Stop => {
                    self.give_up(held, Note::FailedEverywhere(failure))?;
                    return Err(SupervisorError::Fails { failure });
                }
            }
        }
    }

    fn obey(&mut self, held: &Held, order: Order) -> Result<End, SupervisorError> {
        self.give_up(held, Note::HandedOver)?;
        Ok(match order {
            Order::Stop => End::Over(Outcome::Stopped),
            Order::HandOver => End::StandBy,
        })
    }

    /// Commits everything, and gives the region up for another host.
    fn give_up(&mut self, held: &Held, note: Note) -> Result<(), SupervisorError> {
        self.yields_until = Some(Instant::now() + YIELDS_FOR);
        let (directory, note) = (Arc::clone(&held.directory), note.encode());
        let (closed, done) = channel();
        // Nobody may be waiting any more.
        spawn("run-close", move || {
            drop(closed.send(directory.close_with(&note)))
        })?;
        match done.recv_timeout(self.options.stop_within) {
            Ok(closed) => Ok(closed?),
            Err(_) => Err(SupervisorError::Uncommitted {
                bytes: held.directory.status().uncommitted_bytes,
            }),
        }
    }

    /// Mounts the directory, runs the program once, and waits for what ends it.
    fn run_once(&mut self, held: &Held) -> Result<Cause, SupervisorError> {
        let (mut program, device) = Program::prepare(&self.options.program)?;
        let _mounted: Mounted = held.directory.serve(device).map_err(SupervisorError::Mount)?;
        match program.run() {
            Err(error) if !error.is_final() => return Ok(Cause::NotStarted(error)),
            started => started?,
        }
        self.has_run = true;
        // Without it `--enter` does not find the program, and everything else works.
        let registration = Registration::new(&self.options.name, &program);
        if let Err(error) = &registration {
            tracing::warn!(%error, "the program cannot be entered");
        }
        (self.tell)(Notice::Running { init: program.init() });
        let forwarding = self.options.forwarding.as_ref();
        let here = forwarding.map(|forwarding| forwarding.program());
        self.forward_to(here);
        let mut ending: Option<(Order, Instant)> = None;
        let mut is_cut_off = false;
        let mut patience = HUNG_DISK;
        loop {
            if let Some(ended) = program.wait_for(NOTICE)? {
                // A service manager signals the program and its supervisor together.
                let order = ending.map(|(order, _)| order);
                let order = order.or_else(|| self.await_order(NOTICE));
                return Ok(order.map_or(Cause::Itself(ended), Cause::Order));
            }
            let stalled = held.directory.stalled_for();
            if stalled >= patience {
                self.leave_hung_disk(held);
                patience = stalled + HUNG_DISK;
            } else if stalled.is_zero() {
                patience = HUNG_DISK;
            }
            if let Some(error) = held.directory.await_end(Duration::ZERO) {
                self.forward_to(None);
                program.kill();
                return Ok(Cause::Lost(error));
            }
            let status = held.directory.status();
            let was_cut_off = is_cut_off;
            is_cut_off = status
                .waiting
                .is_some_and(|time| time >= self.options.suspect_after);
            if is_cut_off != was_cut_off {
                // Another host may run the program by now, and clients belong there.
                self.forward_to(here.filter(|_| !is_cut_off));
                if is_cut_off {
                    let problem = "the program waits for the unit".to_owned();
                    (self.tell)(Notice::Retrying { problem });
                }
            }
            self.reporter.set(Doing::Running {
                generation: held.generation,
                status,
            });
            match (ending, self.orders.try_recv()) {
                (Some((_, since)), Ok(Order::Stop)) => ending = Some((Order::Stop, since)),
                (None, Ok(order)) => {
                    self.forward_to(None);
                    program.signal(self.options.stop_signal)?;
                    ending = Some((order, Instant::now()));
                }
                (Some((order, since)), _) if since.elapsed() >= self.options.stop_within => {
                    program.kill();
                    return Ok(Cause::Order(order));
                }
                _ => {}
            }
        }
    }

    /// The heartbeats of a host go on while its disk hangs, so no other one would take over.
    /// Without another host, waiting is all that can help.
    fn leave_hung_disk(&self, held: &Held) {
        let problem = format!(
            "the disk below {} hangs",
            self.options.program.directory.display()
        );
        if self.has_stand_by() {
            let reason = format!("{problem}, so another host takes over");
            held.directory.fail(Error::Invalid { reason });
        } else {
            (self.tell)(Notice::Retrying { problem });
        }
    }

    fn on_takeover(&self) -> Result<(), SupervisorError> {
        let Some(command) = &self.options.on_takeover else {
            return Ok(());
        };
        let failed = |reason: String| SupervisorError::OnTakeover { reason };
        let status = Command::new("sh").arg("-c").arg(command).status();
        let status = status.map_err(|error| failed(error.to_string()))?;
        match status.success() {
            true => Ok(()),
            false => Err(failed(status.to_string())),
        }
    }

    /// Whether another host is ready to run the program.
    fn has_stand_by(&self) -> bool {
        let status = self.session.status();
        let pairs = status.map(|status| status.pairs).unwrap_or_default();
        let pair = pairs.into_iter().find(|pair| pair.name == self.options.name);
        pair.is_some_and(|pair| {
            let mut members = pair.members.iter();
            members.any(|member| member.state == outlive::MemberState::Backup)
        })
    }
}
