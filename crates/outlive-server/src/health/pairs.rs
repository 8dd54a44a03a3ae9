//! Problems of pairs, and of programs under `outlive run`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use outlive::status::{
    Condition, CopyState, MemberKind, MemberState, MemberView, PairView, RegionView, Role, StandbyView,
    StatusView,
};

use super::kind::{DIRECTORY_FULL_PERCENT, PAIR_NEARLY_FULL_PERCENT, SILENT, exceeds};
use super::{Kind, Problem, clients, expiry, heaps, managers, mirrors, second_member, views};
use crate::text::{age_text, size};

/// A member's clock may differ from the manager's by less than this.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Whether a pair's clients are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A primary reports.
    Served,
    /// No primary reports, but the units still have the connection of one. It may serve, cut off
    /// from the manager only, or it may hang.
    Unknown,
    /// No member serves.
    Stopped,
}

impl Service {
    /// `region` is the pair's, if the status has it.
    pub fn of(pair: &PairView, region: Option<&RegionView>) -> Self {
        if primary(pair).is_some() {
            return Self::Served;
        }
        match region.and_then(|region| unheard_owner(pair, region).or_else(|| cut_off(pair, region))) {
            Some(_) => Self::Unknown,
            None => Self::Stopped,
        }
    }
}

/// An owner that is connected to a unit, and has not said itself that it does not serve.
fn unheard_owner<'a>(pair: &PairView, region: &'a RegionView) -> Option<&'a str> {
    let denies = |owner: &str| {
        use MemberState::{Holding, Starting, Stopped};
        views::members(pair).any(|it| it.address == owner && matches!(it.state, Starting | Holding | Stopped))
    };
    let owner = region.owner_alive.then_some(region.owner.as_str());
    let mut connected = owner.into_iter().chain([region.rival_owner.as_str()]);
    connected.find(|owner| region.purpose.is_service(owner) && !denies(owner))
}

/// A silent member that may have taken over with a mirror that the manager misses, too. It needs no
/// other unit if no other mirror is in sync. A backup of a later generation is another sign.
fn cut_off<'a>(pair: &'a PairView, region: &RegionView) -> Option<&'a str> {
    let mirrors = || region.members.iter().filter(|member| !member.witness);
    mirrors().find(|mirror| !mirror.reachable)?;
    let is_in_sight = mirrors().any(|it| it.reachable && it.state == Some(CopyState::InSync));
    let silent = in_state(pair, MemberState::Gone).filter(|it| it.has(Condition::Silent));
    let silent = silent.min_by_key(|member| member.silent)?;
    let is_followed = in_state(pair, MemberState::Backup).any(|it| it.generation > silent.generation);
    (!is_in_sight || is_followed).then_some(&silent.address)
}

pub(crate) fn problems(status: &StatusView) -> Vec<Problem> {
    let regions: HashMap<_, _> = status.regions.iter().map(|it| (&it.name, it)).collect();
    let (ports, mut standbys) = (open_ports(status), managers::fit_standbys(status));
    // No member's clock is to blame for a certificate that has ended by the manager's, too.
    standbys.retain(|it| !expiry::has_ended_at_standby(status, &it.manager.address));
    let of = |pair: &PairView| {
        let mut problems = of_pair(pair, regions.get(&pair.name).copied());
        if !heaps::is_job(pair) && problems.iter().all(|it| it.kind != Kind::NotReady) {
            problems.extend(
                shut_out(pair, &ports)
                    .or_else(|| wrong_clock(pair, &standbys))
                    .or_else(|| skewed_clock(pair)),
            );
        }
        problems
    };
    let mut problems: Vec<_> = status.pairs.iter().flat_map(of).collect();
    if managers::spans_machines(status) {
        let services = status.pairs.iter().filter(|pair| !heaps::is_job(pair));
        problems.extend(services.filter_map(|pair| one_machine(pair, regions.get(&pair.name)?)));
    }
    let is_partial = status.region_count > status.regions.len() as u64;
    let unlisted = status
        .pairs
        .iter()
        .filter(|pair| is_partial && !regions.contains_key(&pair.name));
    let unlisted: Vec<_> = unlisted.map(|pair| pair.name.as_str()).collect();
    if !unlisted.is_empty() {
        let text = format!(
            "{}: not in this status, so their pairs are unchecked",
            views::named(&unlisted)
        );
        let problem = Problem::new(Kind::Unknown, &unlisted, text);
        problems.push(problem.with_remedy("Ask for each by name", Some("outlive status NAME")));
    }
    problems
}

/// The pairs that are down on purpose, and what cannot be known here.
pub(super) fn notes(status: &StatusView) -> impl Iterator<Item = String> {
    let stopped = status.pairs.iter().filter(|pair| pair.is_stopped);
    let stopped = stopped.map(|pair| format!("pair {} was stopped by an operator", pair.name));
    let services = status.pairs.iter().filter(|pair| !heaps::is_job(pair));
    let alone = services.filter(|pair| {
        let region = status.regions.iter().find(|region| region.name == pair.name);
        primary(pair).is_some() && heaps::runs_alone(pair, region)
    });
    let alone = alone.map(|pair| format!("heap {} runs without a backup process", pair.name));
    stopped
        .chain(alone)
        .chain(status.pairs.iter().filter_map(clients::note))
        .chain(status.pairs.iter().flat_map(uncompared))
}

/// The backups whose state is not known to equal the primary's, although nothing shows a fault.
fn uncompared(pair: &PairView) -> impl Iterator<Item = String> {
    in_state(pair, MemberState::Backup).filter_map(|backup| {
        let text = if backup.has(Condition::NotCompared) {
            "its state is not compared with the primary's, so a difference that no reply shows would go unnoticed. That is usual during an upgrade, above 1 MiB, and with snapshots that are pickles or hold a time or a host's name unless the service has a `comparable_state`"
        } else if backup.has(Condition::OrderDiffers) {
            "its state has the primary's values in another order, which is not compared because sets have none. Sort the sets in its snapshots to rule out a fault"
        } else {
            return None;
        };
        Some(format!("pair {} on {}: {text}", pair.name, backup.address))
    })
}

/// The problems of one pair. `region` is the pair's, if the status has it.
pub fn of_pair(pair: &PairView, region: Option<&RegionView>) -> Vec<Problem> {
    let name = &pair.name;
    let problem = |kind, text| Problem::new(kind, &[name], text);
    let mut problems = Vec::new();
    let pause = pair.is_paused.then(|| {
        problem(
            Kind::Paused,
            format!("no backup of pair {name} takes over by itself"),
        )
    });
    if heaps::is_job(pair) || region.is_some_and(|region| heaps::is_retired(pair, region)) {
        return Vec::from_iter(pause);
    }
    match Service::of(pair, region) {
        Service::Stopped if pair.is_stopped => return problems,
        Service::Stopped => problems.push(holding(pair, region).unwrap_or_else(|| unserved(pair))),
        Service::Unknown => {
            let why = match region.and_then(|it| unheard_owner(pair, it)) {
                Some(owner) => format!("{owner} still owns its region, but does not report as primary"),
                None => "a silent member may have taken over with an unreachable mirror".to_owned(),
            };
            let text = format!("it is not known whether pair {name} is served: {why}");
            problems.push(problem(Kind::PrimaryUnheard, text));
        }
        Service::Served if heaps::runs_alone(pair, region) => {}
        Service::Served if in_state(pair, MemberState::Backup).next().is_none() => {
            problems.push(without_backup(pair));
        }
        Service::Served => {
            problems.extend(region.and_then(|it| unready(pair, it).or_else(|| stuck(pair, it))))
        }
    }
    if let Some(parted) = parted(pair).filter(|_| primary(pair).is_some()) {
        let problem = problem(Kind::MemberWarning, format!("pair {name}: {}", why_idle(parted)));
        problems.push(problem.with_remedy(
            "Choose whose requests to keep. That member loses its own when it ends",
            None,
        ));
    }
    problems.extend(clients::problems(pair));
    problems.extend(pause);
    let living = views::members(pair).filter(|member| member.state.lives());
    for member in living.filter(|member| !member.warning.is_empty()) {
        let text = format!("pair {name} on {}: {}", member.address, member.warning);
        problems.push(problem(Kind::MemberWarning, text));
    }
    problems.extend(lack_of_room(pair));
    problems
}

/// Names a member that would be the backup, if it has said why it is not.
fn without_backup(pair: &PairView) -> Problem {
    let name = &pair.name;
    let text = format!("pair {name} stops when its only member does");
    let has_failed = |member: &&MemberView| match member.state {
        MemberState::Starting | MemberState::Holding => !member.why.is_empty(),
        MemberState::Stopped => !has_left(member),
        _ => false,
    };
    // A failure explains nothing once another member has ended after it.
    let candidates = pair
        .others
        .iter()
        .filter(|member| has_failed(member) || !member.state.lives());
    match candidates.min_by_key(|member| member.silent).filter(has_failed) {
        None => {
            let problem = Problem::new(Kind::NoBackup, &[name], text);
            match second_member::remedy(pair) {
                Some((advice, command)) => problem.with_remedy(advice, Some(&command)),
                None => problem,
            }
        }
        Some(member) => {
            let problem = Problem::new(Kind::NoBackup, &[name], format!("{text}; {}", why_idle(member)));
            let advice = "If that stays, correct it there, or start a member elsewhere";
            problem.with_remedy(advice, None)
        }
    }
}

/// Whether a member has ended because it was asked to.
fn has_left(member: &MemberView) -> bool {
    member.has(Condition::Left)
}

/// Members that do not accept what the unit has. `outlive rehome` needs a state in memory, and
/// would write it over a region that was restored under the pair's name.
fn holding(pair: &PairView, region: Option<&RegionView>) -> Option<Problem> {
    let (name, why) = (&pair.name, &in_state(pair, MemberState::Holding).next()?.why);
    let text = format!("nobody serves the clients of pair {name}");
    let mut living = views::members(pair).filter(|member| member.state.lives());
    let Some(held) = living.find_map(|member| member.held) else {
        let advice = "To serve the region as it is now, as after a restore, restart each member once with --discard-state";
        return Some(
            Problem::new(Kind::NoPrimary, &[name], format!("{text}: {why}")).with_remedy(advice, None),
        );
    };
    if let Some(parted) = parted(pair) {
        let text = format!("{text}: {}", why_idle(parted));
        let advice = "End that member and start the others, unless its requests are to replace the region's";
        return Some(Problem::new(Kind::Holding, &[name], text).with_remedy(advice, None));
    }
    if region.is_some_and(|it| it.id != held.place.region && it.generation > 0) {
        let text = format!("{text}; its members' memory has another state than its region: {why}");
        let advice = "To keep the region's state, restart each member once with --discard-state. To overwrite it with theirs, leave them running and use the command `rehome`";
        return Some(Problem::new(Kind::Holding, &[name], text).with_remedy(advice, None));
    }
    let text = format!("{text}; its state is in its members' memory, so do not end them: {why}");
    Some(Problem::new(Kind::Holding, &[name], text))
}

/// A member with acknowledged requests that its region lacks, while the region has later ones.
fn parted(pair: &PairView) -> Option<&MemberView> {
    in_state(pair, MemberState::Holding).find(|member| member.has(Condition::Forked))
}

fn unserved(pair: &PairView) -> Problem {
    let name = &pair.name;
    let last = pair.others.iter().filter(|member| !member.state.lives());
    let last = last.max_by_key(|member| {
        (
            member.generation,
            member.role == Role::Primary,
            !has_left(member),
            std::cmp::Reverse(member.silent),
        )
    });
    let starting = in_state(pair, MemberState::Starting).find(|member| !member.why.is_empty());
    let why = starting.or(last).map(|last| format!(": {}", why_idle(last)));
    // A successor that has refused to serve says what to do, which the last primary cannot know.
    let refused = in_state(pair, MemberState::Stopped)
        .filter(|it| starting.is_none() && !has_left(it))
        .filter(|it| last.is_some_and(|last| it.id != last.id && it.silent < last.silent + SILENT))
        .min_by_key(|it| it.silent)
        .map(|it| format!("; {}", why_idle(it)));
    let text = format!(
        "nobody serves the clients of pair {name}{}{}",
        why.unwrap_or_default(),
        refused.unwrap_or_default()
    );
    let problem = Problem::new(Kind::NoPrimary, &[name], text);
    if !pair.others.is_empty() && views::members(pair).all(has_left) {
        return has_ended_in_order(problem);
    }
    problem
}

/// Gives the remedy for a pair whose members have all left on request, as in a reboot.
pub(super) fn has_ended_in_order(problem: Problem) -> Problem {
    let advice = "Start its members, or confirm that it is to stay down";
    problem.with_remedy(advice, Some("outlive stop NAME"))
}

/// Why a pair with a primary and a backup may still not survive the loss of a host.
fn unready(pair: &PairView, region: &RegionView) -> Option<Problem> {
    let (name, primary) = (&pair.name, primary(pair)?);
    if let Some(host) = only_host(pair) {
        // Without mirrors the site does not promise to survive that host.
        let text = format!("pair {name} stops when {host} does, because all its members run there");
        return (!region.members.is_empty()).then(|| Problem::new(Kind::OneHost, &[name], text));
    }
    let address = &primary.address;
    let why = if primary.silent >= SILENT {
        format!("its primary {address} has fallen silent")
    } else if !region.owner_alive || region.owner_awaited {
        format!("its primary {address} does not reach the units")
    } else if primary.generation < region.generation {
        format!("its primary {address} is being replaced")
    } else {
        // One backup without a doubt is enough, if it outlives the primary's host.
        let backups = in_state(pair, MemberState::Backup).filter(|backup| !backup.shares_host_with(primary));
        let doubts: Option<Vec<_>> = backups.map(|backup| doubt(backup, primary, region)).collect();
        doubts?.pop()?
    };
    Some(not_ready(name, &why))
}

fn not_ready(name: &str, why: &str) -> Problem {
    let text = format!("pair {name} may not survive the loss of a host: {why}");
    Problem::new(Kind::NotReady, &[name], text)
}

/// The addresses that are known to serve. Any other is a problem of its own.
fn open_ports(status: &StatusView) -> Vec<String> {
    let managers = managers::list(status).into_iter().filter(|it| it.why.is_none());
    let units = status.units.iter().filter(|unit| unit.away.is_empty());
    let units = units.map(|unit| unit.data_address.clone());
    managers.map(|it| it.address).chain(units).collect()
}

/// A member that cannot connect to one of the `ports`. Any standby may become the active manager.
fn shut_out(pair: &PairView, ports: &[String]) -> Option<Problem> {
    let members = in_state(pair, MemberState::Backup).chain(primary(pair));
    members
        .filter(|member| member.silent < SILENT)
        .find_map(|member| {
            let missed = ports.iter().filter(|port| member.missed.contains(port));
            let missed: Vec<_> = missed.map(String::as_str).collect();
            let (name, address, missed) = (&pair.name, &member.address, missed.join(" and "));
            (!missed.is_empty()).then(|| {
                let why = format!("its member {address} gets no new connection to {missed}");
                let advice = "If that stays, check firewalls and name resolution between them";
                not_ready(name, &why).with_remedy(advice, None)
            })
        })
}

/// A member that would refuse a standby's certificate. It tries its login only with the active
/// manager, whose certificate may be older.
fn wrong_clock(pair: &PairView, standbys: &[&StandbyView]) -> Option<Problem> {
    let members = in_state(pair, MemberState::Backup).chain(primary(pair));
    members.filter(|member| member.unix_ms > 0).find_map(|member| {
        let mut known = standbys.iter().filter(|it| !it.valid_unix_ms.is_empty());
        let refused = &known
            .find(|it| !it.valid_unix_ms.contains(&member.unix_ms))?
            .manager
            .address;
        let (name, address) = (&pair.name, &member.address);
        let time = outlive_identity::date(UNIX_EPOCH + Duration::from_millis(member.unix_ms));
        let why = format!("the clock of its member {address} says {time}, so it would not trust {refused}");
        Some(not_ready(name, &why).with_remedy("Check the clocks of both", None))
    })
}

/// A member that would serve with another time, and so expire keys and leases early or late.
fn skewed_clock(pair: &PairView) -> Option<Problem> {
    let mut members = in_state(pair, MemberState::Backup).chain(primary(pair));
    let member = members.find(|member| member.clock_skew >= CLOCK_SKEW)?;
    let (address, skew) = (&member.address, age_text(member.clock_skew));
    let why = format!("the clock of its member {address} differs from the manager's by {skew}");
    Some(not_ready(&pair.name, &why).with_remedy("Check the clocks of both", None))
}

/// Members in containers of one machine, which call from different addresses.
fn one_machine(pair: &PairView, region: &RegionView) -> Option<Problem> {
    let (name, primary) = (&pair.name, primary(pair)?);
    let mut backups = in_state(pair, MemberState::Backup).peekable();
    backups.peek()?;
    let is_shared = backups.all(|backup| backup.shares_kernel_with(primary));
    (is_shared && !region.members.is_empty() && only_host(pair).is_none()).then(|| {
        let text = format!(
            "pair {name} stops with one machine: its members have different addresses, but one kernel"
        );
        Problem::new(Kind::OneHost, &[name], text)
    })
}

/// A backup that reports, but neither reads nor applies. Without the primary's connection, the
/// unit is the likely cause, and a problem of its own.
fn stuck(pair: &PairView, region: &RegionView) -> Option<Problem> {
    let is_owned = region.owner_alive && !region.owner_awaited;
    let backup = in_state(pair, MemberState::Backup).find(|backup| is_owned && !backup.why.is_empty())?;
    let (name, address, why) = (&pair.name, &backup.address, &backup.why);
    let why = format!("its backup {address} is stuck: {why}");
    let advice = "If that stays, check its disk, and that large packets reach it from the units' data ports";
    Some(not_ready(name, &why).with_remedy(advice, None))
}

/// Why a backup may be unable to take over.
fn doubt(backup: &MemberView, primary: &MemberView, region: &RegionView) -> Option<String> {
    // A unit that the manager misses, too, is a problem of its own.
    let members = region.members.iter();
    let missed = members.filter(|member| member.reachable && backup.misses(&member.unit));
    let missed: Vec<_> = missed.map(|member| mirrors::host(&member.host)).collect();
    let why = if backup.silent >= SILENT {
        "has fallen silent".to_owned()
    } else if region.readers == 0 {
        "does not reach the units".to_owned()
    } else if !missed.is_empty() {
        format!("does not reach the unit on {}", missed.join(" and "))
    } else if backup.sequence == 0 && primary.state_bytes > 0 {
        "is still reading the state".to_owned()
    } else if backup.has_outdated_check(primary) {
        "has not checked yet whether it can run the primary's new program".to_owned()
    } else {
        return None;
    };
    Some(format!("its backup {} {why}", backup.address))
}

fn lack_of_room(pair: &PairView) -> Option<Problem> {
    let is_near = |it: &&MemberView| {
        !it.has(Condition::CanGrow) && exceeds(it.state_bytes, PAIR_NEARLY_FULL_PERCENT, it.max_state_bytes)
    };
    let full = pair.members.iter().find(|member| is_full(member));
    let member = full.or_else(|| pair.members.first().filter(is_near))?;
    let (kind, effect) = match (full, member.kind) {
        (None, _) => (Kind::PairNearlyFull, "will soon refuse to grow"),
        (Some(_), Some(MemberKind::Program)) => (Kind::DirectoryFull, "gets ENOSPC in its directory"),
        (Some(_), Some(MemberKind::Heap)) => (Kind::PairFull, "refuses allocations in its heap"),
        (Some(_), _) => (Kind::PairFull, "takes only what makes its state smaller"),
    };
    let (name, has, of) = (&pair.name, size(member.state_bytes), size(member.max_state_bytes));
    let text = format!("pair {name} {effect}: it has {has} of {of}");
    Some(Problem::new(kind, &[name], text))
}

/// The host of a pair's primary, if the pair has backups and they all run there, too.
pub(super) fn only_host(pair: &PairView) -> Option<&str> {
    let primary = primary(pair)?;
    let mut backups = in_state(pair, MemberState::Backup).peekable();
    backups.peek()?;
    let host = match views::host_of(primary) {
        host if host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) => "",
        host => host,
    };
    let is_shared = backups.all(|backup| backup.shares_host_with(primary));
    is_shared.then(|| mirrors::host(host))
}

/// Whether the member's state cannot grow any more.
pub fn is_full(member: &MemberView) -> bool {
    let percent = match member.kind {
        Some(MemberKind::Program) => DIRECTORY_FULL_PERCENT,
        _ => 100,
    };
    member.has(Condition::Full) || exceeds(member.state_bytes, percent, member.max_state_bytes)
}

/// Why a member neither serves nor follows.
pub fn why_idle(member: &MemberView) -> String {
    let (address, age) = (&member.address, age_text(member.silent));
    let what = match member.state {
        MemberState::Gone => format!("{address} has been gone for {age}"),
        MemberState::Stopped => format!("{address} stopped {age} ago"),
        MemberState::Holding if member.held.is_none() => format!("{address} serves nobody"),
        MemberState::Holding => format!("{address} keeps its state and serves nobody"),
        state => format!("{address} is {state}"),
    };
    match member.why.as_str() {
        "" => what,
        why => format!("{what}: {why}"),
    }
}

fn primary(pair: &PairView) -> Option<&MemberView> {
    in_state(pair, MemberState::Primary).next()
}

fn in_state(pair: &PairView, state: MemberState) -> impl Iterator<Item = &MemberView> {
    views::members(pair).filter(move |member| member.state == state)
}
