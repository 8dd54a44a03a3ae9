//! One run: starts the world, carries out the plan, ends all faults, and checks the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use outlive::Level;
use outlive_media::Persistence;
use outlive_media::simulated::Survival;

use super::actor::{Actor, MEMBERS, WRITERS};
use super::breaker::Breaker;
use super::client::Clients;
use super::copies;
use super::delays::{Delay, Handshake};
use super::follower::Follower;
use super::history;
use super::judge::{Judge, violation};
use super::ledger::state_of;
use super::manager::ManagerHost;
use super::medium::Fates;
use super::networks::Networks;
use super::pair::{Pair, connect};
use super::plan::{
    FLUSHED_WITHIN_US, Fault, Plan, Planned, UnitEnd, level_and_medium, micros, pinning, survival,
};
use super::unit::UnitHost;
use super::writer::{Manner, PLAIN, Plain, WriterHost};
use crate::machine::{self, Process};

/// All actors must be served again within this time after the last fault. It covers the product's
/// longest single wait, which is the manager's 15 s for one attempt of a call.
const LIVE_AGAIN: Duration = Duration::from_secs(45);
/// The faults begin when the pair serves, but at the latest after this time.
const PAIR_BEGINS_WITHIN: Duration = Duration::from_secs(5);
/// Number of commits that prove that the plain region is served again.
const COMMITS_AGAIN: u64 = 3;
const CLIENTS: usize = 3;
/// Small, so that an operation is often interrupted.
const PIECE_BYTES: u64 = 512;
/// How long a loss of power waits for the change that it should follow.
const TOLD_PATIENCE: Duration = Duration::from_millis(150);

/// A step of the script.
enum Act {
    Begin(Fault),
    End(Fault),
}

pub(super) struct World {
    pub(super) networks: Arc<Networks>,
    pub(super) units: Vec<UnitHost>,
    manager: ManagerHost,
    pub(super) pair: Pair,
    pub(super) plain: Arc<Plain>,
    pub(super) clients: Arc<Clients>,
    pub(super) fates: Fates,
    /// Whether the plan needs a copy of the medium.
    copies: bool,
    looks: Arc<AtomicU64>,
    writers: Vec<WriterHost>,
    /// Runs only during a [`Fault::SteadyWriter`].
    steady_writer: WriterHost,
    follower: Option<Process>,
    faults: u64,
}

pub(super) fn play(seed: u64, plan: &Plan) -> BTreeMap<String, u64> {
    let mut world = World::begin(seed, plan.units);
    let is_copy = |planned: &Planned| matches!(planned.fault, Fault::OlderMedium { .. });
    world.copies = plan.events.iter().any(is_copy);
    let clients = Arc::clone(&world.clients);
    let living = Arc::clone(&clients);
    let clients_process = machine::start("clients", move || living.live());

    let mut acts = BTreeMap::new();
    for (number, planned) in plan.events.iter().enumerate() {
        acts.insert(
            (micros(planned.at_us), number, 0),
            Act::Begin(planned.fault.clone()),
        );
        if let Some(lasts_us) = planned.fault.lasts_us() {
            let end = micros(planned.at_us + lasts_us);
            acts.insert((end, number, 1), Act::End(planned.fault.clone()));
        }
    }
    let until_rest = (micros(plan.work_us), 0, 0);
    // A new pair first waits for members that may hold its state. Before it serves, there is
    // nothing to lose.
    let begun = clients.await_answer(PAIR_BEGINS_WITHIN);
    let sleep_until = |at: Duration| std::thread::sleep((begun + at).saturating_sub(machine::now()));
    for ((at, ..), act) in acts.range(..until_rest) {
        sleep_until(*at);
        world.act(act);
    }
    sleep_until(micros(plan.work_us));
    world.rest();
    world.plain.commits_since.store(0, Ordering::SeqCst);
    clients.end();
    world.await_life(&clients, clients_process);
    world.judge(&clients)
}

impl Fault {
    /// How long it lasts; `None` if it is instantaneous.
    fn lasts_us(&self) -> Option<u64> {
        match self {
            Self::KillUnit { down_us, .. }
            | Self::EndUnit { down_us, .. }
            | Self::CutPower { down_us, .. }
            | Self::CutPowerWhenTold { down_us, .. }
            | Self::LostMedium { down_us }
            | Self::OlderMedium { down_us }
            | Self::Revert { down_us, .. }
            | Self::Kill { down_us, .. } => Some(*down_us),
            Self::Pause { for_us, .. }
            | Self::Block { for_us, .. }
            | Self::SlowDisk { for_us, .. }
            | Self::SteadyWriter { for_us } => Some(*for_us),
            _ => None,
        }
    }
}

impl World {
    fn begin(seed: u64, units: u8) -> Self {
        let judge = Arc::new(Judge::default());
        let networks = Networks::new(seed, units, PIECE_BYTES, judge);
        let (level, persistence) = level_and_medium(seed);
        let plain = Plain::new(level);
        let breaker = Arc::new(Breaker::default());
        let pair = Pair::new(Arc::clone(&networks));
        let writer =
            |number, manner| WriterHost::new(number, manner, Arc::clone(&networks), Arc::clone(&plain));
        let mut world = Self {
            units: (0..units)
                .map(|number| UnitHost::new(number, Arc::clone(&networks), Arc::clone(&breaker), persistence))
                .collect(),
            manager: ManagerHost::new(Arc::clone(&networks)),
            clients: Clients::new(pair.handles(), CLIENTS),
            fates: Fates::default(),
            writers: (0..WRITERS)
                .map(|number| writer(number, Manner::Restless))
                .collect(),
            steady_writer: writer(WRITERS, Manner::Steady),
            copies: false,
            pair,
            networks,
            plain,
            looks: Arc::default(),
            follower: None,
            faults: 0,
        };
        for unit in &mut world.units {
            unit.pinning = pinning(seed);
            unit.start();
        }
        world.manager.start();
        Actor::users().for_each(|place| world.start(place));
        world
    }

    pub(super) fn start(&mut self, place: Actor) {
        match place {
            Actor::Unit(number) => self.units[usize::from(number)].start(),
            Actor::Manager => self.manager.start(),
            Actor::Member(number) => self.pair.start(number),
            Actor::Writer(number) => self.writers[usize::from(number)].start(),
            Actor::Follower => {
                let follower = Follower {
                    networks: Arc::clone(&self.networks),
                    plain: Arc::clone(&self.plain),
                    looks: Arc::clone(&self.looks),
                };
                if self.follower.is_none() {
                    self.follower = Some(machine::start("follower", move || follower.live()));
                }
            }
            Actor::ManagerOn(_) | Actor::Clients => {}
        }
    }

    pub(super) fn kill(&mut self, place: Actor) {
        match place {
            Actor::Unit(_) | Actor::ManagerOn(_) | Actor::Clients => {}
            Actor::Manager => self.manager.kill(),
            Actor::Member(number) => self.pair.kill(number),
            Actor::Writer(number) => self.writers[usize::from(number)].kill(),
            Actor::Follower => {
                if let Some(process) = self.follower.take() {
                    machine::kill(process);
                    self.networks.cut(place);
                }
            }
        }
    }

    fn process(&self, place: Actor) -> Option<Process> {
        match place {
            Actor::Manager => self.manager.process(),
            Actor::Member(number) => self.pair.process(number),
            Actor::Writer(number) => self.writers[usize::from(number)].process(),
            Actor::Follower => self.follower,
            Actor::Unit(_) | Actor::ManagerOn(_) | Actor::Clients => None,
        }
    }

    fn act(&mut self, act: &Act) {
        match act {
            Act::Begin(fault) => {
                machine::trace(|| format!("{fault:?}"));
                self.faults += 1;
                self.begin_fault(fault);
            }
            Act::End(fault) => {
                machine::trace(|| format!("ends: {fault:?}"));
                self.end_fault(fault);
            }
        }
    }

    fn cut_power(&mut self, number: u64) {
        self.excuse_placed();
        self.kill_unit(Some(survival(number)));
    }

    /// A loss of power may take placed commits, but none that the unit has had time to flush.
    fn excuse_placed(&self) {
        if self.plain.level == Level::Placed {
            let is_flushed = self.units[0].persistence == Persistence::AfterFlush;
            let before = machine::now().checked_sub(micros(FLUSHED_WITHIN_US));
            self.plain.ledger.excuse(before.filter(|_| is_flushed));
        }
    }

    fn kill_unit(&mut self, power: Option<Survival>) {
        self.units[0].kill(power);
        if self.copies {
            self.copy_medium();
        }
    }

    fn end_unit(&mut self, unit: u8, how: UnitEnd) {
        let power = match how {
            UnitEnd::Killed | UnitEnd::Medium => None,
            UnitEnd::Power(number) => {
                self.excuse_placed();
                Some(survival(number))
            }
        };
        self.units[usize::from(unit)].kill(power);
    }

    fn begin_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::KillUnit { and_manager, .. } => {
                self.kill_unit(None);
                if *and_manager {
                    self.manager.kill();
                }
            }
            Fault::EndUnit { unit, how, .. } => self.end_unit(*unit, *how),
            Fault::CutPower { survival: number, .. } => self.cut_power(*number),
            Fault::CutPowerWhenTold { survival: number, .. } => {
                let (before, patience) = (self.networks.judge.tellings(), machine::now() + TOLD_PATIENCE);
                while self.networks.judge.tellings() == before && machine::now() < patience {
                    std::thread::sleep(Duration::from_micros(5));
                }
                self.cut_power(*number);
            }
            Fault::LostMedium { .. } => self.lose_medium(),
            Fault::CopyMedium { unit } => self.copy_medium_of(*unit),
            Fault::Revert { site, .. } => self.revert(*site),
            Fault::OlderMedium { .. } => self.return_older_medium(),
            Fault::Kill {
                place: Actor::Member(_),
                ..
            } if self.is_pair_homeless() => {}
            Fault::Kill { place, .. } => self.kill(*place),
            Fault::Pause { place, .. } => {
                if let Some(process) = self.process(*place) {
                    machine::pause(process);
                }
            }
            Fault::Block { from, to, both, .. } => {
                self.networks.block(*from, *to, true);
                if *both {
                    self.networks.block(*to, *from, true);
                }
            }
            Fault::SlowDisk { flush_us, .. } => self.networks.slow_flushes(micros(*flush_us)),
            Fault::LoseLinks { place, after_bytes } => self.networks.lose_links(*place, *after_bytes),
            Fault::CutCalls { from, to } => self.networks.cut_calls(*from, *to),
            Fault::LateTickets { place, delay_us } => {
                let handshake = Handshake::Connect(*place, 0);
                self.networks
                    .ticket_delays
                    .set(handshake, Delay::By(micros(*delay_us)));
            }
            Fault::SteadyWriter { .. } => self.steady_writer.start(),
            Fault::JumpClock { place, offset_ms } => {
                if let Some(process) = self.process(*place) {
                    machine::set_wall_clock(process, *offset_ms);
                }
            }
            Fault::SkewClock { place, ppm } => {
                if let Some(process) = self.process(*place) {
                    machine::set_rate(process, *ppm);
                }
            }
        }
    }

    fn end_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::EndUnit { unit, how, .. } => {
                if *how == UnitEnd::Medium {
                    self.lose_medium_of(usize::from(*unit));
                }
                self.start(Actor::Unit(*unit));
            }
            Fault::KillUnit { and_manager, .. } => {
                self.units[0].start();
                if *and_manager {
                    self.manager.start();
                }
            }
            Fault::CutPower { .. }
            | Fault::CutPowerWhenTold { .. }
            | Fault::LostMedium { .. }
            | Fault::OlderMedium { .. } => self.units[0].start(),
            Fault::Revert { .. } => self.units.iter_mut().for_each(UnitHost::start),
            Fault::SteadyWriter { .. } => self.steady_writer.kill(),
            Fault::SlowDisk { .. } => self.networks.slow_flushes(Duration::ZERO),
            Fault::Kill { place, .. } => self.start(*place),
            Fault::Pause { place, .. } => {
                if let Some(process) = self.process(*place) {
                    machine::resume(process);
                }
            }
            Fault::Block { from, to, both, .. } => {
                self.networks.block(*from, *to, false);
                if *both {
                    self.networks.block(*to, *from, false);
                }
            }
            _ => {}
        }
    }

    /// Ends all faults.
    fn rest(&mut self) {
        machine::trace(|| "all faults have ended".to_owned());
        self.steady_writer.kill();
        self.networks.heal();
        self.networks.slow_flushes(Duration::ZERO);
        self.units.iter_mut().for_each(UnitHost::start);
        self.manager.start();
        for place in Actor::users().chain([Actor::Manager]) {
            self.start(place);
            if let Some(process) = self.process(place) {
                machine::resume(process);
            }
        }
    }

    /// Waits until all actors have been served again.
    fn await_life(&mut self, clients: &Clients, process: Process) {
        let rested = machine::now();
        let deadline = rested + LIVE_AGAIN;
        loop {
            self.rehome_if_needed(rested, clients);
            let mut waiting = clients.waiting();
            let commits = self.plain.commits_since.load(Ordering::SeqCst);
            if commits < COMMITS_AGAIN {
                waiting.push(format!(
                    "the plain region for a commit ({commits} since the faults ended)"
                ));
            }
            if waiting.is_empty() && machine::ended(process) {
                return;
            }
            if machine::now() > deadline {
                violation(
                    "nobody-is-served",
                    format!(
                        "{} s after the last fault these still wait: {}. {}",
                        LIVE_AGAIN.as_secs(),
                        waiting.join("; "),
                        self.pair.describe()
                    ),
                );
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Checks everything at the end, and returns the counters.
    fn judge(&mut self, clients: &Clients) -> BTreeMap<String, u64> {
        for place in Actor::users() {
            if matches!(place, Actor::Writer(_)) {
                self.kill(place);
            }
        }
        let session = connect(&self.networks, Actor::Clients);
        let found = session.backup(PLAIN).and_then(|mut backup| backup.read_all());
        match found {
            Ok(sets) => self.plain.ledger.final_state(&state_of(&sets)),
            Err(error) => {
                if !self.plain.ledger.is_excused() {
                    violation("region-lost", format!("in the end: {error:?}"));
                }
            }
        }
        if self.units.len() > 1 {
            copies::compare(&mut self.units, &self.plain.ledger, &session);
        }
        match session.regions() {
            Ok(regions) => self.plain.made.check(&regions),
            Err(error) => violation(
                "nobody-is-served",
                format!("the regions cannot be listed: {error}"),
            ),
        }
        history::check(&clients.history());
        let pair = session.describe("pair").map_or(0, |region| region.generation);
        let pinnings = self.units.iter().flat_map(|unit| &unit.pinning);
        let counters = [
            ("faults", self.faults),
            (
                "losses of power",
                self.units.iter().map(|unit| unit.power_cuts).sum(),
            ),
            ("media lost", self.fates.lost),
            ("older media", self.fates.older),
            ("pairs rehomed", self.fates.rehomed),
            ("requests answered", clients.answered.load(Ordering::SeqCst)),
            ("requests sent again", clients.resent.load(Ordering::SeqCst)),
            ("sets committed", self.plain.ledger.commits()),
            ("primaries of the pair", pair),
            ("owners", self.plain.ledger.owners()),
            (
                "takeovers by backups",
                self.plain.takeovers.load(Ordering::SeqCst),
            ),
            ("states compared", self.looks.load(Ordering::SeqCst)),
            ("writes landed", self.networks.judge.landings()),
            (
                "writes to pinned memory",
                pinnings.map(|it| it.writes.load(Ordering::SeqCst)).sum(),
            ),
        ];
        counters.map(|(name, count)| (name.to_owned(), count)).into()
    }
}

const _: () = assert!(MEMBERS > 1);
