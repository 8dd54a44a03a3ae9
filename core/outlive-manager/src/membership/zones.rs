//! Records the zones of units, so that a manager also knows the zone of an unreachable one.

use std::sync::Arc;

use outlive_layout::catalog::UnitEntry;
use outlive_proto::ControlError;
use outlive_proto::location::parse_zone;
use outlive_proto::v1::UnitMember;

use super::Membership;
use crate::error::invalid;
use crate::site::zones::stated_zone;
use crate::status::member_of;
use crate::unit::managed_unit::ManagedUnit;

impl Membership {
    /// Adds a unit in a zone, or gives that zone to a known one.
    ///
    /// # Errors
    /// `INVALID` if the unit was started with another zone.
    pub(super) async fn add_in_zone(
        self: &Arc<Self>,
        mut wanted: UnitEntry,
        zone: &str,
    ) -> Result<UnitMember, ControlError> {
        wanted.zone = parse_zone(zone).map_err(invalid)?;
        let all = self.units.all();
        if let Some(known) = all
            .iter()
            .map(|unit| unit.entry())
            .find(|it| it.address == wanted.address)
        {
            wanted.witness |= known.witness;
            if wanted.host.is_empty() {
                wanted.host = known.host;
            }
        }
        let added = self.add_entry(wanted).await?;
        let _locked = self.directory_lock.lock().await;
        let unit = self.unit_of(&added.id)?;
        if let Some(stated) = stated_zone(&unit).filter(|stated| stated != zone) {
            return Err(invalid(format!(
                "the unit at {} belongs to the site, but was started with --zone {stated}: restart it with another zone, or with none",
                added.address
            )));
        }
        if self.units.is_one() && self.units.directory().is_none() {
            return Err(invalid(
                "a site of one unit records no zone: start the unit with --zone",
            ));
        }
        self.record_zone(&unit, zone).await?;
        Ok(member_of(&unit, String::new()))
    }

    /// Records the zone with which a unit was started. The caller holds the directory lock.
    pub(super) async fn record_stated_zone(&self, unit: &ManagedUnit) -> Result<(), ControlError> {
        match stated_zone(unit).filter(|zone| *zone != unit.entry().zone) {
            Some(zone) if self.units.reaches_most() => self.record_zone(unit, &zone).await,
            _ => Ok(()),
        }
    }

    async fn record_zone(&self, unit: &ManagedUnit, zone: &str) -> Result<(), ControlError> {
        let changed = self.change_directory(Vec::new(), |units| {
            let known = units.iter_mut().filter(|known| known.unit == unit.id());
            known.for_each(|known| zone.clone_into(&mut known.zone));
        });
        changed.await?;
        unit.set_entry(UnitEntry {
            zone: zone.to_owned(),
            ..unit.entry()
        });
        Ok(())
    }
}
