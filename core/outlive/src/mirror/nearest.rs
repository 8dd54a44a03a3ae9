//! Takes a reader to the nearest mirror in sync, for example after that mirror's resync.
//!
//! The reader times the other members when it asks for their views, so this sends nothing while it
//! reads the nearest one. Distance only states a preference, and R4 still decides what may be read.

use std::time::{Duration, Instant};

use outlive_fabric::Endpoint;
use outlive_fabric::tcp::shortest_round_trip;
use outlive_layout::UnitId;
use outlive_layout::view::VIEW_OFFSETS;
use outlive_proto::location::is_nearer;

use super::arrival::Arrival;
use super::staleness::{is_named, is_unchanged};
use super::timeouts::LATE;
use super::view_check::{Detached, ViewCheck};
use crate::link::Link;

/// Shortest time between two comparisons, because the rules may keep refusing the nearer mirror.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// How often the present mirror is timed before it is left. It may only have been busy before.
const SAMPLES: usize = 3;

/// How far a member is.
#[derive(Clone, Copy)]
pub(super) struct Distance {
    /// The kernel's round trip. It is exact on a busy host too, but ends at a proxy.
    wire: Option<Duration>,
    /// The shortest time that a read has taken.
    read: Duration,
}

impl Distance {
    pub(super) fn of(member: &Arrival) -> Self {
        Self::over(&*member.endpoint, member.round_trip)
    }

    fn over(endpoint: &dyn Endpoint, read: Duration) -> Self {
        let wire = endpoint.socket().and_then(shortest_round_trip);
        Self { wire, read }
    }

    /// The reads decide only where the kernel sees no clear difference.
    pub(super) fn is_below(self, other: Self) -> bool {
        match self.wire.zip(other.wire) {
            Some((own, other)) if is_nearer(own.min(other), own.max(other)) => own < other,
            _ => is_nearer(self.read, other.read),
        }
    }
}

/// Takes the link if another mirror in sync is nearer. The next choice then prefers that one.
pub(crate) fn leave_for_nearer(reader: &mut Option<Link>) -> Option<Detached> {
    let link = reader.as_mut()?;
    let check = link.view_check.as_mut()?;
    if check
        .others
        .compared
        .is_some_and(|at| at.elapsed() < COMPARE_EVERY)
    {
        return None;
    }
    check.others.take_late(Some(check.unit()));
    // The interval begins only when there is a choice, because the nearest may connect last.
    alternatives(check).next()?;
    check.others.compared = Some(Instant::now());
    let mut nearer = nearer_mirror(check, &*link.endpoint)?;
    for _ in 0..SAMPLES {
        let began = Instant::now();
        let read = link
            .endpoint
            .read(link.data.key, VIEW_OFFSETS[0], &mut [0; 8], &mut |_| {});
        if read.is_err() {
            break;
        }
        check.round_trip = check.round_trip.min(began.elapsed());
        nearer = nearer_mirror(check, &*link.endpoint)?;
    }
    let mut detached = Detached::of(reader.take()?)?;
    (detached.followed, detached.awaited_until) = (nearer, Some(Instant::now() + LATE));
    Some(detached)
}

fn nearer_mirror(check: &ViewCheck, present: &dyn Endpoint) -> Option<UnitId> {
    let present = Distance::over(present, check.round_trip);
    let nearer = alternatives(check).filter(|member| Distance::of(member).is_below(present));
    nearer
        .min_by_key(|member| member.round_trip)
        .map(|member| member.unit)
}

/// The other mirrors that are in sync, and are not known to be silent.
fn alternatives(check: &ViewCheck) -> impl Iterator<Item = &Arrival> {
    check.others.members.iter().filter(|member| {
        is_named(&check.view, member.unit)
            && is_unchanged(&check.view, member)
            && member.data.len >= check.len
            && member.endpoint.silent_for() < LATE
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_mirror_is_still_near_and_one_behind_a_proxy_is_still_far() {
        let distance = |wire_us, read_us| Distance {
            wire: Some(Duration::from_micros(wire_us)),
            read: Duration::from_micros(read_us),
        };
        let (busy, remote) = (distance(20, 9_000), distance(1_500, 1_700));
        assert!(busy.is_below(remote) && !remote.is_below(busy));
        let (local, alike, proxied) = (distance(30, 200), distance(20, 100), distance(20, 1_700));
        assert!(local.is_below(proxied) && !proxied.is_below(local) && !alike.is_below(local));
    }
}
