//! Tells a unit which regions would still need it if it ended, and what its own copies lack.

use std::collections::BTreeSet;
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
        // The unit's own catalog lacks the regions that were created while it was unreachable.
        let all = self.units.all();
        let mirrored: BTreeSet<_> = all.iter().flat_map(|unit| unit.catalog.mirrored()).collect();
        let regions = mirrored
            .into_iter()
            .filter_map(|region| self.units.identified(region));
        let mut regions: Vec<_> = regions
            .filter(|region| region.role_of(unit.id()).is_some())
            .collect();
        self.surveys.survey(&regions).await;
        let lack = self.lack_of(&unit, &regions);
        let held: BTreeSet<_> = unit.catalog.mirrored().into_iter().collect();
        regions.retain(|region| held.contains(&region.id) && can_do_without(region, &unit));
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
        drop(attachment.checked(attachment.unit.advise_leaving(awaited, lack).await));
    }

    /// In how many of its regions the unit is not in sync. It names none, because the unit shows
    /// the text without authentication.
    fn lack_of(&self, unit: &ManagedUnit, regions: &[KnownRegion]) -> String {
        if unit.foreign_unit().is_some() {
            return "the site knows another medium at this unit's address: see `outlive status`".to_owned();
        }
        let lacks = |region: &&KnownRegion| self.surveys.copy_state(region, unit).0 != CopyState::InSync;
        match regions.iter().filter(lacks).count() {
            0 => String::new(),
            count => format!(
                "it is not known to be in sync in {count} of its {} mirrored regions: see `outlive status`",
                regions.len()
            ),
        }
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
