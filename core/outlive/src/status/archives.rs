//! Backups in folders and object stores.

use std::time::Duration;

use outlive_proto::v1;

/// What `outlive backup` last reported of a region's backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveView {
    /// The region's name, or [`WHOLE_SITE`](crate::admin::WHOLE_SITE).
    pub region: String,
    /// The folder or URL.
    pub target: String,
    /// The host of the folder, or the endpoint of the store. May be empty.
    pub host: String,
    /// Time since the last moment that can be restored, if there is one.
    pub age: Option<Duration>,
    /// The age at which its next scheduled run is missed.
    pub max_age: Option<Duration>,
    /// Whether a process is meant to keep it up to date.
    pub follows: bool,
    /// Why the last attempt failed. Empty if it did not.
    pub failure: String,
    /// Set while the region lacks commits that it once had: the last time before that loss which
    /// the backup can restore, in milliseconds since 1970.
    pub before_loss_unix_ms: Option<u64>,
    /// In a backup of the whole site: the region that has lost those commits.
    pub went_back: String,
}

/// What a process [reports](crate::Session::report_backup) about the stored backup that it keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveReport {
    /// The region's name, or [`WHOLE_SITE`](crate::admin::WHOLE_SITE).
    pub region: String,
    /// The folder or URL, in at most 200 bytes.
    pub target: String,
    /// Tells equal targets on different hosts apart, in at most 200 bytes. May be empty.
    pub host: String,
    /// Time since the last moment that can be restored, if there is one.
    pub age: Option<Duration>,
    /// The age at which the next scheduled run is missed. It also replaces the age that was
    /// [declared](crate::Session::expect_backups) for the region or site.
    pub max_age: Option<Duration>,
    /// The process keeps the backup up to date, and is missed if it stops reporting.
    pub follows: bool,
    /// Why the last attempt failed, in at most 500 bytes. Empty if it did not.
    pub failure: String,
    /// The report is from a single run, and says nothing about a process that follows.
    pub is_single_run: bool,
    /// A random number that stays the same until the process ends.
    pub process: u64,
    /// Another process writes the backup, so this report does not replace that one's.
    pub stands_by: bool,
    /// See [`ArchiveView::before_loss_unix_ms`].
    pub before_loss_unix_ms: Option<u64>,
    /// In a backup of the whole site: the region that has lost those commits.
    pub went_back: String,
}

impl ArchiveReport {
    /// A report that only names a backup. Sent like this, it removes the backup from the status.
    #[must_use]
    pub fn new(region: &str, target: &str, host: &str) -> Self {
        Self {
            region: region.to_owned(),
            target: target.to_owned(),
            host: host.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn into_proto(self) -> v1::ArchiveStatus {
        v1::ArchiveStatus {
            max_age_s: self.max_age.map(|age| age.as_secs().max(1)),
            region: self.region,
            target: self.target,
            host: self.host,
            age_ms: self.age.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX)),
            follows: self.follows,
            failure: self.failure,
            is_single_run: self.is_single_run,
            process: self.process,
            stands_by: self.stands_by,
            before_loss_unix_ms: self.before_loss_unix_ms,
            went_back: self.went_back,
            asked_target: String::new(),
        }
    }
}

impl From<v1::ArchiveStatus> for ArchiveView {
    fn from(archive: v1::ArchiveStatus) -> Self {
        Self {
            region: archive.region,
            target: archive.target,
            host: archive.host,
            age: archive.age_ms.map(Duration::from_millis),
            max_age: archive.max_age_s.map(Duration::from_secs),
            follows: archive.follows,
            failure: archive.failure,
            before_loss_unix_ms: archive.before_loss_unix_ms,
            went_back: archive.went_back,
        }
    }
}
