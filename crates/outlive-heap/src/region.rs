//! The checkpoint region that holds a heap.

use outlive::{Content, Error, Growth, Primary, RegionSpec, RegionView, Result, Session};

use crate::format::HEADER_BYTES;

/// A smaller journal would be folded many times a second.
const LEAST_JOURNAL_BYTES: u64 = 4 << 20;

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

/// The room with which a snapshot of the full heap fits. A journal that moves gets half of that.
pub(crate) fn room_for(primary: &Primary, heap_bytes: usize) -> Growth {
    let now = primary.room();
    let mut growth = now.for_snapshot((HEADER_BYTES + heap_bytes) as u64, primary.slots());
    if growth.size > now.size {
        growth.size += (growth.max_snapshot / 2).saturating_sub(now.journal);
    }
    growth
}

/// Grows the region until a snapshot of the full heap fits.
pub(crate) fn make_room(primary: &Primary, region: &RegionView, heap_bytes: usize) -> Result<()> {
    let mut growth = room_for(primary, heap_bytes);
    if growth == primary.room() {
        return Ok(());
    }
    // An interrupted attempt may have extended the region further.
    growth.size = growth.size.max(region.size);
    primary.try_grow(&growth)
}

/// Refuses a heap. Every open for another content does that by itself.
///
/// # Errors
/// [`Error::Invalid`] if the region holds a heap; [`Error::Unreachable`] without a manager.
pub fn refuse_heap(session: &Session, name: &str) -> Result<()> {
    match session.describe(name).and_then(|region| session.content(&region)) {
        Ok(Some(Content::Heap)) => Err(Error::Invalid {
            reason: format!("region {name} holds a heap: open it as one, choose another name, or delete it"),
        }),
        Err(
            error @ Error::Unreachable {
                what: "the manager", ..
            },
        ) => Err(error),
        _ => Ok(()),
    }
}
