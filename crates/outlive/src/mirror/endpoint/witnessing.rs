//! R12: tells the witness how far the commits have come. A mirror that returns with less is then
//! found out even while the other mirror is unreachable. No commit waits for this.

use std::io::IoSlice;

use outlive_layout::heartbeat::{FLOOR_OFFSET, WORD_OFFSET, floor_offset};
use outlive_layout::{FloorRecord, MemberRole};

use super::super::connection::{Connection, Operation, Sent};
use super::Mirrors;

impl Mirrors {
    /// If this write is a heartbeat whose floor record names new commits, passes the record on.
    pub(super) fn tell_witnesses(&mut self, offset: u64, parts: &[IoSlice<'_>]) {
        let (WORD_OFFSET, [heartbeat]) = (offset, parts) else {
            return;
        };
        let at = usize::try_from(FLOOR_OFFSET - WORD_OFFSET).expect("a cache line");
        let bytes = heartbeat.get(at..).unwrap_or_default();
        // A power cut may rightly take placed commits from all mirrors.
        let Some(record) = FloorRecord::decode(self.region, bytes).filter(|_| self.status.commits_persist())
        else {
            return;
        };
        let lacks_it = |it: &Connection| it.floor.is_none_or(|told| told.is_behind(&record));
        let lacking = self.connected(|it| it.is_ready && !it.is_far_behind() && lacks_it(it));
        let parts = [IoSlice::new(bytes)];
        let write = Operation::Write(floor_offset(MemberRole::Witness), &parts);
        for index in 0..self.members.len() {
            if lacking.contains(index) && !self.quorum.is_mirror(index) {
                self.attempt(index, |connection| {
                    connection.floor = Some(record);
                    connection.post(Sent::Floor, write)
                });
            }
        }
    }
}
