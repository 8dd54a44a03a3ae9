//! The life of one site, as its operator directs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use outlive::status::StatusView;
use outlive::{Error, OpenOptions, RegionSpec, Session};
use outlive_proto::v1::HostList;
use outlive_server::health::Health;

use super::host::{Machine, Stage, addresses_of};
use super::{Change, HOSTS, JoinPlan};
use crate::machine;
use crate::world::actor::Actor;
use crate::world::judge::violation;
use crate::world::networks::{Networks, number_of};
use crate::world::pair::connect;
use crate::world::polling::{await_that, ensure};

const REGION: &str = "orders";
const REGION_BYTES: u64 = 64 << 10;

struct Script {
    plan: JoinPlan,
    networks: Arc<Networks>,
    hosts: Vec<Machine>,
    /// The hosts that the site is meant to have.
    members: BTreeSet<u8>,
    session: Session,
    /// Each lower number is in an acknowledged update of the region.
    commits: u8,
    /// Deaths at which the hosts did not agree on a change yet.
    interruptions: u64,
}

pub(super) fn play(seed: u64, plan: JoinPlan) -> BTreeMap<String, u64> {
    let mut script = Script::found(seed, plan);
    script.join(1, Change::SecondJoins);
    script.join(2, Change::ThirdJoins);
    if !script.plan.is_short {
        script.replace_host_and_media();
    }
    [("changes interrupted".to_owned(), script.interruptions)].into()
}

impl Script {
    fn found(seed: u64, plan: JoinPlan) -> Self {
        let networks = Networks::of_hosts(seed, HOSTS, Arc::default());
        let mut hosts: Vec<_> = (0..HOSTS).map(|number| Machine::new(number, &networks)).collect();
        let alone = HostList {
            revision: 0,
            hosts: vec![addresses_of(0)],
        };
        hosts[0].enrol(Stage::Member, alone);
        hosts[0].boot();
        let session = connect(&networks, Actor::Clients);
        let spec = RegionSpec::checkpoint(REGION_BYTES);
        await_that("create-fails", || said(session.create(REGION, &spec)).map(drop));
        Self {
            plan,
            networks,
            hosts,
            members: [0].into(),
            session,
            commits: 0,
            interruptions: 0,
        }
    }

    fn replace_host_and_media(&mut self) {
        let (leaver, is_dead) = (self.plan.leaver % (HOSTS - 1), self.plan.is_dead);
        await_that("mirror-fails", || said(self.session.mirror(REGION, 2)).map(drop));
        self.await_ok();

        if is_dead {
            self.host(leaver).cut_power();
        }
        self.join(3, Change::FourthJoins);
        self.remove(leaver);
        self.lose_active_host();
        self.join(leaver, Change::Return);

        // A manager tries the first unit of the list first.
        self.restart_with_new_media(&[number_of(&self.list().hosts[0].unit)]);
        self.commit();
        // Only if all media are new, the same hosts begin again.
        self.restart_with_new_media(&Vec::from_iter(0..HOSTS));
        self.await_ok();
    }

    fn join(&mut self, number: u8, change: Change) {
        // As for a token, the site must have a manager.
        self.await_agreement();
        let list = self.list();
        self.host(number).enrol(Stage::Joining, list);
        self.boot(number);
        self.members.insert(number);
        self.disturb(change);
        self.await_agreement();
        self.commit();
    }

    /// Takes the steps of `outlive host rm`.
    fn remove(&mut self, number: u8) {
        let mut listed = self.list().hosts.into_iter();
        let id = listed
            .find(|it| number_of(&it.unit) == number)
            .expect("a member")
            .id;
        await_that("drain-fails", || said(self.session.drain_unit(&id)).map(drop));
        await_that("region-stays", || {
            let members = said(self.session.describe(REGION))?.members;
            ensure(members.iter().all(|it| it.unit != id), || format!("{members:?}"))
        });
        self.members.remove(&number);
        let session = self.session.clone();
        let removal = machine::start("removal", move || {
            await_that("removal-fails", || {
                said(session.give_up_unit(&id)).or_else(|why| {
                    // The answer to an earlier attempt may have been lost.
                    let units = said(session.status())?.units;
                    ensure(units.iter().all(|it| it.id != id), || why)
                })
            });
        });
        self.disturb(Change::Removal);
        machine::wait(removal);
        self.await_agreement();
        if !self.host(number).runs() {
            self.boot(number);
        }
        await_that("removed-host-stays", || {
            let record = self.hosts[usize::from(number)].record();
            ensure(record.stage == Stage::Removed, || format!("{record:?}"))
        });
        self.host(number).cut_power();
        self.commit();
    }

    fn lose_active_host(&mut self) {
        self.await_ok();
        self.await_agreement();
        let active = self.active()[0];
        self.host(active).cut_power();
        self.commit();
        self.boot(active);
    }

    fn restart_with_new_media(&mut self, numbers: &[u8]) {
        self.await_ok();
        self.hosts.iter_mut().for_each(Machine::cut_power);
        numbers
            .iter()
            .for_each(|number| self.host(*number).replace_medium());
        (0..HOSTS).for_each(|number| self.boot(number));
    }

    fn disturb(&mut self, change: Change) {
        machine::trace(|| format!("{change:?}"));
        for death in self.plan.deaths.clone() {
            let victim = death.victim % HOSTS;
            if death.during == change && self.host(victim).runs() {
                sleep(Duration::from_micros(death.after_us));
                self.interruptions += u64::from(self.check_records().is_err());
                self.host(victim).cut_power();
                sleep(Duration::from_millis(death.down_ms));
                self.boot(victim);
            }
        }
    }

    fn boot(&mut self, number: u8) {
        self.host(number).boot();
        // The boot has also opened its ways to the hosts that are still off.
        for other in (0..HOSTS).filter(|other| !self.hosts[usize::from(*other)].runs()) {
            self.networks.cut_off(other, false, false);
        }
    }

    /// Checks that the region has every commit so far, and adds one.
    fn commit(&mut self) {
        let attempt = || {
            let primary = self.session.primary(REGION, &OpenOptions::default())?;
            let updates = primary.read_all()?.updates;
            if let Some(lost) =
                (0..self.commits).find(|number| updates.iter().all(|it| it.bytes != [*number]))
            {
                violation("commit-lost", format!("the region lacks commit {lost}"));
            }
            primary.append([self.commits])?.wait()?;
            primary.close()
        };
        await_that("commit-fails", || match attempt() {
            Err(error @ Error::NoSuchRegion { .. }) => violation("region-lost", error.to_string()),
            outcome => said(outcome),
        });
        self.commits += 1;
    }

    fn await_agreement(&self) {
        await_that("hosts-disagree", || {
            self.check_records()?;
            self.status()?;
            let active = self.active();
            let is_one = matches!(active[..], [one] if self.members.contains(&one));
            ensure(is_one, || format!("the managers of {active:?} are active"))
        });
    }

    fn await_ok(&self) {
        await_that("never-ok", || {
            let health = Health::of(&self.status()?);
            ensure(health.is_ok(), || format!("{:?}", health.problems))
        });
    }

    /// The status, if it has exactly the members' units.
    fn status(&self) -> Result<StatusView, String> {
        let status = said(self.session.status())?;
        let units: BTreeSet<_> = match &status.units[..] {
            [only] => [number_of(&only.data_address)].into(),
            units => units.iter().map(|it| number_of(&it.address)).collect(),
        };
        ensure(units == self.members, || {
            format!("the manager has the units {units:?}")
        })?;
        Ok(status)
    }

    fn check_records(&self) -> Result<(), String> {
        self.running().map(Machine::record).try_for_each(|record| {
            let listed: BTreeSet<_> = record.list.hosts.iter().map(|it| number_of(&it.unit)).collect();
            ensure(record.stage == Stage::Member && listed == self.members, || {
                format!("{record:?}")
            })
        })
    }

    fn list(&self) -> HostList {
        self.running().next().expect("a member runs").record().list
    }

    fn running(&self) -> impl Iterator<Item = &Machine> {
        let members = self
            .members
            .iter()
            .map(|number| &self.hosts[usize::from(*number)]);
        members.filter(|host| host.runs())
    }

    fn active(&self) -> Vec<u8> {
        (0..HOSTS)
            .filter(|host| self.networks.listens(Actor::ManagerOn(*host)))
            .collect()
    }

    fn host(&mut self, number: u8) -> &mut Machine {
        &mut self.hosts[usize::from(number)]
    }
}

fn said<T>(outcome: Result<T, Error>) -> Result<T, String> {
    outcome.map_err(|error| error.to_string())
}
