//! When a pair's region grows, and to which size.

use outlive::Growth;
use outlive_layout::geometry::BLOCK_BYTES;

/// A region with smaller snapshots doubles. From here on its disk space matters more than the
/// number of its growths.
const LARGE_BYTES: u64 = 64 << 20;

/// Whether a region that can be expanded follows its state in [small steps](expanded).
pub(super) fn is_large(max_snapshot: u64, state_bytes: u64) -> bool {
    max_snapshot.max(2 * state_bytes) >= LARGE_BYTES
}

/// The largest snapshot that expansions can give a region within `most` bytes.
pub(super) fn reachable(now: Growth, slots: u32, most: u64) -> u64 {
    let each = most.saturating_sub(now.size) / u64::from(slots);
    now.max_snapshot + each / BLOCK_BYTES * BLOCK_BYTES
}

/// Once the state takes seven eighths of a snapshot, makes that three quarters, within `most`. The
/// journal becomes as large as the state, whatever a shrink or a restore has left of it. So a
/// region with two slots takes at most 3.7 times its state.
pub(super) fn expanded(now: Growth, slots: u32, state_bytes: u64, most: u64) -> Option<Growth> {
    let max_snapshot = (state_bytes / 3 * 4).min(reachable(now, slots, most));
    // A region has a limited number of expansions.
    let is_worthwhile = max_snapshot >= now.max_snapshot / 16 * 17
        || (now.max_snapshot + 1..=max_snapshot).contains(&state_bytes);
    if state_bytes <= now.max_snapshot / 8 * 7 || !is_worthwhile {
        return None;
    }
    let mut growth = now.expanded_to(max_snapshot, state_bytes, slots);
    growth.size = growth.size.min(most);
    Some(growth)
}

/// A state that fills only half of a snapshot needs no operator yet. The next measurement may be a
/// quarter of a snapshot later, and must still come before the end of the room.
pub(super) fn is_urgent(state_bytes: u64, max_snapshot: u64) -> bool {
    state_bytes > max_snapshot / 8 * 5
}

/// Doubles snapshots and region until the state takes at most half of a snapshot, within `most`.
/// The journal gets at least that half.
pub(super) fn doubled(now: Growth, slots: u32, state_bytes: u64, most: u64) -> Option<Growth> {
    let wanted = (2 * state_bytes)
        .div_ceil(now.max_snapshot.max(1))
        .next_power_of_two()
        .max(2);
    let mut factors = std::iter::successors(Some(wanted), |times| Some(times / 2).filter(|times| *times > 1));
    factors.find_map(|times| {
        let least = now.for_snapshot(now.max_snapshot * times, slots);
        let with_journal = now.expanded_to(least.max_snapshot, least.max_snapshot / 2, slots);
        let size = (now.size * times)
            .max(least.size)
            .max(with_journal.size)
            .min(most);
        (least.size <= most).then(|| Growth::new(size, least.max_snapshot, 0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_doubles_as_often_as_the_state_needs_and_the_limit_allows() {
        let now = Growth::new(256 << 20, 64 << 20, (128 << 20) - 20480);
        let mib = |state: u64, most: u64| {
            doubled(now, 2, state << 20, most << 20).map(|it| (it.size >> 20, it.max_snapshot >> 20))
        };
        assert_eq!(mib(33, 9999), Some((512, 128)));
        assert_eq!(mib(70, 9999), Some((1024, 256)));
        assert_eq!(mib(70, 400), Some((400, 128)));
        assert_eq!(mib(70, 380), None);
    }

    /// The room after each measurement of a state that grows by a hundredth at a time.
    fn rooms(most: u64) -> impl Iterator<Item = (u64, Growth)> {
        let states = std::iter::successors(Some(1 << 20), |state| Some(state + state / 100));
        let first = Growth::new(256 << 20, 64 << 20, (128 << 20) - 20480);
        states
            .take_while(|state| *state < 200 << 30)
            .scan(first, move |now, state| {
                *now = expanded(*now, 2, state, most).unwrap_or(*now);
                Some((state, *now))
            })
    }

    #[test]
    fn a_large_region_stays_below_four_times_its_state_and_within_its_expansions() {
        let mut sizes = Vec::new();
        for (state, room) in rooms(u64::MAX) {
            assert!(
                state <= room.max_snapshot / 8 * 7 && room.journal > state / 5 * 4,
                "{state}: {room:?}"
            );
            assert!(
                state < 128 << 20 || room.size < state / 10 * 37,
                "{state}: {room:?}"
            );
            sizes.push(room.size);
        }
        sizes.dedup();
        assert!(sizes.len() <= 57, "{}", sizes.len());
    }

    #[test]
    fn a_short_journal_catches_up_with_the_state() {
        let shrunk = |mib: u64| Growth::new((2 * mib + 2) << 20, mib << 20, 1 << 20);
        let large = expanded(shrunk(120), 2, 115 << 20, u64::MAX).unwrap();
        assert_eq!(large.journal >> 20, 115);
        let small = doubled(shrunk(8), 2, 5 << 20, u64::MAX).unwrap();
        assert_eq!((small.size >> 20, small.max_snapshot >> 20), (40, 16));
    }

    #[test]
    fn a_limit_is_used_up_and_never_passed() {
        let (_, last) = rooms(1 << 30).last().unwrap();
        assert_eq!(last.size, 1 << 30);
        assert!(last.max_snapshot > (1 << 30) / 3, "{last:?}");
    }
}
