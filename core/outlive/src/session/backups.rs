//! The calls of stored backups: how one is doing, and what a whole site consists of. `site.proto`
//! describes the latter.

use std::time::Duration;

use outlive_proto::v1;
use outlive_proto::v1::ArchiveStatus;
use outlive_proto::v1::site_backup_client::SiteBackupClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::admin::WHOLE_SITE;
use crate::status::ArchiveReport;
use crate::{Result, Session};

/// The next report replaces this one, so it gets one attempt of this length.
const ATTEMPT: Duration = Duration::from_secs(3);

impl Session {
    /// Declares how old a region's newest stored backup may be before the status reports it. Zero
    /// withdraws that. Needs the right to read the region. Only an owner, an administrator or the
    /// identity that has declared an age may lengthen or withdraw it. Administrators may name
    /// [`WHOLE_SITE`].
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`](crate::Error::NoSuchRegion),
    /// [`Error::NoAccess`](crate::Error::NoAccess).
    pub fn expect_backups(&self, name: &str, max_age: Duration) -> Result<()> {
        if !max_age.is_zero() && name != WHOLE_SITE {
            self.describe(name)?;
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
    /// [`Error::NoSuchRegion`](crate::Error::NoSuchRegion),
    /// [`Error::Unreachable`](crate::Error::Unreachable).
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

#[doc(hidden)]
impl Session {
    pub fn describe_site(&self, deputy_request: &[u8]) -> Result<v1::SiteDescription> {
        let request = v1::DescribeSiteRequest {
            deputy_request: deputy_request.to_vec(),
        };
        self.call_site_backup(
            "",
            |mut client| async move { client.describe_site(request).await },
        )
    }

    pub fn restore_identity(&self, identity: v1::Identity) -> Result<v1::Identity> {
        let request = v1::RestoreIdentityRequest {
            identity: Some(identity),
        };
        self.call_site_backup(
            "",
            |mut client| async move { client.restore_identity(request).await },
        )
    }

    pub fn restore_purpose(&self, name: &str, purpose: v1::RegionPurpose) -> Result<()> {
        let request = v1::RestorePurposeRequest {
            name: name.to_owned(),
            purpose: Some(purpose),
        };
        self.call_site_backup(
            name,
            |mut client| async move { client.restore_purpose(request).await },
        )?;
        Ok(())
    }

    pub fn restore_trust(&self, predecessors: String) -> Result<v1::RestoreTrustResponse> {
        let request = v1::RestoreTrustRequest { predecessors };
        self.call_site_backup(
            "",
            |mut client| async move { client.restore_trust(request).await },
        )
    }

    fn call_site_backup<A, F, Fut>(&self, region: &str, call: F) -> Result<A>
    where
        A: Send + 'static,
        F: FnOnce(SiteBackupClient<Channel>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<Response<A>, Status>> + Send,
    {
        let client = self.control().site_backup.clone();
        self.call(region, move |_| call(client)).result
    }
}
