//! The snapshot slots: their state after a recovery, and the choice of the slot to overwrite.

use crate::Seal;
use crate::write_error::WriteError;

/// State of one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotState {
    /// The slot.
    pub slot: u32,
    /// The slot's seal, if it verifies.
    pub seal: Option<Seal>,
    /// Whether the payload is valid.
    pub check: SlotCheck,
}

/// Whether a slot's payload is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotCheck {
    /// No valid seal.
    Empty,
    /// Valid seal; the payload was not read.
    Unchecked,
    /// Valid seal, and the payload verified when it was read.
    Verified,
    /// Valid seal, but the payload does not verify.
    Failed,
}

impl SlotState {
    /// Whether the slot can be overwritten without losing a snapshot.
    pub fn is_free(&self) -> bool {
        self.seal.is_none() || self.check == SlotCheck::Failed
    }

    pub(crate) fn order(&self) -> (u64, u64) {
        self.seal.as_ref().map_or((0, 0), Seal::order)
    }
}

/// The newest slot with a seal whose payload is not known to be damaged.
pub(crate) fn newest_kept(slots: &[SlotState]) -> Option<&SlotState> {
    let kept = slots.iter().filter(|slot| !slot.is_free());
    kept.max_by_key(|slot| slot.order())
}

/// The newest slot whose payload verifies.
pub(crate) fn newest_verified(slots: &[SlotState]) -> Option<&SlotState> {
    let verified = slots.iter().filter(|slot| slot.check == SlotCheck::Verified);
    verified.max_by_key(|slot| slot.order())
}

/// Chooses the slot to overwrite: one without a valid snapshot, or else the least useful one. Never
/// chooses the newest verified snapshot, or one whose sequence is `held`. If the newest snapshot is
/// unverified, it must be verified first: it may be damaged, or it may be the only valid one.
pub(crate) fn choose(
    slots: &[SlotState],
    keep_for_s: u32,
    now_ns: u64,
    held: &[u64],
) -> Result<u32, WriteError> {
    if let Some(slot) = slots.iter().find(|slot| slot.is_free()) {
        return Ok(slot.slot);
    }
    let newest = slots
        .iter()
        .max_by_key(|slot| slot.order())
        .expect("a region has two slots at least");
    if newest.check != SlotCheck::Verified {
        return Err(WriteError::VerifyFirst { slot: newest.slot });
    }
    let seals = slots.iter().filter_map(|slot| slot.seal.as_ref());
    let may_go = |seal: &Seal| seal.slot != newest.slot && !held.contains(&seal.sequence);
    let least_missed = if keep_for_s == 0 {
        seals.filter(|seal| may_go(seal)).min_by_key(|seal| seal.order())
    } else {
        let mut seals: Vec<&Seal> = seals.collect();
        seals.sort_unstable_by_key(|seal| seal.order());
        let keep_for_ns = u64::from(keep_for_s) * 1_000_000_000;
        least_missed(&seals, keep_for_ns, now_ns, may_go)
    };
    let slots = slots.len();
    least_missed
        .map(|seal| seal.slot)
        .ok_or(WriteError::AllHeld { slots })
}

/// Chooses the least useful of these snapshots, which are sorted from oldest to newest, among those
/// that `may_go`. This is the oldest one if the next one is also at least `keep_for_ns` old.
/// Otherwise it is the one with the smallest gap between its neighbours relative to its age. So the
/// slots reach back `keep_for_ns`, and newer snapshots are closer together.
fn least_missed<'a>(
    seals: &[&'a Seal],
    keep_for_ns: u64,
    now_ns: u64,
    may_go: impl Fn(&Seal) -> bool,
) -> Option<&'a Seal> {
    let from_ns = now_ns.saturating_sub(keep_for_ns);
    let first = seals.first().copied().filter(|first| may_go(first));
    if first.is_some() && seals.get(1).is_none_or(|second| second.time_ns <= from_ns) {
        return first;
    }
    let gap_by_age = |around: &&[&Seal]| {
        let gap = around[2].time_ns.saturating_sub(around[0].time_ns);
        let age = now_ns.saturating_sub(around[1].time_ns).max(1);
        // Clocks may jump, so an age can have any value. With 64 fractional bits all ratios stay
        // distinct.
        (u128::from(gap) << 64) / u128::from(age)
    };
    let inner = seals.windows(3).filter(|around| may_go(around[1]));
    let missed = inner.min_by_key(gap_by_age);
    missed.map(|around| around[1]).or(first)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MINUTE_NS: u64 = 60_000_000_000;
    const DAY: u64 = 24 * 60;

    /// Saves snapshots at these minutes into `slots` slots. Returns the minutes of the kept ones,
    /// oldest first.
    fn kept(slots: u32, keep_for_s: u32, minutes: impl IntoIterator<Item = u64>) -> Vec<u64> {
        kept_with(slots, keep_for_s, minutes, &[])
    }

    /// As [`kept`], while these are held, each by its number in the order of saves.
    fn kept_with(
        slots: u32,
        keep_for_s: u32,
        minutes: impl IntoIterator<Item = u64>,
        held: &[u64],
    ) -> Vec<u64> {
        let empty = |slot| SlotState {
            slot,
            seal: None,
            check: SlotCheck::Empty,
        };
        let mut states: Vec<SlotState> = (0..slots).map(empty).collect();
        for (sequence, minute) in (1..).zip(minutes) {
            let time_ns = minute * MINUTE_NS;
            let newest = newest_verified(&states).map(|state| state.slot);
            let slot = choose(&states, keep_for_s, time_ns, held).expect("all are verified");
            assert_ne!(newest, Some(slot), "the newest snapshot is overwritten");
            let state = &mut states[slot as usize];
            state.check = SlotCheck::Verified;
            state.seal = Some(Seal {
                slot,
                generation: 1,
                sequence,
                time_ns,
                length: 0,
                journal_start: 0,
                floor: 0,
                payload_crc: 0,
            });
        }
        let mut kept: Vec<&Seal> = states.iter().filter_map(|state| state.seal.as_ref()).collect();
        kept.sort_unstable_by_key(|seal| seal.sequence);
        kept.iter().map(|seal| seal.time_ns / MINUTE_NS).collect()
    }

    #[test]
    fn the_newest_are_kept_unless_a_time_is_asked_for() {
        assert_eq!(kept(4, 0, 0..100), [96, 97, 98, 99]);
        assert_eq!(kept(2, 60, 0..100), [98, 99]);
    }

    #[test]
    fn what_is_held_is_never_overwritten() {
        for keep_for_s in [0, 60, 3600] {
            // The third and the seventh were saved at the minutes 2 and 6.
            let kept = kept_with(4, keep_for_s, 0..100, &[3, 7]);
            assert_eq!(kept, [2, 6, 98, 99], "{keep_for_s}");
        }
    }

    #[test]
    fn twenty_four_snapshots_reach_thirty_days_back() {
        let now = 90 * DAY;
        let kept = kept(24, 30 * 24 * 3600, 0..=now);
        let ages: Vec<u64> = kept.iter().rev().map(|minute| now - minute).collect();
        assert_eq!(ages.len(), 24);
        assert!(ages[23] >= 30 * DAY, "{ages:?}");
        // For any past time, the slots hold a snapshot that is at most 2.5 times as old.
        for ago in [3, 10, 60, 6 * 60, DAY, 7 * DAY, 14 * DAY] {
            let found = ages.iter().find(|age| **age >= ago).expect("the oldest");
            assert!(*found <= ago * 5 / 2, "{ago} minutes ago: {found} in {ages:?}");
        }
    }

    proptest! {
        #[test]
        fn each_time_within_the_period_has_a_state(
            slots in 3_u32..12,
            keep_for in 1_u64..500,
            gaps in prop::collection::vec(1_u64..50, 1..200),
        ) {
            let minutes: Vec<u64> = gaps.iter().scan(0, |at, gap| { *at += gap; Some(*at) }).collect();
            let (first, now) = (minutes[0], minutes[minutes.len() - 1]);
            let keep_for_s = u32::try_from(keep_for * 60).expect("hours");
            let kept = kept(slots, keep_for_s, minutes);
            prop_assert!(kept[0] <= now.saturating_sub(keep_for).max(first), "{kept:?}");
        }

        #[test]
        fn clocks_may_say_anything(times in prop::collection::vec(0..u64::MAX / MINUTE_NS, 1..40)) {
            kept(5, 3600, times);
        }
    }
}
