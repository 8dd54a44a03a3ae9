//! Serving: running the program, again if it fails, for as long as this host owns the directory.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use outlive::status::Condition;
use outlive::{Error, OpenOptions};
use outlive_directory::{Owned, RunError, clock, note_loss};

use super::hooks::Hook;
use super::note::Note;
use crate::program::{Ended, ProgramError};
use crate::relay::Target;
use crate::restarts::{Failure, Next, Restarts};
use crate::supervisor::health::watchdog::Watchdog;
use crate::supervisor::site::orders::Told;
use crate::supervisor::state::{Doing, Topic};
use crate::supervisor::threads::spawn;
use crate::supervisor::{Held, Notice, Outcome, STOP_LOOK, Supervisor, SupervisorError};

/// How long another host has to take the region over, before this one may take it back.
const YIELDS_FOR: Duration = Duration::from_millis(1500);
/// The same after a switchover has failed here. The last owner first compares its whole directory.
const YIELDS_BACK_FOR: Duration = Duration::from_secs(30);
/// After a failed hook the program starts after this time, whether or not a manager has answered.
const RELIEF_WITHIN: Duration = Duration::from_millis(250);
/// How long an ending host waits for a manager to release the region, once everything is committed.
const RELEASES_WITHIN: Duration = Duration::from_secs(3);
/// A program that does not find its files fails within this time.
const FAILS_AT_START: Duration = Duration::from_secs(5);
/// Interval between two looks for the first lease, which takes one round trip.
const LEASE_LOOK: Duration = Duration::from_millis(1);
/// Pause between two starts of a program that waits for an obstacle to pass.
const OBSTACLE_PAUSE: Duration = Duration::from_secs(5);
/// How a program fails that had to be killed.
const KILLED: Failure = Failure::Signal(Signal::SIGKILL as i32);

/// What ended one run of the program, or prevented it.
pub(in crate::supervisor) enum Cause {
    /// It ended by itself.
    Itself(Ended),
    /// It could not be started.
    NotStarted(ProgramError),
    /// It was killed, since it did not pass its check, or has lost changes.
    Hung { well_for: Duration, how: String },
    /// It was ended because of this order.
    Told(Told),
    /// The hook for takeovers failed, and another host can try.
    HookFailed,
    /// Another process has changed a file of the program.
    Damaged(String),
    /// This host does not own the directory any more.
    Lost(Error),
}

impl Held {
    /// Until when the program may run; see [`clock`].
    pub(super) fn leased_until(&self) -> Duration {
        self.directory.confirmed() + self.lease
    }

    /// Why the directory cannot be served any more.
    pub(in crate::supervisor) fn lost(&self) -> Option<Cause> {
        let damage = self
            .directory
            .damage()
            .map(|what| Cause::Damaged(what.to_owned()));
        damage.or_else(|| self.directory.await_end(Duration::ZERO).map(Cause::Lost))
    }
}

impl Supervisor<'_> {
    /// Returns `None` if this host is to become a standby.
    pub(in crate::supervisor) fn serve(&self, held: &Held) -> Result<Option<Outcome>, SupervisorError> {
        let elsewhere = match held.note {
            Some(Note::Failed(failure) | Note::FailedEverywhere(failure)) => Some(failure),
            _ => None,
        };
        let mut restarts = Restarts::new(self.options.restarts.clone(), elsewhere);
        let _watchdog = Watchdog::start(self, held)?;
        held.directory.remark_on_links();
        self.warn(Topic::FailedHere, None);
        self.surround_with(held.directory.history().surroundings());
        self.service
            .iter()
            .for_each(|it| it.follow(held.directory.before()));
        let mut hint = self.launch.hint(&self.workdir());
        loop {
            if self.has_started.get() && !self.is_service() && self.input.is_stream() {
                return Err(self.fail(held, Note::HandedOver, SupervisorError::InputRead));
            }
            let prevented = self.get_ready(held);
            let began = Instant::now();
            let cause = prevented.map_or_else(|| self.run_once(held), Ok);
            let mut detail = String::new();
            // A fence can also fail the start.
            let (failure, ran_for) = match held.lost().map_or(cause, Ok) {
                Ok(Cause::Itself(ended)) => match Failure::of(ended.status) {
                    Some(failure) => (failure, began.elapsed()),
                    None if self.is_service() => (Failure::Code(0), began.elapsed()),
                    None => return self.finish(held),
                },
                // A manager may refuse for a moment, as Docker does just after a boot.
                Ok(Cause::NotStarted(ProgramError::Manager(how))) => {
                    detail = format!(": {how}");
                    self.remark(how);
                    (Failure::Code(1), Duration::ZERO)
                }
                // Most likely the command is mistyped.
                Ok(Cause::NotStarted(error))
                    if !self.is_proven.get() && self.peers.has_standby() == Some(false) =>
                {
                    return Err(self.fail(held, Note::HandedOver, error.into()));
                }
                Ok(Cause::NotStarted(error)) => {
                    self.remark(error.to_string());
                    detail = format!(": {error}");
                    (Failure::NotStarted, Duration::ZERO)
                }
                Ok(Cause::Hung { well_for, how }) => {
                    detail = format!(": {how}");
                    (KILLED, well_for)
                }
                Err(SupervisorError::Program(ProgramError::Lost)) => (KILLED, began.elapsed()),
                Ok(Cause::Told(told)) => return self.obey(held, told),
                Ok(Cause::HookFailed) => return self.hand_over(held, Note::HookFailed),
                Ok(Cause::Damaged(what)) => return Err(self.leave_damaged(held, what)),
                Ok(Cause::Lost(reason)) => return self.leave_lost(held, reason),
                Err(error @ (SupervisorError::Astray { .. } | SupervisorError::Managed(_))) => {
                    return Err(self.fail(held, Note::HandedOver, error));
                }
                Err(error) => return Err(error),
            };
            self.pass_on(held.directory.remarks());
            if self.may_undo_first_start() {
                let error = SupervisorError::Managed(format!(
                    "the service has failed in the kept directory ({failure}{detail}): repair that, and start again with --adopt"
                ));
                return Err(self.fail(held, Note::HandedOver, error));
            }
            let has_failed_at_start = matches!(failure, Failure::Code(1..)) && ran_for < FAILS_AT_START;
            if let Some(hint) = hint.take().filter(|_| has_failed_at_start) {
                self.remark(hint);
            }
            let port = self.taken_port(&held.directory);
            self.awaits_port.set(port);
            if let Some(port) = port {
                let obstacle = format!("another process has the program's port {port}");
                detail = format!(": {obstacle}");
                self.remark(obstacle);
            }
            let (next, note) = self.after(&mut restarts, failure, ran_for, held);
            match next {
                Next::Restart(pause) => {
                    let why = format!("the program failed ({failure}{detail}), and starts again");
                    let generation = held.generation;
                    self.state.set(Doing::Unready { generation, why });
                    (self.tell)(Notice::Restarting { failure, pause });
                    if let Some(told) = self.orders.wait(pause) {
                        return self.obey(held, told);
                    }
                }
                Next::HandOver => {
                    (self.tell)(Notice::HandingOver { failure });
                    let words = Condition::ProgramFailed.words();
                    let advice = match port {
                        Some(_) => "end that process",
                        None => "fix that, and start `outlive run` here again",
                    };
                    let warning =
                        format!("{words} ({failure}{detail}), and may again after a takeover: {advice}");
                    self.state.warn(Topic::FailedHere, Some(warning));
                    return self.hand_over(held, note);
                }
                Next::Stop => {
                    return Err(self.fail(
                        held,
                        Note::FailedEverywhere(failure),
                        SupervisorError::Fails { failure },
                    ));
                }
            }
        }
    }

    /// What follows a failure, and the note for a handover. The hosts give up only if each is known
    /// to have failed, and neither more room nor a free port can help.
    fn after(
        &self,
        restarts: &mut Restarts,
        failure: Failure,
        ran_for: Duration,
        held: &Held,
    ) -> (Next, Note) {
        // Neither of these failures shows that the program is broken.
        if held.is_on_trial.get() {
            return (Next::HandOver, Note::HandedOver);
        }
        let is_hindered = self.awaits_port.get().is_some();
        let note = if is_hindered {
            Note::HandedOver
        } else {
            Note::Failed(failure)
        };
        let standbys = match restarts.clone().failed(failure, ran_for, true) {
            // The first restarts do not depend on other hosts, so they wait for no manager.
            Next::Restart(_) => Vec::new(),
            _ => self.peers.standbys().unwrap_or_default(),
        };
        let next = match restarts.failed(failure, ran_for, !standbys.is_empty()) {
            Next::Stop if standbys.is_empty() || held.directory.is_nearly_full() => {
                Next::Restart(OBSTACLE_PAUSE)
            }
            Next::Stop if standbys.iter().any(|it| !it.has(Condition::ProgramFailed)) => Next::HandOver,
            Next::Stop if is_hindered || restarts.no_longer_starts(ran_for) => Next::HandOver,
            next => next,
        };
        (next, note)
    }

    /// Waits until the last owner's lease has ended and this one's has begun, and runs the hook.
    /// Returns what prevents the start.
    fn get_ready(&self, held: &Held) -> Option<Cause> {
        let hindrance = |pause| {
            self.orders
                .stop_within(pause)
                .map(Cause::Told)
                .or_else(|| held.lost())
        };
        // The program has come back, so no other host does better. It runs all the same.
        let is_last_resort = matches!(held.note, Some(Note::HookFailed | Note::SwitchedOver))
            && !held.is_on_trial.get()
            && self.state.warns_of(Topic::TakeoverHook);
        let mut hook = Hook::CutShort;
        while hook == Hook::CutShort {
            if (held.serves_from..held.leased_until()).contains(&clock::now()) {
                // If this fails, the next owner only waits longer.
                drop(held.directory.note_leases_over());
                hook = self.engage(held);
            }
            if hook == Hook::CutShort
                && let Some(cause) = hindrance(LEASE_LOOK)
            {
                return Some(cause);
            }
        }
        let mut hands_over = false;
        if hook == Hook::Failed && !is_last_resort {
            held.seeks_relief_at.set(Some(Instant::now()));
            hands_over = held.is_on_trial.get() || self.finds_relief(held, RELIEF_WITHIN);
        }
        hindrance(Duration::ZERO).or(hands_over.then_some(Cause::HookFailed))
    }

    /// Whether the options say that a program which has succeeded should still be running.
    pub(super) fn is_service(&self) -> bool {
        self.supervision.check.is_some() || self.options.forwarding.is_some() || self.service.is_some()
    }

    fn finish(&self, held: &Held) -> Result<Option<Outcome>, SupervisorError> {
        self.give_up(held, Note::Finished)?;
        if !self.was_expected.get() || self.is_alike(held.directory.before()) {
            self.state.finish();
        }
        Ok(Some(Outcome::Finished))
    }

    fn obey(&self, held: &Held, told: Told) -> Result<Option<Outcome>, SupervisorError> {
        let note = match told {
            Told::HandOver => return self.hand_over(held, Note::SwitchedOver),
            Told::Stop => Note::HandedOver,
            Told::StopEverywhere => Note::Finished,
        };
        self.give_up(held, note).map(|()| Some(Outcome::Stopped))
    }

    /// The region is whole. This host fetches the files again, unless another one is faster.
    fn leave_damaged(&self, held: &Held, what: String) -> SupervisorError {
        if let Err(error) = self.hand_over(held, Note::HandedOver) {
            tracing::warn!(%error, "the damaged directory was not closed in good order");
        }
        self.yields_until.set(None);
        RunError::Differs {
            what: format!("the program was ended, since {what}"),
        }
        .into()
    }

    fn leave_lost(&self, held: &Held, reason: Error) -> Result<Option<Outcome>, SupervisorError> {
        match reason {
            Error::Lost { .. } if !self.keeping().is_placed => self.hold_others_back(false),
            // That medium may still expect an owner from before this one.
            Error::Older { .. } if self.region_has_lost(held) => self.hold_others_back(true),
            _ => {}
        }
        if !reason.is_fenced() {
            let directory = self.files();
            return Err(SupervisorError::Lost {
                directory,
                source: reason,
            });
        }
        (self.tell)(Notice::Lost { reason });
        let bytes = held.directory.status().uncommitted_bytes;
        if bytes > 0 {
            let confirmation = if self.supervision.trusts_syncs {
                "`fsync`"
            } else {
                "reply"
            };
            self.remark(format!("up to {bytes} bytes of changes that no {confirmation} had confirmed are lost, as after a loss of power"));
        }
        Ok(None)
    }

    /// Whether the region has only an earlier state of the directory, so that no other host has
    /// served from it yet.
    fn region_has_lost(&self, held: &Held) -> bool {
        let region = self.session.backup(&self.options.name);
        let relation = region.and_then(|mut region| region.relate(&held.directory.lineage()));
        matches!(relation, Ok(outlive::layers::Relation::Lost))
    }

    /// A host that is further behind than the region cannot know that it has lost something. Such
    /// hosts wait a moment after the unit is back, so this is there first.
    pub(super) fn hold_others_back(&self, take_over: bool) {
        let options = OpenOptions {
            take_over,
            retry_for: None,
            ..self.options.open()
        };
        let opened = self.session.primary(&self.options.name, &options);
        if let Err(error) = opened.and_then(|primary| note_loss(&primary).and_then(|()| primary.close())) {
            self.remark(format!(
                "another host may go on without what the region has lost: {error}"
            ));
        }
    }

    /// Returns a command's files to their path, if this host has ended and no other one goes on.
    pub(in crate::supervisor) fn put_back(&self, held: &Held) {
        let is_last = held.last_note.get().is_some_and(|note| {
            matches!(note, Note::Finished | Note::FailedEverywhere(_)) || self.peers.have_all_ended()
        });
        if is_last && let Err(error) = held.directory.put_back() {
            self.remark(format!("the files could not be put back: {error}"));
        }
    }

    /// Commits everything, and gives the region up for another host.
    fn give_up(&self, held: &Held, note: Note) -> Result<(), SupervisorError> {
        self.leave(held, note, Owned::close_within, false)
    }

    /// The same for a host that becomes a standby. It waits for unit and manager until it is told
    /// to stop.
    fn hand_over(&self, held: &Held, note: Note) -> Result<Option<Outcome>, SupervisorError> {
        self.leave(held, note, Owned::close_within, true).map(|()| None)
    }

    /// For a host that ends with `error`. The region stays open, so `status` misses the program
    /// until another host runs it.
    fn fail(&self, held: &Held, note: Note, error: SupervisorError) -> SupervisorError {
        self.leave(held, note, Owned::leave_open, false)
            .err()
            .unwrap_or(error)
    }

    fn leave(
        &self,
        held: &Held,
        note: Note,
        end: fn(&Owned, &[u8], Duration) -> Result<(), Error>,
        goes_on: bool,
    ) -> Result<(), SupervisorError> {
        // The hook and the last commit may take long, and nobody serves meanwhile.
        let why = "it has ended the program, and gives the region up".to_owned();
        self.state.set(Doing::Starting { why });
        if let Some(_mounted) = held.stage.take() {
            self.flush_others(held);
        }
        self.aim_at(Target::Nobody);
        self.supervision.observer.set_owned(None);
        self.release();
        let directory = Arc::clone(&held.directory);
        // A host that goes on needs its directory back, so it waits for all that has it open.
        let patience = match self.orders.stop_within(Duration::ZERO) {
            Some(_) => RELEASES_WITHIN,
            None => Duration::MAX,
        };
        let (closed, done) = channel();
        // Nobody may be waiting any more.
        spawn("run-close", move || {
            let result = end(&directory, &note.encode(), patience);
            drop(directory);
            drop(closed.send(result));
        })?;
        let uncommitted = || SupervisorError::Uncommitted {
            bytes: held.directory.status().uncommitted_bytes,
        };
        // A frozen program has waited for the same unit, so that time counts.
        let waited = clock::now().saturating_sub(held.leased_until());
        let left = self.options.stop_within.saturating_sub(waited);
        let mut closed = done.recv_timeout(left.max(STOP_LOOK.min(self.options.stop_within)));
        while goes_on
            && matches!(closed, Err(RecvTimeoutError::Timeout))
            && self.orders.stop_within(Duration::ZERO).is_none()
        {
            self.say_retrying(&uncommitted());
            closed = done.recv_timeout(STOP_LOOK);
        }
        let has_failed = held.is_on_trial.get() && note != Note::SwitchedOver;
        let yields_for = if has_failed { YIELDS_BACK_FOR } else { YIELDS_FOR };
        self.yields_until.set(Some(Instant::now() + yields_for));
        self.warn(Topic::LostPages, held.directory.lost_pages().warning());
        self.pass_on(held.directory.remarks());
        match closed {
            Ok(closed) => {
                closed?;
                held.safeguard.lift();
                held.last_note.set((!goes_on).then_some(note));
                Ok(())
            }
            Err(_) => Err(uncommitted()),
        }
    }
}
