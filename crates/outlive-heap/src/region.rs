//! The checkpoint region that holds a heap.

use outlive::status::RegionView;
use outlive::writing::Extender;
use outlive::{Error, Growth, Primary, RegionSpec, Result, Session};

use crate::format::HEADER_BYTES;

/// A smaller journal would be folded many times a second.
const LEAST_JOURNAL_BYTES: u64 = 4 << 20;
/// Smaller slots double, because a region allows only some tens of expansions.
const SMALL_STEPS_FROM_BYTES: u64 = 64 << 20;

/// Describes the region. Creates it first if it is missing and `heap_bytes` is not 0.
pub(crate) fn provide(session: &Session, name: &str, heap_bytes: usize, copies: u32) -> Result<RegionView> {
    let snapshot = (HEADER_BYTES + heap_bytes) as u64;
    let journal = LEAST_JOURNAL_BYTES.max(snapshot / 2);
    let spec = RegionSpec::checkpoint(2 * snapshot + journal)
        .max_snapshot(snapshot)
        .copies(copies);
    match session.describe(name) {
        Err(Error::NoSuchRegion { .. }) if heap_bytes > 0 => match session.create_and_wait(name, &spec) {
            // Another process was faster.
            Err(Error::RegionExists { .. }) => session.describe(name),
            created => created,
        },
        found => found.inspect(|_| {
            if let Some(warning) = session.other_copies(name, &spec) {
                tracing::warn!("{warning}");
            }
        }),
    }
}

/// A reader could follow the heap, and would fail only when it is needed.
pub(crate) fn check_may_own(session: &Session, region: &RegionView) -> Result<()> {
    let (name, identity) = (&region.name, session.who_am_i()?.name);
    if region.may_own.contains(&identity) {
        return Ok(());
    }
    Err(Error::NoAccess {
        reason: format!(
            "{identity} may not own heap {name}: `outlive region grant {name} --owner {identity}` allows it"
        ),
        missing: Some("owner".to_owned()),
    })
}

/// Whether a snapshot of the full heap fits.
pub(crate) fn has_room(primary: &Primary, heap_bytes: usize) -> bool {
    (HEADER_BYTES + heap_bytes) as u64 <= primary.max_snapshot()
}

/// The next room with which such a snapshot fits, if the region `expands` or else moves its
/// contents. The journal gets half as much as a snapshot. An expansion adds more than
/// `longest_step` to a snapshot only if the heap needs that.
pub(crate) fn room_for(extender: &Extender, heap_bytes: usize, longest_step: u64, expands: bool) -> Growth {
    let (now, snapshot) = (extender.room(), (HEADER_BYTES + heap_bytes) as u64);
    let mut growth = now.for_snapshot(snapshot, extender.slots());
    if expands {
        let usual = match now.max_snapshot < SMALL_STEPS_FROM_BYTES {
            true => growth.max_snapshot,
            false => now.max_snapshot + now.max_snapshot / 4,
        };
        let snapshot = snapshot.max(usual.min(now.max_snapshot.saturating_add(longest_step)));
        return now.expanded_to(snapshot, snapshot / 2, extender.slots());
    }
    if growth.size > now.size {
        growth.size += (growth.max_snapshot / 2).saturating_sub(now.journal);
    }
    growth
}

/// Grows the region until a snapshot of the full heap fits. It does not wait for an absent manager.
pub(crate) fn make_room(primary: &Primary, region: &RegionView, heap_bytes: usize) -> Result<()> {
    make_room_by(primary, region, heap_bytes, u64::MAX)
}

/// The same, with the `longest_step` of [`room_for`].
pub(crate) fn make_room_by(
    primary: &Primary,
    region: &RegionView,
    heap_bytes: usize,
    longest_step: u64,
) -> Result<()> {
    if has_room(primary, heap_bytes) {
        return Ok(());
    }
    let extender = primary.extender();
    // This adds no space. It fails soon without a manager, for which the next call would wait.
    extender.try_extend(region.size.max(primary.room().size))?;
    primary.try_make_room(&room_for(
        &extender,
        heap_bytes,
        longest_step,
        extender.can_expand()?,
    ))
}
