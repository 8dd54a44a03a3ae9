//! What the label of an owner says about it, in a catalog that has no declared duty for its region.

/// Begins the label of an owner that keeps a copy.
pub const COPY_OWNER: &str = "outlive copy process";

/// Whether an owner that has declared no duty keeps a copy.
#[must_use]
pub fn is_copy(owner: &str) -> bool {
    owner.starts_with(COPY_OWNER)
}

/// Whether an owner that has declared no duty is expected to keep running. Commands and scripts
/// have the default label, which ends in `process` and a number.
#[must_use]
pub fn is_service(owner: &str) -> bool {
    let is_default = owner
        .rsplit_once("process ")
        .is_some_and(|(_, id)| id.parse::<u32>().is_ok());
    is_copy(owner) || !owner.is_empty() && !is_default
}
