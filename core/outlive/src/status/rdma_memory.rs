//! The memory that a unit pins in front of its medium, so that clients can use RDMA.

use outlive_proto::v1;
use serde::Serialize;

/// A unit's pinned memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RdmaMemoryView {
    /// The most that the operator allows.
    pub budget_bytes: u64,
    /// How much of that is in use.
    pub pinned_bytes: u64,
    /// The regions that RDMA clients use, or have asked for. No other region is pinned.
    pub regions: Vec<RdmaRegionView>,
}

/// A region's part of a unit's pinned memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RdmaRegionView {
    /// The region's name, or its identity if the manager does not know the name.
    pub name: String,
    /// The memory that it needs.
    pub bytes: u64,
    /// How much of that is pinned, and has been read from the medium. RDMA needs all of it.
    pub loaded_bytes: u64,
    /// Why the rest is not pinned, for people. `None` if there is no rest, or if it is loading.
    pub refusal: Option<String>,
}

impl RdmaMemoryView {
    pub(super) fn from_proto(memory: v1::RdmaMemory) -> Self {
        let region = |region: v1::RdmaRegion| RdmaRegionView {
            name: match region.name.is_empty() {
                true => super::hexadecimal(&region.id),
                false => region.name,
            },
            bytes: region.bytes,
            loaded_bytes: region.loaded_bytes,
            refusal: Some(region.refusal).filter(|reason| !reason.is_empty()),
        };
        Self {
            budget_bytes: memory.budget_bytes,
            pinned_bytes: memory.pinned_bytes,
            regions: memory.regions.into_iter().map(region).collect(),
        }
    }
}
