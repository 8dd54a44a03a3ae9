//! One run of drills, as an operator who trusts the verdict would carry them out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use outlive::Session;
use outlive::status::StatusView;
use outlive_server::health::{Health, Kind};

use super::backup::{Moment, StoredBackup};
use super::heap::{HEAP, HeapProcesses, Ledger};
use super::{Disturbance, Drill, growth, moving};
use crate::machine;
use crate::world::actor::{Actor, UNITS};
use crate::world::client::Clients;
use crate::world::hosts::site::Site;
use crate::world::judge::violation;
use crate::world::pair::connect;
use crate::world::polling::{PATIENCE, await_that, ensure};
use crate::world::unit::Left;
use crate::world::{HostPlan, Victim, block_on_for, history};

const SITE: HostPlan = HostPlan {
    copies: 2,
    large: false,
    suspect_after_ms: None,
    events: Vec::new(),
};

struct Script {
    site: Site,
    heap: HeapProcesses,
    clients: Arc<Clients>,
    /// The operator's session.
    session: Session,
    /// A deliberate bug.
    is_always_ok: bool,
}

pub(super) fn play(seed: u64, drills: &[Drill], is_always_ok: bool) -> BTreeMap<String, u64> {
    let site = Site::start(seed, &SITE);
    let mut script = Script {
        heap: HeapProcesses::new(Arc::clone(&site.networks)),
        clients: Clients::across(Arc::clone(&site.networks), site.pair.handles(), 1),
        session: connect(&site.networks, Actor::Clients),
        site,
        is_always_ok,
    };
    script.await_ok();
    for host in 0..UNITS {
        script.site.pair.start(host);
        script.heap.boot(host);
    }
    let clients = Arc::clone(&script.clients);
    let clients = machine::start("clients", move || clients.live());
    script.await_pair();
    script.await_heap();
    let backup = StoredBackup::start(Arc::clone(&script.site.networks));
    script.await_backup();

    let outages: Vec<Moment> = drills.iter().map(|drill| script.drill(*drill)).collect();

    script.await_ok();
    script.clients.end();
    await_that("pair-stops", || {
        ensure(machine::ended(clients), || script.site.pair.describe())
    });
    history::check(&script.clients.history());
    backup.stop();
    script.heap.kill_all();
    // The media have room for only one heap.
    await_that("delete-fails", || {
        script
            .session
            .delete(HEAP)
            .map(drop)
            .map_err(|error| error.to_string())
    });
    if let Err(error) = backup.check(&script.session, &outages) {
        violation("restore-fails", error.to_string());
    }
    let counters = [
        ("hosts lost", outages.len() as u64),
        (
            "requests answered",
            script.clients.answered.load(Ordering::SeqCst),
        ),
        (
            "commits of the heap",
            script.heap.ledger(Ledger::last_acknowledged) as u64,
        ),
        ("owners of the heap", script.heap.ledger(|ledger| ledger.owners)),
    ];
    counters.map(|(name, count)| (name.to_owned(), count)).into()
}

impl Script {
    /// Returns a moment at which the heap had committed without the dead host.
    fn drill(&mut self, drill: Drill) -> Moment {
        machine::trace(|| format!("{drill:?}"));
        self.disturb(drill.after);
        self.await_ok();
        let host = drill.victim % UNITS;
        self.heap.cut_power(host);
        self.site.kill(host);
        self.await_pair();
        self.await_heap();
        let moment = Moment::now(&self.heap);
        self.await_alarm();
        self.await_backup();
        self.site.boot(host);
        self.heap.boot(host);
        moment
    }

    fn disturb(&mut self, disturbance: Disturbance) {
        match disturbance {
            Disturbance::Nothing => {}
            Disturbance::Switchover => {
                self.await_ok();
                let primary = self.site.pair.member(self.site.host_of(Victim::Primary));
                let outcome = primary.and_then(|primary| block_on_for(primary.switchover(), PATIENCE));
                if !matches!(outcome, Some(Ok(_))) {
                    violation("switchover-fails", format!("{outcome:?}"));
                }
            }
            Disturbance::BlankMedium(host) => {
                self.await_ok();
                let unit = usize::from(host % UNITS);
                self.site.units[unit].kill(None);
                self.await_alarm();
                self.site.units[unit].replace(&Left::default());
                self.site.units[unit].start();
            }
            Disturbance::Growth(absence) => {
                self.await_ok();
                if let Err(error) = growth::play(&mut self.site, &self.session, absence) {
                    violation("growth-fails", error.to_string());
                }
            }
            Disturbance::Move(interruption) => {
                self.await_ok();
                if let Err(error) = moving::play(&mut self.site, &self.session, interruption) {
                    violation("move-fails", error.to_string());
                }
            }
            Disturbance::PausedOwner => {
                let owner = self.heap.owner();
                machine::pause(owner);
                self.await_heap();
                machine::resume(owner);
            }
        }
    }

    fn await_ok(&self) {
        await_that("never-ok", || {
            let health = Health::of(&self.status()?);
            ensure(health.is_ok() || self.is_always_ok, || {
                format!("{:?}", health.problems)
            })
        });
    }

    fn await_alarm(&self) {
        await_that("no-alarm", || {
            let health = Health::of(&self.status()?);
            let names_unit = health.problems.iter().any(|it| it.kind == Kind::UnitUnreachable);
            ensure(names_unit && !health.is_ok(), || format!("{health:?}"))
        });
    }

    /// Waits for the answer to a request that is sent from now on.
    fn await_pair(&self) {
        let since = machine::now();
        await_that("pair-stops", || {
            ensure(self.clients.have_answer_since(since), || {
                self.site.pair.describe()
            })
        });
    }

    /// Waits for a commit that begins from now on.
    fn await_heap(&self) {
        let begun = self.heap.ledger(|ledger| ledger.begun);
        await_that("heap-stops", || {
            let last = self.heap.ledger(Ledger::last_acknowledged);
            ensure(last > begun, || format!("the last commit is {last}"))
        });
    }

    /// Waits until the status says that the backup can restore the present time.
    fn await_backup(&self) {
        let since = machine::now();
        await_that("backup-stops", || {
            let waited = machine::now() - since;
            let archives = self.status()?.archives;
            let is_current = archives.iter().any(|it| it.age.is_some_and(|age| age < waited));
            ensure(is_current, || format!("{archives:?}"))
        });
    }

    fn status(&self) -> Result<StatusView, String> {
        self.session.status().map_err(|error| error.to_string())
    }
}
