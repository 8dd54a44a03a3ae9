//! The managers of a site, and whether one is left after the loss of a host.
//!
//! A standby manager polls every unit, and says each time who it is and whether it could serve.
//! The units pass that on to the active manager, so one reachable unit is enough to know of it.

mod etcd;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use outlive::status::{BuildView, ManagerView, StandbyView, StatusView, UnitView};
use serde::{Serialize, Serializer};

use super::kind::SILENT;
use super::units::SPREAD_UNITS;
use super::{Kind, Problem};
use crate::text::count;

/// Fewest units, or members of etcd, of which a majority outlives any one.
const REDUNDANT: usize = 3;

/// One manager, as `outlive status` lists it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Manager {
    /// Its control address.
    pub address: String,
    /// The name of its machine, if it has been heard from.
    pub host_name: Option<String>,
    /// What it does.
    pub role: Role,
    /// Why it is neither active nor a standby.
    pub why: Option<String>,
    /// Its build, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildView>,
}

/// What a manager does for its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Serves clients.
    Active,
    /// Would take over if the active manager's host were lost.
    Standby,
    /// Runs, but could not take over then.
    Unfit,
    /// Is configured, and no unit hears from it.
    Missing,
    /// Is configured, and no reachable unit can tell whether it runs.
    Unknown,
}

/// The active manager, then the standbys, then those that are only configured. Empty unless the
/// status is an administrator's.
pub fn list(status: &StatusView) -> Vec<Manager> {
    let Some(group) = &status.managers else {
        return Vec::new();
    };
    let running = |manager: &ManagerView, role, why| Manager {
        address: manager.address.clone(),
        host_name: Some(manager.host_name.clone()),
        build: build_of(status, manager, role).cloned(),
        role,
        why,
    };
    let mut managers = vec![running(&group.active, Role::Active, None)];
    for standby in standbys(status, &group.active) {
        let why = obstacle(status, &group.active, standby).map(|(why, _)| why);
        let role = if why.is_some() { Role::Unfit } else { Role::Standby };
        managers.push(running(&standby.manager, role, why));
    }

    let listed: BTreeSet<_> = group.listed.iter().collect();
    let heard: BTreeSet<_> = managers.iter().map(|manager| &manager.address).collect();
    // A manager behind a translated address does not find itself in the list, so numbers decide.
    if heard.len() >= listed.len() {
        return managers;
    }
    let (role, why) = if status.units.iter().any(|unit| unit.standbys.is_some()) {
        (Role::Missing, "no unit hears from it")
    } else {
        (Role::Unknown, "no reachable unit is new enough to tell")
    };
    let absent = listed.difference(&heard).map(|address| Manager {
        address: (*address).clone(),
        host_name: None,
        build: None,
        role,
        why: Some(why.to_owned()),
    });
    let absent: Vec<_> = absent.collect();
    managers.extend(absent);
    managers
}

fn build_of<'a>(status: &'a StatusView, manager: &ManagerView, role: Role) -> Option<&'a BuildView> {
    if role == Role::Active {
        return status.build.as_ref();
    }
    let reports = status
        .units
        .iter()
        .flat_map(|unit| unit.standbys.iter().flatten());
    reports
        .filter(|it| it.manager == *manager)
        .find_map(|it| it.build.as_ref())
}

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let managers = list(status);
    let has = |role| managers.iter().any(|manager| manager.role == role);
    let lacking = managers.iter().filter_map(|manager| {
        let (address, why) = (&manager.address, manager.why.as_ref()?);
        Some((address, format!("{address} is {}: {why}", manager.role)))
    });
    let mut problems: Vec<_> = if is_promised(status) && !has(Role::Standby) {
        let (kind, start) = match has(Role::Unknown) {
            true => (Kind::Unknown, "it is not known whether a manager could take over"),
            false => (Kind::NoStandby, "no manager could take over from the active one"),
        };
        let reasons: String = lacking.map(|(_, reason)| format!("; {reason}")).collect();
        let problem = Problem::new(kind, &[], format!("{start}{reasons}"));
        vec![advised(problem, status, None)]
    } else {
        let notice = |(address, reason): (&String, String)| {
            let problem = Problem::new(Kind::StandbyLost, &[address], format!("manager {reason}"));
            advised(problem, status, Some(address))
        };
        lacking.map(notice).collect()
    };
    if has(Role::Standby) {
        problems.extend(
            status
                .units
                .iter()
                .filter_map(|unit| closed_unit(status, &managers, unit)),
        );
    }
    problems.extend(too_few_hosts(status, &managers));
    problems.extend(status.etcd.as_ref().and_then(etcd::problem));
    problems.extend(etcd::too_small(status, &managers));
    problems
}

/// A unit that a standby misses, and that only standbys on its own host vouch for. Those pass no
/// firewall, and the active manager's connections may be older than the firewall's rules.
fn closed_unit(status: &StatusView, managers: &[Manager], unit: &UnitView) -> Option<Problem> {
    let is_beside = |address| [unit.host.as_str(), host_in(&unit.address)].contains(&host_in(address));
    let mut fit = managers.iter().filter(|manager| manager.role == Role::Standby);
    if !unit.away.is_empty() || !fit.all(|manager| is_beside(&manager.address)) {
        return None;
    }
    let heard = standbys(status, &status.managers.as_ref()?.active);
    heard.into_iter().find_map(|standby| {
        let why = standby.missed.strip_prefix(&unit.address)?.strip_prefix(": ")?;
        let text = format!(
            "no standby on another host is known to reach {}, so clients may not either; {} says: {why}",
            super::views::name(unit),
            standby.manager.address
        );
        let advice = "Let other hosts reach its admin port and its data port";
        Some(Problem::new(Kind::NoStandby, &[&unit.host], text).with_remedy(advice, None))
    })
}

/// Managers on several hosts promise that any of these may be lost. With units on fewer than three
/// hosts that is untrue of a manager's host with a unit: its regions have no mirror, and if it has
/// the first unit, no manager works without it.
fn too_few_hosts(status: &StatusView, managers: &[Manager]) -> Option<Problem> {
    let with_unit = units_by_host(status);
    let mut hosts: BTreeSet<_> = managers.iter().map(|it| host_in(&it.address)).collect();
    if hosts.len() < 2 || with_unit.len() >= REDUNDANT {
        return None;
    }
    hosts.retain(|host| with_unit.contains_key(host));
    let hosts: Vec<_> = hosts.into_iter().collect();
    (!hosts.is_empty()).then(|| {
        let text = format!(
            "the site has units on only {}, so no standby makes up for the loss of {}",
            count(with_unit.len() as u64, "host"),
            hosts.join(" or ")
        );
        Problem::new(Kind::NoStandby, &hosts, text).with_remedy("Add hosts until three have a unit", None)
    })
}

/// Gives the problem the remedy of an unfit standby: the one at `address`, or any.
fn advised(problem: Problem, status: &StatusView, address: Option<&String>) -> Problem {
    let found = status.managers.as_ref().and_then(|group| {
        let mut standbys = standbys(status, &group.active);
        standbys.retain(|it| address.is_none_or(|address| *address == it.manager.address));
        let obstacles = standbys
            .iter()
            .filter_map(|it| obstacle(status, &group.active, it));
        // Starting a further standby would not help if one on another host is unfit, too.
        obstacles.min_by_key(|(_, advice)| *advice == Kind::NoStandby.advice())
    });
    match found {
        Some((_, advice)) => problem.with_remedy(advice, None),
        None => problem,
    }
}

/// A note if a context file with this many addresses cannot name all managers.
pub fn context_note(status: &StatusView, named: usize) -> Option<String> {
    let listed: BTreeSet<_> = status.managers.as_ref()?.listed.iter().collect();
    (named < listed.len()).then(|| {
        format!(
            "this context file names only {named} of the {} managers, so nothing can start with it while another one is active: complete its other_managers",
            listed.len()
        )
    })
}

/// What a site does not promise about its managers.
pub(super) fn notes(status: &StatusView) -> Vec<String> {
    // A server without --site lists no manager.
    if let ([unit], Some([manager])) = (
        &status.units[..],
        status.managers.as_ref().map(|it| &it.listed[..]),
    ) && host_of(unit) == host_in(manager)
    {
        let note = "the site has only one host, and stops with it; a host that is meant for an existing site needs --join";
        return vec![note.to_owned()];
    }
    if units_by_host(status).len() < REDUNDANT {
        return Vec::new();
    }
    let has_standby = || list(status).iter().any(|manager| manager.role == Role::Standby);
    let managers = match status.managers {
        None => Some("the manager does not report its standbys, so they are not checked"),
        Some(_) if is_promised(status) || has_standby() => None,
        Some(_) => Some("one manager, so no region can be opened while its host is down"),
    };
    let etcd = status
        .etcd
        .as_ref()
        .filter(|etcd| etcd.endpoints.len() < REDUNDANT);
    let etcd = etcd.map(|_| "--etcd names fewer than three members, so etcd may stop with one host");
    managers.into_iter().chain(etcd).map(str::to_owned).collect()
}

/// Whether the site is known to have several machines. Otherwise containers or network namespaces
/// may play its hosts.
pub(super) fn spans_machines(status: &StatusView) -> bool {
    let heard = status
        .managers
        .iter()
        .flat_map(|group| standbys(status, &group.active));
    let kernels: BTreeSet<_> = heard.map(|it| &it.boot_id).filter(|id| !id.is_empty()).collect();
    kernels.len() > 1
}

/// Whether the site was configured to survive its active manager.
fn is_promised(status: &StatusView) -> bool {
    let listed = status.managers.iter().flat_map(|group| &group.listed);
    let mut heard = status
        .units
        .iter()
        .flat_map(|unit| unit.standbys.iter().flatten());
    listed.collect::<BTreeSet<_>>().len() > 1 || heard.any(|standby| has_list_alone(status, standby))
}

/// Whether a standby waits for probes that the active manager, without a list, does not send.
fn has_list_alone(status: &StatusView, standby: &StandbyView) -> bool {
    let is_unlisted = status.managers.as_ref().is_some_and(|it| it.listed.is_empty());
    is_unlisted && standby.silent < SILENT && standby.has_list && !standby.obstacle.is_empty()
}

/// The latest report of each standby that is not silent.
fn standbys<'a>(status: &'a StatusView, active: &ManagerView) -> Vec<&'a StandbyView> {
    let reports = status
        .units
        .iter()
        .flat_map(|unit| unit.standbys.iter().flatten());
    // The units also remember the active manager from its time as a standby.
    let reports = reports.filter(|it| it.silent < SILENT && it.manager.instance != active.instance);
    let mut reports: Vec<_> = reports.collect();
    reports.sort_by_key(|standby| (&standby.manager.address, standby.silent));
    reports.dedup_by_key(|standby| standby.manager.address.clone());
    reports
}

/// The standbys that may become the active manager.
pub(super) fn fit_standbys(status: &StatusView) -> Vec<&StandbyView> {
    let fit = status.managers.iter().flat_map(|group| {
        let heard = standbys(status, &group.active).into_iter();
        heard.filter(|it| obstacle(status, &group.active, it).is_none())
    });
    fit.collect()
}

/// Why a standby could not take over after the loss of the active manager's host, and the remedy.
fn obstacle(
    status: &StatusView,
    active: &ManagerView,
    standby: &StandbyView,
) -> Option<(String, &'static str)> {
    if let Some(build) = standby
        .build
        .as_ref()
        .filter(|it| it.format_level < status.format_level)
    {
        let why = format!(
            "it runs {}, and the site was written by a newer release",
            build.version
        );
        return Some((why, "Upgrade it"));
    }
    let host = host_in(&active.address);
    if host == host_in(&standby.manager.address) && !is_trial(host) {
        return Some((
            "it runs on the active manager's host".to_owned(),
            Kind::NoStandby.advice(),
        ));
    }
    if has_list_alone(status, standby) {
        let why = format!("the active manager {} runs without --manager", active.address);
        return Some((why, "Restart the active manager with the others' --manager list"));
    }
    if !standby.obstacle.is_empty() {
        return Some((standby.obstacle.clone(), "Correct that"));
    }
    if standby.lacks_etcd {
        return Some((
            "it does not reach etcd".to_owned(),
            "Check its --etcd, and its network",
        ));
    }
    let hosts = units_by_host(status);
    let (reached, known, working) = (standby.reached_units, standby.units, hosts.values().sum());
    // A majority is not enough: a region may need just the unit that it misses.
    if reached < known.min(working) {
        let mut why = format!("it reaches only {reached} of its {}", count(known, "unit"));
        if !standby.missed.is_empty() {
            why = format!("{why}, and not {}", standby.missed);
        }
        let advice = "Let it reach each unit's admin port and data port. For a refused certificate, check clocks and trust folders";
        return Some((why, advice));
    }
    // If no unit is known to share the active manager's host, any of them may.
    let lost = hosts.get(host).or_else(|| hosts.values().max());
    let lost = lost.filter(|_| hosts.len() >= REDUNDANT).copied().unwrap_or(0);
    let left = reached.saturating_sub(lost);
    let advice = match usize::try_from(known) {
        Ok(known) if known != status.units.len() => "Restart it with exactly the site's units in --unit",
        _ if working < known => "Start the unreachable units",
        _ => SPREAD_UNITS,
    };
    (left <= known / 2).then(|| {
        let known = count(known, "unit");
        (
            format!("the loss of a host would leave it {left} of its {known}, and it needs a majority"),
            advice,
        )
    })
}

/// The number of reachable units on each host that has a unit.
fn units_by_host(status: &StatusView) -> BTreeMap<&str, u32> {
    let mut hosts = BTreeMap::new();
    for unit in &status.units {
        *hosts.entry(host_of(unit)).or_default() += u32::from(unit.away.is_empty());
    }
    hosts
}

/// A status names no host for a manager's only unit.
fn host_of(unit: &UnitView) -> &str {
    match unit.host.as_str() {
        "" => host_in(&unit.data_address),
        host => host,
    }
}

/// Loopback addresses stand for hosts in trials on one machine.
pub(super) fn is_trial(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

pub(super) fn host_in(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Unfit => "unfit",
            Self::Missing => "missing",
            Self::Unknown => "unknown",
        })
    }
}

impl Serialize for Role {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests;
