//! Zones: groups of hosts that can fail together. A unit without a zone shares none with another.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

/// The zone with which a unit was started, else the recorded one. Empty if there is neither.
pub(crate) fn zone_of(unit: &ManagedUnit) -> String {
    stated_zone(unit).unwrap_or_else(|| unit.entry().zone)
}

/// The zone with which a unit in reach was started.
pub(crate) fn stated_zone(unit: &ManagedUnit) -> Option<String> {
    unit.present()?.zone.clone()
}

/// Whether each member of a region can have a zone of its own. Unreachable units count.
pub(crate) fn are_three(all: &[Arc<ManagedUnit>]) -> bool {
    let staying = all.iter().filter(|unit| !unit.entry().draining);
    named(staying).collect::<BTreeSet<_>>().len() >= 3
}

/// The zone that holds a majority of a mirrored region's members.
pub(crate) fn majority_zone(region: &KnownRegion) -> Option<String> {
    region.members.as_ref()?;
    let (count, zone) = fullest(&region.units)?;
    (count >= region.majority()).then_some(zone)
}

/// The most of these units that one zone holds, and that zone.
pub(crate) fn fullest<'a>(units: impl IntoIterator<Item = &'a Arc<ManagedUnit>>) -> Option<(usize, String)> {
    let zones: Vec<_> = named(units.into_iter()).collect();
    let count = |zone| zones.iter().filter(|other| *other == zone).count();
    zones.iter().map(|zone| (count(zone), zone.clone())).max()
}

fn named<'a>(units: impl Iterator<Item = &'a Arc<ManagedUnit>>) -> impl Iterator<Item = String> {
    units.map(|unit| zone_of(unit)).filter(|zone| !zone.is_empty())
}
