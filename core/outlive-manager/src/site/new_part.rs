//! A new part of a mirrored region on one unit.

use std::sync::Arc;

use outlive_layout::catalog::{CopyRule, Members, Purpose, Record, RegionEntry};
use outlive_layout::view::{VIEW_OFFSETS, View, WITNESS_BYTES};
use outlive_layout::{MemberRole, RegionKind, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::Write;

use crate::catalog::{RegionRecord, Reservation, unit_extents};
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Size of the metadata page, and the granularity of region sizes and extents.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// Space on a unit that holds the beginning of a part, and that the unit's catalog does not name
/// yet.
#[derive(Debug)]
#[must_use]
pub(crate) struct NewPart {
    attachment: Arc<Attachment>,
    reservation: Reservation,
    entry: RegionEntry,
    unit: Arc<ManagedUnit>,
}

impl NewPart {
    /// Reserves the space and has the unit prepare it, which can take minutes. `data` is written
    /// after the metadata page. Without a view in it, the part counts as blank: an owner fills it.
    ///
    /// # Errors
    /// `NO_SPACE`; errors of the unit.
    pub(crate) async fn prepare(
        unit: Arc<ManagedUnit>,
        region: &RegionEntry,
        role: MemberRole,
        data: Vec<Write>,
    ) -> Result<Self, ControlError> {
        Self::prepare_as(&region.name, unit, region, role, data).await
    }

    /// Prepares a blank mirror on a unit that still is the region's witness, and so has its name.
    ///
    /// # Errors
    /// As for [`prepare`](Self::prepare).
    pub(crate) async fn prepare_beside_witness(
        unit: Arc<ManagedUnit>,
        region: &RegionEntry,
    ) -> Result<Self, ControlError> {
        Self::prepare_as(
            &region.region.to_string(),
            unit,
            region,
            MemberRole::Mirror,
            Vec::new(),
        )
        .await
    }

    async fn prepare_as(
        reserved_name: &str,
        unit: Arc<ManagedUnit>,
        region: &RegionEntry,
        role: MemberRole,
        data: Vec<Write>,
    ) -> Result<Self, ControlError> {
        let attachment = unit.attachment().await?;
        let mut entry = entry_of(region, role);
        let reservation = unit.reserve_new(&attachment, reserved_name, entry.size).await?;
        entry.extents.clone_from(&reservation.all);
        let page = Write {
            offset: 0,
            bytes: RegionRecord::from(&entry).page(),
        };
        let writes = std::iter::once(page).chain(data).collect();
        if let Err(error) = attachment.prepare(&reservation, writes).await {
            reservation.end(&Err(error.clone()));
            return Err(error);
        }
        Ok(Self {
            attachment,
            reservation,
            entry,
            unit,
        })
    }

    /// Whether it can still become this part. The region may have changed since it was prepared,
    /// and a reservation ends with its attachment.
    pub(crate) fn fits(&self, unit: &ManagedUnit, region: &RegionEntry, role: MemberRole) -> bool {
        let wanted = RegionEntry {
            extents: self.entry.extents.clone(),
            ..entry_of(region, role)
        };
        self.entry == wanted
            && unit
                .in_reach()
                .is_some_and(|now| Arc::ptr_eq(&now, &self.attachment))
    }

    /// Names the part, and the region's members, rule and purpose, in the unit's catalog.
    pub(crate) async fn commit(
        self,
        members: Members,
        rule: CopyRule,
        purpose: Purpose,
    ) -> Result<(), ControlError> {
        let region = self.entry.region;
        let mut change = vec![self.entry.creation(), Record::MembersSet { region, members }];
        change.extend(rule_change(region, CopyRule::TWO, rule));
        if self.unit.catalog.takes_new(&purpose) {
            change.push(Record::PurposeSet { region, purpose });
        }
        let outcome = self.attachment.try_commit(change).await;
        self.reservation.end(&outcome);
        outcome
    }

    /// Frees the space.
    pub(crate) fn give_back(self) {
        self.reservation.give_back();
    }
}

/// A region's entry in the catalog of a member, without its extents.
fn entry_of(region: &RegionEntry, role: MemberRole) -> RegionEntry {
    let entry = RegionEntry {
        extents: Vec::new(),
        generation: 0,
        owner: None,
        ..region.clone()
    };
    match role {
        MemberRole::Mirror => entry,
        MemberRole::Witness => RegionEntry {
            kind: RegionKind::Raw,
            size: WITNESS_BYTES,
            slots: 0,
            max_snapshot: 0,
            ..entry
        },
    }
}

/// Writes both copies of a view, behind the metadata page.
pub(crate) fn view_writes(region: outlive_layout::RegionId, view: &View) -> impl Iterator<Item = Write> {
    let bytes = view.encode(region);
    VIEW_OFFSETS.into_iter().map(move |offset| Write {
        offset: PAGE_BYTES + offset,
        bytes: bytes.to_vec(),
    })
}

/// The members of a region, with the revision that follows `before`.
pub(crate) fn members(before: u64, units: impl IntoIterator<Item = (UnitId, MemberRole)>) -> Members {
    Members {
        revision: before + 1,
        units: units.into_iter().collect(),
        moving: None,
    }
}

/// The record that changes a region's rule, if it differs. Earlier builds cannot read this record,
/// so it is written only where it is needed.
pub(crate) fn rule_change(region: outlive_layout::RegionId, from: CopyRule, to: CopyRule) -> Option<Record> {
    (from != to).then_some(Record::CopiesSet { region, rule: to })
}

impl Attachment {
    /// Has the unit prepare new space. No client can reach this space yet.
    pub(crate) async fn prepare(
        &self,
        reservation: &Reservation,
        first_bytes: Vec<Write>,
    ) -> Result<(), ControlError> {
        let prepared = self
            .unit
            .prepare(unit_extents(&reservation.added), first_bytes)
            .await;
        self.checked(prepared)
    }
}
