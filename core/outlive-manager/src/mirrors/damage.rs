//! Damaged mirrors: readers report them, and owners verify and repair them.
//!
//! The catalog of a damaged mirror's unit says so, too, and the next manager has that mirror
//! verified again. Catalogs and metadata pages have no mirror: the manager repairs them from its
//! memory. A region without mirrors is verified by its unit's scrub, which keeps the finding.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_identity::{Caller, Name};
use outlive_layout::catalog::Record;
use outlive_layout::view::MAX_MEMBERS;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::events::TARGET;
use outlive_proto::v1::{CheckOutcome, CopyCheck, Damage, ErrorCode, ReportDamageRequest};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::access::call::Call;
use crate::access::rate::{Frequency, Pass, Rates};
use crate::catalog::Verdict;
use crate::error::invalid;
use crate::limits;
use crate::locks::lock;
use crate::names::layout_id;
use crate::site::majority::{every, on_majority_until};
use crate::site::owner::check_meant;
use crate::site::parts::KnownRegion;
use crate::site::placement::host_of;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::LockFor;

/// A unit's status that arrives this soon after a report may be older than the report.
const REPORT_TRAVELS: Duration = Duration::from_secs(2);

/// An owner is connected to a unit again within this time after the manager.
const OWNER_RETURNS: Duration = Duration::from_secs(10);

/// What is known about damage. It has at most one entry for each copy, and one for each unit.
#[derive(Debug)]
pub(crate) struct Damages {
    units: Arc<Units>,
    /// Wakes the task that reconciles the units.
    reconcile: Arc<Notify>,
    known: Mutex<Known>,
    rates: Rates<Name>,
}

#[derive(Debug, Default)]
struct Known {
    copies: HashMap<(RegionId, UnitId), Mirror>,
    /// Outlasts the regions, because the disk does.
    repairs: HashMap<UnitId, u64>,
    /// The damaged regions without mirrors, as each unit has last named them.
    only_copies: HashMap<UnitId, HashSet<RegionId>>,
    /// When a reader last reported such a region, until its unit has verified it.
    suspected: HashMap<(RegionId, UnitId), Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Mirror {
    check: Check,
    /// When an owner found it beyond repair.
    given_up: Option<Instant>,
    repairs: u32,
}

/// How far the verification of a reported mirror is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Check {
    #[default]
    NotNeeded,
    /// No owner has been told.
    Needed,
    /// An owner has been told.
    Asked,
    /// Reported again since then. The owner may have passed the place already.
    NeededAgain,
}

impl Damages {
    pub(crate) fn new(units: Arc<Units>, reconcile: Arc<Notify>) -> Self {
        let frequency = Frequency {
            per_second: limits::DAMAGE_REPORTS_PER_SECOND,
            burst: limits::DAMAGE_REPORT_BURST,
        };
        Self {
            units,
            reconcile,
            known: Mutex::default(),
            rates: Rates::new(frequency, limits::RATES),
        }
    }

    /// The damage of a mirror, and how often it was repaired.
    pub(crate) fn of(&self, region: RegionId, unit: UnitId) -> (Damage, u32) {
        let mirror = lock(&self.known).copies.get(&(region, unit)).copied();
        let mirror = mirror.unwrap_or_default();
        let damage = match mirror.check {
            Check::NotNeeded if mirror.given_up.is_some() => Damage::BeyondRepair,
            Check::NotNeeded => Damage::None,
            _ => Damage::Reported,
        };
        (damage, mirror.repairs)
    }

    /// Whether a mirror of the region waits for an owner to verify it.
    pub(crate) fn awaits_check(&self, region: &KnownRegion) -> bool {
        let mut units = region.units.iter();
        units.any(|unit| self.of(region.id, unit.id()).0 == Damage::Reported)
    }

    /// Whether the region has no mirrors, and its unit has found it damaged.
    pub(crate) fn has_damaged_only_copy(&self, region: &KnownRegion) -> bool {
        let known = lock(&self.known);
        let mut named = region
            .units
            .iter()
            .filter_map(|unit| known.only_copies.get(&unit.id()));
        region.members.is_none() && named.any(|regions| regions.contains(&region.id))
    }

    /// Whether the region has no mirrors, and a reader's report awaits the unit's verdict.
    pub(crate) fn is_suspected(&self, region: &KnownRegion) -> bool {
        let known = lock(&self.known);
        region
            .units
            .iter()
            .any(|unit| known.suspected.contains_key(&(region.id, unit.id())))
    }

    /// The unit has no request left to verify.
    pub(crate) fn end_suspicions(&self, unit: UnitId) {
        lock(&self.known)
            .suspected
            .retain(|(_, on), at| *on != unit || at.elapsed() < REPORT_TRAVELS);
    }

    pub(crate) fn set_damaged_only_copies(&self, unit: UnitId, regions: HashSet<RegionId>) {
        lock(&self.known).only_copies.insert(unit, regions);
    }

    /// The regions whose mirror on `unit` an owner could not repair.
    pub(crate) fn beyond_repair(&self, unit: UnitId) -> Vec<RegionId> {
        let known = lock(&self.known);
        let mirrors = known.copies.iter();
        let mirrors = mirrors.filter(|((_, on), mirror)| *on == unit && mirror.given_up.is_some());
        mirrors.map(|((region, _), _)| *region).collect()
    }

    /// Has mirrors verified again that were given up while another one was away.
    pub(crate) fn retry_repairs(&self) {
        let given_up = |(copy, mirror): (&(RegionId, UnitId), &Mirror)| {
            Some((
                *copy,
                mirror.given_up.filter(|_| mirror.check == Check::NotNeeded)?,
            ))
        };
        let mirrors: Vec<_> = lock(&self.known).copies.iter().filter_map(given_up).collect();
        for ((region, unit), given_up) in mirrors {
            let is_back = |other: &Arc<ManagedUnit>| {
                let usable = other.attached().map(|it| it.since + OWNER_RETURNS);
                other.id() != unit && usable.is_some_and(|at| (given_up..Instant::now()).contains(&at))
            };
            if let Some(region) = self
                .units
                .identified(region)
                .filter(|it| it.units.iter().any(is_back))
            {
                self.note_damage(&region, unit, "the manager", "another member is back");
            }
        }
    }

    /// Takes in what a unit's catalog remembers, unless this manager knows better.
    pub(crate) fn recall(&self, unit: UnitId, damaged: Vec<RegionId>) {
        let reported = Mirror {
            check: Check::Needed,
            ..Mirror::default()
        };
        let mut known = lock(&self.known);
        for region in damaged {
            known.copies.entry((region, unit)).or_insert(reported);
        }
    }

    /// How often a mirror on this unit was repaired.
    pub(crate) fn repairs(&self, unit: UnitId) -> u64 {
        lock(&self.known).repairs.get(&unit).copied().unwrap_or(0)
    }

    /// Forgets the mirrors and units that do not exist any more.
    pub(crate) fn forget_unless(
        &self,
        has_copy: impl Fn(RegionId, UnitId) -> bool,
        has_unit: impl Fn(UnitId) -> bool,
    ) {
        let mut known = lock(&self.known);
        known.copies.retain(|(region, unit), _| has_copy(*region, *unit));
        known.suspected.retain(|(_, unit), _| has_unit(*unit));
        known.repairs.retain(|unit, _| has_unit(*unit));
        known.only_copies.retain(|unit, _| has_unit(*unit));
    }

    /// Notes that a mirror must be verified. If the report names no unit, asks the region's units
    /// to verify it.
    ///
    /// # Errors
    /// `INVALID` if the unit is no mirror of the region; `LIMIT`; `UNIT_UNREACHABLE`.
    pub(crate) async fn report_damage(
        &self,
        caller: &Caller,
        request: &ReportDamageRequest,
    ) -> Result<(), ControlError> {
        if self.rates.pass(&caller.name) == Pass::Refused {
            let (name, bound) = (&caller.name, limits::DAMAGE_REPORTS_PER_SECOND);
            let message = format!("{name} reports damage more than {bound} times per second: try again");
            return Err(ControlError::new(ErrorCode::Limit, message));
        }
        let region = self.units.authorised(caller, &request.want())?;
        check_meant(&region, &request.region_id)?;
        if request.unit.is_empty() {
            let what = &request.what[..request.what.floor_char_boundary(limits::DAMAGE_TEXT_BYTES)];
            let by = caller.name.as_str();
            tracing::info!(region = region.name, by, ?what, "a region is to be verified");
            if region.members.is_none() {
                let copies = region.units.iter().map(|unit| (region.id, unit.id()));
                lock(&self.known)
                    .suspected
                    .extend(copies.map(|copy| (copy, Instant::now())));
            }
            let verify =
                async |unit: &Arc<ManagedUnit>| unit.attachment().await?.unit.verify(region.id).await;
            let units = region.units.iter().filter(|unit| unit.present().is_some());
            return every(units.map(verify).collect()).await.into_iter().collect();
        }
        let unit = mirror_of(&region, &request.unit)
            .ok_or_else(|| invalid(format!("this unit is no mirror of region {:?}", region.name)))?;
        self.note_damage(&region, unit, caller.name.as_str(), &request.what);
        let attachment = self.units.unit(unit).and_then(|unit| unit.present());
        if let Some(attachment) = attachment.filter(|it| it.has_rdma_memory) {
            // An owner that reads the pinned memory finds no damage, so the unit must repair it. If
            // this call fails, the next round of the unit's scrub does.
            let region = region.id;
            tokio::spawn(async move { attachment.unit.verify(region).await });
        }
        Ok(())
    }

    /// Notes that the mirror on `unit` must be verified. `by` has found `what`.
    pub(crate) fn note_damage(&self, region: &KnownRegion, unit: UnitId, by: &str, what: &str) {
        let mut known = lock(&self.known);
        let check = &mut known.copies.entry((region.id, unit)).or_default().check;
        let is_news = *check == Check::NotNeeded;
        *check = match *check {
            Check::NotNeeded | Check::Needed => Check::Needed,
            Check::Asked | Check::NeededAgain => Check::NeededAgain,
        };
        drop(known);
        if is_news {
            self.reconcile.notify_one();
            let what = &what[..what.floor_char_boundary(limits::DAMAGE_TEXT_BYTES)];
            let host = self.host(unit);
            tracing::warn!(target: TARGET, region = region.name, host, by, ?what, "a mirror is damaged");
        }
    }

    /// Notes what the region's owner has verified. Returns the units that it should verify.
    pub(crate) fn exchange_checks(&self, region: &KnownRegion, checked: &[CopyCheck]) -> Vec<Vec<u8>> {
        let mut known = lock(&self.known);
        for check in checked.iter().take(MAX_MEMBERS) {
            let outcome = check.outcome();
            let unit = mirror_of(region, &check.unit).filter(|_| outcome != CheckOutcome::Unspecified);
            let Some(unit) = unit else { continue };
            let mirror = known.copies.entry((region.id, unit)).or_default();
            mirror.check = match mirror.check {
                // The owner was not asked, so it may have verified the mirror before the damage.
                Check::Needed if outcome == CheckOutcome::Whole => Check::Needed,
                Check::NeededAgain => Check::Needed,
                _ => Check::NotNeeded,
            };
            mirror.given_up = (outcome == CheckOutcome::BeyondRepair).then(Instant::now);
            let (region, host) = (&region.name, self.host(unit));
            if outcome == CheckOutcome::Repaired {
                mirror.repairs = mirror.repairs.saturating_add(1);
                *known.repairs.entry(unit).or_default() += 1;
                tracing::warn!(
                    target: TARGET,
                    region,
                    host,
                    "a damaged mirror was repaired: check the disk of this host"
                );
            } else if outcome == CheckOutcome::BeyondRepair {
                tracing::error!(region, host, "a damaged mirror cannot be repaired");
            }
        }
        let mut damaged = Vec::new();
        for unit in &region.units {
            let mirror = known.copies.get_mut(&(region.id, unit.id()));
            if let Some(mirror) = mirror.filter(|mirror| mirror.check != Check::NotNeeded) {
                if mirror.check == Check::Needed {
                    mirror.check = Check::Asked;
                }
                damaged.push(unit.id().to_vec());
            }
        }
        damaged
    }

    /// Makes a unit's catalog say whether its mirror of a region is damaged.
    pub(crate) async fn record_damage(
        &self,
        unit: &ManagedUnit,
        region: RegionId,
    ) -> Result<(), ControlError> {
        let Some(attachment) = unit.present() else {
            return Ok(());
        };
        let damaged = self.of(region, unit.id()).0 != Damage::None;
        if damaged == unit.catalog.is_damaged(region) || unit.catalog.identified(region).is_none() {
            return Ok(());
        }
        if damaged {
            // The page may be what is damaged, and no owner can write it.
            let lock = self.units.regions.lock_region(region, LockFor::Background).await;
            let page = unit.catalog.identified(region).map(|record| record.page());
            let write = page.map(|page| attachment.unit.describe(region, page, true));
            on_majority_until(0, write.into_iter().collect(), lock.wanted()).await?;
        }
        let region = layout_id(region);
        attachment.try_commit(Record::DamageSet { region, damaged }).await
    }

    /// Verifies the catalog of each unit in reach, and repairs it. A unit whose catalog is damaged
    /// would be lost to the next manager. Does not wait long for a slow unit.
    pub(crate) async fn verify_catalogs(self: &Arc<Self>) {
        if self.units.is_one() {
            return;
        }
        let all = self.units.all();
        let verify =
            |unit: &Arc<ManagedUnit>| tokio::spawn(Arc::clone(self).verify_catalog(Arc::clone(unit)));
        let deadline = tokio::time::Instant::now() + limits::UNIT_STATUS;
        for verifying in all.iter().map(verify).collect::<Vec<_>>() {
            drop(tokio::time::timeout_at(deadline, verifying).await);
        }
    }

    pub(crate) async fn verify_catalog(self: Arc<Self>, unit: Arc<ManagedUnit>) {
        let Some(attachment) = unit.in_reach() else { return };
        let host = host_of(&unit);
        match attachment.writer.verify().await {
            None | Some(Verdict::Whole) => {}
            Some(Verdict::Repaired(what)) => {
                *lock(&self.known).repairs.entry(unit.id()).or_default() += 1;
                tracing::warn!(
                    host,
                    what,
                    "a damaged catalog was repaired: check the disk of this host"
                );
            }
            // The only unit serves from this manager's memory. Its scrub shows the damage.
            Some(Verdict::Damaged(_)) if self.units.is_one() => {}
            // Attaching repairs what no snapshot replaces, or shows that the unit is lost.
            Some(Verdict::Damaged(what)) => {
                let why = format!("its catalog is damaged: {what}");
                attachment
                    .loss
                    .report(ControlError::new(ErrorCode::UnitUnreachable, why));
            }
        }
    }

    fn host(&self, unit: UnitId) -> String {
        self.units
            .unit(unit)
            .map(|unit| host_of(&unit))
            .unwrap_or_default()
    }
}

fn mirror_of(region: &KnownRegion, unit: &[u8]) -> Option<UnitId> {
    let unit = unit.try_into().ok()?;
    (region.role_of(unit) == Some(MemberRole::Mirror)).then_some(unit)
}
