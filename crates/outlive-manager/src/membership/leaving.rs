//! Tells a unit that was asked to end which regions still need it.

use std::sync::Arc;

use outlive_layout::MemberRole;
use outlive_proto::v1::CopyState;

use super::Membership;
use crate::limits;
use crate::site::parts::KnownRegion;
use crate::site::placement::host_of;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

impl Membership {
    /// Answers the unit's event `leaving`.
    pub(crate) async fn advise_leaving(self: Arc<Self>, unit: Arc<ManagedUnit>, attachment: Arc<Attachment>) {
        // A manager that has just taken over would take the units that it is attaching to for lost.
        let is_coming = |other: &Arc<ManagedUnit>| {
            !other.has_been_read() && other.outage().is_some_and(|(_, since)| since < limits::VACANT)
        };
        if self.units.all().iter().any(is_coming) {
            return;
        }
        let held = unit.catalog.mirrored().into_iter();
        let regions = held.filter_map(|region| self.units.identified(region));
        let mut regions: Vec<_> = regions
            .filter(|region| region.role_of(unit.id()).is_some() && can_do_without(region, &unit))
            .collect();
        self.surveys.survey(&regions).await;
        let pairs = self.unused.living_pairs();
        // Only an owner resyncs, or the manager's process if no client uses the region.
        regions.retain(|region| {
            region.owner_is_alive()
                || region.is_owned_by_manager()
                || !self.unused.is_used(region)
                || pairs.contains(&region.name)
        });
        let awaited = regions.iter().filter_map(|region| self.awaited_by(region, &unit));
        let awaited = awaited.take(limits::AWAITED_REGIONS).collect();
        drop(attachment.checked(attachment.unit.advise_leaving(awaited).await));
    }

    /// What a region lacks to go on without a unit, if anything.
    fn awaited_by(&self, region: &KnownRegion, leaving: &ManagedUnit) -> Option<String> {
        let lacks = |other: &&Arc<ManagedUnit>| match self.surveys.copy_state(region, other).0 {
            CopyState::InSync => false,
            CopyState::Unspecified => region.owner_is_alive(),
            _ => true,
        };
        let other = others(region, leaving).find(lacks)?;
        let what = match region.role_of(other.id()) {
            Some(MemberRole::Witness) => "vote",
            _ => "copy",
        };
        let (name, host) = (&region.name, host_of(other));
        Some(format!("region {name}: its {what} on {host} to catch up"))
    }
}

/// Whether the other members that run are enough for a region, once they have caught up.
fn can_do_without(region: &KnownRegion, leaving: &ManagedUnit) -> bool {
    let is_mirror = |other: &Arc<ManagedUnit>| region.role_of(other.id()) == Some(MemberRole::Mirror);
    others(region, leaving).count() >= region.majority() && others(region, leaving).any(is_mirror)
}

/// The other members that the region's owner can use.
fn others<'a>(region: &'a KnownRegion, leaving: &ManagedUnit) -> impl Iterator<Item = &'a Arc<ManagedUnit>> {
    let leaving = leaving.id();
    region.units.iter().filter(move |other| {
        let part = other.catalog.identified(region.id);
        let admits_owner = part.is_none_or(|part| part.generation <= region.generation);
        other.id() != leaving && other.present().is_some() && admits_owner
    })
}
