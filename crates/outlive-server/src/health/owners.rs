//! Regions whose owner is missing, and that no pair reports for.
//!
//! A manager keeps the reports of pairs in memory only. After a power cut, the only trace of a pair
//! is the owner's label in the catalog: the region was never closed.

use std::collections::HashSet;

use outlive::{RegionKind, RegionView, StatusView};

use super::kind::MEMBERS_FIND_MANAGER;
use super::views::{COPY_OWNER, named};
use super::{Kind, Problem};

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let reported: HashSet<_> = status.pairs.iter().map(|pair| &pair.name).collect();
    let regions = status.regions.iter();
    let is_copy = |region: &RegionView| region.lost_owner().is_some_and(|it| it.starts_with(COPY_OWNER));
    let regions = regions.filter(|region| is_copy(region) || !reported.contains(&region.name));
    // The first manager of a site has seen every member start.
    let is_early = is_manager_new(status) && status.manager_generation != 1;
    let (mut problems, mut awaited, mut unheard) = (Vec::new(), Vec::new(), Vec::new());
    for region in regions {
        let is_mirrored = !region.members.is_empty();
        let may_have_pair = is_service(&region.owner) || is_mirrored && !region.owner.is_empty();
        if is_early && may_have_pair || region.owner_awaited && is_service(&region.owner) {
            awaited.push(region.name.as_str());
        } else if region.owner_unheard {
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
    let is_served =
        |it: &&RegionView| it.owner_alive && is_service(&it.owner) && !it.owner.starts_with(COPY_OWNER);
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

/// Whether an owner with this label is expected to keep running: a member of a pair, a program, a
/// copy, or any owner that has named itself. Commands and scripts have the default label, which
/// ends in `process` and a number.
pub fn is_service(owner: &str) -> bool {
    let process = owner.rsplit_once("process ");
    let is_default = process.is_some_and(|(_, id)| id.parse::<u32>().is_ok());
    owner.starts_with(COPY_OWNER) || !owner.is_empty() && !is_default
}

fn abandoned(region: &RegionView) -> Option<Problem> {
    let (name, owner) = (
        &region.name,
        region.lost_owner().filter(|owner| is_service(owner))?,
    );
    let problem = if owner.starts_with(COPY_OWNER) {
        let text = format!("nothing copies into region {name} any more");
        Problem::new(Kind::CopyStopped, &[name], text)
    } else {
        let text = format!(
            "region {name}: its owner {owner} is gone, and nothing has taken its place, so nobody serves its clients"
        );
        Problem::new(Kind::NoOwner, &[name], text)
    };
    Some(match region.kind {
        // Only a checkpoint region can be taken over.
        RegionKind::Raw => problem.with_remedy("Start it again, or delete the region", None),
        _ => problem,
    })
}
