//! Compares what regions declare with the owners and members that the manager hears of.
//!
//! A manager keeps reports in memory only. After a restart, a region's purpose says what is missed.

use std::collections::HashSet;

use outlive::layers::{Content, Duty};
use outlive::status::{RegionView, StatusView};
use outlive::writing::RegionKind;

use super::kind::MEMBERS_FIND_MANAGER;
use super::views::named;
use super::{Kind, Problem, heaps, pairs};

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let reported: HashSet<_> = status
        .pairs
        .iter()
        .filter(|pair| !heaps::is_job(pair))
        .map(|pair| &pair.name)
        .collect();
    let regions = status.regions.iter();
    let is_copy = |region: &RegionView| {
        region
            .lost_owner()
            .is_some_and(|it| region.purpose.duty_of(it) == Duty::Copy)
    };
    let regions = regions.filter(|region| is_copy(region) || !reported.contains(&region.name));
    // The first manager of a site has seen every member start.
    let is_early = is_manager_new(status) && status.manager_generation != 1;
    let (mut problems, mut awaited, mut unheard) = (Vec::new(), Vec::new(), Vec::new());
    for region in regions {
        let is_mirrored = !region.members.is_empty();
        let has_members = region.purpose.members > 0;
        let is_service = has_members || region.purpose.is_service(&region.owner);
        let may_have_pair = is_service || is_mirrored && !region.owner.is_empty();
        if is_early && may_have_pair || region.owner_awaited && is_service {
            awaited.push(region.name.as_str());
        } else if region.owner_unheard || has_members && region.owner_alive {
            unheard.push(region.name.as_str());
        } else {
            problems.extend(abandoned(region));
        }
    }
    let of = |kind, names: &[&str], text| {
        (!names.is_empty()).then(|| Problem::new(kind, names, format!("{}: {text}", named(names))))
    };
    problems.extend(of(
        Kind::Unknown,
        &awaited,
        "it is not known yet whether the owner is back, and has a backup",
    ));
    let silent = of(
        Kind::PrimaryUnheard,
        &unheard,
        "the owner does not report to this manager, so it is not known whether it has a backup",
    );
    let advice = "Check the process, its log, its context file, and its network to the manager";
    problems.extend(silent.map(|it| it.with_remedy(advice, None)));
    problems
}

/// Services with mirrors, but without a pair.
pub(super) fn note(status: &StatusView) -> Option<String> {
    let reported: HashSet<_> = status.pairs.iter().map(|pair| &pair.name).collect();
    let is_served = |it: &&RegionView| {
        it.owner_alive && it.purpose.members == 0 && it.purpose.duty_of(&it.owner) == Duty::Service
    };
    let served = status.regions.iter().filter(is_served);
    let alone =
        served.filter(|it| !it.members.is_empty() && !it.owner_unheard && !reported.contains(&it.name));
    let names: Vec<_> = alone.map(|it| it.name.as_str()).collect();
    (!names.is_empty() && !is_manager_new(status)).then(|| {
        let names = named(&names);
        format!("{names}: no member of a pair reports, so nothing is known to replace the owner")
    })
}

/// Whether members of pairs may still be looking for this manager.
pub(super) fn is_manager_new(status: &StatusView) -> bool {
    status.listening.is_some_and(|age| age < MEMBERS_FIND_MANAGER)
}

/// Pairs that have a backup, but fewer members than they had. Without one they are a problem.
pub(super) fn missing_members(status: &StatusView) -> impl Iterator<Item = String> {
    let large = status.regions.iter().filter(|region| region.purpose.members > 2);
    large.filter_map(|region| {
        let (name, expected) = (&region.name, region.purpose.members);
        let present = status.pairs.iter().find(|pair| pair.name == *name)?.members.len() as u64;
        (2..expected).contains(&present).then(|| {
            format!(
                "pair {name} has {present} of its {expected} members; `outlive stop {name} --missing` accepts that"
            )
        })
    })
}

fn abandoned(region: &RegionView) -> Option<Problem> {
    let (name, owner) = (&region.name, region.lost_owner().unwrap_or_default());
    let (purpose, duty) = (&region.purpose, region.purpose.duty_of(owner));
    let is_of_pair = matches!(
        purpose.content,
        Some(Content::Pair | Content::Directory | Content::Heap)
    );
    let (kind, text) = match duty {
        Duty::Job if purpose.members == 0 => return None,
        Duty::Copy => (
            Kind::CopyStopped,
            format!("nothing copies into region {name} any more"),
        ),
        _ if purpose.members > 0 || is_of_pair => return Some(unserved(name, owner)),
        _ => (
            Kind::NoOwner,
            format!(
                "region {name}: its owner {owner} is gone, and nothing has taken its place, so nobody serves its clients"
            ),
        ),
    };
    let problem = Problem::new(kind, &[name], text);
    Some(match region.kind {
        // Only a checkpoint region can be taken over.
        RegionKind::Raw => problem.with_remedy("Start it again, or delete the region", None),
        _ => problem,
    })
}

/// The problem that an earlier manager had, which knew the members. `owner` is the last primary, or
/// empty if it has closed the region.
fn unserved(name: &str, owner: &str) -> Problem {
    let text = format!("nobody serves the clients of pair {name}");
    let problem = |why: &str| Problem::new(Kind::NoPrimary, &[name], format!("{text}: {why}"));
    match owner {
        "" => pairs::has_ended_in_order(problem("its members have ended")),
        owner => problem(&format!(
            "{owner} is gone, and no member has reported to this manager"
        )),
    }
}
