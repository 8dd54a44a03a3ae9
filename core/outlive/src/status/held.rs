//! The state that a process holds in memory, as a position in a region's history.

use outlive_fabric::RegionId;
use outlive_proto::v1;

use super::region_id;

/// A position in a region's history: the last set that is part of a state. A higher generation is
/// newer; within a generation, a higher sequence is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Place {
    /// The region.
    pub region: RegionId,
    /// Generation of that set.
    pub generation: u64,
    /// Its sequence.
    pub sequence: u64,
}

/// The state that a member of a pair holds in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldState {
    /// The last set that is part of it.
    pub place: Place,
    /// The member was primary in that generation, so its state contains everything that was
    /// acknowledged in it. Also set by a backup whose region has lost commits that it has read.
    pub served: bool,
}

impl From<HeldState> for v1::HeldState {
    fn from(held: HeldState) -> Self {
        Self {
            region: held.place.region.0.to_vec(),
            generation: held.place.generation,
            sequence: held.place.sequence,
            served: held.served,
        }
    }
}

impl From<v1::HeldState> for HeldState {
    fn from(held: v1::HeldState) -> Self {
        Self {
            place: Place {
                region: region_id(&held.region),
                generation: held.generation,
                sequence: held.sequence,
            },
            served: held.served,
        }
    }
}
