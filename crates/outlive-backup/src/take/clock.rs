//! This host's clock, which says until when an unchanged region is backed up.

use std::time::SystemTime;

use outlive_proto::v1::ArchiveStatus;

use super::Job;
use crate::store::heads::MOST_SKEW_MS;
use crate::{Error, Result};

pub(super) fn now_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Refuses a clock that differs from the manager's: the backup would list states at wrong times for
/// good. A manager of an earlier release does not tell its time.
pub(super) fn check(job: &Job<'_>) -> Result<()> {
    let question = ArchiveStatus {
        region: job.name.to_owned(),
        ..ArchiveStatus::default()
    };
    let asked_ms = now_ms();
    let Ok(told_ms) = job.session.report_archive(question) else {
        return Ok(());
    };
    let skew_ms = asked_ms
        .saturating_sub(told_ms)
        .max(told_ms.saturating_sub(now_ms()));
    if skew_ms <= MOST_SKEW_MS {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "this host's clock differs from the manager's by {} s, so the backup would get wrong times: synchronise them",
        skew_ms / 1000
    )))
}
