//! How long a program may run without word from the unit, and how long its successor waits.
//!
//! The owner asks the unit all the time whether it still is the owner. Its program runs for the
//! length of a lease after the last question that was confirmed, and is then frozen. Another host
//! starts the program only after a silence that is longer. This assumes that the clocks of two
//! hosts differ by less than a fifth in their rate. Writes do not depend on it: they have the
//! fence.
//!
//! A question waits behind the owner's writes. So on a slow link or disk, the program also runs for
//! half a lease after it sent the last bytes whose arrival the unit has reported.

use std::time::Duration;

use outlive::reading::Suspicion;

/// A heartbeat may be older than the last confirmed question by this much.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// A shorter lease would freeze the program of a busy host.
const SHORTEST: Duration = Duration::from_millis(500);
/// A unit keeps the connection of a silent owner for 10 s. Its end counts immediately.
const LONGEST: Duration = Duration::from_secs(7);
/// An owner whose process dies is heard until shortly before its connection breaks.
const HEARD_BEFORE_DEATH: Duration = Duration::from_secs(1);

/// The lease of a host whose standbys take over after this silence.
pub(crate) fn length(suspect_after: Duration) -> Duration {
    (suspect_after / 5 * 4)
        .saturating_sub(HEARTBEAT)
        .clamp(SHORTEST, LONGEST)
}

/// What a new owner knows about the leases of the earlier ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Predecessor {
    /// That of the last owner in the history.
    pub(crate) lease: Duration,
    /// The longest one before that which may not have ended.
    pub(crate) owed: Duration,
    /// Why a standby has suspected that owner, and for how long it had not heard it. `None` if it
    /// has fenced a later one, which died before its first commit.
    pub(crate) suspected: Option<(Suspicion, Duration)>,
}

impl Predecessor {
    /// How long the new owner waits after the fence.
    pub(super) fn lease_left(&self) -> Duration {
        // Nothing shows since when these hosts have been without the unit.
        let whole = |lease| rest(lease, Duration::ZERO);
        let last = self
            .suspected
            .as_ref()
            .map_or(whole(self.lease), |(suspicion, unheard)| {
                rest_after(suspicion, *unheard, self.lease)
            });
        last.max(whole(self.owed))
    }
}

/// How much longer to wait after an owner with this lease was silent for so long. The hosts may
/// have been given different times.
fn rest(lease: Duration, silent: Duration) -> Duration {
    match lease.min(LONGEST) {
        // Earlier releases have none.
        Duration::ZERO => Duration::ZERO,
        lease => ((lease + HEARTBEAT) / 4 * 5).saturating_sub(silent),
    }
}

/// How much longer a standby waits that has not heard the owner for so long when it suspects it.
fn rest_after(suspicion: &Suspicion, unheard: Duration, lease: Duration) -> Duration {
    match suspicion {
        Suspicion::Silent { since } => rest(lease, *since),
        Suspicion::OwnerLost if unheard < HEARD_BEFORE_DEATH => Duration::ZERO,
        // It did not come back to a unit that has restarted, and may be cut off.
        Suspicion::OwnerLost => rest(lease, unheard),
        // Somebody else may have taken the region from it, and closed it.
        _ => rest(lease, Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_owner_that_was_heard_until_its_connection_broke_is_not_waited_for() {
        let waits = |suspicion, unheard| rest_after(&suspicion, Duration::from_millis(unheard), LONGEST);
        assert_eq!(waits(Suspicion::OwnerLost, 100), Duration::ZERO);
        assert!(waits(Suspicion::OwnerLost, 2000) + Duration::from_secs(2) > LONGEST);
        assert!(waits(Suspicion::Closed, 2000) > LONGEST);
    }

    #[test]
    fn a_successor_starts_after_the_lease_and_waits_only_if_its_suspicion_is_shorter() {
        let times = [0, 50, 750, 1000, 3000, 60_000].map(Duration::from_millis);
        for (owners, successors) in times.into_iter().flat_map(|a| times.map(|b| (a, b))) {
            let starts = successors + rest(length(owners), successors);
            assert!(
                starts / 5 * 4 >= length(owners) + HEARTBEAT,
                "{owners:?} {successors:?}"
            );
            assert!(starts == successors || successors < owners.max(times[2]));
        }
    }
}
