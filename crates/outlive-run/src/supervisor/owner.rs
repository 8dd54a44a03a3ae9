//! The effects and tasks of an owner, from the start of its program to the close of the region.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use outlive::Error;
use outlive::reading::Suspicion;
use outlive::status::RegionId;
use outlive_directory::{Owned, OwnedStatus, clock};

use super::hooks;
use super::host::{Host, STOP_POLL};
use super::joining::hold_others_back;
use super::monitors::watchdog::Watchdog;
use super::network::ports;
use super::protection::Protected;
use super::run::{Run, Stage};
use super::{Changed, Role};
use crate::error::SupervisorError;
use crate::machine::lease::Predecessor;
use crate::machine::software::{Mismatch, Software};
use crate::machine::{
    Aftermath, Cleanup, Closing, Effect, Event, FOLLOW_EVERY, Loss, Note, Observation, PutBack, RunView,
    StartError, Task, Tenure, Topic, retry,
};
use crate::notice::Notice;
use crate::service::installed::recorded;
use crate::service::{Revise, requirements};
use crate::shell::Shell;
use crate::stage;
use crate::threads::spawn;

/// How long an ending host waits for a manager to release the region, once everything is committed.
const RELEASES_WITHIN: Duration = Duration::from_secs(3);
/// A program whose changes wait this long for the unit is not to blame for a failed check.
const SLOW_UNIT: Duration = Duration::from_secs(1);

/// How this host has got the region.
pub(super) struct Succession {
    pub(super) region: RegionId,
    pub(super) generation: u64,
    pub(super) fenced_at: Duration,
    pub(super) takeover: Option<Takeover>,
}

/// What a standby knew when it took over.
pub(super) struct Takeover {
    pub(super) note: Option<Note>,
    pub(super) was_last_owner: bool,
    pub(super) fenced_generation: u64,
    /// Why it has suspected that owner, and for how long it had not heard it.
    pub(super) suspected: Option<(Suspicion, Duration)>,
}

/// The fields are dropped in this order, so that the program ends before its mount and its gate.
pub(super) struct Owner {
    run: Option<Run>,
    stage: Option<Stage>,
    _watchdog: Watchdog,
    held: Held,
    /// What this host runs, if the region is to learn that only when it has arrived.
    arriving: Option<Software>,
    /// Names another folder in which the program might have to start, until that is said.
    hint: Option<String>,
    /// A port of the program that another process had before the present run.
    taken_port: Option<u16>,
}

/// The directory, owned by this host.
pub(super) struct Held {
    pub(super) directory: Arc<Owned>,
    pub(super) protected: Protected,
    pub(super) revise: Revise,
    pub(super) region: RegionId,
    generation: u64,
    lease: Duration,
}

impl Held {
    /// Until when the program may run; see [`clock`].
    pub(super) fn leased_until(&self) -> Duration {
        self.directory.confirmed() + self.lease
    }

    fn loss(&self) -> Option<Loss> {
        let damage = self.directory.damage().map(|what| Loss::Damaged(what.to_owned()));
        damage.or_else(|| self.directory.await_end(Duration::ZERO).map(Loss::Ended))
    }

    pub(super) fn may_serve(&self) -> bool {
        self.leased_until() > clock::now() && self.loss().is_none()
    }
}

/// Changes the directory's history, and first tells the manager if that requires more of a host.
fn reviser(host: &Host<'_>, directory: &Owned) -> Revise {
    let (state, revise) = (Arc::clone(&host.state), directory.history_reviser());
    state.require(requirements(&directory.history()));
    Arc::new(move |change| {
        revise(&|history| {
            change(history);
            state.require(requirements(history));
        })
    })
}

/// Has the status say how far the region is filled, and the log when that begins and ends.
fn report_fill(host: &Host<'_>, status: &OwnedStatus) {
    let warning = status.filled_bytes.map(|filled| {
        let percent = (100 * filled / status.directory_bytes.max(1)).min(99);
        format!("the region has {percent} % of the files so far: until it has all, this host has the only copy, and no other host can take over")
    });
    match (host.state.warns_of(Topic::Filling), &warning) {
        (false, Some(warning)) => host.remark(warning.clone()),
        (true, None) => host.remark("the region has all files now".to_owned()),
        _ => {}
    }
    host.state.warn(Topic::Filling, warning);
}

impl Owner {
    pub(super) fn begin(
        host: &mut Host<'_>,
        directory: Arc<Owned>,
        succession: Succession,
    ) -> Result<Changed, SupervisorError> {
        let Succession {
            region,
            generation,
            fenced_at,
            takeover,
        } = succession;
        let before = directory.before();
        let tenure = Tenure {
            generation,
            fenced_at,
            note: takeover.as_ref().and_then(|it| it.note),
            is_takeover: takeover.is_some(),
            was_last_owner: takeover.as_ref().is_some_and(|it| it.was_last_owner),
            is_alike: host.is_alike(before),
            is_known: recorded(before).program == host.keeping.program,
            predecessor: Predecessor {
                lease: before.lease(),
                owed: before.owed(),
                suspected: takeover
                    .filter(|it| it.fenced_generation == before.generation)
                    .and_then(|it| it.suspected),
            },
        };
        host.forget_retries();
        host.service.follow(before);
        directory.remark_on_links();
        let remarks = host.place.surround_with(directory.history().surroundings());
        remarks.into_iter().for_each(|text| host.remark(text));
        let owner = Self {
            run: None,
            stage: None,
            taken_port: ports::taken(host, &directory),
            _watchdog: Watchdog::start(host, &directory)?,
            held: Held {
                protected: Protected::new(host, &directory),
                revise: reviser(host, &directory),
                directory,
                region,
                generation,
                lease: host.keeping.lease,
            },
            arriving: None,
            hint: host.place.launch.hint(&host.place.workdir()),
        };
        host.supervision.observer.set_owned(Some((region, generation)));
        Ok((Role::Owner(Box::new(owner)), Ok(Event::Owning(tenure))))
    }

    /// A change of the history fails only if the owner has ended, or the region is full. The other
    /// hosts then keep to what they know, which is safe.
    pub(super) fn apply(&mut self, host: &Host<'_>, effect: Effect) {
        let (held, running) = (&self.held, self.run.as_mut().zip(self.stage.as_ref()));
        match (effect, running) {
            (Effect::SayWorkdirHint, _) => self.hint.take().into_iter().for_each(|hint| host.remark(hint)),
            (Effect::NoteLeasesOver, _) => drop(held.directory.note_leases_over()),
            (Effect::NoteArrival, _) => {
                let is_recorded = |own: &mut Software| host.installed.record(own, &held.revise).is_ok();
                self.arriving.take_if(is_recorded);
            }
            (Effect::NoteRecovery, _) => drop((held.revise)(&|history| {
                history.recovered_in = Some(held.generation)
            })),
            (Effect::Lease(until), Some((run, stage))) => run.lease(stage, until),
            (Effect::Signal(name), Some((run, stage))) => run.signal(stage, name),
            (Effect::AskToEnd, Some((run, stage))) => {
                if host.state.warns_of(Topic::LostPages) {
                    held.directory.lost_pages().acknowledge();
                }
                run.ask_to_end(stage);
            }
            (Effect::Unmount, _) => {
                if let Some(_mounted) = self.stage.take() {
                    self.flush_others(host);
                }
                host.supervision.observer.set_owned(None);
            }
            (effect, _) => unreachable!("the effect {effect:?} needs a program that runs"),
        }
    }

    pub(super) fn perform(&mut self, host: &mut Host<'_>, task: Task) -> Result<Event, SupervisorError> {
        Ok(match task {
            Task::Engage => Event::Hook(hooks::engage(host, &self.held)),
            Task::AskPeers(time) => Event::Peers(host.peers.within(time)),
            Task::Start => self
                .start(host)?
                .map_or_else(Event::NotStarted, |()| Event::Started),
            Task::Watch(time) => Event::Observed(self.observe(host, time)?),
            Task::SignalAll => {
                let running = self.run.as_ref().zip(self.stage.as_ref());
                Event::Signalled(running.is_some_and(|(run, stage)| run.signal_all(stage)))
            }
            Task::EndRun(cleanup) => Event::Ended(self.end_run(host, cleanup)),
            Task::Close(note, closing) => self.close(host, note, closing).map(|()| Event::Done)?,
            Task::Abandon(reason) => self.abandon(host, reason).map(|()| Event::Done)?,
            task => unreachable!("an owner does not have the task {task:?}"),
        })
    }

    fn start(&mut self, host: &Host<'_>) -> Result<Result<(), StartError>, SupervisorError> {
        // Before the mount, which would show the files to the accounts of this host.
        if let Err(refusal) = self.check_software(host) {
            return Ok(Err(StartError::Lack(refusal)));
        }
        let kept = self.stage.take().filter(Stage::is_usable);
        let stage = self
            .stage
            .insert(kept.map_or_else(|| Stage::mount(host, &self.held), Ok)?);
        Ok(Run::start(host, &self.held, stage)?.map(|run| self.run = Some(run)))
    }

    /// Fails if this host's program must not start. The region learns of a new version before that
    /// can write. Only that of another host first has to arrive, so that a switchover can come
    /// back.
    fn check_software(&mut self, host: &Host<'_>) -> Result<(), String> {
        self.arriving = None;
        let Some(installation) = host.service.installation(&host.place.workdir()) else {
            return Ok(());
        };
        let (installed, record) = (&host.installed, recorded(&self.held.directory.history()));
        let own = installed.describe(&record, &installation);
        if let Some(Mismatch::Refusal(refusal)) = installed.mismatch(&record, &own) {
            return Err(refusal.text().to_owned());
        }
        match installed.is_own(&record) {
            // A program may be all that can make room in a full region.
            true => drop(installed.record(&own, &self.held.revise)),
            false => self.arriving = Some(own),
        }
        Ok(())
    }

    fn observe(&mut self, host: &Host<'_>, time: Duration) -> Result<Observation, SupervisorError> {
        let run = match self.run.as_mut().zip(self.stage.as_mut()) {
            Some((run, stage)) => run.watch(host, stage, time)?,
            None => {
                host.orders.await_any(time);
                RunView::default()
            }
        };
        let (status, held) = (self.held.directory.status(), &mut self.held);
        if self.run.is_some() {
            held.protected.report_gate_status(host);
        }
        host.warn(Topic::LostPages, held.directory.lost_pages().warning());
        host.pass_on(held.directory.remarks());
        let is_unit_slow = status.waiting.is_some_and(|time| time >= SLOW_UNIT);
        report_fill(host, &status);
        host.state.set_figures(status);
        Ok(Observation {
            loss: held.loss(),
            leased_until: held.leased_until(),
            is_connected: held.directory.is_connected(),
            is_unit_slow,
            is_paused: host.state.membership.is_paused(),
            run,
        })
    }

    fn end_run(&mut self, host: &Host<'_>, cleanup: Cleanup) -> Aftermath {
        let is_killed = self.run.as_ref().is_some_and(|it| !it.has_ended);
        let (mut error, mut keeps_stage) = (None, cleanup == Cleanup::Failure);
        if let Some((run, stage)) = self.run.take().zip(self.stage.as_mut()) {
            (keeps_stage, error) = run.end(host, stage, cleanup);
        }
        if cleanup == Cleanup::Stop {
            self.flush_others(host);
        }
        let has_lost_pages = self.stage.as_ref().is_some_and(Stage::has_lost_pages);
        // Dropping it kills whatever is left.
        self.stage.take_if(|_| !keeps_stage);
        let (directory, has_failed) = (
            &self.held.directory,
            matches!(cleanup, Cleanup::Failure | Cleanup::Abort),
        );
        host.pass_on(directory.remarks());
        // An engine keeps the published ports of a killed container for a moment.
        let is_others = |port: &u16| !is_killed || self.taken_port == Some(*port);
        self.taken_port = has_failed
            .then(|| ports::taken(host, directory))
            .flatten()
            .filter(is_others);
        Aftermath {
            loss: self.held.loss(),
            error,
            has_lost_pages,
            taken_port: self.taken_port,
            is_nearly_full: directory.is_nearly_full(),
            may_undo_first_start: has_failed && host.service.is_interrupted() && host.peers.have_all_ended(),
        }
    }

    /// Commits what other processes of the host have written into the kernel's cache. Call it while
    /// the directory is mounted.
    fn flush_others(&self, host: &Host<'_>) {
        let program = &host.options.program;
        if !program.shared_mount {
            return;
        }
        let shell = Shell::start(stage::command(stage::FLUSH).arg(&program.directory));
        if let Err(how) =
            shell.and_then(|shell| shell.wait(host.options.stop_within, &|| self.held.may_serve()))
        {
            host.remark(format!(
                "what other processes have not synced in the directory may be lost: the flush failed ({how})"
            ));
        }
    }

    fn close(&self, host: &mut Host<'_>, note: Note, closing: Closing) -> Result<(), SupervisorError> {
        let (held, directory) = (&self.held, Arc::clone(&self.held.directory));
        // The files are about to return to their path, and no host will run the program again.
        while matches!(note, Note::Finished | Note::FailedEverywhere(_))
            && directory.is_incomplete()
            && held.loss().is_none()
            && !host.orders.await_stop(FOLLOW_EVERY)
        {}
        // A host that goes on needs its directory back, so it waits for all that has it open.
        let limit = if host.orders.is_stopping() {
            RELEASES_WITHIN
        } else {
            Duration::MAX
        };
        let (closed, done) = channel();
        spawn("run-close", move || {
            let result = match closing {
                Closing::HandOver | Closing::Exit => directory.close_within(&note.encode(), limit),
                Closing::Fail => directory.leave_open(&note.encode(), limit),
            };
            drop(directory);
            // The supervisor may have ceased to wait.
            drop(closed.send(result));
        })?;
        let uncommitted = || SupervisorError::Uncommitted {
            bytes: held.directory.status().uncommitted_bytes,
        };
        // A frozen program has waited for the same unit, so that time counts.
        let (waited, within) = (
            clock::now().saturating_sub(held.leased_until()),
            host.options.stop_within,
        );
        let mut closed = done.recv_timeout(within.saturating_sub(waited).max(STOP_POLL.min(within)));
        while closing == Closing::HandOver
            && matches!(closed, Err(RecvTimeoutError::Timeout))
            && !host.orders.is_stopping()
        {
            host.say_retrying(retry::problem(&uncommitted()));
            closed = done.recv_timeout(STOP_POLL);
        }
        host.warn(Topic::LostPages, held.directory.lost_pages().warning());
        host.pass_on(held.directory.remarks());
        closed.map_err(|_| uncommitted())??;
        held.protected.safeguard.lift();
        Ok(())
    }

    fn abandon(&self, host: &Host<'_>, reason: Error) -> Result<(), SupervisorError> {
        match reason {
            Error::Lost { .. } if !host.keeping.is_placed => hold_others_back(host, false),
            // That medium may still expect an owner from before this one.
            Error::Older { .. } if self.region_has_lost(host) => hold_others_back(host, true),
            _ => {}
        }
        if !reason.is_fenced() {
            return Err(SupervisorError::Lost {
                directory: host.files(),
                source: reason,
            });
        }
        (host.tell)(Notice::Lost { reason });
        if let bytes @ 1.. = self.held.directory.status().uncommitted_bytes {
            let confirmation = if host.supervision.trusts_syncs {
                "`fsync`"
            } else {
                "reply"
            };
            host.remark(format!(
                "up to {bytes} bytes of changes that no {confirmation} had confirmed are lost, as after a loss of power"
            ));
        }
        Ok(())
    }

    /// Whether the region has only an earlier state of the directory, so that no other host has
    /// served from it yet.
    fn region_has_lost(&self, host: &Host<'_>) -> bool {
        let region = host.session.backup(&host.options.name);
        let relation = region.and_then(|mut region| region.relate(&self.held.directory.lineage()));
        matches!(relation, Ok(outlive::layers::Relation::Lost))
    }

    pub(super) fn vacate(self, host: &Host<'_>, put_back: PutBack) {
        // The next owner has it.
        host.end_warnings(&[Topic::LostPages, Topic::Filling]);
        let is_last = put_back == PutBack::Yes || put_back == PutBack::IfLast && host.peers.have_all_ended();
        if is_last && let Err(error) = self.held.directory.put_back() {
            host.remark(format!("the files could not be put back: {error}"));
        }
    }
}
