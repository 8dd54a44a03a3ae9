//! What exists only for programs that were written for earlier releases.

pub(crate) mod root;

use outlive_proto::v1;

use crate::admin::ScrubReport;
use crate::{Result, Session};

impl Session {
    /// Like [`report_backup`](Self::report_backup), with the protocol's message.
    #[deprecated(note = "use `report_backup`")]
    pub fn report_archive(&self, report: v1::ArchiveStatus) -> Result<u64> {
        self.send_archive_status(report)
    }
}

impl ScrubReport {
    /// The report as the manager sends it.
    #[deprecated(note = "only a manager needs this message, and converts the report with `into`")]
    pub fn into_result(self) -> v1::ScrubResult {
        self.into()
    }
}
