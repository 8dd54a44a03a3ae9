//! Tells the manager how a backup in a folder or an object store is doing.

use std::time::Duration;

use outlive_proto::{formats, v1};

use outlive_proto::v1::ArchiveStatus;

use crate::{ArchiveReport, Error, Result, Session, WHOLE_SITE};

/// The next report replaces this one, so it gets one attempt of this length.
const ATTEMPT: Duration = Duration::from_secs(3);

impl Session {
    /// Declares how old a region's newest stored backup may be before the status reports it. Zero
    /// withdraws that. Needs the right to read the region. Only an owner, an administrator or the
    /// identity that has declared an age may lengthen or withdraw it. Administrators may name
    /// [`WHOLE_SITE`].
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::NoAccess`]; [`Error::Invalid`] while the site's upgrade is
    /// not finished.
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
        self.ask_archives(report).map(drop)
    }

    /// Whether the manager remembers a stored backup in the place that a report names.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::Unreachable`].
    #[doc(hidden)]
    pub fn has_held_backup(&self, place: ArchiveReport) -> Result<bool> {
        let question = v1::ArchiveStatus {
            region: place.region,
            asked_target: place.target,
            host: place.host,
            ..v1::ArchiveStatus::default()
        };
        Ok(self.ask_archives(question)?.has_held_backup)
    }

    fn ask_archives(&self, report: ArchiveStatus) -> Result<v1::ReportArchiveResponse> {
        let (mut client, name) = (self.control().archives.clone(), report.region.clone());
        let answer = self.call(&name, |_| async move { client.report_archive(report).await });
        answer.result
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
