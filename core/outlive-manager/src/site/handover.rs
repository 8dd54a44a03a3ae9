//! The order in which units learn that one of them has joined or left.
//!
//! A manager goes by the newest list on the units that it reaches. It needs a majority of that
//! list, but of two units only the first. While a change spreads, a manager with the old list and
//! one with the new list must still need a common unit. Majorities of lists that differ by one unit
//! always have one. The first of two units is no majority, so its place in the order matters.

use outlive_layout::UnitId;

/// When one unit gets a new list, relative to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handover {
    /// Any order is safe.
    Any,
    /// This unit has decided alone, and must stop that before the others can do without it.
    First(UnitId),
    /// This unit will decide alone, and must not begin before another one knows.
    Last(UnitId),
}

impl Handover {
    /// For a change of the list by at most one unit.
    pub(crate) fn between(before: &[UnitId], after: &[UnitId]) -> Self {
        match (before, after) {
            ([decider, _], [_, _, _]) => Self::First(*decider),
            ([_, _, _], [decider, _]) => Self::Last(*decider),
            ([first, _], [left]) if first != left => Self::Last(*left),
            _ => Self::Any,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::majority::are_most;

    fn subsets(units: &[UnitId]) -> Vec<Vec<UnitId>> {
        let subset = |bits: u32| {
            let chosen = (0..).zip(units).filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, unit): (u32, _)| *unit).collect()
        };
        (0..1 << units.len()).map(subset).collect()
    }

    /// Whether a crash and a partition during this change can leave two managers with enough units.
    fn can_split(before: &[UnitId], after: &[UnitId], handover: Handover) -> bool {
        let all = if before.len() > after.len() { before } else { after };
        let can_occur = |told: &Vec<UnitId>| match handover {
            Handover::First(unit) => told.is_empty() || told.contains(&unit),
            Handover::Last(unit) => *told != [unit],
            // Of two units, the first is always written first.
            Handover::Any => all.len() > 2 || told.is_empty() || told.contains(&all[0]),
        };
        subsets(all).into_iter().filter(can_occur).any(|told| {
            let is_enough = |reached: &[UnitId]| {
                let is_told = reached.iter().any(|unit| told.contains(unit));
                are_most(if is_told { after } else { before }, |unit| {
                    reached.contains(unit)
                })
            };
            subsets(all).iter().any(|side| {
                let others: Vec<_> = all.iter().filter(|unit| !side.contains(unit)).copied().collect();
                is_enough(side) && is_enough(&others)
            })
        })
    }

    #[test]
    fn no_crash_during_a_change_leaves_enough_units_for_two_managers() {
        let mut needs_order = 0;
        for count in 2..=6 {
            let more: Vec<UnitId> = (1..=count).map(|unit| [unit; 16]).collect();
            let without = |gone: &UnitId| more.iter().filter(|it| *it != gone).copied().collect::<Vec<_>>();
            let removals = more.iter().map(|gone| (more.clone(), without(gone)));
            for (before, after) in removals.chain([(without(&[count; 16]), more.clone())]) {
                let handover = Handover::between(&before, &after);
                assert!(!can_split(&before, &after, handover), "{before:?} to {after:?}");
                needs_order += u32::from(can_split(&before, &after, Handover::Any));
            }
        }
        assert_eq!(needs_order, 4);
    }
}
