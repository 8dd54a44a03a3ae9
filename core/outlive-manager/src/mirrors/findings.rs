//! Acts on the damage that units have found by their own scrubs.
//!
//! A unit keeps its findings until it has verified that they are gone, so a new manager learns them
//! with its first question.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_fabric::RegionId;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1::{Damage, ScrubState, UnitStatus};

use crate::locks::lock;
use crate::mirrors::damage::Damages;
use crate::site::majority::every;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

/// Least time between two attempts at the same damage, which bounds the work if it stays.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// A mirror that its unit names for this long has not kept its repair, and gets another one.
const REPORT_AGAIN: Duration = Duration::from_secs(600);

/// See the module.
pub(crate) struct Findings {
    units: Arc<Units>,
    damages: Arc<Damages>,
    seen: Mutex<HashMap<UnitId, Seen>>,
    /// The incarnation of the last unit that has answered that it does not scrub.
    without_scrub: AtomicU64,
}

/// What was done about one unit's findings.
#[derive(Default)]
struct Seen {
    /// When its last round had ended.
    ended_unix_ms: u64,
    /// Its damaged mirrors, and when each was last passed on to its owner.
    mirrors: HashMap<RegionId, Instant>,
    /// The mirrors that were beyond repair. An owner may replace their data at any time.
    unrepaired: HashMap<RegionId, Recheck>,
    catalog_repaired: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Recheck {
    /// The unit was asked to verify the mirror.
    ByUnit,
    /// The unit has found it intact, and the region's owner was asked to confirm that.
    ByOwner(Instant),
}

impl Findings {
    pub(crate) fn new(units: Arc<Units>, damages: Arc<Damages>) -> Self {
        Self {
            units,
            damages,
            seen: Mutex::default(),
            without_scrub: AtomicU64::new(0),
        }
    }

    /// False for a single unit that has no scrub, so that it is not asked every second.
    pub(crate) fn can_exist(&self) -> bool {
        let incarnation = self.units.first().attached().map(|unit| unit.incarnation);
        !self.units.is_one() || incarnation != Some(self.without_scrub.load(Ordering::Relaxed))
    }

    pub(crate) async fn collect(&self, statuses: Vec<UnitStatus>) {
        self.damages.retry_repairs();
        let mut requests = Vec::new();
        for status in statuses {
            if status.scrub.is_none() {
                self.without_scrub.store(status.incarnation, Ordering::Relaxed);
            }
            let id = status.member.and_then(|member| UnitId::try_from(member.id).ok());
            if let (Some(unit), Some(scrub)) = (id.and_then(|id| self.units.unit(id)), status.scrub) {
                let regions = self.note(&unit, &scrub).into_iter();
                requests.extend(regions.map(|region| (Arc::clone(&unit), region)));
            }
        }
        let verify = async |(unit, region): &(Arc<ManagedUnit>, RegionId)| match unit.present() {
            Some(attachment) => attachment.unit.verify(*region).await,
            None => Ok(()),
        };
        // After a failure the owner is only asked too early, and its verdict stays.
        drop(every(requests.iter().map(verify).collect()).await);
    }

    /// Has repairs begun. Returns the regions that the unit should verify.
    fn note(&self, unit: &Arc<ManagedUnit>, scrub: &ScrubState) -> Vec<RegionId> {
        let mut seen = lock(&self.seen);
        seen.retain(|unit, _| self.units.unit(*unit).is_some());
        let seen = seen.entry(unit.id()).or_default();
        self.damages
            .set_damaged_only_copies(unit.id(), ids(&scrub.damaged_regions));
        if scrub.requested == 0 {
            self.damages.end_suspicions(unit.id());
        }
        if scrub.is_catalog_damaged && seen.catalog_repaired.is_none_or(|at| at.elapsed() > RETRY_AFTER) {
            seen.catalog_repaired = Some(Instant::now());
            tokio::spawn(Arc::clone(&self.damages).verify_catalog(Arc::clone(unit)));
        }

        let mirrors = ids(&scrub.damaged_mirrors);
        let is_new_round =
            std::mem::replace(&mut seen.ended_unix_ms, scrub.ended_unix_ms) != scrub.ended_unix_ms;
        seen.mirrors
            .retain(|region, at| mirrors.contains(region) && at.elapsed() < REPORT_AGAIN && !is_new_round);
        for region in mirrors {
            let is_given_up = self.damages.of(region, unit.id()).0 == Damage::BeyondRepair;
            seen.mirrors.entry(region).or_insert_with(|| {
                if is_new_round || !is_given_up {
                    self.ask_owner(region, unit.id(), "see `outlive status`");
                }
                Instant::now()
            });
        }
        self.recheck_unrepaired(unit.id(), seen, scrub)
    }

    /// Ends the verdict "beyond repair" once the data was replaced. Returns the regions that the
    /// unit should verify.
    fn recheck_unrepaired(&self, unit: UnitId, seen: &mut Seen, scrub: &ScrubState) -> Vec<RegionId> {
        let mut regions = self.damages.beyond_repair(unit);
        seen.unrepaired.retain(|region, recheck| {
            regions.contains(region) && !matches!(recheck, Recheck::ByOwner(at) if at.elapsed() > RETRY_AFTER)
        });
        for (region, recheck) in &mut seen.unrepaired {
            // The unit also names a mirror whose only damage is from before its newest snapshot.
            let is_replaced = !seen.mirrors.contains_key(region) || scrub.found == 0;
            if matches!(recheck, Recheck::ByUnit) && scrub.requested == 0 && is_replaced {
                *recheck = Recheck::ByOwner(Instant::now());
                self.ask_owner(*region, unit, "no damage any more");
            }
        }
        regions.retain(|region| !seen.unrepaired.contains_key(region));
        seen.unrepaired
            .extend(regions.iter().map(|region| (*region, Recheck::ByUnit)));
        regions
    }

    fn ask_owner(&self, region: RegionId, unit: UnitId, what: &str) {
        let region = self.units.identified(region);
        if let Some(region) = region.filter(|region| region.role_of(unit) == Some(MemberRole::Mirror)) {
            self.damages.note_damage(&region, unit, "the unit's scrub", what);
        }
    }
}

fn ids(ids: &[Vec<u8>]) -> HashSet<RegionId> {
    let ids = ids.iter().filter_map(|id| id[..].try_into().ok());
    ids.map(RegionId).collect()
}
