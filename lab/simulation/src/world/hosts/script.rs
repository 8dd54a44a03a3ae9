//! One run of three hosts: makes each fault, and watches the clock meanwhile.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outlive::status::RegionView;
use outlive::{Commit, Error, OpenOptions, RegionSpec, ScrubOptions, Scrubber, Session};

use super::site::{BALLAST_BYTES, Site};
use super::{AfterRot, HostFault, HostPlan, Victim, loss};
use crate::machine;
use crate::world::actor::{Actor, UNITS};
use crate::world::client::Clients;
use crate::world::delays::{Delay, Handshake};
use crate::world::judge::violation;
use crate::world::manager::ManagerHost;
use crate::world::networks::Networks;
use crate::world::pair::{PAIR, connect, connect_retrying};
use crate::world::{block_on_for, history};

/// Longest time without an acknowledged write when a host falls silent or is rebooted.
const SILENT_HOST: Duration = Duration::from_millis(500);
/// The same when a primary's host still sends: its heartbeats arrive until it gives up.
const DEAF_HOST: Duration = Duration::from_millis(750);
/// The same when all members are new. They first wait for a primary that may come back.
const NEW_MEMBERS: Duration = Duration::from_secs(5);
/// From a host's death until regions can be opened and created.
const OPENS_AGAIN: Duration = Duration::from_secs(5);
/// Time for one open while the manager lives. Less than it takes to give a silent unit up.
const ONE_OPEN: Duration = Duration::from_millis(900);
/// From the end of a fault until the next host may be taken down.
const WHOLE_AGAIN: Duration = Duration::from_secs(30);
/// How long a run that has failed goes on, to tell when the service would have returned.
const MEASURED_FOR: Duration = Duration::from_secs(3);
/// How long a host is down if the plan does not say. Longer than [`SILENT_HOST`], so that its
/// return does not hide that the others needed it.
const DOWN: Duration = Duration::from_millis(600);
/// After this time the standby managers are ready to replace a new manager.
const MANAGERS_READY: Duration = Duration::from_secs(1);
/// When the first tickets of a race arrive. Both backups have sent theirs by then, and neither
/// considers a unit silent yet.
const RACE_BEGINS: Duration = Duration::from_millis(60);
/// After this time without a stall, an owner goes back to its usual timeouts.
const CLEAN_AGAIN: Duration = Duration::from_secs(21);
const LOOK_EVERY: Duration = Duration::from_millis(10);
const CLIENTS: usize = 3;
/// A region that is opened while a host is dead.
const SPARE: &str = "spare";
/// Regions with one copy each, so that a host takes some of them along.
const SINGLES: [&str; 3] = ["one", "two", "three"];
const SPARE_BYTES: u64 = 96 << 10;

struct Script {
    site: Site,
    /// An operator's session.
    session: Session,
    clients: Arc<Clients>,
    /// Since when the clients' gaps count, and the longest that is allowed.
    watched: (Duration, Duration),
    /// The present names of the [`SINGLES`].
    singles: [String; 3],
    /// Unused regions that the manager has resynced.
    resyncs: u64,
}

pub(super) fn play(seed: u64, plan: &HostPlan) -> BTreeMap<String, u64> {
    let site = Site::start(seed, plan);
    let mut script = Script {
        session: connect(&site.networks, Actor::Clients),
        clients: Clients::across(Arc::clone(&site.networks), site.pair.handles(), CLIENTS),
        watched: (Duration::ZERO, WHOLE_AGAIN),
        singles: SINGLES.map(String::from),
        resyncs: 0,
        site,
    };
    for (name, copies) in [(SPARE, 2)].into_iter().chain(SINGLES.map(|name| (name, 1))) {
        let spec = RegionSpec::checkpoint(SPARE_BYTES).copies(copies);
        script.await_that("a region is created", |script| {
            match script.session.create(name, &spec) {
                Ok(_) | Err(Error::RegionExists { .. }) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        });
    }
    // Any member may become the first primary, whichever hosts have the copies.
    let first = u8::try_from(machine::below(UNITS.into())).expect("few hosts");
    script.site.pair.start(first);
    script.await_that("a primary", |script| {
        script.site.primary().ok_or_else(String::new)
    });
    (0..UNITS).for_each(|host| script.site.pair.start(host));
    let living = Arc::clone(&script.clients);
    let clients = machine::start("clients", move || living.live());
    script.clients.await_answer(WHOLE_AGAIN);
    if plan.large {
        script.await_that("a snapshot", |script| {
            let snapshots = script
                .session
                .backup(PAIR)
                .and_then(|mut reader| reader.snapshots());
            let is_saved = snapshots.is_ok_and(|snapshots| !snapshots.is_empty());
            is_saved.then_some(()).ok_or_else(String::new)
        });
    }
    for fault in &plan.events {
        script.await_whole();
        script.wait(Duration::from_millis(machine::below(300)));
        let region = script.await_whole();
        machine::trace(|| format!("{fault:?}"));
        script.watch(SILENT_HOST);
        script.endure(fault, &region);
    }
    script.await_whole();
    script.replace_members();
    script.clients.end();
    script.await_that("the last answers", |script| match machine::ended(clients) {
        true => Ok(()),
        false => Err(script.clients.waiting().join("; ")),
    });
    history::check(&script.clients.history());
    let primaries = script
        .session
        .describe(PAIR)
        .map_or(0, |region| region.generation);
    let counters = [
        ("faults", plan.events.len() as u64),
        (
            "requests answered",
            script.clients.answered.load(Ordering::SeqCst),
        ),
        ("primaries of the pair", primaries),
        ("unused regions resynced", script.resyncs),
    ];
    counters.map(|(name, count)| (name.to_owned(), count)).into()
}

impl Script {
    fn endure(&mut self, fault: &HostFault, region: &RegionView) {
        let ms = Duration::from_millis;
        match *fault {
            HostFault::Death { victim, down_ms } => {
                self.site.networks.largest_takeover.store(0, Ordering::SeqCst);
                self.death(self.site.host_of(victim), ms(down_ms));
                let bytes = self.site.networks.largest_takeover.load(Ordering::SeqCst);
                if bytes >= BALLAST_BYTES {
                    violation("takeover-grows", format!("it read or summed {bytes} bytes"));
                }
            }
            HostFault::Election { hidden } => self.election(region, hidden),
            HostFault::OneMirror { mirror } => self.one_mirror(region, mirror),
            HostFault::Unmanaged => self.unmanaged(),
            HostFault::LongDeath { victim } => self.long_death(self.site.host_of(victim)),
            HostFault::Deaf { victim, for_ms } => {
                self.watch(DEAF_HOST);
                self.one_way(victim, false, ms(for_ms));
            }
            HostFault::Mute { victim, for_ms } => self.one_way(victim, true, ms(for_ms)),
            HostFault::Hiccup { flush_ms, for_ms } => self.hiccup(region, ms(flush_ms), ms(for_ms)),
            HostFault::Stall { for_ms, idle } => {
                self.without_takeover(region, idle, |it| it.stall(region, ms(for_ms)))
            }
            HostFault::Loss { for_ms, idle } => {
                self.without_takeover(region, idle, |it| it.loss(region, ms(for_ms)))
            }
            HostFault::Handover { victim } => self.handover(victim),
            HostFault::Race { lead_ms } => self.race(region, ms(lead_ms)),
            HostFault::RollingReboot { first } => {
                for host in (first..first + UNITS).map(|host| host % UNITS) {
                    self.await_whole();
                    self.site.shut_down(host);
                    self.wait(DOWN);
                    self.site.boot(host);
                }
            }
            HostFault::Rot { mirror, first } => self.rot(region, mirror, first),
            HostFault::Unused { mirror } => self.unused(mirror),
        }
    }

    fn death(&mut self, host: u8, down: Duration) {
        self.site.kill(host);
        self.wait(down);
        self.site.boot(host);
    }

    fn long_death(&mut self, host: u8) {
        let has_manager = host == self.site.host_of(Victim::Manager);
        let each_within = if has_manager { OPENS_AGAIN } else { ONE_OPEN };
        if has_manager {
            self.rename_singles();
        }
        self.site.kill(host);
        let (networks, singles) = (Arc::clone(&self.site.networks), self.singles.clone());
        let newcomer = machine::start("newcomer", move || {
            open_and_create(&networks, each_within);
            create_again(&networks, &singles);
        });
        self.await_that("a region is opened and one is created", |_| {
            machine::ended(newcomer).then_some(()).ok_or_else(String::new)
        });
        self.site.boot(host);
    }

    /// The next manager must know even a name that was given in the last moment.
    fn rename_singles(&mut self) {
        for name in &mut self.singles {
            let next = format!("{name}x");
            if let Err(error) = self.session.rename(name, &next) {
                violation("rename-failed", error.to_string());
            }
            *name = next;
        }
    }

    fn election(&mut self, region: &RegionView, hidden: bool) {
        let host = self.gather_roles(region);
        let hide = |script: &Self, hidden| {
            for member in (0..UNITS).filter(|other| *other != host) {
                let managers = (0..UNITS).filter(|other| *other != host);
                script.separate(member, managers.map(Actor::ManagerOn), hidden);
            }
        };
        hide(self, hidden);
        self.site.kill(host);
        self.clients.resting.store(false, Ordering::SeqCst);
        self.await_takeover();
        hide(self, false);
        self.site.boot(host);
    }

    /// Brings the primary and the active manager to the host of a mirror, and returns that host.
    fn gather_roles(&mut self, region: &RegionView) -> u8 {
        self.clients.resting.store(true, Ordering::SeqCst);
        self.watch(Duration::MAX);
        let host = self.await_that("a primary beside a mirror", |script| {
            let host = script.site.primary().ok_or_else(String::new)?;
            if Site::mirrors(region).contains(&host) {
                return Ok(host);
            }
            if let Some(member) = script.site.pair.member(host) {
                block_on_for(member.switchover(), WHOLE_AGAIN);
            }
            Err(script.site.pair.describe())
        });
        for other in (0..UNITS).filter(|other| *other != host) {
            self.site.managers[usize::from(other)].kill();
        }
        self.await_that("the manager beside the primary", |script| {
            let is_active = script.site.networks.listens(Actor::ManagerOn(host));
            is_active.then_some(()).ok_or_else(String::new)
        });
        self.site.managers.iter_mut().for_each(ManagerHost::start);
        self.await_whole();
        self.wait(MANAGERS_READY);
        host
    }

    fn one_mirror(&mut self, region: &RegionView, mirror: u8) {
        let (primary, mirrors) = (self.site.host_of(Victim::Primary), Site::mirrors(region));
        let reached = mirrors[usize::from(mirror) % mirrors.len()];
        let others = || (0..UNITS).filter(|unit| *unit != reached).map(Actor::Unit);
        let spare = (primary + 1) % UNITS;
        self.site.pair.kill(spare);
        self.separate(primary, others(), true);
        self.await_takeover();
        self.separate(primary, others(), false);
        self.site.pair.start(spare);
    }

    /// Holds back everything between a member and these actors, or lets it pass again.
    fn separate(&self, member: u8, others: impl Iterator<Item = Actor>, blocked: bool) {
        for other in others {
            self.site.networks.block(Actor::Member(member), other, blocked);
            self.site.networks.block(other, Actor::Member(member), blocked);
        }
    }

    /// Keeps a fault up for longer than the suspicion and the takeover may take.
    fn await_takeover(&mut self) {
        let bound = *self.site.pair.suspect_after() + SILENT_HOST;
        self.watch(bound);
        self.wait(bound + DOWN);
        machine::trace(|| format!("the takeover took {:?}", self.clients.longest_gap(self.watched.0)));
    }

    fn unmanaged(&mut self) {
        self.site.managers.iter_mut().for_each(ManagerHost::kill);
        for _ in 1..UNITS {
            self.site.pair.kill(self.site.host_of(Victim::Primary));
            self.wait(DOWN);
        }
        self.site.managers.iter_mut().for_each(ManagerHost::start);
        (0..UNITS).for_each(|host| self.site.pair.start(host));
    }

    fn one_way(&mut self, victim: Victim, receives: bool, time: Duration) {
        let host = self.site.host_of(victim);
        self.site.cut_off(host, receives, !receives);
        self.wait(time);
        self.site.cut_off(host, true, true);
    }

    /// Runs `part`, in which all processes live, so that the primary must stay.
    fn without_takeover(&mut self, region: &RegionView, idle: bool, part: impl FnOnce(&Self)) {
        self.clients.resting.store(idle, Ordering::SeqCst);
        self.watch(Duration::MAX);
        part(self);
        self.clients.resting.store(false, Ordering::SeqCst);
        let takeovers = self.await_whole().generation - region.generation;
        if takeovers > 0 {
            violation("false-takeover", format!("stalls caused {takeovers} takeovers"));
        }
    }

    fn stall(&self, region: &RegionView, time: Duration) {
        let primary = self.site.host_of(Victim::Primary);
        for mirror in Site::mirrors(region) {
            for unheard in (0..UNITS).filter(|unit| *unit != mirror) {
                let unit_of = |host| Actor::Unit(if host == primary { mirror } else { unheard });
                let ways: Vec<_> = (0..UNITS)
                    .map(|host| (Actor::Member(host), unit_of(host)))
                    .collect();
                loss::stall(&self.site.networks, &ways, time);
                self.wait(DOWN);
                self.await_whole();
            }
        }
    }

    /// The stalls come one at a time at first, which shows the owner that its network is lossy.
    fn loss(&self, region: &RegionView, time: Duration) {
        self.stall(region, Duration::from_millis(220));
        self.on_two_copies(|script| loss::stall_at_random(&script.site.networks, time));
        self.clients.resting.store(true, Ordering::SeqCst);
        std::thread::sleep(CLEAN_AGAIN);
    }

    fn hiccup(&mut self, region: &RegionView, flush: Duration, time: Duration) {
        let primary = self.site.host_of(Victim::Primary);
        let slow = Site::mirrors(region).into_iter().find(|host| *host != primary);
        let slow = slow.expect("there are two mirrors");
        self.watch(SILENT_HOST + 2 * flush);
        self.site.networks.slow_flushes_of(slow, flush);
        self.on_two_copies(|script| script.wait(time));
        self.site.networks.slow_flushes_of(slow, Duration::ZERO);
        // A flush that has begun still takes its time.
        self.watch(SILENT_HOST + flush);
        self.death(self.site.host_of(Victim::Primary), DOWN + flush);
    }

    fn handover(&mut self, victim: Victim) {
        self.switch_over();
        self.watch(SILENT_HOST);
        self.death(self.site.host_of(victim), DOWN);
    }

    fn race(&self, region: &RegionView, lead: Duration) {
        let first = machine::now() + RACE_BEGINS;
        let primary = self.site.host_of(Victim::Primary);
        let backups = (0..UNITS).filter(|host| *host != primary).map(Actor::Member);
        let delays = &self.site.networks.ticket_delays;
        for (backup, nearest) in backups.zip(Site::mirrors(region)) {
            for unit in 0..UNITS {
                let arrival = if unit == nearest { first } else { first + lead };
                delays.set(Handshake::Redeem(backup, unit), Delay::Until(arrival));
            }
        }
        self.switch_over();
        delays.clear();
    }

    /// Has the primary hand over, and waits until its successor serves.
    fn switch_over(&self) {
        let former = self.site.host_of(Victim::Primary);
        self.on_two_copies(|script| {
            if let Some(member) = script.site.pair.member(former) {
                block_on_for(member.switchover(), WHOLE_AGAIN);
            }
            let handed_over = machine::now();
            script.await_that("the successor", |script| {
                let serves = script.clients.have_answer_since(handed_over);
                serves.then_some(()).ok_or_else(String::new)
            });
        });
    }

    fn rot(&mut self, region: &RegionView, mirror: u8, first: AfterRot) {
        let mirrors = Site::mirrors(region);
        let [rotten, other] =
            [0, 1].map(|next| usize::from(mirrors[(usize::from(mirror) + next) % mirrors.len()]));
        // Otherwise a new snapshot would soon make the rotten byte needless.
        self.clients.resting.store(true, Ordering::SeqCst);
        self.watch(Duration::MAX);
        self.wait(DOWN / 4);
        self.site.units[rotten].rot(region.id.0);
        match first {
            AfterRot::Nothing => {}
            AfterRot::Resync => {
                self.site.units[other].kill(None);
                self.wait(DOWN);
                self.site.units[other].start();
                self.await_whole();
            }
            AfterRot::Scrub => {
                let mut scrubber = Scrubber::new(&self.session, ScrubOptions::default());
                if let Err(error) = scrubber.region(PAIR, &mut |_| ControlFlow::Continue(())) {
                    violation("scrub-fails", error.to_string());
                }
                self.wait(DOWN);
                self.await_whole();
                self.site.units[other].kill(None);
            }
        }
        self.replace_members();
        self.site.units[other].start();
    }

    /// Only the manager can resync here: no client opens the region for writing after the fault.
    fn unused(&mut self, mirror: u8) {
        let describe = |script: &Self| script.session.describe(SPARE).map_err(|error| error.to_string());
        let in_sync = |script: &Self| describe(script).and_then(Site::in_sync);
        let set = machine::random().to_le_bytes();
        // Earlier faults may have left the region behind, or never opened it.
        self.await_that("a first commit", |script| script.commit_to_spare(b"first"));
        let mirrors = Site::mirrors(&self.await_that("the spare region is in sync", in_sync));
        let [behind, other] = [0, 1].map(|next| mirrors[(usize::from(mirror) + next) % mirrors.len()]);
        self.site.kill(behind);
        self.await_that("a commit without a mirror", |script| script.commit_to_spare(&set));
        let closed = self.await_that("the region's generation", describe).generation;
        self.site.boot(behind);
        self.clients.resting.store(true, Ordering::SeqCst);
        self.watch(Duration::MAX);
        self.await_that("the resync of an unused region", |script| {
            let region = in_sync(script)?;
            let is_done = region.generation > closed && !region.owner_alive;
            is_done.then_some(()).ok_or_else(|| format!("{region:?}"))
        });
        self.await_whole();
        self.site.units[usize::from(other)].kill(None);
        let sets = self.await_that("a read from the resynced mirror", |script| {
            let sets = script
                .session
                .backup(SPARE)
                .and_then(|mut reader| reader.read_all());
            sets.map_err(|error| error.to_string())
        });
        if sets.updates.last().is_none_or(|last| last.bytes[..] != set) {
            violation(
                "copies-differ",
                "a resynced mirror lacks the set that it had missed",
            );
        }
        self.site.units[usize::from(other)].start();
        self.clients.resting.store(false, Ordering::SeqCst);
        self.resyncs += 1;
    }

    fn commit_to_spare(&self, set: &[u8]) -> Result<(), String> {
        commit_and_close(&self.session, set).map_err(|error| error.to_string())
    }

    /// Kills all members, so that the state is only on the media, and waits for new ones to serve.
    fn replace_members(&mut self) {
        self.watch(NEW_MEMBERS);
        (0..UNITS).for_each(|host| self.site.pair.kill(host));
        self.clients.resting.store(false, Ordering::SeqCst);
        let killed = machine::now();
        (0..UNITS).for_each(|host| self.site.pair.start(host));
        self.await_that("new members", |script| {
            let serves = script.clients.have_answer_since(killed);
            serves.then_some(()).ok_or_else(|| script.site.pair.describe())
        });
    }

    /// Runs `part`, in which all hosts live, so that no owner may go on with one copy.
    fn on_two_copies(&self, part: impl FnOnce(&Self)) {
        self.site.networks.views_of_one.store(0, Ordering::SeqCst);
        part(self);
        if self.site.networks.views_of_one.load(Ordering::SeqCst) > 0 {
            violation(
                "one-copy",
                "a view names a single mirror, although all hosts live",
            );
        }
    }

    /// From now on the clients must get an acknowledgement at least every `bound`.
    fn watch(&mut self, bound: Duration) {
        self.watched = (machine::now(), bound);
    }

    fn await_whole(&self) -> RegionView {
        self.await_that("the site is whole", |script| script.site.whole(&script.session))
    }

    /// Waits until `look` finds something. Its error says what is still missing.
    fn await_that<T>(&self, what: &str, look: impl Fn(&Self) -> Result<T, String>) -> T {
        let deadline = machine::now() + WHOLE_AGAIN;
        loop {
            match look(self) {
                Ok(found) => return found,
                Err(missing) if machine::now() > deadline => {
                    violation(
                        "never-again",
                        format!("waited {WHOLE_AGAIN:?} for: {what}. {missing}"),
                    );
                }
                Err(_) => self.wait(LOOK_EVERY),
            }
        }
    }

    /// Lets time pass, and ends the run if the clients go without service for too long.
    fn wait(&self, time: Duration) {
        let (until, (since, bound)) = (machine::now() + time, self.watched);
        while machine::now() < until {
            std::thread::sleep(LOOK_EVERY.min(until.saturating_sub(machine::now())));
            if self.clients.longest_gap(since) > bound {
                let (noticed, members) = (machine::now(), self.site.pair.describe());
                while !self.clients.have_answer_since(noticed) && machine::now() < noticed + MEASURED_FOR {
                    std::thread::sleep(LOOK_EVERY);
                }
                let gap = self.clients.longest_gap(since);
                let text =
                    format!("no write for {gap:?}, and {bound:?} are allowed. At {noticed:?}: {members}");
                violation("service-too-late", text);
            }
        }
    }
}

/// What commands do that are started now. Each open may take `each_within`.
fn open_and_create(networks: &Arc<Networks>, each_within: Duration) {
    let died = machine::now();
    let session = connect(networks, Actor::Clients);
    let until_done = |what: &str, within: Duration, attempt: &dyn Fn() -> Result<(), Error>| {
        let began = machine::now();
        while let Err(error) = attempt() {
            machine::trace(|| format!("cannot {what} yet: {error}"));
            std::thread::sleep(LOOK_EVERY);
        }
        let took = machine::now() - began;
        if took > within {
            violation("opens-too-late", format!("it took {took:?} to {what}"));
        }
    };
    until_done("own an unused region", each_within, &|| {
        commit_and_close(&session, b"set")
    });
    // By then the pair's primary has asked the manager for the member that it has lost.
    std::thread::sleep(DOWN / 2);
    until_done("read the pair's region", each_within, &|| {
        session.backup(PAIR).map(drop)
    });
    until_done("create a region", OPENS_AGAIN, &|| {
        let name = format!("new-{}", machine::random());
        session
            .create(&name, &RegionSpec::checkpoint(SPARE_BYTES))
            .map(drop)
    });
    let took = machine::now() - died;
    if took > OPENS_AGAIN {
        let text = format!("regions could be opened and created only {took:?} after a host died");
        violation("opens-too-late", text);
    }
}

fn create_again(networks: &Arc<Networks>, names: &[String]) {
    // For a name on the dead host, an ordinary session would wait for that host.
    let session = connect_retrying(networks, Actor::Clients, Duration::ZERO);
    for name in names {
        if session.create(name, &RegionSpec::checkpoint(SPARE_BYTES)).is_ok() {
            violation("name-given-twice", format!("region {name} was created again"));
        }
    }
}

/// Takes the spare region over for one commit.
fn commit_and_close(session: &Session, set: &[u8]) -> Result<(), Error> {
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    let primary = session.primary(SPARE, &options)?;
    primary.append(set).and_then(Commit::wait)?;
    primary.close()
}
