//! Tells the manager how a backup in a folder or an object store is doing.

use std::time::Duration;

use outlive_proto::{formats, v1};

use outlive_proto::v1::ArchiveStatus;

use crate::{ArchiveReport, Error, Result, Session, WHOLE_SITE};

/// The next report replaces this one, so it gets one attempt of this length.
const ATTEMPT: Duration = Duration::from_secs(3);

impl Session {
    /// Declares how old a region's newest stored backup may be before the status reports it. Zero
    /// withdraws that. Needs the right to read the region. Administrators may name [`WHOLE_SITE`].
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::Invalid`] while the site's upgrade is not finished.
    pub fn expect_backups(&self, name: &str, max_age: Duration) -> Result<()> {
        if !max_age.is_zero() {
            if name != WHOLE_SITE {
                self.describe(name)?;
            }
            let allowed = formats::require(
                self.format_level()?,
                formats::PURPOSES,
                "a longest age for backups",
            );
            allowed.map_err(|error| Error::from_control(error, name))?;
        }
        let report = v1::ArchiveStatus {
            region: name.to_owned(),
            max_age_s: Some(crate::session::seconds(max_age).into()),
            ..v1::ArchiveStatus::default()
        };
        let mut client = self.control().archives.clone();
        let answer = self.call(name, |_| async move { client.report_archive(report).await });
        answer.result.map(drop)
    }

    /// Replaces what the status says about a stored backup. Returns the manager's time, in
    /// milliseconds since 1970. A report with an empty target only asks for that time.
    ///
    /// # Errors
    /// [`NoSuchRegion`](crate::Error::NoSuchRegion), also without the right to read the region;
    /// [`Invalid`](crate::Error::Invalid) for a text that is too long or not printable;
    /// [`Unreachable`](crate::Error::Unreachable), without a retry.
    pub fn report_backup(&self, report: ArchiveReport) -> Result<u64> {
        self.send_archive_status(report.into_proto())
    }

    pub(crate) fn send_archive_status(&self, report: ArchiveStatus) -> Result<u64> {
        let (control, region) = (self.control(), report.region.clone());
        let mut client = control.archives.clone();
        let answer = control.call_within(&region, Duration::ZERO, ATTEMPT, |_| async move {
            client.report_archive(report).await
        });
        answer.result.map(|answer| answer.unix_ms)
    }
}
