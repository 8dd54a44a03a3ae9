//! Power cuts at every event of a change of copies.
//!
//! A region gets a second mirror, loses one, resyncs it, moves one to another unit, and gets a new
//! owner, while writers use it. In each run the power fails after one event of one medium: for that
//! unit alone, while the others continue, or for the whole site. Then the power comes back, and
//! the changes must still be completed. The rules are those of the [whole system](super); in the
//! end each copy must have everything.
//!
//! A script always makes the same events, up to the cut. So the seeds of a round cover all of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive::status::{CopyState, RegionMember};
use outlive::{Error, Level, RegionSpec, Session};
use outlive_media::simulated::Random;
use outlive_media::{Authority, Persistence};
use serde::{Deserialize, Serialize};

use super::actor::Actor;
use super::breaker::{Breaker, Off, Reach};
use super::judge::{Judge, violation};
use super::manager::ManagerHost;
use super::networks::{Networks, number_of};
use super::pair::connect;
use super::plan::survival;
use super::unit::UnitHost;
use super::writer::{Manner, PLAIN, Plain, REGION_BYTES, WriterHost};
use super::{LIMIT, bugs, copies};
use crate::campaign::{Bug, Report, Subject};
use crate::machine;

/// One more than a region needs, so that a copy can move.
const UNITS: u8 = 4;
/// Large, so that there are fewer events. A cut leaves any part of the last one.
const PIECE_BYTES: u64 = 16 << 10;
/// More than the events of a script. Each round has this many seeds.
const ROUND: u64 = 2048;
/// Odd, so that a round's seeds are all its events, and its first seeds are spread over them.
const STRIDE: u64 = 795;
/// Longest time without power. A mirror that is down for longer than half a second has missed
/// writes for certain.
const LONGEST_DOWN_US: u64 = 700_000;
/// Time for one change, with a loss of power in it.
const CHANGED_WITHIN: Duration = Duration::from_secs(45);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Commits of a new owner that show that it serves.
const COMMITS: u64 = 3;

/// Runs whose seeds are the events after which the power fails.
#[derive(Clone, Copy, Debug)]
pub struct CopyChanges;

/// When the power fails, and for whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerCut {
    /// After this event of all media, counted from 0.
    pub event: u64,
    /// For all units, the manager and the writers. Otherwise only for the unit that had the event.
    pub site: bool,
    /// Selects which of the bytes that were not persistent survive.
    pub survival: u64,
    /// How long there is no power, in microseconds.
    pub down_us: u64,
}

impl Subject for CopyChanges {
    type Plan = Option<PowerCut>;

    fn command(&self) -> &'static str {
        "cargo xtask simulate --copies"
    }

    fn draw(&self, seed: u64) -> Self::Plan {
        let mut chance = Random::new(seed);
        Some(PowerCut {
            event: seed.wrapping_mul(STRIDE) % ROUND,
            site: chance.below(2) == 0,
            survival: chance.next_u64(),
            down_us: 1 + chance.below(LONGEST_DOWN_US),
        })
    }

    fn events(&self, plan: &Self::Plan) -> usize {
        usize::from(plan.is_some())
    }

    fn keep(&self, plan: &Self::Plan, kept: &[bool]) -> Self::Plan {
        plan.clone().filter(|_| kept == [true])
    }

    fn bugs(&self) -> &'static [Bug] {
        bugs::OF_COPY_CHANGES
    }

    fn run(&self, seed: u64, plan: &Self::Plan, bug: Option<&str>) -> Report {
        if let Some(bug) = bug {
            bugs::make(bug);
        }
        let round = seed / ROUND;
        let cut = plan.clone();
        let options = machine::Options::new(round).limit(LIMIT);
        Report::of(machine::run(options, move || play(round, cut)))
    }
}

/// Everything that can lose power.
struct Hosts {
    units: Vec<UnitHost>,
    manager: ManagerHost,
    writers: [WriterHost; 2],
    /// The writer that should run.
    serving: usize,
}

fn lock(hosts: &Mutex<Hosts>) -> MutexGuard<'_, Hosts> {
    hosts.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Hosts {
    /// Every actor that `off` reaches loses power, and starts again when it is back.
    fn lose_power(hosts: &Mutex<Self>, breaker: &Breaker, off: Off, cut: &PowerCut) {
        let mut running = lock(hosts);
        for (number, unit) in (0..).zip(&mut running.units) {
            if off.reaches(number) {
                unit.kill(Some(survival(cut.survival.wrapping_add(number.into()))));
            }
        }
        if off == Off::Site {
            running.manager.kill();
            running.writers.iter_mut().for_each(WriterHost::kill);
        }
        drop(running);
        std::thread::sleep(Duration::from_micros(cut.down_us));
        breaker.close();
        machine::trace(|| "the power is back".to_owned());
        lock(hosts).start();
    }

    fn start(&mut self) {
        self.units.iter_mut().for_each(UnitHost::start);
        self.manager.start();
        self.writers[self.serving].start();
    }
}

fn play(round: u64, cut: Option<PowerCut>) -> BTreeMap<String, u64> {
    let judge = Arc::new(Judge::default());
    let networks = Networks::new(round, UNITS, PIECE_BYTES, judge);
    let breaker = Arc::new(Breaker::default());
    let plain = Plain::new(Level::Persistent);
    let persistence = if round.is_multiple_of(2) {
        Persistence::AfterFlush
    } else {
        Persistence::AfterWriteBack(Authority::Platform)
    };
    let unit = |number| UnitHost::new(number, Arc::clone(&networks), Arc::clone(&breaker), persistence);
    let writer = |number| WriterHost::new(number, Manner::Steady, Arc::clone(&networks), Arc::clone(&plain));
    let hosts = Arc::new(Mutex::new(Hosts {
        units: (0..UNITS).map(unit).collect(),
        manager: ManagerHost::new(Arc::clone(&networks)),
        writers: [0, 1].map(writer),
        serving: 0,
    }));
    lock(&hosts).start();
    let script = Script {
        session: connect(&networks, Actor::Clients),
        hosts: Arc::clone(&hosts),
        plain: Arc::clone(&plain),
    };
    script.begin();

    breaker.count(cut.as_ref().map(|cut| {
        let reach = if cut.site { Reach::Site } else { Reach::Unit };
        (cut.event, reach)
    }));
    let host = {
        let (breaker, hosts) = (Arc::clone(&breaker), Arc::clone(&hosts));
        move || {
            let off = breaker.await_trip();
            machine::trace(|| format!("no power: {off:?}"));
            Hosts::lose_power(&hosts, &breaker, off, &cut.expect("the breaker has one"));
        }
    };
    let host = machine::start("power", host);
    script.change();
    let events = breaker.stop();
    if breaker.has_tripped() {
        // All units must run before they are compared.
        machine::wait(host);
    }
    if events > ROUND {
        violation(
            "too-many-events",
            format!("{events}, and a round has {ROUND} seeds"),
        );
    }
    script.compare();
    let cuts: u64 = lock(&hosts).units.iter().map(|unit| unit.power_cuts).sum();
    let counters = [
        ("events", events),
        ("losses of power", cuts),
        ("sets committed", plain.ledger.commits()),
        ("owners", plain.ledger.owners()),
    ];
    counters.map(|(name, count)| (name.to_owned(), count)).into()
}

/// The changes, as an operator makes them. Each is tried again until it is completed.
struct Script {
    session: Session,
    hosts: Arc<Mutex<Hosts>>,
    plain: Arc<Plain>,
}

impl Script {
    /// A region with one copy, and its first owner.
    fn begin(&self) {
        let spec = RegionSpec::checkpoint(REGION_BYTES).copies(1);
        self.until("the region is created", || {
            match self.session.create(PLAIN, &spec) {
                Ok(_) | Err(Error::RegionExists { .. }) => Ok(true),
                Err(error) => Err(error),
            }
        });
        self.until_served_by(0);
    }

    fn change(&self) {
        self.until("the region has a second copy", || {
            self.session.mirror(PLAIN, 2)?;
            Ok(true)
        });
        self.until_whole(|_| true);

        let [lost, left] = self.mirrors();
        let lost = usize::from(self.number(&lost));
        lock(&self.hosts).units[lost].kill(None);
        self.until_served_by(0);
        lock(&self.hosts).units[lost].start();
        self.until_whole(|_| true);

        self.until("the unit is drained", || {
            self.session.drain_unit(&left).map(|_| true)
        });
        self.until_whole(|member| member.unit != left);

        self.until_served_by(1);
        self.until_whole(|_| true);
    }

    /// The units with copies.
    fn mirrors(&self) -> [Vec<u8>; 2] {
        let mut found = Vec::new();
        self.until("the region has two copies", || {
            let members = self.session.describe(PLAIN)?.members.into_iter();
            found = members
                .filter(|member| !member.witness)
                .map(|member| member.unit)
                .collect();
            Ok(found.len() == 2)
        });
        found.try_into().expect("two")
    }

    fn number(&self, id: &[u8]) -> u8 {
        let mut number = None;
        self.until("the manager names the unit", || {
            let units = self.session.status()?.units;
            number = units
                .iter()
                .find(|unit| unit.id == id)
                .map(|unit| number_of(&unit.address));
            Ok(number.is_some())
        });
        number.expect("just found")
    }

    /// Waits until all members are in sync and as wanted.
    fn until_whole(&self, is_wanted: impl Fn(&RegionMember) -> bool) {
        self.until("all members are in sync", || {
            let members = self.session.describe(PLAIN)?.members;
            let is_whole =
                |member: &RegionMember| member.reachable && member.state == Some(CopyState::InSync);
            Ok(members.len() == 3 && members.iter().all(|member| is_whole(member) && is_wanted(member)))
        });
    }

    /// Has this writer run, and no other, and waits for its commits.
    fn until_served_by(&self, writer: usize) {
        {
            let mut hosts = lock(&self.hosts);
            hosts.writers[1 - writer].kill();
            hosts.serving = writer;
            hosts.writers[writer].start();
        }
        let before = self.plain.ledger.commits();
        self.until("the region is served", || {
            Ok(self.plain.ledger.commits() >= before + COMMITS)
        });
    }

    fn until(&self, what: &str, mut is_done: impl FnMut() -> Result<bool, Error>) {
        let deadline = machine::now() + CHANGED_WITHIN;
        machine::trace(|| format!("until {what}"));
        loop {
            match is_done() {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => machine::trace(|| format!("not yet: {error}")),
            }
            if machine::now() > deadline {
                let region = self.session.describe(PLAIN);
                violation("change-not-completed", format!("still not: {what}; {region:?}"));
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    fn compare(&self) {
        let mut hosts = lock(&self.hosts);
        hosts.writers.iter_mut().for_each(WriterHost::kill);
        copies::compare(&mut hosts.units, &self.plain.ledger, &self.session);
    }
}
