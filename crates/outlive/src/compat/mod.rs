//! What exists only for earlier releases: the names that their programs use, and the fields that
//! their managers leave out.

pub(crate) mod root;

use outlive_proto::{timing, v1};

use crate::admin::ScrubReport;
use crate::status::MemberState;
use crate::{Result, Session};

/// The state of a member whose manager reports none. Such a manager also lists members that have
/// ended. They are told by their silence, because members report several times a second.
pub(crate) fn state_of(member: &v1::MemberStatus) -> MemberState {
    if member.silent_ms >= timing::ms(timing::MEMBER_ABSENT) {
        MemberState::Gone
    } else if member.role() == v1::Role::Primary {
        MemberState::Primary
    } else {
        MemberState::Backup
    }
}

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
