//! This host's clock, which says until when an unchanged region is backed up.

use std::time::{Duration, Instant};

use outlive::status::ArchiveReport;

use super::Plan;
use crate::store::heads::MOST_SKEW_MS;
use crate::{Error, Result, now_ms};

/// A clock that drifts is compared with the manager's after this time.
const CHECK_EVERY: Duration = Duration::from_secs(600);
/// One that has jumped by this much is compared before the next commit.
const JUMP: Duration = Duration::from_secs(1);

/// When the clock last agreed with the manager's.
pub(super) struct Clock {
    at: Instant,
    at_ms: u64,
}

impl Clock {
    pub(super) fn checked(plan: &Plan<'_>) -> Result<Self> {
        let (at, at_ms) = (Instant::now(), now_ms());
        check(plan, at_ms).map(|_| Self { at, at_ms })
    }

    /// Refuses a clock that has become wrong.
    pub(super) fn recheck(&mut self, plan: &Plan<'_>) -> Result<()> {
        let (at, at_ms) = (Instant::now(), now_ms());
        let expected = Duration::from_millis(self.at_ms) + (at - self.at);
        let has_jumped = expected.abs_diff(Duration::from_millis(at_ms)) >= JUMP;
        if !has_jumped && at - self.at < CHECK_EVERY {
            return Ok(());
        }
        if !check(plan, at_ms)? && has_jumped {
            return Err(Error::Refused(
                "this host's clock has jumped, and no manager confirms it: synchronise it".to_owned(),
            ));
        }
        *self = Self { at, at_ms };
        Ok(())
    }
}

/// Refuses a clock that differs from the manager's: the backup would keep states under wrong times.
/// Returns whether the manager has told its time.
fn check(plan: &Plan<'_>, asked_ms: u64) -> Result<bool> {
    let Ok(told_ms) = plan
        .session
        .report_backup(ArchiveReport::new(plan.reported_name(), "", ""))
    else {
        return Ok(false);
    };
    let skew_ms = asked_ms
        .saturating_sub(told_ms)
        .max(told_ms.saturating_sub(now_ms()));
    if skew_ms <= MOST_SKEW_MS {
        return Ok(true);
    }
    Err(Error::Refused(format!(
        "this host's clock differs from the manager's by {} s, so the backup would get wrong times: synchronise them",
        skew_ms / 1000
    )))
}
