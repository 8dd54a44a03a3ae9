//! What follows directly from the views of a status: names, owners and lag.

use outlive::{MemberView, PairView, RegionView, Role, UnitView};

/// Start of the owner name of copying processes. A unit's metrics recognise copies by it.
pub const COPY_OWNER: &str = "outlive copy process";

/// Width of the label at the start of an attention line.
pub const LABEL: usize = 12;

/// How texts name a unit.
pub fn unit_name(unit: &UnitView) -> String {
    match unit.address.as_str() {
        // A unit in the manager's own process has no address for managers.
        "" => format!("the unit at {}", unit.data_address),
        address => format!("the unit at {address}"),
    }
}

/// The region's owner, for people.
pub fn owner(region: &RegionView) -> String {
    match (region.owner.as_str(), region.owner_alive) {
        ("", true) => "(unnamed)".to_owned(),
        ("", false) => "-".to_owned(),
        (owner, true) => owner.to_owned(),
        (owner, false) => format!("{owner} (gone)"),
    }
}

/// All members; the ones that serve or follow come first.
pub fn members(pair: &PairView) -> impl Iterator<Item = &MemberView> {
    pair.members.iter().chain(&pair.others)
}

/// Sequences that the slowest backup is behind the primary, if both report.
pub fn lag(pair: &PairView) -> Option<u64> {
    let primary = pair.members.iter().find(|member| member.role == Role::Primary)?;
    let backups = pair.members.iter().filter(|member| member.role == Role::Backup);
    let slowest = backups.map(|member| member.sequence).min()?;
    Some(primary.sequence.saturating_sub(slowest))
}
