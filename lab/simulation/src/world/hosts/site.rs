//! Three hosts with their processes, and what can be done to one of them.

use std::sync::Arc;
use std::time::Duration;

use outlive::Session;
use outlive::status::{CopyState, RegionMember, RegionView};
use outlive_media::Persistence;
use outlive_pair::Role;

use super::{HostPlan, Victim};
use crate::machine;
use crate::world::actor::{Actor, UNITS};
use crate::world::block_on_for;
use crate::world::breaker::Breaker;
use crate::world::judge::Judge;
use crate::world::manager::ManagerHost;
use crate::world::networks::{Networks, number_of};
use crate::world::pair::{PAIR, Pair};
use crate::world::plan::survival;
use crate::world::unit::UnitHost;

/// How long a host that is shut down waits for its member, and then for its unit.
const LEAVES_WITHIN: Duration = Duration::from_secs(10);
/// What makes a state large. A takeover verifies a snapshot of a mebibyte itself.
pub(in crate::world) const BALLAST_BYTES: u64 = 1280 << 10;

pub(in crate::world) struct Site {
    pub(in crate::world) networks: Arc<Networks>,
    pub(in crate::world) units: Vec<UnitHost>,
    pub(in crate::world) managers: Vec<ManagerHost>,
    pub(in crate::world) pair: Pair,
}

impl Site {
    /// Starts the units and the managers.
    pub(in crate::world) fn start(seed: u64, plan: &HostPlan) -> Self {
        Self::start_on(Networks::of_hosts(seed, UNITS, Arc::new(Judge::default())), plan)
    }

    pub(in crate::world) fn start_on(networks: Arc<Networks>, plan: &HostPlan) -> Self {
        Self::start_with(networks, plan, Persistence::AfterFlush)
    }

    pub(in crate::world) fn start_with(
        networks: Arc<Networks>,
        plan: &HostPlan,
        persistence: Persistence,
    ) -> Self {
        let breaker = Arc::new(Breaker::default());
        let unit = |host| UnitHost::new(host, Arc::clone(&networks), Arc::clone(&breaker), persistence);
        let manager = |host| ManagerHost::on(host, Arc::clone(&networks));
        let mut site = Self {
            units: (0..UNITS).map(unit).collect(),
            managers: (0..UNITS).map(manager).collect(),
            pair: Pair::with_defaults(
                Arc::clone(&networks),
                plan.copies,
                if plan.large { BALLAST_BYTES } else { 0 },
            ),
            networks,
        };
        if let Some(ms) = plan.suspect_after_ms {
            *site.pair.suspect_after() = Duration::from_millis(ms);
        }
        site.units.iter_mut().for_each(UnitHost::start);
        site.managers.iter_mut().for_each(ManagerHost::start);
        site
    }

    /// The number of the host that `victim` means now.
    pub(in crate::world) fn host_of(&self, victim: Victim) -> u8 {
        let found = match victim {
            Victim::Primary => self.primary(),
            Victim::Manager => (0..UNITS).find(|host| self.networks.listens(Actor::ManagerOn(*host))),
            Victim::Host(host) => Some(host % UNITS),
        };
        found.unwrap_or(0)
    }

    /// The host of the newest primary.
    pub(in crate::world) fn primary(&self) -> Option<u8> {
        let views = (0..UNITS).filter_map(|host| Some((host, self.pair.member(host)?.role())));
        let primaries = views.filter(|(_, view)| view.role == Role::Primary);
        primaries
            .max_by_key(|(_, view)| view.generation)
            .map(|(host, _)| host)
    }

    /// The hosts with a mirror of the region.
    pub(in crate::world) fn mirrors(region: &RegionView) -> Vec<u8> {
        let mirrors = region.members.iter().filter(|member| !member.witness);
        mirrors.map(|member| number_of(&member.host)).collect()
    }

    /// The pair's region if an operator may take a host down, else what is missing.
    pub(in crate::world) fn whole(&self, session: &Session) -> Result<RegionView, String> {
        let has = |role| {
            let members = (0..UNITS).filter_map(|host| self.pair.member(host));
            members.filter(|member| member.role().role == role).count()
        };
        if (has(Role::Primary), has(Role::Backup)) != (1, 2) {
            return Err(self.pair.describe());
        }
        Self::in_sync(session.describe(PAIR).map_err(|error| error.to_string())?)
    }

    /// The region if all its members are reachable and in sync, else their states.
    pub(in crate::world) fn in_sync(region: RegionView) -> Result<RegionView, String> {
        let is_whole = |member: &RegionMember| member.reachable && member.state == Some(CopyState::InSync);
        if region.members.len() == 3 && region.members.iter().all(is_whole) {
            return Ok(region);
        }
        Err(format!("{:?}", region.members))
    }

    /// Holds back what a host receives, what it sends, or neither.
    pub(in crate::world) fn cut_off(&self, host: u8, receives: bool, sends: bool) {
        self.networks.cut_off(host, receives, sends);
    }

    /// The host loses power. Its connections stay open.
    pub(in crate::world) fn kill(&mut self, host: u8) {
        machine::trace(|| format!("host {host} dies"));
        self.cut_off(host, false, false);
        self.networks.fall_silent(host);
        self.pair.kill(host);
        self.managers[usize::from(host)].kill();
        self.units[usize::from(host)].kill(Some(survival(machine::random())));
    }

    /// The member hands over, the other processes end, and then the host is silent.
    pub(in crate::world) fn shut_down(&mut self, host: u8) {
        machine::trace(|| format!("host {host} is shut down"));
        if let Some(member) = self.pair.member(host) {
            block_on_for(member.leave(), LEAVES_WITHIN);
        }
        self.pair.kill(host);
        self.managers[usize::from(host)].kill();
        self.units[usize::from(host)].ask_to_leave();
        let deadline = machine::now() + LEAVES_WITHIN;
        while self.networks.listens(Actor::Unit(host)) && machine::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.units[usize::from(host)].kill(None);
        self.cut_off(host, false, false);
    }

    /// The host is back. It resets the connections that the others still hold.
    pub(in crate::world) fn boot(&mut self, host: u8) {
        machine::trace(|| format!("host {host} boots"));
        self.networks.reset(host);
        self.cut_off(host, true, true);
        self.units[usize::from(host)].start();
        self.managers[usize::from(host)].start();
        self.pair.start(host);
    }
}
