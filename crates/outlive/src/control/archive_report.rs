//! Tells the manager how a backup in a folder or an object store is doing.

use std::time::Duration;

use outlive_proto::v1::ArchiveStatus;

use crate::{Result, Session};

/// The next report replaces this one, so it gets one attempt of this length.
const ATTEMPT: Duration = Duration::from_secs(3);

impl Session {
    /// Reports a backup for the status, and returns the manager's time in milliseconds since 1970.
    /// Only `outlive backup` calls this.
    #[doc(hidden)]
    pub fn report_archive(&self, report: ArchiveStatus) -> Result<u64> {
        let (control, region) = (self.control(), report.region.clone());
        let client = control.archives.clone();
        let answer = control.call_within(&region, Duration::ZERO, ATTEMPT, move |_| {
            let (mut client, report) = (client.clone(), report.clone());
            async move { client.report_archive(report).await }
        });
        answer.result.map(|answer| answer.unix_ms)
    }
}
