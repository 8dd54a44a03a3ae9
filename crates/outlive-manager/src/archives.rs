//! The last reports of `outlive backup`. They are for the status only, and are kept in memory.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use outlive_proto::ControlError;
use outlive_proto::v1::ArchiveStatus;
use tokio::time::Instant;

use crate::{label, limits};

/// For each region the reports on its targets with their times of arrival, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Archives(Mutex<BTreeMap<String, Vec<(ArchiveStatus, Instant)>>>);

impl Archives {
    /// Records a report. In a full table it replaces the one that has been silent for longest.
    pub(crate) fn record(&self, report: ArchiveStatus) -> Result<(), ControlError> {
        label::check("a backup's target", &report.target)?;
        label::check_within(limits::ARCHIVE_FAILURE_BYTES, "a failure", &report.failure)?;
        let mut regions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let targets = regions.entry(report.region.clone()).or_default();
        targets.retain(|(known, _)| known.target != report.target);
        targets.push((report, Instant::now()));
        if targets.len() > limits::ARCHIVES_PER_REGION {
            targets.remove(0);
        }
        if regions.len() > limits::ARCHIVED_REGIONS {
            let silent = regions
                .iter()
                .min_by_key(|(_, all)| all.last().map(|(_, at)| *at));
            if let Some(name) = silent.map(|(name, _)| name.clone()) {
                regions.remove(&name);
            }
        }
        Ok(())
    }

    /// The backups of the regions that `shows` accepts, with their present ages.
    pub(crate) fn status(&self, shows: impl Fn(&str) -> bool) -> Vec<ArchiveStatus> {
        let regions = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let aged = |(mut report, at): (ArchiveStatus, Instant)| {
            let since = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
            report.age_ms = report.age_ms.map(|age| age.saturating_add(since));
            report
        };
        let shown = regions.into_iter().filter(|(name, _)| shows(name));
        let mut all: Vec<_> = shown.flat_map(|(_, targets)| targets).map(aged).collect();
        all.sort_by(|a, b| (&a.region, &a.target).cmp(&(&b.region, &b.target)));
        all
    }
}
