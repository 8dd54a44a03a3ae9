//! What a member knows about its region and about the state in its memory, beside that state
//! itself.

use std::time::{Duration, Instant};

use outlive::layers::Lineage;
use outlive::status::{HeldState, RegionId};

use crate::machine::standing::LISTEN_MS;
use crate::machine::{Holds, Place};

/// The member's knowledge of its region and state.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    /// The region to which the state in memory belongs.
    pub(super) region: Option<RegionId>,
    /// The last set that this state includes.
    pub(super) place: Place,
    /// Everything up to `place` was committed, so no later primary may have begun without it.
    pub(super) is_acknowledged: bool,
    /// The lineage of the part of this state that is known to be committed.
    pub(super) lineage: Lineage,
    /// The region has lost some of that part, and has nothing instead.
    pub(super) is_ahead: bool,
    /// Where the last tenure of this member has ended, if all its sets were committed.
    pub(super) bookmark: Option<outlive::Bookmark>,
    /// The member has opened the region, compared it, and given it up again.
    pub(super) has_declined: bool,
    /// The incarnations of the region's units, and since when the member knows each.
    units: Vec<(u64, Instant)>,
    /// The highest generation of the region that was seen.
    pub(super) generation: u64,
    /// The region's medium does not outlive its unit.
    pub(super) is_volatile: bool,
    /// The other region that was found at the last attempt.
    pub(super) found: Option<RegionId>,
    /// The region to use from now on, although the state in memory belongs to another one.
    pub(super) accepted: Option<RegionId>,
}

impl Standing {
    /// The state now includes all sets up to `place`.
    pub(super) fn reached(&mut self, place: Place, is_acknowledged: bool) {
        self.place = place;
        self.is_acknowledged = is_acknowledged;
    }

    /// Records that the member is connected to these incarnations of the region's units. All of
    /// them count, since a takeover may continue from another mirror than the one that was read.
    pub(super) fn read_in(&mut self, incarnations: impl Iterator<Item = u64> + Clone) {
        self.units
            .retain(|(known, _)| incarnations.clone().any(|incarnation| incarnation == *known));
        for incarnation in incarnations {
            if self.units.iter().all(|(known, _)| *known != incarnation) {
                self.units.push((incarnation, Instant::now()));
            }
        }
    }

    /// Whether the unit has run long enough: a member with a newer state would have written it back
    /// or reported it.
    pub(super) fn has_settled(&self, incarnation: u64) -> bool {
        self.units.iter().any(|&(known, since)| {
            known == incarnation && since.elapsed() >= Duration::from_millis(LISTEN_MS)
        })
    }

    /// Records that the member has opened this region.
    pub(super) fn belongs_to(&mut self, region: RegionId, generation: u64, is_volatile: bool) {
        if self.region != Some(region) {
            self.generation = 0;
        }
        self.region = Some(region);
        self.generation = self.generation.max(generation);
        self.is_volatile = is_volatile;
        self.bookmark = None;
        self.found = None;
        self.accepted = None;
        (self.is_ahead, self.has_declined) = (false, false);
    }

    /// The state's position in the form of the report.
    pub(super) fn held(&self, holds: Option<Holds>) -> Option<HeldState> {
        let (region, holds) = (self.region?, holds?);
        Some(HeldState {
            place: outlive::status::Place {
                region,
                generation: holds.generation(self.place, self.generation),
                sequence: self.place.sequence,
            },
            served: holds > Holds::Followed || self.is_ahead,
        })
    }
}

/// Sort key that orders states from the oldest to the newest, as the manager does.
pub(super) fn age(held: &HeldState) -> (u64, bool, u64) {
    (held.place.generation, held.served, held.place.sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_that_was_known_for_long_has_settled_whichever_is_read() {
        let mut standing = Standing::default();
        standing.read_in([1, 2, 3].into_iter());
        for (_, since) in &mut standing.units {
            *since -= Duration::from_millis(LISTEN_MS);
        }
        // Another mirror is read, and the third unit was restarted.
        standing.read_in([2, 1, 4].into_iter());
        let settled = [1, 2, 3, 4].map(|incarnation| standing.has_settled(incarnation));
        assert_eq!(settled, [true, true, false, false]);
    }
}
