//! The last reports of `outlive backup`, for the status.
//!
//! Reports are kept in memory. The catalogs of a region's units list the backups that follow it, so
//! the next manager misses one that no longer reports.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use outlive_layout::catalog::{Followers, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::ArchiveStatus;
use tokio::time::Instant;

use crate::catalog::Change;
use crate::site::majority::every;
use crate::site::parts::KnownRegion;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;
use crate::{label, limits};

#[derive(Debug)]
pub(crate) struct Archives {
    units: Arc<Units>,
    /// For each region the reports on its targets with their times of arrival, the oldest first.
    reports: Mutex<BTreeMap<String, Vec<(ArchiveStatus, Instant)>>>,
}

impl Archives {
    pub(crate) fn new(units: Arc<Units>) -> Self {
        let reports = Mutex::default();
        Self { units, reports }
    }

    /// Records a report on a backup of `region`.
    ///
    /// # Errors
    /// `INVALID`; those of a catalog that could not be changed. The next report tries again.
    pub(crate) async fn record(
        &self,
        region: &KnownRegion,
        report: ArchiveStatus,
    ) -> Result<(), ControlError> {
        label::check_within(Followers::MAX_TARGET_BYTES, "a backup's target", &report.target)?;
        label::check_within(limits::ARCHIVE_FAILURE_BYTES, "a failure", &report.failure)?;
        let change = Change::from(Record::FollowerSet {
            region: region.region,
            target: report.target.clone(),
            follows: report.follows,
        });
        // A follower that ends with a failure is still missed.
        let is_final = report.follows || report.failure.is_empty();
        self.keep(report);
        let list = async |unit: &Arc<ManagedUnit>| match unit.in_reach() {
            Some(attachment) if is_final && !unit.catalog.reflects(&change) => {
                attachment.try_commit(change.clone()).await
            }
            _ => Ok(()),
        };
        every(region.units.iter().map(list).collect())
            .await
            .into_iter()
            .collect()
    }

    /// In a full table, a report replaces the one that has been silent for longest.
    fn keep(&self, report: ArchiveStatus) {
        let mut regions = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let targets = regions.entry(report.region.clone()).or_default();
        targets.retain(|(known, _)| known.target != report.target);
        if report.follows || report.age_ms.is_some() || !report.failure.is_empty() {
            targets.push((report, Instant::now()));
        }
        if targets.len() > Followers::MAX_TARGETS {
            // One that has ended well is missed least.
            let is_done = |(it, _): &(ArchiveStatus, _)| !it.follows && it.failure.is_empty();
            targets.remove(targets.iter().position(is_done).unwrap_or(0));
        }
        if regions.len() > limits::ARCHIVED_REGIONS {
            let silent = regions
                .iter()
                .min_by_key(|(_, all)| all.last().map(|(_, at)| *at));
            if let Some(name) = silent.map(|(name, _)| name.clone()) {
                regions.remove(&name);
            }
        }
    }

    /// The backups of the regions that `shows` accepts, with their present ages.
    pub(crate) fn status(&self, shows: impl Fn(&str) -> bool) -> Vec<ArchiveStatus> {
        let reports = self
            .reports
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let aged = |(mut report, at): (ArchiveStatus, Instant)| {
            let since = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
            report.age_ms = report.age_ms.map(|age| age.saturating_add(since));
            report
        };
        // A report replaces the entry of the catalogs.
        let all = self.listed().chain(reports.into_values().flatten().map(aged));
        let shown = all.filter(|it| shows(&it.region));
        let shown: BTreeMap<_, _> = shown
            .map(|it| ((it.region.clone(), it.target.clone()), it))
            .collect();
        shown.into_values().collect()
    }

    /// The backups that half of their region's units list. The others may have missed a change.
    fn listed(&self) -> impl Iterator<Item = ArchiveStatus> {
        let mut votes = BTreeMap::new();
        for follower in self.units.all().iter().flat_map(|unit| unit.catalog.followers()) {
            *votes.entry(follower).or_insert(0) += 1;
        }
        votes.into_iter().filter_map(|((region, target), votes)| {
            let region = self.units.identified(region)?;
            (2 * votes >= region.units.len()).then(|| ArchiveStatus {
                region: region.name.clone(),
                target,
                age_ms: None,
                follows: true,
                failure: "its process has not reported to this manager".to_owned(),
            })
        })
    }
}
