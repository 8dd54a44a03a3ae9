//! The tasks of a standby: applying the owner's changes, and taking the region over.

use std::time::Duration;

use outlive::reading::{Follow, Suspicion};
use outlive::{Backup, BackupOptions, Error, Set, SetKind, TakeoverOptions};
use outlive_directory::{Chooser, Follower, LOST, Owned, RunError, Surroundings, clock};

use super::host::Host;
use super::joining::{gather_volumes, hold_others_back};
use super::monitors::fitness::Fitness;
use super::network::ports::is_taken;
use super::options::settings;
use super::owner::{Owner, Succession, Takeover};
use super::{Changed, Role};
use crate::cover::Cover;
use crate::enter::runs_here;
use crate::error::SupervisorError;
use crate::machine::{
    Doing, Event, FOLLOW_EVERY, Followed, Note, OWNER_MAY_COME, Read, Suspected, Topic, retry,
};
use crate::notice::Notice;
use crate::relay::{Admits, Target};

/// Sets that are read together. Larger batches leave the processor's caches, and need new pages.
const BATCH_BYTES: u64 = 4 << 20;
/// How often a host asks whether a damaged snapshot was replaced.
const REPAIR_POLL: Duration = Duration::from_millis(200);
/// How often a host tries to cover the directory's path.
const COVER_EVERY: Duration = Duration::from_secs(5);
/// The warnings that only a standby has.
const WARNINGS: [Topic; 6] = [
    Topic::Cover,
    Topic::OtherProgram,
    Topic::OtherSoftware,
    Topic::OtherSettings,
    Topic::Refused,
    Topic::Unfit,
];

pub(super) struct Standby {
    backup: Backup,
    follower: Follower,
    fitness: Fitness,
    cover: Option<Cover>,
    /// When the path is next tried to be covered.
    cover_due: Duration,
    /// What the region remembered when this host last chose the program's surroundings.
    remembered: Option<Surroundings>,
    /// Why this host suspects the owner, and since when.
    suspicion: Option<(Suspicion, Duration)>,
}

impl Standby {
    pub(super) fn start(host: &Host<'_>, has_joined: bool) -> Result<Self, SupervisorError> {
        gather_volumes(host)?;
        let options = BackupOptions {
            follow: Follow::Updates,
            suspect_after: host.options.suspect_after,
            stand_by: Some(host.options.open()),
            batch_bytes: BATCH_BYTES,
            ..BackupOptions::default()
        };
        let mut backup = host.session.backup_with(&host.options.name, &options)?;
        let mut follower =
            Follower::open(&host.files(), &mut backup, host.keeping_for(has_joined).0.replace)?;
        follower.obey(&host.keeping.instructions);
        host.say_comparing();
        Ok(Self {
            backup,
            follower,
            fitness: Fitness::new(host)?,
            cover: None,
            cover_due: Duration::ZERO,
            remembered: None,
            suspicion: None,
        })
    }

    pub(super) fn stop(self, host: &Host<'_>, is_orderly: bool) {
        stop(host, &self.follower, is_orderly);
    }

    pub(super) fn read(&mut self, host: &mut Host<'_>, read: Read) -> Result<Event, SupervisorError> {
        if host.orders.await_stop(read.pause) {
            return Ok(Event::Done);
        }
        match self.follow(host, read) {
            Err(SupervisorError::Region(error)) => self.outlast(host, error),
            followed => followed,
        }
    }

    /// The backup stays while the unit is away, since only a manager could give another one its
    /// tickets.
    fn outlast(&self, host: &mut Host<'_>, error: Error) -> Result<Event, SupervisorError> {
        if !matches!(error, Error::Unreachable { .. }) || !self.backup.stands_by() {
            return Err(error.into());
        }
        host.say_retrying(retry::problem(&error.into()));
        host.orders.await_stop(FOLLOW_EVERY);
        Ok(Event::Done)
    }

    fn follow(&mut self, host: &mut Host<'_>, read: Read) -> Result<Event, SupervisorError> {
        if self.read_if_needed(host)? || host.orders.is_stopping() {
            return Ok(Event::Done);
        }
        self.follower.look()?;
        host.place.check_link()?;
        self.aim_relay(host);
        let since = self.suspicion.as_ref().map(|(_, since)| *since);
        self.suspicion = self
            .backup
            .await_poll(FOLLOW_EVERY)?
            .map(|it| (it, since.unwrap_or_else(clock::now)));
        // An owner that gave the region up wrote a note before, and nothing after it.
        while self.suspicion.is_some() && self.read_some(host)? {}
        host.pass_on(self.follower.remarks());
        let (region, membership) = (self.backup.region(), &host.state.membership);
        let was_last_owner = self.follower.was_last_owner();
        let mut seen = Followed {
            generation: region.generation,
            sequence: self.follower.sequence(),
            owner: match region.owner_alive && !was_last_owner {
                true => region.owner.clone(),
                false => String::new(),
            },
            is_behind: self.follower.note() == Some(LOST),
            was_last_owner,
            is_alike: host.is_alike(self.follower.history()),
            may_own: membership.refusal().is_none(),
            is_paused: membership.is_paused(),
            lack: None,
            requirements: 0,
            note: note_of(&self.follower, read.notes_from),
            is_port_free: read
                .awaited_port
                .is_some_and(|port| runs_here(&host.options.name) || !is_taken(port)),
            recovered_in: self.follower.history().recovered_in.unwrap_or_default(),
            suspected: self.suspicion.as_ref().map(|&(_, since)| Suspected {
                since,
                may_take_over: membership.may_take_over(clock::now().saturating_sub(since)),
            }),
        };
        if seen.sequence > 0 && !seen.is_behind {
            self.cover_path(host);
            self.compare_with_owner(host)?;
            self.fitness.scan(host, &region.owner);
        }
        (seen.lack, seen.requirements) = self.fitness.lack(host, &self.follower, seen.suspected.is_some());
        Ok(Event::Followed(seen))
    }

    /// Only a mount that other processes see can keep them from reading the empty folder.
    fn cover_path(&mut self, host: &Host<'_>) {
        let program = &host.options.program;
        let is_empty = program.shared_mount && host.files() != program.directory;
        if self.cover.is_some() || !is_empty || clock::now() < self.cover_due {
            return;
        }
        self.cover_due = clock::now() + COVER_EVERY;
        let covered = (host.service.hold_back()).and_then(|()| Cover::over(&program.directory));
        let warning = covered.as_ref().err().map(|error| {
            format!(
                "{} looks empty on this backup host, so a job that archives it here stores nothing: {error}",
                program.directory.display()
            )
        });
        host.warn(Topic::Cover, warning);
        self.cover = covered.ok();
    }

    fn aim_relay(&self, host: &Host<'_>) {
        let owner = self.backup.region().owner;
        // Its own address may be that of an earlier supervisor, or one that moves.
        let is_other = !owner.is_empty() && owner != host.options.address;
        host.aim_at(
            if is_other {
                Target::At(owner)
            } else {
                Target::Nobody
            },
            Admits::All,
        );
    }

    /// Warns where this host differs from the owner, and adopts the program's surroundings.
    fn compare_with_owner(&mut self, host: &mut Host<'_>) -> Result<(), SupervisorError> {
        let history = self.follower.history();
        host.warn(Topic::OtherProgram, host.other_program(history));
        let difference = settings::difference(&host.keeping.settings, &settings::of_owner(history));
        host.warn(Topic::OtherSettings, difference);
        let remembered = Some(history.surroundings());
        if remembered != self.remembered {
            let remarks = host
                .place
                .surround_with(host.place.launch.choose(remembered.clone())?);
            remarks.into_iter().for_each(|text| host.remark(text));
            self.remembered = remembered;
        }
        let refusal = host.state.membership.refusal().map(|refusal| {
            format!("this host only follows, and cannot take over until its identity may own the region: {refusal}")
        });
        host.warn(Topic::Refused, refusal);
        Ok(())
    }

    /// As [`read_some`](Self::read_some), but only polls while the owner is idle.
    fn read_if_needed(&mut self, host: &mut Host<'_>) -> Result<bool, SupervisorError> {
        if self.follower.sequence() == 0 || self.backup.needs_read()? {
            return self.read_some(host);
        }
        self.apply(host, Vec::new())?;
        host.state.membership.has_followed();
        Ok(false)
    }

    /// Applies the next sets, and returns whether more are ready.
    fn read_some(&mut self, host: &mut Host<'_>) -> Result<bool, SupervisorError> {
        let is_first = self.follower.sequence() == 0;
        let fresh = self.backup.read_new()?;
        let (mut sets, mut more) = (fresh.sets, fresh.more);
        let is_judged = is_first || (fresh.diverged.is_some() && !host.keeping.is_placed);
        // Only its end shows whether the region has all that the directory has.
        while is_judged && more {
            let fresh = self.backup.read_new()?;
            more = fresh.more && !fresh.sets.is_empty();
            sets.extend(fresh.sets);
        }
        // A backup that has found the region empty gets the first owner's updates, but not its
        // snapshot.
        if is_first && sets.first().is_some_and(|set| set.kind == SetKind::Update) {
            sets = self.read_all()?;
        }
        match is_first {
            true if sets.is_empty() => {}
            true => self.admit(host, &sets)?,
            false if is_judged => self.follower.refuse_loss(&sets)?,
            false => {}
        }
        more &= !sets.is_empty();
        self.apply(host, sets)?;
        host.state.membership.has_followed();
        Ok(more)
    }

    fn read_all(&mut self) -> Result<Vec<Set>, SupervisorError> {
        let all = self.backup.read_all()?;
        self.follower.reconnect(&mut self.backup)?;
        Ok(all.snapshot.into_iter().chain(all.updates).collect())
    }

    /// Refuses a region that has less than the directory, and keeps other hosts from serving it.
    fn admit(&mut self, host: &Host<'_>, sets: &[Set]) -> Result<(), RunError> {
        let admitted = self.follower.admit(sets, false, host.keeping.is_placed);
        // An owner that lives may be giving the region its own directory.
        if matches!(admitted, Err(RunError::Newer { .. }))
            && self.follower.finds_unnoted_loss(sets)
            && matches!(self.backup.await_failure(OWNER_MAY_COME), Ok(Some(_)))
        {
            hold_others_back(host, true);
        }
        admitted
    }

    /// The owner may take snapshots faster than all files of one are fetched. What was fetched
    /// stays, so each further snapshot leaves less to do.
    fn apply(&mut self, host: &mut Host<'_>, mut sets: Vec<Set>) -> Result<(), SupervisorError> {
        let mut outdated = None;
        loop {
            match self.follower.apply(sets) {
                Err(RunError::Outdated { sequence }) => {
                    if outdated.replace(sequence) == Some(sequence) && !self.await_repair(host, sequence)? {
                        return Ok(());
                    }
                    sets = self.read_all()?;
                }
                applied => return Ok(applied?),
            }
        }
    }

    /// Waits for the snapshot after a damaged one. The owner saves it once the unit has verified
    /// this host's report. Returns false if this host is told to stop.
    fn await_repair(&mut self, host: &mut Host<'_>, damaged: u64) -> Result<bool, SupervisorError> {
        let (what, mut is_reported) = (RunError::Outdated { sequence: damaged }.to_string(), false);
        let why = format!("it waits for a repair, since {what}");
        host.state.set(Doing::Starting { why });
        host.say_retrying(what.clone());
        while !host.orders.await_stop(REPAIR_POLL) {
            is_reported = is_reported || host.session.report_damage(&host.options.name, &what);
            if self
                .backup
                .snapshots()?
                .iter()
                .any(|snapshot| snapshot.sequence > damaged)
            {
                host.say_comparing();
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn take_over(
        mut self: Box<Self>,
        host: &mut Host<'_>,
        notes_from: u64,
        has_joined: bool,
    ) -> Result<Changed, SupervisorError> {
        let options = TakeoverOptions {
            open: host.options.open(),
            ..TakeoverOptions::default()
        };
        let mut backup = self.backup;
        let attempt = host.unless_stopped(move || (backup.takeover(&options), backup));
        let Some((taken, backup)) = attempt.inspect_err(|_| stop(host, &self.follower, false))? else {
            stop(host, &self.follower, true);
            return Ok((Role::None, Ok(Event::Done)));
        };
        self.backup = backup;
        let mut taken = match taken {
            Ok(taken) => taken,
            Err(error) => {
                let event = match error {
                    Error::LostRace { .. } if self.backup.stands_by() => Ok(Event::Done),
                    Error::LostRace { .. } | Error::Owned { .. } => Ok(Event::Refused),
                    error => self.outlast(host, error),
                };
                return Ok((Role::Standby(self), event));
            }
        };
        taken.primary.stay_open();
        self.cover = None;
        host.end_warnings(&WARNINGS);
        host.pass_on(self.follower.remarks());
        let certificate = taken.certificate.clone();
        let succession = Succession {
            region: self.backup.region().id,
            generation: taken.primary.generation(),
            fenced_at: clock::now(),
            takeover: Some(Takeover {
                note: note_of(&self.follower, notes_from),
                was_last_owner: self.follower.was_last_owner(),
                fenced_generation: certificate.fenced_generation,
                suspected: self
                    .suspicion
                    .take()
                    .map(|(suspicion, _)| (suspicion, certificate.unheard)),
            }),
        };
        host.state.set(Doing::Starting {
            why: "it takes over".to_owned(),
        });
        let (options, keeping) = host.keeping_for(has_joined);
        let directory = Owned::take_over_with(taken, self.follower, &options, &keeping)?;
        host.state.membership.has_taken_over((&certificate).into());
        (host.tell)(Notice::TakenOver { certificate });
        Owner::begin(host, directory, succession)
    }
}

fn stop(host: &Host<'_>, follower: &Follower, is_orderly: bool) {
    match is_orderly {
        true => follower.leave(),
        false => follower.abandon(),
    }
    host.end_warnings(&WARNINGS);
    host.pass_on(follower.remarks());
}

/// The last owner's note, unless it is from before this generation.
fn note_of(follower: &Follower, first_generation: u64) -> Option<Note> {
    let is_void = follower.is_note_before(first_generation);
    follower.note().and_then(Note::decode).filter(|_| !is_void)
}
