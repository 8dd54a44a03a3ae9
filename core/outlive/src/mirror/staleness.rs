//! R12: finds a member that has returned with an older copy of its medium.
//!
//! Such a member cannot know what it has forgotten, and everything that it holds verifies. So a
//! member whose unit was restarted is *in doubt* until an owner has written a view to it. While it
//! is, clients hear all members and not only a majority, and compare it with what the others hold.

use outlive_layout::bugs::is_made;
use outlive_layout::view::View;
use outlive_layout::{FloorRecord, UnitId};

use super::arrival::Arrival;

/// Whether the view names a member in its present incarnation.
pub(super) fn is_unchanged(view: &View, member: &Arrival) -> bool {
    let named = view.member(member.unit);
    named.is_some_and(|named| named.incarnation == member.incarnation())
}

/// Whether a member still has every view that it has confirmed.
pub(super) fn remembers(member: &Arrival) -> bool {
    member.newest_view().is_some_and(|own| is_unchanged(own, member)) || is_made("old-medium-is-trusted")
}

/// Whether a mirror may lack commits although `view` names it. A virtual machine that goes back
/// together with its memory keeps its incarnation, so an old floor record raises doubt, too.
pub(super) fn is_in_doubt(view: &View, mirror: &Arrival, found: &[Arrival]) -> bool {
    let mut others = found.iter().filter_map(|other| other.floor);
    let lags = |own: FloorRecord| others.any(|other| own.is_far_behind(&other));
    !is_unchanged(view, mirror) || mirror.floor.is_some_and(lags)
}

/// Finds out how far each mirror in doubt has come. That reads its journal.
pub(super) fn measure(view: &View, found: &mut [Arrival]) {
    // No owner has written to the mirrors yet.
    if view.generation == 0 || is_made("old-medium-is-trusted") {
        return;
    }
    for index in 0..found.len() {
        if is_named(view, found[index].unit) && is_in_doubt(view, &found[index], found) {
            found[index].measure();
        }
    }
}

/// Whether the other members show that a mirror cannot be relied on, although `view` names it.
pub(super) fn is_stale(view: &View, mirror: &Arrival, found: &[Arrival]) -> bool {
    (lacks_view(view, mirror, found) || lacks_commits(view, mirror, found))
        && !is_made("old-medium-is-trusted")
}

/// A mirror gets a view before the sets that follow it. It can also lack the view because the power
/// failed while that was written, so it still serves if no named mirror can be better.
fn lacks_view(view: &View, mirror: &Arrival, found: &[Arrival]) -> bool {
    let is_older = |member: &Arrival| member.newest_view().is_some_and(|own| own.order() < view.order());
    let mut named = view.members.iter().filter(|named| named.in_sync);
    let all_lack_it = named.all(|named| found.iter().any(|it| it.unit == named.unit && is_older(it)));
    !is_unchanged(view, mirror) && is_older(mirror) && !all_lack_it
}

/// Whether a floor record names a persistent commit that the mirror does not have.
fn lacks_commits(view: &View, mirror: &Arrival, found: &[Arrival]) -> bool {
    let (Some(progress), Some(own)) = (mirror.progress, mirror.newest_view()) else {
        return false;
    };
    let binds = |member: &Arrival, record: &FloorRecord| match member.is_mirror() {
        true => view.persistent && record.generation == view.generation,
        // A witness gets only records of persistent commits. A later owner may have given those
        // up, with an operator's consent.
        false => record.generation >= own.generation,
    };
    let mut records = found
        .iter()
        .filter_map(|member| member.floor.filter(|record| binds(member, record)));
    records.any(|record| !progress.includes(&record))
}

pub(super) fn is_named(view: &View, unit: UnitId) -> bool {
    view.member(unit).is_some_and(|named| named.in_sync)
}
