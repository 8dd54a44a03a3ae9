//! The managers of a site, and whether one is left after the loss of a host.
//!
//! A standby manager polls every unit, and says each time who it is and whether it could serve.
//! The units pass that on to the active manager, so one reachable unit is enough to know of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use outlive::{EtcdView, ManagerView, StandbyView, StatusView, UnitView};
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
        role,
        why: Some(why.to_owned()),
    });
    let absent: Vec<_> = absent.collect();
    managers.extend(absent);
    managers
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
    problems.extend(status.etcd.as_ref().and_then(etcd_problem));
    problems.extend(small_etcd(status, &managers));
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
            super::units::name(unit),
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
    is_unlisted && standby.silent < SILENT && standby.obstacle.contains("--manager")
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
        return Some((standby.obstacle.clone(), "Correct that on its host"));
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
        let advice = match standby.missed.contains("certificate") {
            true => "Check the clock and the trust folder on both hosts",
            false => "Let it reach the admin port and the data port of every unit",
        };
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

fn etcd_problem(etcd: &EtcdView) -> Option<Problem> {
    if !etcd.away.is_empty() {
        let text = format!(
            "no region can be created, and no other manager can take over ({})",
            etcd.away
        );
        return Some(Problem::new(Kind::EtcdUnreachable, &[], text));
    }
    let members = etcd.endpoints.len();
    if members > 0 && etcd.silent.len() == members {
        let text = format!("etcd takes no new connection at {}", etcd.silent.join(", "));
        let advice = "Check its certificates. Leave the manager running";
        return Some(Problem::new(Kind::EtcdNoSpare, &[], text).with_remedy(advice, None));
    }
    let answering = etcd
        .endpoints
        .iter()
        .filter(|member| !etcd.silent.contains(member));
    let hosts: Vec<_> = answering
        .map(|member| host_in(member))
        .filter(|host| !host.is_empty() && !is_trial(host))
        .collect();
    let on_each = hosts
        .iter()
        .map(|host| (hosts.iter().filter(|other| *other == host).count(), *host));
    let (lost, host) = on_each.max().unwrap_or((1, ""));
    let after_loss = members.saturating_sub(etcd.silent.len() + lost);
    (members >= REDUNDANT && after_loss <= members / 2).then(|| {
        let text = match lost {
            1 => format!(
                "one more loss stops etcd: no answer from {}",
                etcd.silent.join(", ")
            ),
            _ => format!("the loss of {host} stops etcd: {lost} of its members run there, so move one"),
        };
        let problem = Problem::new(Kind::EtcdNoSpare, &[], text);
        match etcd
            .silent
            .iter()
            .any(|member| member.ends_with("(not in --etcd)"))
        {
            true => problem.with_remedy("Restart each manager with all members in --etcd", None),
            false => problem,
        }
    })
}

/// An etcd that needs all its members, one of them on a host that the site promises to survive.
fn small_etcd(status: &StatusView, managers: &[Manager]) -> Option<Problem> {
    let members = &status.etcd.as_ref()?.endpoints;
    let mut hosts: BTreeSet<_> = managers.iter().map(|it| host_in(&it.address)).collect();
    if members.len() >= REDUNDANT || hosts.len() < 2 {
        return None;
    }
    hosts.extend(units_by_host(status).into_keys());
    let own = host_in(&managers.first()?.address);
    let places = members.iter().map(|it| host_in(it));
    let mut places = places.map(|host| if is_trial(host) { own } else { host });
    let host = places.find(|host| !is_trial(host) && hosts.contains(host))?;
    let text = format!(
        "no manager can be elected after the loss of {host}: --etcd leads to only {}",
        count(members.len() as u64, "member")
    );
    let advice = "Run etcd on three hosts, and name all members in --etcd";
    Some(Problem::new(Kind::EtcdNoSpare, &[host], text).with_remedy(advice, None))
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
mod tests {
    use outlive_proto::v1;

    use super::*;
    use crate::health::Health;

    fn process(host: &str) -> v1::ManagerProcess {
        v1::ManagerProcess {
            instance: host.bytes().map(u64::from).sum(),
            address: format!("{host}:1"),
            host_name: host.to_owned(),
        }
    }

    fn standby(host: &str) -> v1::StandbyManager {
        v1::StandbyManager {
            process: Some(process(host)),
            units: 3,
            reached_units: 3,
            ..Default::default()
        }
    }

    /// Units and configured managers on a, b and c. The manager on a is active.
    fn site(heard: &[v1::StandbyManager]) -> v1::StatusResponse {
        let unit = |host: &str| v1::UnitStatus {
            member: Some(v1::UnitMember {
                host: host.to_owned(),
                ..Default::default()
            }),
            standbys: Some(v1::StandbyManagers {
                heard: heard.to_vec(),
            }),
            ..Default::default()
        };
        v1::StatusResponse {
            units: ["a", "b", "c"].map(unit).into(),
            managers: Some(v1::ManagerGroup {
                active: Some(process("a")),
                listed: ["a:1", "b:1", "c:1"].map(str::to_owned).into(),
            }),
            ..Default::default()
        }
    }

    fn kinds(status: v1::StatusResponse) -> Vec<Kind> {
        let problems = Health::of(&status.into()).problems;
        problems.iter().map(|problem| problem.kind).collect()
    }

    #[test]
    fn one_standby_is_enough_and_the_lack_of_another_is_a_notice() {
        assert_eq!(kinds(site(&[standby("b"), standby("c")])), []);
        let one = site(&[standby("c")]);
        let roles: Vec<_> = list(&one.clone().into()).iter().map(|it| it.role).collect();
        assert_eq!(roles, [Role::Active, Role::Standby, Role::Missing]);
        assert!(Health::of(&one.clone().into()).is_ok());
        assert_eq!(kinds(one), [Kind::StandbyLost]);
        assert_eq!(kinds(site(&[])), [Kind::NoStandby]);
    }

    #[test]
    fn a_standby_counts_only_if_it_could_take_over_after_the_loss_of_the_active_host() {
        let flaws: [fn(&mut v1::StandbyManager); 7] = [
            |it| it.obstacle = "its certificate has expired".to_owned(),
            |it| it.silent_ms = 1_000,
            |it| it.reached_units = 2,
            // A replaced unit was taken out of its list, and the new one was not put in.
            |it| (it.reached_units, it.units) = (2, 2),
            |it| it.lacks_etcd = true,
            |it| it.process.as_mut().unwrap().address = "a:2".to_owned(),
            |it| it.process.as_mut().unwrap().instance = process("a").instance,
        ];
        for flaw in flaws {
            let mut standby = standby("b");
            flaw(&mut standby);
            assert_eq!(kinds(site(&[standby.clone()])), [Kind::NoStandby], "{standby:?}");
        }
    }

    #[test]
    fn a_member_must_reach_each_manager_and_unit_that_runs() {
        let is_named = |mut status: v1::StatusResponse, port: &str| {
            status.pairs.push(v1::PairStatus {
                members: vec![v1::MemberStatus {
                    state: v1::MemberState::Backup.into(),
                    missed: vec![port.to_owned()],
                    ..Default::default()
                }],
                ..Default::default()
            });
            let mut problems = Health::of(&status.into()).problems.into_iter();
            problems.any(|it| it.kind == Kind::NotReady && it.text.ends_with(port))
        };
        assert!(is_named(site(&[standby("b"), standby("c")]), "b:1"));
        assert!(!is_named(site(&[standby("c")]), "b:1"));
        let mut status = with_units("abc", 3);
        assert!(is_named(status.clone(), "b:2"));
        status.units[1].member.as_mut().unwrap().away = "refused".to_owned();
        assert!(!is_named(status, "b:2"));
    }

    #[test]
    fn a_members_clock_must_fit_the_certificate_of_each_standby() {
        let is_named = |unix_ms| {
            let mut new = standby("c");
            (new.valid_from_unix_ms, new.valid_until_unix_ms) = (1_000, 3_000);
            let mut status = site(&[standby("b"), new]);
            let state = v1::MemberState::Backup.into();
            let members = vec![v1::MemberStatus {
                state,
                unix_ms,
                ..Default::default()
            }];
            status.pairs.push(v1::PairStatus {
                members,
                ..Default::default()
            });
            let mut problems = Health::of(&status.into()).problems.into_iter();
            problems.any(|it| it.kind == Kind::NotReady && it.text.ends_with("would not trust c:1"))
        };
        assert_eq!(
            [0, 999, 2_000, u64::MAX].map(is_named),
            [false, true, false, true]
        );
    }

    #[test]
    fn a_standby_does_not_vouch_for_the_ports_of_its_own_host() {
        let judged = |missed: usize| {
            let mut unfit = standby("b");
            (unfit.reached_units, unfit.missed) = (2, "unit:2: its data port is closed".to_owned());
            let mut status = site(&[unfit, standby("c")]);
            status.units[missed].member.as_mut().unwrap().address = "unit:2".to_owned();
            kinds(status)
        };
        assert_eq!(judged(0), [Kind::StandbyLost]);
        assert_eq!(judged(2), [Kind::NoStandby, Kind::StandbyLost]);
    }

    #[test]
    fn an_active_manager_without_the_list_is_blamed_for_its_unprobed_standbys() {
        let mut unprobed = standby("b");
        unprobed.obstacle = "the active manager does not reach it at an address in --manager".to_owned();
        let mut status = site(&[unprobed]);
        status.managers.as_mut().unwrap().listed.clear();
        let problem = Health::of(&status.into()).problems.remove(0);
        assert_eq!(problem.kind, Kind::NoStandby);
        assert!(problem.text.ends_with("a:1 runs without --manager"));
    }

    /// A site with units on these hosts, of which the standbys reach so many.
    fn with_units(hosts: &str, reached_units: u32) -> v1::StatusResponse {
        let heard = ["b", "c"].map(|host| v1::StandbyManager {
            units: hosts.len().try_into().unwrap(),
            reached_units,
            ..standby(host)
        });
        let mut status = site(&heard);
        status.units.resize(hosts.len(), status.units[0].clone());
        for (unit, host) in status.units.iter_mut().zip(hosts.chars()) {
            unit.member.as_mut().unwrap().host = host.into();
            unit.data_address = format!("{host}:2");
        }
        status
    }

    #[test]
    fn the_remedy_for_an_unfit_standby_fits_the_cause() {
        let advice = |status: v1::StatusResponse| problems(&status.into())[0].remedies[0].advice;
        let mut unit_down = with_units("abc", 2);
        assert!(advice(unit_down.clone()).contains("data port"));
        unit_down.units[2].member.as_mut().unwrap().away = "refused".to_owned();
        assert_eq!(advice(unit_down), "Start the unreachable units");
        let mut crowded = with_units("aabc", 4);
        let mut beside = standby("a");
        beside.process.as_mut().unwrap().instance = 0;
        crowded.units[0].standbys.as_mut().unwrap().heard.push(beside);
        assert_eq!(advice(crowded), SPREAD_UNITS);
    }

    #[test]
    fn a_standby_must_reach_every_unit_and_no_host_may_have_half_of_them() {
        assert_eq!(kinds(with_units("abcde", 5)), []);
        assert_eq!(kinds(with_units("abcde", 4)), [Kind::NoStandby]);
        assert_eq!(kinds(with_units("abbcc", 5)), []);
        assert_eq!(kinds(with_units("abbc", 4)), [Kind::OneHost]);
    }

    #[test]
    fn a_standby_cannot_replace_a_host_with_a_unit_unless_three_have_one() {
        assert_eq!(kinds(with_units("ab", 2)), [Kind::NoStandby]);
        assert_eq!(kinds(with_units("b", 1)), [Kind::NoStandby]);
        assert_eq!(kinds(with_units("u", 1)), []);
    }

    #[test]
    fn standbys_that_do_not_know_their_listed_address_are_not_missed() {
        assert_eq!(kinds(site(&[standby("inner-b"), standby("inner-c")])), []);
    }

    #[test]
    fn units_of_an_earlier_build_leave_the_standbys_unknown() {
        let mut status = site(&[standby("b"), standby("c")]);
        (status.units[0].standbys, status.units[1].standbys) = (None, None);
        assert_eq!(kinds(status.clone()), []);
        status.units[2].standbys = None;
        assert_eq!(kinds(status), [Kind::Unknown]);
    }

    #[test]
    fn a_single_manager_is_a_note() {
        let mut status = site(&[]);
        status.managers.as_mut().unwrap().listed.clear();
        let health = Health::of(&status.into());
        assert!(health.problems.is_empty() && health.notes[0].starts_with("one manager"));
    }

    #[test]
    fn etcd_needs_a_member_to_spare() {
        let with = |members, silent| {
            let mut status = site(&[standby("b"), standby("c")]);
            status.etcd = Some(v1::EtcdStatus {
                endpoints: vec![String::new(); members],
                silent: vec![String::new(); silent],
                away: String::new(),
            });
            kinds(status)
        };
        assert_eq!([with(3, 0), with(5, 1), with(1, 0)], [[]; 3]);
        assert_eq!([with(3, 1), with(5, 2)], [[Kind::EtcdNoSpare]; 2]);
        let on = |endpoints: [&str; 3]| {
            let mut status = site(&[standby("b"), standby("c")]);
            status.etcd = Some(v1::EtcdStatus {
                endpoints: endpoints.map(str::to_owned).into(),
                ..Default::default()
            });
            kinds(status)
        };
        assert_eq!(on(["http://a:1", "http://b:1", "http://c:1"]), []);
        assert_eq!(
            on(["http://a:1", "http://a:2", "http://c:1"]),
            [Kind::EtcdNoSpare]
        );
    }

    #[test]
    fn a_single_etcd_must_not_share_a_host_with_the_site() {
        let at = |url: &str| {
            let mut status = site(&[standby("b"), standby("c")]);
            status.etcd = Some(v1::EtcdStatus {
                endpoints: vec![url.to_owned()],
                ..Default::default()
            });
            kinds(status)
        };
        assert_eq!(
            [at("http://b:1"), at("http://localhost:1")],
            [[Kind::EtcdNoSpare]; 2]
        );
        assert_eq!(at("http://elsewhere:1"), []);
    }
}
