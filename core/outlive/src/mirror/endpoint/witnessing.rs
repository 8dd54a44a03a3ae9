//! R12: tells the witness how far the commits have come. A mirror that returns with less is then
//! found out even while the other mirror is unreachable. No commit waits for this.
//!
//! The same record shows standbys that the owner is alive while a mirror gets no heartbeats.

use std::io::IoSlice;

use outlive_layout::heartbeat::{FLOOR_OFFSET, WORD_OFFSET, floor_offset};
use outlive_layout::{FloorRecord, MemberRole};

use super::super::connection::{Connection, Operation, Sent};
use super::super::timeouts::LATE;
use super::Mirrors;

impl Mirrors {
    /// If this write is a heartbeat whose floor record names new commits, passes the record on.
    pub(super) fn tell_witnesses(&mut self, offset: u64, parts: &[IoSlice<'_>]) {
        let (WORD_OFFSET, [heartbeat]) = (offset, parts) else {
            return;
        };
        let at = usize::try_from(FLOOR_OFFSET - WORD_OFFSET).expect("a cache line");
        let bytes = heartbeat.get(at..).unwrap_or_default();
        self.heartbeat = FloorRecord::decode(self.region, bytes);
        // A power cut may rightly take placed commits from all mirrors.
        if let Some(record) = self.heartbeat.filter(|_| self.status.commits_persist()) {
            self.post_floor(record, |it| it.floor.is_none_or(|told| told.is_behind(&record)));
        }
    }

    /// Passes the last heartbeat on if a mirror is silent, since a standby may be reading that one.
    pub(super) fn beat_at_witnesses(&mut self) {
        let silent = self.silent(LATE).and(self.writing());
        let Some(mut record) = self.heartbeat.take_if(|_| !silent.is_empty()) else {
            return;
        };
        if !self.status.commits_persist() {
            // Only its time remains, so it names no commit.
            (record.generation, record.floor, record.snapshot) = (0, 0, 0);
        }
        self.post_floor(record, |it| it.has_view() && it.floor != Some(record));
    }

    fn post_floor(&mut self, record: FloorRecord, lacks_it: impl Fn(&Connection) -> bool) {
        let lacking = self.connected(|it| it.is_ready && !it.is_far_behind() && lacks_it(it));
        let bytes = record.encode(self.region);
        let parts = [IoSlice::new(&bytes)];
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
