//! A standby: following the owner's directory until the owner is gone.

use std::time::{Duration, Instant};

use outlive::reading::{Follow, Suspicion, TakenOver};
use outlive::{Backup, BackupOptions, Error, Set, SetKind, TakeoverOptions};
use outlive_directory::{Chooser, Follower, History, LOST, Owned, RunError, Surroundings, clock};

use super::joining::OWNER_MAY_COME;
use super::lease;
use super::note::Note;
use crate::relay::Target;
use crate::supervisor::health::fitness::Fitness;
use crate::supervisor::options::settings;
use crate::supervisor::state::{Doing, FOLLOW_EVERY, Topic};
use crate::supervisor::{Held, Notice, Outcome, Supervisor, SupervisorError};

/// Sets that are read together. Larger batches leave the processor's caches, and need new pages.
const BATCH_BYTES: u64 = 4 << 20;
/// How often a host looks whether a damaged snapshot was replaced.
const REPAIR_LOOK: Duration = Duration::from_millis(200);

/// Why a host is no longer a standby.
pub(in crate::supervisor) enum End {
    /// It is the owner.
    TakenOver(Held),
    /// There is nothing left to do.
    Over(Outcome),
    /// Another host was faster: begin again.
    Again,
}

struct Standby<'a> {
    host: &'a Supervisor<'a>,
    backup: Backup,
    follower: Follower,
    fitness: Fitness,
    /// It has said that it is a standby.
    is_announced: bool,
    /// What the region remembered when this host last chose the program's surroundings.
    remembered: Option<Surroundings>,
    /// Why this host would not run the owner's service, as it has said last.
    lack: Option<String>,
    /// Since when it has suspected the owner.
    suspects_since: Option<Instant>,
}

impl Supervisor<'_> {
    pub(in crate::supervisor) fn stand_by(&self) -> Result<End, SupervisorError> {
        let mut backup = self.session.backup_with(
            &self.options.name,
            &BackupOptions {
                follow: Follow::Updates,
                suspect_after: self.options.suspect_after,
                stand_by: Some(self.options.open()),
                batch_bytes: BATCH_BYTES,
                ..BackupOptions::default()
            },
        )?;
        let follower = Follower::open(&self.files(), &mut backup, self.owner_options().replace);
        // The hook would undo that of the supervisor which has the directory.
        if !matches!(follower, Err(RunError::InUse { .. })) {
            self.release();
        }
        let mut follower = follower?;
        follower.obey(&self.instructions);
        self.compare();
        let mut standby = Standby {
            host: self,
            backup,
            follower,
            fitness: Fitness::new(self)?,
            is_announced: false,
            remembered: None,
            lack: None,
            suspects_since: None,
        };
        let awaited = loop {
            let suspicion = match standby.await_turn() {
                Ok(Turn::Due(suspicion)) => suspicion,
                awaited => break awaited,
            };
            let Some((backup, taken)) = self.take_over(standby.backup)? else {
                standby.follower.leave();
                return Ok(End::Over(Outcome::Stopped));
            };
            standby.backup = backup;
            match taken {
                // The backup stays, since only a manager could give another one its tickets.
                Err(Error::LostRace { .. }) if standby.backup.stands_by() => {}
                Err(error @ Error::Unreachable { .. }) if standby.backup.stands_by() => {
                    self.say_retrying(&error.into());
                    self.orders.stop_within(FOLLOW_EVERY);
                }
                Err(Error::LostRace { .. } | Error::Owned { .. }) => break Ok(Turn::Lost),
                Err(error) => break Err(error.into()),
                Ok(taken) => break Ok(Turn::Won(Box::new(taken), suspicion)),
            }
        };
        if matches!(awaited, Err(_) | Ok(Turn::Lost)) {
            standby.follower.abandon();
        }
        self.warn(Topic::OtherProgram, None);
        self.warn(Topic::OtherSettings, None);
        self.warn(Topic::Refused, None);
        self.warn(Topic::Unfit, None);
        self.warn(Topic::HeldAddress, None);
        self.pass_on(standby.follower.remarks());
        match awaited? {
            Turn::Won(taken, suspicion) => standby.own(*taken, &suspicion).map(End::TakenOver),
            Turn::Due(_) | Turn::Lost => Ok(End::Again),
            Turn::Never(outcome) => {
                standby.follower.leave();
                Ok(End::Over(outcome))
            }
        }
    }

    /// Why this host cannot run a managed service as the last owner of this history did.
    fn lack_after(&self, history: &History) -> Option<String> {
        let service = self.service.as_ref()?;
        service.follow(history);
        let lack = service.awaited_volume(&self.files()).or_else(|| service.lack())?;
        Some(format!("it cannot take over: {lack}"))
    }

    /// Returns the backup with the result, unless this host is told to stop.
    fn take_over(
        &self,
        mut backup: Backup,
    ) -> Result<Option<(Backup, outlive::Result<TakenOver>)>, SupervisorError> {
        self.aim_at(Target::Nobody);
        let options = TakeoverOptions {
            open: self.options.open(),
            ..TakeoverOptions::default()
        };
        self.unless_stopped(move || {
            let taken = backup.takeover(&options);
            (backup, taken)
        })
    }
}

/// What follows one look at the region.
enum Step {
    Follow,
    /// The owner is gone, and this host is not to take over.
    StayBack,
    Turn(Turn),
}

/// How the wait for the owner's end has ended.
enum Turn {
    /// This host is to attempt the takeover.
    Due(Suspicion),
    Won(Box<TakenOver>, Suspicion),
    Lost,
    Never(Outcome),
}

impl Standby<'_> {
    fn await_turn(&mut self) -> Result<Turn, SupervisorError> {
        let mut pause = Duration::ZERO;
        while self.host.orders.stop_within(pause).is_none() {
            pause = match self.step() {
                Ok(Step::Turn(turn)) => return Ok(turn),
                Ok(Step::Follow) => Duration::ZERO,
                Ok(Step::StayBack) => FOLLOW_EVERY,
                // The backup stays, since only a manager could give another one its tickets.
                Err(error @ SupervisorError::Region(Error::Unreachable { .. }))
                    if self.backup.stands_by() =>
                {
                    self.host.say_retrying(&error);
                    FOLLOW_EVERY
                }
                Err(error) => return Err(error),
            };
        }
        Ok(Turn::Never(Outcome::Stopped))
    }

    fn step(&mut self) -> Result<Step, SupervisorError> {
        let host = self.host;
        if self.read_if_needed()? || host.orders.stop_within(Duration::ZERO).is_some() {
            return Ok(Step::Follow);
        }
        self.follower.look()?;
        host.check_link()?;
        self.announce()?;
        let Some(suspicion) = self.backup.await_poll(FOLLOW_EVERY)? else {
            self.suspects_since = None;
            return Ok(Step::Follow);
        };
        let since = *self.suspects_since.get_or_insert_with(Instant::now);
        if host.yields() && self.follower.was_last_owner() {
            return Ok(Step::StayBack);
        }
        // An owner that gave the region up wrote a note before, and nothing after it.
        while self.read_some()? {}
        if host.orders.stop_within(Duration::ZERO).is_some() {
            return Ok(Step::Follow);
        }
        match self.note() {
            Some(Note::Finished) if host.is_alike(self.follower.history()) => {
                host.state.finish();
                host.remark(
                    "the program has finished or was stopped on another host, and does not run here"
                        .to_owned(),
                );
                return Ok(Step::Turn(Turn::Never(Outcome::Finished)));
            }
            // A host that was away has not had its turn.
            Some(Note::FailedEverywhere(failure)) if host.state.warns_of(Topic::FailedHere) => {
                self.follower.leave();
                return Err(SupervisorError::Fails { failure });
            }
            _ if self.stays_back(since.elapsed()) || self.is_behind() => return Ok(Step::StayBack),
            _ if host.lack_after(self.follower.history()).is_some() => return Ok(Step::StayBack),
            _ => {}
        }
        Ok(Step::Turn(Turn::Due(suspicion)))
    }

    /// As [`read_some`](Self::read_some), but only polls while the owner is idle.
    fn read_if_needed(&mut self) -> Result<bool, SupervisorError> {
        if self.follower.sequence() == 0 || self.backup.needs_read()? {
            return self.read_some();
        }
        self.apply(Vec::new())?;
        self.host.state.membership.has_followed();
        Ok(false)
    }

    /// Applies the next sets, and returns whether more are ready.
    fn read_some(&mut self) -> Result<bool, SupervisorError> {
        let (is_first, keeping) = (self.follower.sequence() == 0, self.host.keeping());
        let fresh = self.backup.read_new()?;
        let (mut sets, mut more) = (fresh.sets, fresh.more);
        let is_judged = is_first || (fresh.diverged.is_some() && !keeping.is_placed);
        // Only its end shows whether the region has all that the directory has.
        while is_judged && more {
            let fresh = self.backup.read_new()?;
            more = fresh.more && !fresh.sets.is_empty();
            sets.extend(fresh.sets);
        }
        // A backup that has found the region empty gets the first owner's updates, but not its
        // snapshot.
        if is_first && sets.first().is_some_and(|set| set.kind == SetKind::Update) {
            let all = self.backup.read_all()?;
            self.follower.reconnect(&mut self.backup)?;
            sets = all.snapshot.into_iter().chain(all.updates).collect();
        }
        match is_first {
            true if sets.is_empty() => {}
            true => self.admit(&sets, keeping.is_placed)?,
            false if is_judged => self.follower.refuse_loss(&sets)?,
            false => {}
        }
        more &= !sets.is_empty();
        self.apply(sets)?;
        self.host.state.membership.has_followed();
        Ok(more)
    }

    /// Refuses a region that has less than the directory, and keeps other hosts from serving it.
    fn admit(&mut self, sets: &[Set], is_placed: bool) -> Result<(), RunError> {
        let admitted = self.follower.admit(sets, false, is_placed);
        // An owner that lives may be giving the region its own directory.
        if matches!(admitted, Err(RunError::Newer { .. }))
            && self.follower.finds_unnoted_loss(sets)
            && matches!(self.backup.await_failure(OWNER_MAY_COME), Ok(Some(_)))
        {
            self.host.hold_others_back(true);
        }
        admitted
    }

    /// The owner may take snapshots faster than all files of one are fetched. What was fetched
    /// stays, so each further snapshot leaves less to do.
    fn apply(&mut self, mut sets: Vec<Set>) -> Result<(), SupervisorError> {
        let mut outdated = None;
        loop {
            match self.follower.apply(sets) {
                Err(RunError::Outdated { sequence }) => {
                    if outdated.replace(sequence) == Some(sequence) && !self.await_repair(sequence)? {
                        return Ok(());
                    }
                    let all = self.backup.read_all()?;
                    self.follower.reconnect(&mut self.backup)?;
                    sets = all.snapshot.into_iter().chain(all.updates).collect();
                }
                applied => return Ok(applied?),
            }
        }
    }

    /// Waits for the snapshot after a damaged one. The owner saves it once the unit has verified
    /// this host's report. Returns false if this host is told to stop.
    fn await_repair(&mut self, damaged: u64) -> Result<bool, SupervisorError> {
        let error = RunError::Outdated { sequence: damaged };
        self.host
            .state
            .hinder(format!("it waits for a repair, since {error}"));
        let (what, mut is_reported) = (error.to_string(), false);
        self.host.say_retrying(&error.into());
        while self.host.orders.stop_within(REPAIR_LOOK).is_none() {
            is_reported = is_reported || self.host.session.report_damage(&self.host.options.name, &what);
            if self
                .backup
                .snapshots()?
                .iter()
                .any(|snapshot| snapshot.sequence > damaged)
            {
                self.host.compare();
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tells the relay, the manager and the operator where it stands.
    fn announce(&mut self) -> Result<(), SupervisorError> {
        let (host, region) = (self.host, self.backup.region());
        // Its own address may be that of an earlier supervisor, or one that moves.
        host.aim_at(
            match region.owner.is_empty() || region.owner == host.options.address {
                true => Target::Nobody,
                false => Target::At(region.owner.clone()),
            },
        );
        host.pass_on(self.follower.remarks());
        let sequence = self.follower.sequence();
        // The first owner is still saving its directory.
        if sequence == 0 {
            return Ok(());
        }
        if self.is_behind() {
            let why = RunError::Behind.to_string();
            host.say_retrying(&RunError::Behind.into());
            host.state.set(Doing::Starting { why });
            return Ok(());
        }
        host.has_joined();
        host.end_first_start();
        host.unread_from.set(Some(region.generation));
        host.warn(Topic::OtherProgram, host.other_program(self.follower.history()));
        let difference = settings::difference(&host.settings, &settings::of_owner(self.follower.history()));
        host.warn(Topic::OtherSettings, difference);
        let remembered = Some(self.follower.history().surroundings());
        if remembered != self.remembered {
            host.surround_with(host.launch.choose(remembered.clone())?);
            self.remembered = remembered;
        }
        self.fitness.look(host, &region.owner);
        let lack = host.lack_after(self.follower.history());
        if lack != self.lack && host.service.as_ref().is_some_and(|it| it.is_checked()) {
            lack.iter().for_each(|text| host.remark(text.clone()));
            self.lack.clone_from(&lack);
        }
        host.state.set(match lack {
            Some(why) => Doing::Starting { why },
            None => Doing::Following {
                generation: region.generation,
                sequence,
            },
        });
        let refusal = host.state.membership.refusal().map(|refusal| {
            format!("this host only follows, and cannot take over until its identity may own the region: {refusal}")
        });
        let may_own = refusal.is_none();
        host.warn(Topic::Refused, refusal);
        if may_own && !std::mem::replace(&mut self.is_announced, true) {
            let owner = if region.owner_alive && !self.follower.was_last_owner() {
                region.owner
            } else {
                String::new()
            };
            (host.tell)(Notice::StandingBy { owner });
        }
        Ok(())
    }

    /// During a pause, the host that ran the program last starts it again. After a crash it is a
    /// standby first, since the unit keeps the connection of its dead process for a while.
    fn stays_back(&self, suspected_for: Duration) -> bool {
        let host = self.host;
        let resumes = || {
            host.state.membership.is_paused()
                && self.follower.was_last_owner()
                && host.orders.stop_within(Duration::ZERO).is_none()
        };
        !host.state.membership.may_take_over(suspected_for) && !resumes()
    }

    fn is_behind(&self) -> bool {
        self.follower.note() == Some(LOST)
    }

    fn note(&self) -> Option<Note> {
        let is_void = self.follower.is_note_before(self.host.first_generation.get());
        self.follower.note().and_then(Note::decode).filter(|_| !is_void)
    }

    fn own(self, mut taken: TakenOver, suspicion: &Suspicion) -> Result<Held, SupervisorError> {
        taken.primary.stay_open();
        let fenced = clock::now();
        let (host, note, keeping) = (self.host, self.note(), self.host.keeping());
        host.state.set(Doing::Starting {
            why: "it takes over".to_owned(),
        });
        let (generation, certificate) = (taken.primary.generation(), taken.certificate.clone());
        let is_on_trial = note == Some(Note::SwitchedOver) && !self.follower.was_last_owner();
        host.is_proven.set(true);
        let directory = Owned::take_over_with(taken, self.follower, &host.owner_options(), &keeping)?;
        host.has_joined();
        let serves_from = fenced + lease::wait(directory.before(), Some((suspicion, &certificate)));
        host.state.membership.has_taken_over((&certificate).into());
        (host.tell)(Notice::TakenOver { certificate });
        Ok(Held {
            stage: None.into(),
            safeguard: host.safeguard(&directory),
            directory,
            region: self.backup.region().id,
            generation,
            note,
            is_on_trial: is_on_trial.into(),
            seeks_relief_at: None.into(),
            last_note: None.into(),
            lease: keeping.lease,
            serves_from,
        })
    }
}
