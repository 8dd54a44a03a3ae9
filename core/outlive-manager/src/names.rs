//! Region ids, and the names of regions and identities, as requests have them.

use outlive_fabric::RegionId;
use outlive_identity::Name;
use outlive_layout::catalog::valid_name;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::error::invalid;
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

pub(crate) fn check_name(name: &str) -> Result<(), ControlError> {
    if valid_name(name) {
        return Ok(());
    }
    Err(invalid(format!(
        "{name:?} is no region name: 1 to {} letters, digits and . _ - / : @ +, beginning with a letter or digit",
        limits::NAME_BYTES
    )))
}

/// Checks the name of an identity that may be given rights.
///
/// # Errors
/// `INVALID` for an invalid name, and for the names of Outlive's own processes.
pub(crate) fn subject(name: &str) -> Result<Name, ControlError> {
    let name: Name = name
        .parse()
        .map_err(|error: outlive_identity::NameError| invalid(error.to_string()))?;
    if name.is_system() {
        let message =
            format!("{name} is one of Outlive's own processes: those have no roles and no rights to regions");
        return Err(invalid(message));
    }
    Ok(name)
}
