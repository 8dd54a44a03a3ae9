//! R12: an owner that only a minority of the catalogs still knows.
//!
//! A member that has returned with an older medium, and one that has missed a takeover, agree on
//! the previous owner. That looks like a successor that has won too few members, and the previous
//! owner would be admitted again. The view tells the two apart: an owner writes one only after a
//! majority has admitted it.

use std::sync::Arc;

use outlive_layout::catalog::Record;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;

use crate::access::rights::MANAGER;
use crate::catalog::RegionRecord;
use crate::mirrors::shown::ask_unit;
use crate::site::parts::{Part, ReachedRegion};
use crate::site::units::Units;

/// Gives such an owner back to the other catalogs. The caller holds the region's lock.
pub(crate) async fn restore_forgotten_owner(
    units: &Units,
    mut region: ReachedRegion,
) -> Result<ReachedRegion, ControlError> {
    let Some(ahead) = region
        .parts
        .iter()
        .find(|part| part.record.generation > region.generation)
        .cloned()
    else {
        return Ok(region);
    };
    let shown = ask_unit(&ahead.unit, &[&region.known]).await.unwrap_or_default();
    let mut views = shown.iter().filter_map(|(_, shown)| shown.view());
    if views.all(|view| view.generation <= region.generation) {
        return Ok(region);
    }
    region
        .on_majority(async |part: Arc<Part>| part.adopt_owner_of(&ahead.record).await)
        .await?;
    units.regions.notify(region.id, Kind::Generation);
    units.refreshed(region)
}

impl Part {
    async fn adopt_owner_of(&self, newer: &RegionRecord) -> Result<(), ControlError> {
        // Usually the unit knows the owner, and its event is still on the way.
        if !self.ensure_programmed().await? {
            self.note_successor().await?;
        }
        let (region, generation) = (newer.region, newer.generation);
        if self
            .unit
            .catalog
            .identified(newer.id)
            .is_none_or(|own| own.generation >= generation)
        {
            return Ok(());
        }
        // The catalog keeps no name of an owner that has closed the region.
        let (owner, identity) = match newer.is_open() {
            true => (newer.owner_label().to_owned(), newer.owner_identity().to_owned()),
            false => (MANAGER.to_owned(), MANAGER.to_owned()),
        };
        self.commit(Record::Opened {
            region,
            generation,
            owner,
            identity,
        })
        .await?;
        if !newer.is_open() {
            self.commit(Record::Closed { region, generation }).await?;
        }
        self.attachment
            .checked(self.attachment.unit.fence(newer.id, generation, false).await)?;
        self.write_page().await
    }
}
