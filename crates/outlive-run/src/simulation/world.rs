//! The hosts and their surroundings, the passing of time, and the four rules.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;

use super::faults::Fault;
use super::region::Region;
use super::supervisor::Supervisor;
use super::volume::{Files, Folders};
use crate::machine::{Doing, Peer, PeerState, Topic};

pub(super) const TICK: Duration = Duration::from_millis(100);
pub(super) const READY_WITHIN: Duration = Duration::from_secs(20);
/// With three hosts, two of them may each have the service for two minutes before the third.
const SERVES_AGAIN_WITHIN: Duration = Duration::from_secs(480);
/// A service that fails again sooner does not count as serving.
const STEADY_FOR: Duration = Duration::from_secs(10);
const TAKEOVER_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    KeepsLastCopy,
    OneServesWithData,
    OkMeansTakeover,
    ServesAgain,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    #[expect(dead_code, reason = "it is only printed")]
    what: String,
}

/// What a seed has chosen for the whole run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// A Compose project, or else a command.
    pub(super) is_project: bool,
    pub(super) has_check: bool,
    /// The engine restarts the project's web server when that fails.
    pub(super) has_restart_policy: bool,
    pub(super) copy_takes: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disk {
    #[default]
    Fine,
    Full,
    Hanging {
        since: Duration,
    },
}

/// What outlasts the process of `run`.
#[derive(Default)]
pub(super) struct Host {
    pub(super) id: usize,
    pub(super) is_off: bool,
    pub(super) is_cut_off: bool,
    /// The process of `run` gets no time, as under SIGSTOP.
    pub(super) is_suspended: bool,
    pub(super) disk: Disk,
    pub(super) is_engine_slow: bool,
    /// The engine lists the containers as running, although they have stopped.
    pub(super) is_list_stale: bool,
    /// The program fails here.
    pub(super) is_broken: bool,
    pub(super) is_hook_broken: bool,
    /// Those of the project's two images. A command has only the first.
    pub(super) versions: [u32; 2],
    pub(super) folders: Folders,
    /// The next start of `run` has `--accept-changes`.
    pub(super) accepts_changes: bool,
    /// When systemd starts `run` again.
    pub(super) starts_at: Option<Duration>,
    /// The host crashes or loses power after so many further effects.
    pub(super) fuse: Option<(u32, Fault)>,
}

/// All that a host can see beyond itself.
pub(super) struct Site {
    pub(super) now: Duration,
    pub(super) random: Rng,
    pub(super) plan: Plan,
    pub(super) region: Region,
    pub(super) is_paused: bool,
    pub(super) is_database_away: bool,
    pub(super) is_sidecar_failing: bool,
    /// What the manager knows of each host.
    pub(super) members: Vec<Peer>,
    is_traced: bool,
}

pub(super) struct World {
    pub(super) site: Site,
    pub(super) hosts: Vec<(Host, Option<Supervisor>)>,
    /// Faults and their ends, each with its time.
    pub(super) due: Vec<(Duration, Fault)>,
    /// All files that users have put into volumes.
    pub(super) files: BTreeSet<Files>,
}

impl Site {
    pub(super) fn trace(&self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:7.1} {what}", self.now.as_secs_f32());
        }
    }

    pub(super) fn within(&mut self, most: Duration) -> Duration {
        most.mul_f32(self.random.f32())
    }
}

impl World {
    pub(super) fn new(seed: u64, is_traced: bool) -> Self {
        let mut random = Rng::with_seed(seed);
        let plan = Plan {
            is_project: random.u8(..3) > 0,
            has_check: random.bool(),
            has_restart_policy: random.bool(),
            copy_takes: if random.bool() {
                TICK * 20
            } else {
                READY_WITHIN * 2
            },
        };
        let hosts = Vec::from_iter((0..random.usize(2..=3)).map(|id| {
            let starts_at = Some(TICK * random.u32(..20));
            (
                Host {
                    id,
                    starts_at,
                    ..Host::default()
                },
                None,
            )
        }));
        let site = Site {
            now: Duration::from_secs(1000),
            random,
            plan,
            region: Region::default(),
            is_paused: false,
            is_database_away: false,
            is_sidecar_failing: false,
            members: Vec::new(),
            is_traced,
        };
        site.trace(format_args!("{} hosts, {plan:?}", hosts.len()));
        Self {
            site,
            hosts,
            due: Vec::new(),
            files: BTreeSet::new(),
        }
    }

    pub(super) fn run(mut self) -> Result<(), Violation> {
        self.await_service(Rule::ServesAgain, TAKEOVER_WITHIN, Duration::ZERO)?;
        self.draw_faults()?;
        self.end_faults();
        self.await_service(Rule::ServesAgain, SERVES_AGAIN_WITHIN, STEADY_FOR)?;
        (0..self.hosts.len()).try_for_each(|_| self.lose_owner_when_ok())
    }

    fn lose_owner_when_ok(&mut self) -> Result<(), Violation> {
        self.follow_advice();
        if !self.comes_within(SERVES_AGAIN_WITHIN, |world| world.is_ok())? {
            return Err(self.violation(Rule::OkMeansTakeover, "the status never becomes ok"));
        }
        let owner = self.site.region.holder().expect("it runs");
        if self.site.random.bool() {
            self.apply(Fault::OneOffJob);
        }
        self.apply(Fault::PowerCut(owner));
        self.await_service(Rule::OkMeansTakeover, TAKEOVER_WITHIN, Duration::ZERO)?;
        self.apply(Fault::Boot(owner));
        Ok(())
    }

    fn await_service(&mut self, rule: Rule, within: Duration, steady_for: Duration) -> Result<(), Violation> {
        let mut since = None;
        let serves = |world: &Self| {
            since = world.answering().next().and(since.or(Some(world.site.now)));
            since.is_some_and(|since| world.site.now >= since + steady_for)
        };
        match self.comes_within(within, serves)? {
            true => Ok(()),
            false => Err(self.violation(rule, "no host serves")),
        }
    }

    pub(super) fn comes_within(
        &mut self,
        time: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.site.now + time;
        while self.site.now < end {
            self.tick()?;
            if holds(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn tick(&mut self) -> Result<(), Violation> {
        self.site.now += TICK;
        let now = self.site.now;
        for (_, fault) in Vec::from_iter(self.due.extract_if(.., |(at, _)| *at <= now)) {
            self.apply(fault);
        }
        self.site.region.pass_time(now);
        self.site.members = self
            .hosts
            .iter()
            .map(|(host, it)| member(host, it.as_ref(), now))
            .collect();
        let first = self.site.random.usize(..self.hosts.len());
        (first..self.hosts.len())
            .chain(0..first)
            .try_for_each(|id| self.step(id))
    }

    fn step(&mut self, id: usize) -> Result<(), Violation> {
        let (site, (host, supervisor)) = (&mut self.site, &mut self.hosts[id]);
        if supervisor.is_none() && !host.is_off && host.starts_at.take_if(|at| *at <= site.now).is_some() {
            *supervisor = Some(Supervisor::new(site, host));
        }
        if let Some(supervisor) = supervisor {
            supervisor.pass_time(site, host);
        }
        self.check()?;
        // A tick may end between any two effects.
        for _ in 0..self.site.random.u32(3..30) {
            let (site, (host, supervisor)) = (&mut self.site, &mut self.hosts[id]);
            let Some(progress) = supervisor
                .as_mut()
                .filter(|_| !host.is_suspended)
                .map(|it| it.step(site, host))
            else {
                break;
            };
            let is_blown =
                |(left, _): &mut (u32, Fault)| std::mem::replace(left, left.saturating_sub(1)) == 0;
            match progress {
                Progress::Waits => break,
                Progress::Repeated => continue,
                Progress::Acted => host
                    .fuse
                    .take_if(is_blown)
                    .into_iter()
                    .for_each(|(_, fault)| self.apply(fault)),
                Progress::Exited { is_restarted } => self.end_supervisor(id, is_restarted),
            }
            self.check()?;
        }
        Ok(())
    }

    pub(super) fn end_supervisor(&mut self, id: usize, is_restarted: bool) {
        let (site, (host, supervisor)) = (&mut self.site, &mut self.hosts[id]);
        if let Some(mut supervisor) = supervisor.take() {
            supervisor.let_go(site, host);
            host.is_suspended = false;
            host.starts_at = is_restarted.then_some(site.now + TICK * 20).or(host.starts_at);
        }
    }

    /// The hosts whose program would answer a client.
    fn answering(&self) -> impl Iterator<Item = &Host> {
        let answers = |it: &Supervisor| it.run.as_ref().is_some_and(|it| it.answers(self.site.now));
        let answering = self
            .hosts
            .iter()
            .filter(move |(_, it)| it.as_ref().is_some_and(answers));
        answering.map(|(host, _)| host)
    }

    fn check(&self) -> Result<(), Violation> {
        let region = &self.site.region;
        let is_kept = |files: &Files| {
            region.volume.has(*files) || self.hosts.iter().any(|(it, _)| it.folders.has(*files))
        };
        if let Some(lost) = self.files.iter().find(|it| !is_kept(it)) {
            return Err(self.violation(Rule::KeepsLastCopy, &format!("{lost:?} are lost")));
        }
        let mut answering = self.answering();
        let Some(host) = answering.next() else {
            return Ok(());
        };
        let run = self.hosts[host.id]
            .1
            .as_ref()
            .and_then(|it| it.run.as_ref())
            .expect("it answers");
        // The program of a replaced owner goes on with what it had, until it is frozen.
        let is_current = region.holder() == Some(host.id);
        let wrong = match () {
            () if answering.next().is_some() => "two hosts answer",
            () if is_current
                && region.needs_volume
                && !region.is_overruled
                && !host.folders.shows_photos(&region.volume) =>
            {
                "a host serves without the volume's files"
            }
            () if is_current
                && run
                    .versions
                    .iter()
                    .zip(region.needed_versions)
                    .any(|(own, needed)| *own < needed) =>
            {
                "a host serves newer files with an older program"
            }
            () => return Ok(()),
        };
        Err(self.violation(Rule::OneServesWithData, wrong))
    }

    /// As the manager judges the hosts' reports.
    fn is_ok(&self) -> bool {
        let mut reports = self
            .hosts
            .iter()
            .map(|(_, it)| it.as_ref().filter(|it| it.warnings.is_empty())?.doing.as_ref());
        let owners = reports
            .clone()
            .filter(|it| matches!(it, Some(Doing::Running { .. })));
        owners.count() == 1
            && reports.all(|it| matches!(it, Some(Doing::Running { .. } | Doing::Following { .. })))
    }

    fn violation(&self, rule: Rule, what: &str) -> Violation {
        let reports = self
            .hosts
            .iter()
            .map(|(_, it)| it.as_ref().map(|it| (&it.doing, &it.warnings)));
        let what = format!("{what} at {:?}: {:?}", self.site.now, Vec::from_iter(reports));
        Violation { rule, what }
    }
}

/// What one step of a supervisor has done.
pub(super) enum Progress {
    Waits,
    /// It has done only what it does in each round.
    Repeated,
    Acted,
    Exited {
        is_restarted: bool,
    },
}

fn member(host: &Host, supervisor: Option<&Supervisor>, now: Duration) -> Peer {
    let warns_of = |topic| supervisor.is_some_and(|it| it.warnings.contains(&topic));
    let has_hung = matches!(host.disk, Disk::Hanging { since } if now >= since + TICK * 100);
    Peer {
        state: match supervisor
            .filter(|_| !host.is_cut_off && !host.is_suspended)
            .map(|it| &it.doing)
        {
            None => PeerState::Ended,
            Some(Some(Doing::Running { .. })) => PeerState::Other,
            Some(Some(Doing::Following { .. })) if !has_hung && host.disk != Disk::Full => PeerState::Ready,
            Some(_) => PeerState::Starting,
        },
        has_program_failed: warns_of(Topic::FailedHere),
        has_hook_failed: warns_of(Topic::TakeoverHook),
    }
}
