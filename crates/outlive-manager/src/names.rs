//! Region ids and names, as requests have them.

use outlive_fabric::RegionId;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::limits;

pub(crate) fn layout_id(region: RegionId) -> outlive_layout::RegionId {
    outlive_layout::RegionId(region.0)
}

pub(crate) fn no_such_region(name: &str) -> ControlError {
    let name = clipped(name);
    ControlError::new(ErrorCode::NoSuchRegion, format!("there is no region {name:?}"))
}

/// A name from a request, cut to the longest valid length. The request may contain anything.
pub(crate) fn clipped(name: &str) -> &str {
    &name[..name.floor_char_boundary(limits::NAME_BYTES)]
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
