//! Mirrored regions that no client uses.
//!
//! Only a region's owner resyncs its mirrors and has its members replaced. So the manager's process
//! owns such a region itself for a while (the server's resync task), and yields to any client.
//! Readers cannot resync and go on under any owner, so they do not count as users.

use std::collections::HashSet;
use std::sync::Arc;

use outlive_proto::v1::{CopyState, MemberState, MemberStatus};

use crate::mirrors::damage::Damages;
use crate::mirrors::replacement::Replacement;
use crate::mirrors::reports::Reports;
use crate::mirrors::survey::Surveys;
use crate::pairs::Pairs;
use crate::site::parts::KnownRegion;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

/// A mirrored region that no client uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unattended {
    /// The region's name.
    pub name: String,
    /// The generation of its last owner.
    pub generation: u64,
    /// Whether another unit can take the place of one that is lost or is to be emptied, or has done
    /// so without the region's owner.
    pub can_move: bool,
    /// Whether the units of all mirrors can be reached.
    pub is_reachable: bool,
    /// Whether a member in reach is known to lag behind; only an owner can resync it.
    pub is_behind: bool,
    /// Whether a mirror was reported as damaged, and no owner has verified it since.
    pub is_damaged: bool,
    /// The label of its last owner, if that ended without closing it. Otherwise empty.
    pub lost_owner: String,
    /// Whether that owner was expected to keep running.
    pub has_lost_service: bool,
}

/// Starts the label of a manager that owns a region in place of a lost owner.
const IN_PLACE_OF: &str = "the manager, in place of ";

impl Unattended {
    /// A label that keeps [`lost_owner`](Self::lost_owner) in the catalog until a client opens
    /// the region, also after the manager has closed it.
    #[must_use]
    pub fn label_in_place_of_owner(&self) -> String {
        label_in_place_of(&self.lost_owner)
    }
}

pub(crate) fn label_in_place_of(owner: &str) -> String {
    let mut label = format!("{IN_PLACE_OF}{owner}");
    label.truncate(label.floor_char_boundary(crate::limits::OWNER_BYTES));
    label
}

/// Finds the mirrored regions that the manager must own itself to keep them in sync.
#[derive(Debug)]
pub(crate) struct UnusedRegions {
    pub(crate) units: Arc<Units>,
    pub(crate) pairs: Arc<Pairs>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) damages: Arc<Damages>,
    pub(crate) replacement: Arc<Replacement>,
}

impl UnusedRegions {
    /// Mirrored regions without an owner or a successor, whose pair has no living members.
    pub(crate) fn unattended(&self) -> Vec<Unattended> {
        let all = self.units.all();
        let mut ids: Vec<_> = all.iter().flat_map(|unit| unit.catalog.mirrored()).collect();
        ids.sort_unstable();
        ids.dedup();
        let pairs = self.living_pairs();
        let regions = ids.into_iter().filter_map(|id| self.units.identified(id));
        let idle = regions.filter(|region| {
            region.members.is_some() && !self.is_used(region) && !pairs.contains(&region.name)
        });
        idle.map(|region| Unattended {
            can_move: self.can_move(&region),
            is_reachable: region.copies_are_present(),
            is_behind: self.is_behind(&region),
            is_damaged: self.damages.awaits_check(&region),
            lost_owner: region.lost_owner().to_owned(),
            has_lost_service: region.is_service(region.lost_owner()),
            generation: region.generation,
            name: region.name.clone(),
        })
        .collect()
    }

    /// Whether a region has an owner, or a successor that is ready to become it. Another owner
    /// would void that backup's tickets.
    pub(crate) fn is_used(&self, region: &KnownRegion) -> bool {
        let has_successor = self.units.regions.has_successor(region.id);
        let is_connected = |unit: &Arc<ManagedUnit>| {
            let presence = unit.live.presence(region.id, region.generation);
            // The units miss a successor on a dead host sooner than the manager does.
            presence.connected || has_successor && presence.readers > 0
        };
        region.owner_is_alive() || region.units.iter().any(is_connected)
    }

    /// Pairs with members that may use their region.
    pub(crate) fn living_pairs(&self) -> HashSet<String> {
        let is_alive =
            |member: &MemberStatus| !matches!(member.state(), MemberState::Gone | MemberState::Stopped);
        let pairs = self.pairs.status(|_| true).into_iter();
        let living = pairs.filter(|pair| pair.members.iter().chain(&pair.others).any(is_alive));
        living.map(|pair| pair.name).collect()
    }

    /// Whether all mirrors of a region have everything, as its owner says, and no member is to be
    /// verified or replaced.
    pub(crate) fn is_whole(&self, name: &str) -> bool {
        let Some(region) = self.units.named(name) else {
            return false;
        };
        let reports = self.reports.of(&region);
        let is_in_sync = |unit: &Arc<ManagedUnit>| {
            let mut reports = reports.iter();
            reports.any(|report| report.unit == unit.id() && report.state() == CopyState::InSync)
        };
        region.units.iter().all(is_in_sync) && !self.can_move(&region) && !self.damages.awaits_check(&region)
    }

    fn is_behind(&self, region: &KnownRegion) -> bool {
        let present = region.units.iter().filter(|unit| unit.present().is_some());
        // No owner can resync a mirror before it has grown.
        let grown = present.filter(|unit| region.missing_bytes(unit) == 0);
        let mut states = grown.map(|unit| self.surveys.copy_state(region, unit).0);
        states.any(|state| matches!(state, CopyState::Mending | CopyState::Away))
    }

    fn can_move(&self, region: &KnownRegion) -> bool {
        if region.moving().is_some() {
            return self.replacement.can_advance_move(region);
        }
        // A former member keeps its part until the owner knows that it is none any more.
        let is_former = |unit: &Arc<ManagedUnit>| {
            let has_part = unit.catalog.identified(region.id).is_some();
            has_part && unit.present().is_some() && region.role_of(unit.id()).is_none()
        };
        self.replacement.can_replace_member(region)
            || self.replacement.can_change_roles(region)
            || self.units.all().iter().any(is_former)
    }
}

impl KnownRegion {
    /// For a region without a living owner: the label of the last one that left it open.
    pub(crate) fn lost_owner(&self) -> &str {
        match self.is_owned_by_manager() {
            true => self.owner_label().strip_prefix(IN_PLACE_OF).unwrap_or_default(),
            false => self.owner_label(),
        }
    }

    fn copies_are_present(&self) -> bool {
        let copies: Vec<_> = self.mirrors().collect();
        copies.len() > 1 && copies.iter().all(|unit| unit.present().is_some())
    }
}
