//! What is expected of a heap. Its processes report as a pair's members do, but many heaps belong
//! to batch jobs.

use outlive::status::{Condition, MemberKind, MemberView, PairView, RegionView, Role};

use super::views::members;

pub(crate) fn is_heap(pair: &PairView) -> bool {
    members(pair).any(|member| member.kind == Some(MemberKind::Heap))
}

/// Whether none of its processes is named as a service, or knows of a backup process.
pub(super) fn is_job(pair: &PairView) -> bool {
    members(pair).next().is_some() && members(pair).all(|member| member.has(Condition::Job))
}

/// Whether a later owner has closed the region, as `outlive takeover` does.
pub(super) fn is_retired(pair: &PairView, region: &RegionView) -> bool {
    let is_past = |member: &MemberView| !member.state.lives() && member.generation < region.generation;
    is_heap(pair) && members(pair).all(is_past) && !region.owner_alive && region.lost_owner().is_none()
}

/// Whether this is a heap that has never had a backup process, and so does not miss one.
pub(super) fn runs_alone(pair: &PairView, region: Option<&RegionView>) -> bool {
    let had_backup = |member: &MemberView| {
        !member.has(Condition::Job) && (member.role == Role::Backup || pair.last_takeover.is_some())
    };
    let is_expected = match region.map_or(0, |region| region.purpose.members) {
        // The site's format level may not record it.
        0 => pair.others.iter().any(had_backup),
        expected => expected > 1,
    };
    is_heap(pair) && pair.members.len() == 1 && !is_expected
}
