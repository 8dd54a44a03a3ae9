//! Backups in folders and object stores.

use std::time::Duration;

use outlive_proto::v1;

/// What `outlive backup` last reported of a region's backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveView {
    /// The region's name.
    pub region: String,
    /// The folder or URL.
    pub target: String,
    /// The host of the folder, or the endpoint of the store. May be empty.
    pub host: String,
    /// Time since the last moment that can be restored, if there is one.
    pub age: Option<Duration>,
    /// Whether a process is meant to keep it up to date.
    pub follows: bool,
    /// Why the last attempt failed. Empty if it did not.
    pub failure: String,
}

impl From<v1::ArchiveStatus> for ArchiveView {
    fn from(archive: v1::ArchiveStatus) -> Self {
        Self {
            region: archive.region,
            target: archive.target,
            host: archive.host,
            age: archive.age_ms.map(Duration::from_millis),
            follows: archive.follows,
            failure: archive.failure,
        }
    }
}
