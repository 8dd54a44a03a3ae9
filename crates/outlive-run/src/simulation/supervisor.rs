//! Drives a host's machine over the models, one effect at a time.

use std::collections::{BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::time::Duration;

use outlive::Error;
use outlive::membership::Restart;
use outlive::reading::Suspicion;
use outlive_directory::RunError;

use super::region::SUSPECT_AFTER;
use super::service::{Run, lack};
use super::world::{Disk, Host, Progress, READY_WITHIN, Site, TICK};
use crate::error::SupervisorError;
use crate::machine::software::{Executable, Mismatch, Software};
use crate::machine::{
    Aftermath, Closing, Config, Doing, Effect, Event, Followed, HookEnd, Kind, Lack, Loss, Machine, Note,
    Observation, Orders, PeerState, Read, RegionOwner, StartError, Survey, Suspected, Task, Tenure, Topic,
    lease,
};

/// The watchdog gives the region up after a disk has hung for so long.
const HANGS_AFTER: Duration = Duration::from_secs(10);

/// One process of `run`.
pub(super) struct Supervisor {
    machine: Machine,
    effects: VecDeque<Effect>,
    /// With the time at which it began.
    task: Option<(Task, Duration)>,
    pub(super) orders: Orders,
    /// The manager repeats these two orders until they are carried out.
    pub(super) hands_over: bool,
    pub(super) restart: Option<Restart>,
    pub(super) doing: Option<Doing>,
    pub(super) warnings: BTreeSet<Topic>,
    /// The generation whose owner it suspects, why, and since when.
    suspects: Option<(u64, (Suspicion, Duration), Duration)>,
    held: Option<Held>,
    pub(super) run: Option<Run>,
    /// The digests of the executables that it has seen on its host.
    had: BTreeSet<String>,
    arriving: Option<Software>,
}

struct Held {
    generation: u64,
    confirmed: Duration,
    /// The watchdog has ended this owner.
    has_failed: bool,
}

impl Supervisor {
    pub(super) fn new(site: &Site, host: &Host) -> Self {
        site.trace(format_args!("host {} starts", host.id));
        let config = Config {
            name: "shop".to_owned(),
            kind: Kind::Service,
            has_check: site.plan.has_check,
            is_managed: site.plan.is_project,
            adopts: false,
            ready_within: READY_WITHIN,
            stop_within: Duration::from_secs(10),
        };
        Self {
            machine: Machine::new(config),
            effects: VecDeque::new(),
            task: Some((Task::Pause(Duration::ZERO), site.now)),
            orders: Orders::default(),
            hands_over: false,
            restart: None,
            doing: None,
            warnings: BTreeSet::new(),
            suspects: None,
            held: None,
            run: None,
            had: BTreeSet::new(),
            arriving: None,
        }
    }

    fn is_owner(&self, site: &Site) -> bool {
        let held = self.held.as_ref().filter(|it| !it.has_failed);
        held.is_some_and(|it| it.generation == site.region.generation) && site.region.owner.is_some()
    }

    pub(super) fn can_commit(&self, site: &Site, host: &Host) -> bool {
        self.is_owner(site)
            && !host.is_cut_off
            && !host.is_suspended
            && !matches!(host.disk, Disk::Hanging { .. })
    }

    fn leased_until(&self) -> Duration {
        self.held
            .as_ref()
            .map_or(Duration::ZERO, |it| it.confirmed + lease::length(SUSPECT_AFTER))
    }

    /// What the other threads and the service do in one tick.
    pub(super) fn pass_time(&mut self, site: &mut Site, host: &mut Host) {
        if self.is_owner(site)
            && !host.is_cut_off
            && !host.is_suspended
            && let Some((held, claim)) = self.held.as_mut().zip(site.region.owner.as_mut())
        {
            (held.confirmed, claim.heard_at, claim.is_broken) = (site.now, site.now, false);
            let has_hung = matches!(host.disk, Disk::Hanging { since } if site.now >= since + HANGS_AFTER);
            if has_hung && !site.is_paused && site.members.iter().any(|it| it.state == PeerState::Ready) {
                (held.has_failed, claim.is_broken) = (true, true);
                self.run.iter_mut().for_each(|run| run.kill(site, host));
            }
        }
        let can_commit = self.can_commit(site, host);
        if let Some(run) = &mut self.run {
            run.pass_time(site, host, can_commit);
            if can_commit && run.has_served_for(TICK * 60, site.now) && self.arriving.is_none() {
                site.region.established = Some((host.id, run.versions[0]));
            }
        }
    }

    /// The process ends, and its guard kills the service.
    pub(super) fn let_go(&mut self, site: &mut Site, host: &mut Host) {
        self.run
            .take()
            .into_iter()
            .for_each(|mut run| run.kill(site, host));
        if self.is_owner(site) && !host.is_cut_off {
            site.region.owner.iter_mut().for_each(|it| it.is_broken = true);
        }
        (self.held, self.hands_over, self.restart) = (None, false, None);
    }

    pub(super) fn step(&mut self, site: &mut Site, host: &mut Host) -> Progress {
        if let Some(effect) = self.effects.pop_front() {
            let is_repeated = match &effect {
                Effect::Report(doing) => self.doing.as_ref() == Some(doing),
                Effect::Warn(topic, warning) | Effect::Show(topic, warning) => {
                    warning.is_some() == self.warnings.contains(topic)
                }
                Effect::Joined | Effect::Admit(_) | Effect::SayRetrying(_) => true,
                Effect::NoteArrival => self.arriving.is_none() || !self.can_commit(site, host),
                Effect::Lease(until) => !until.is_zero(),
                _ => false,
            };
            if !is_repeated {
                site.trace(format_args!("host {}: {effect:?}", host.id));
            }
            self.apply(site, host, effect);
            return if is_repeated {
                Progress::Repeated
            } else {
                Progress::Acted
            };
        }
        let (task, began) = self.task.take().expect("it has not exited");
        let is_repeated = matches!(task, Task::Read(_) | Task::Watch(_));
        let event = match task {
            // systemd starts it again after an error that may pass.
            Task::Exit(outcome) => {
                site.trace(format_args!("host {} exits: {outcome:?}", host.id));
                let is_restarted = outcome.is_err_and(|it| it.may_pass());
                return Progress::Exited { is_restarted };
            }
            Task::Recover { error, .. } => Event::Fatal(error),
            Task::Abandon(reason) if reason.is_fenced() => Event::Done,
            Task::Abandon(source) => Event::Failed(SupervisorError::Lost {
                directory: "shop".into(),
                source,
            }),
            task => match self.perform(site, host, &task, site.now - began) {
                Some(event) => event,
                None => {
                    self.task = Some((task, began));
                    return Progress::Waits;
                }
            },
        };
        if !is_repeated {
            site.trace(format_args!("host {}: {event:?}", host.id));
        }
        let orders = Orders {
            hands_over: self.hands_over && !host.is_cut_off,
            restart: self.restart.clone().filter(|_| !host.is_cut_off),
            ..self.orders.clone()
        };
        let (effects, task) = self.machine.handle(site.now, orders, event);
        (self.effects, self.task) = (effects.into(), Some((task, site.now)));
        if is_repeated {
            Progress::Repeated
        } else {
            Progress::Acted
        }
    }

    fn apply(&mut self, site: &mut Site, host: &mut Host, effect: Effect) {
        let can_commit = self.can_commit(site, host);
        match effect {
            Effect::Warn(topic, Some(_)) | Effect::Show(topic, Some(_)) => _ = self.warnings.insert(topic),
            Effect::Warn(topic, None) | Effect::Show(topic, None) => _ = self.warnings.remove(&topic),
            Effect::Report(doing) => self.doing = Some(doing),
            Effect::Acknowledge(answer) => _ = self.restart.take_if(|it| it.id == answer.id),
            Effect::StopFollowing { .. } => _ = self.warnings.remove(&Topic::OtherSoftware),
            Effect::NoteLeasesOver if can_commit => site.region.owed = Duration::ZERO,
            Effect::NoteArrival if can_commit => self
                .arriving
                .take()
                .into_iter()
                .for_each(|own| self.record(site, &own)),
            Effect::NoteRecovery if can_commit => site.region.recovered_in = site.region.generation,
            Effect::Lease(until) => self.run.as_mut().expect("it runs").leased_until = until,
            Effect::AskToEnd => self.run.as_mut().expect("it runs").stop(site, host),
            Effect::Signal(_) => self.run.as_mut().expect("it runs").signal(),
            Effect::Unmount => assert!(self.run.is_none(), "the program has ended"),
            Effect::Vacate(_) => self.let_go(site, host),
            _ => {}
        }
    }

    /// Returns `None` while the task goes on. It has `waited` so far.
    fn perform(&mut self, site: &mut Site, host: &mut Host, task: &Task, waited: Duration) -> Option<Event> {
        let (is_stopping, hangs) = (
            self.orders.stop.is_some(),
            matches!(host.disk, Disk::Hanging { .. }),
        );
        let needs_site = matches!(
            task,
            Task::FindRegion
                | Task::Survey
                | Task::Open { .. }
                | Task::Follow { .. }
                | Task::Read(_)
                | Task::TakeOver { .. }
        );
        if needs_site && (hangs || waited < TICK) {
            return None;
        }
        if needs_site && host.is_cut_off {
            return (waited >= TICK * 20).then(|| Event::Failed(unreachable().into()));
        }
        Some(match *task {
            Task::Pause(time) => (waited >= time || is_stopping).then_some(Event::Done)?,
            Task::FindRegion => Event::Found { is_expected: true },
            Task::Survey => Event::Surveyed(Survey {
                generation: site.region.generation,
                owner: site.region.state(),
                may_open: !site.is_paused || site.region.last_owner == Some(host.id),
            }),
            Task::Open { .. } | Task::Follow { .. } | Task::Read(_) if host.disk == Disk::Full => {
                Event::Failed(RunError::at("shop", ErrorKind::StorageFull.into()).into())
            }
            // An open needs only a short silence of the owner.
            Task::Open { .. } => match &site.region.owner {
                Some(owner) if !owner.is_broken && site.now < owner.heard_at + TICK * 10 => Event::Refused,
                _ => self.own(site, host, None),
            },
            Task::Follow { .. } => Event::Following,
            Task::Read(read) => Event::Followed(self.follow(site, host, read)),
            Task::TakeOver { notes_from, .. } => match self.suspects.take() {
                Some((generation, suspected, _)) if generation == site.region.generation => {
                    // The takeover finds out when the owner was last heard.
                    let unheard = site
                        .region
                        .owner
                        .as_ref()
                        .map_or(suspected.1, |it| site.now - it.heard_at);
                    let suspicion = site
                        .region
                        .suspicion(site.now)
                        .map_or(Suspicion::Closed, |(it, _)| it);
                    let note = note(site, notes_from);
                    self.own(site, host, Some(((suspicion, unheard), note)))
                }
                _ => Event::Done,
            },
            Task::Engage if waited < TICK => return None,
            Task::Engage if is_stopping || self.leased_until() <= site.now => Event::Hook(HookEnd::CutShort),
            Task::Engage if host.is_hook_broken => Event::Hook(HookEnd::Failed("exit code 1".to_owned())),
            Task::Engage => Event::Hook(HookEnd::Done),
            Task::AskPeers(time) if host.is_cut_off => (waited >= time).then_some(Event::Peers(None))?,
            Task::AskPeers(_) => {
                let others = site
                    .members
                    .iter()
                    .enumerate()
                    .filter(|(id, _)| *id != host.id && !site.is_paused);
                Event::Peers(Some(others.map(|(_, it)| *it).collect()))
            }
            // It writes to the directory first.
            Task::Start if !self.can_commit(site, host) && self.loss(site, host).is_none() => return None,
            Task::Start => self.start(site, host),
            Task::Watch(time) if !time.is_zero() && waited < TICK => return None,
            Task::Watch(_) => Event::Observed(Observation {
                loss: self.loss(site, host),
                leased_until: self.leased_until(),
                is_connected: true,
                is_unit_slow: host.is_cut_off,
                is_paused: site.is_paused,
                run: self.run.as_mut().map(|it| it.take_view(site)).unwrap_or_default(),
            }),
            Task::SignalAll => Event::Signalled(false),
            Task::EndRun(_) => {
                self.run
                    .take()
                    .into_iter()
                    .for_each(|mut run| run.kill(site, host));
                self.warnings
                    .retain(|it| !matches!(it, Topic::Frozen | Topic::Check));
                Event::Ended(Aftermath {
                    loss: self.loss(site, host),
                    ..Aftermath::default()
                })
            }
            Task::Close(note, closing) => self.close(site, host, note, closing)?,
            Task::Recover { .. } | Task::Abandon(_) | Task::Exit(_) => unreachable!("they do not wait"),
        })
    }

    fn follow(&mut self, site: &mut Site, host: &Host, read: Read) -> Followed {
        let (now, generation) = (site.now, site.region.generation);
        let since = self.suspects.take().map_or(now, |(.., since)| since);
        self.suspects = site.region.suspicion(now).map(|it| (generation, it, since));
        let own = self.software(site, host);
        let mismatch = site.region.software.mismatch(&own, |_| false);
        self.warnings.remove(&Topic::OtherSoftware);
        let refusal = match mismatch {
            Some(Mismatch::Refusal(refusal)) => Some(refusal),
            Some(Mismatch::Warning(_)) => {
                self.warnings.insert(Topic::OtherSoftware);
                None
            }
            None => None,
        };
        // The manager gives a standby without warnings a head start.
        let is_fitter = |(id, it): (usize, &crate::machine::Peer)| {
            id != host.id && it.state == PeerState::Ready && !it.has_program_failed && !it.has_hook_failed
        };
        let waits = !self.warnings.is_empty()
            && site.members.iter().enumerate().any(is_fitter)
            && now < since + TICK * 20;
        Followed {
            generation,
            sequence: generation,
            was_last_owner: site.region.last_owner == Some(host.id),
            is_alike: true,
            may_own: true,
            is_paused: site.is_paused,
            lack: lack(site, host).map(|it| Lack::Known(it.to_owned())).or(refusal),
            note: note(site, read.notes_from),
            recovered_in: site.region.recovered_in,
            suspected: self.suspects.as_ref().map(|_| Suspected {
                since,
                may_take_over: !site.is_paused && !waits,
            }),
            ..Followed::default()
        }
    }

    fn own(
        &mut self,
        site: &mut Site,
        host: &Host,
        takeover: Option<((Suspicion, Duration), Option<Note>)>,
    ) -> Event {
        let was_last_owner = site.region.last_owner == Some(host.id);
        let (is_takeover, (suspected, note)) = (takeover.is_some(), takeover.unzip());
        let predecessor = site.region.fence(host.id, site.now, suspected);
        let generation = site.region.generation;
        self.warnings.remove(&Topic::OtherSoftware);
        self.doing = Some(Doing::Starting { why: String::new() });
        self.held = Some(Held {
            generation,
            confirmed: site.now,
            has_failed: false,
        });
        Event::Owning(Tenure {
            generation,
            fenced_at: site.now,
            predecessor,
            note: note.flatten(),
            is_takeover,
            was_last_owner: is_takeover && was_last_owner,
            is_alike: true,
            is_known: true,
        })
    }

    /// A project's containers have their own record.
    fn software(&mut self, site: &Site, host: &Host) -> Software {
        let digest = (!site.plan.is_project).then(|| host.versions[0].to_string());
        self.had.extend(digest.clone());
        Software {
            host_id: host.id as u64,
            executables: vec![Executable {
                path: "shop".to_owned(),
                digest,
            }],
            ..Software::default()
        }
    }

    fn record(&self, site: &mut Site, own: &Software) {
        site.region.software = site.region.software.succeeded_by(own, &self.had);
    }

    fn start(&mut self, site: &mut Site, host: &Host) -> Event {
        if !self.can_commit(site, host) {
            return Event::NotStarted(StartError::Manager("the directory fails".to_owned()));
        }
        let own = self.software(site, host);
        if let Some(Mismatch::Refusal(refusal)) = site.region.software.mismatch(&own, |_| false) {
            return Event::NotStarted(StartError::Lack(refusal.text().to_owned()));
        }
        // A command converts the files at once when it is upgraded in its place.
        let established = site.region.established.take().filter(|_| !site.plan.is_project);
        if established.is_some_and(|(id, version)| id == host.id && version + 1 == host.versions[0]) {
            site.region.needed_versions[0] = host.versions[0];
        }
        self.arriving = None;
        match site.region.software.executables.is_empty() || site.region.software.host_id == own.host_id {
            true => self.record(site, &own),
            false => self.arriving = Some(own),
        }
        self.run = Some(Run::new(site, host, self.leased_until()));
        Event::Started
    }

    /// A host learns of a fence only from the unit.
    fn loss(&self, site: &Site, host: &Host) -> Option<Loss> {
        let error = match self.held.as_ref()? {
            held if held.has_failed => Error::Invalid {
                reason: "the disk hangs".to_owned(),
            },
            _ if host.is_cut_off || self.is_owner(site) => return None,
            _ => Error::Fenced {
                region: "shop".to_owned(),
                generation: site.region.generation,
            },
        };
        Some(Loss::Ended(error))
    }

    fn close(&mut self, site: &mut Site, host: &Host, note: Note, closing: Closing) -> Option<Event> {
        if let Some(Loss::Ended(error)) = self.loss(site, host) {
            return Some(match error.is_fenced() {
                true => Event::Failed(error.into()),
                false => Event::Failed(SupervisorError::Lost {
                    directory: "shop".into(),
                    source: error,
                }),
            });
        }
        if !self.can_commit(site, host) {
            return None;
        }
        // The note says that the program has exited, so its lease needs no wait.
        (site.region.note, site.region.lease) = (Some(note), Duration::ZERO);
        site.region.owner.take_if(|_| closing != Closing::Fail);
        Some(Event::Done)
    }
}

fn note(site: &Site, first_generation: u64) -> Option<Note> {
    let is_void = site.region.generation < first_generation || site.region.state() == RegionOwner::Alive;
    site.region.note.filter(|_| !is_void)
}

fn unreachable() -> Error {
    Error::Unreachable {
        what: "unit",
        address: String::new(),
        tried: Duration::ZERO,
        reason: "it is silent".to_owned(),
    }
}
