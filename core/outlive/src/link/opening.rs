//! What a new owner without a state reads ahead in a mirrored region.
//!
//! It has fetched each mirror's head together with the views. If the heads are identical, as after
//! a close, one more round trip usually brings all that its recovery needs. The members record the
//! owner meanwhile (R3).

use std::time::Duration;

use outlive_layout::head::Head;
use outlive_layout::recognise::SNAPSHOT_HEAD_BYTES;
use outlive_layout::recovery::NEAR_SCAN_BYTES;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{ExtentMap, ResumePoint};

use super::source::LEAST_SUMMED_BYTES;
use super::{FirstReads, Link};
use crate::mirror::Prefetch;

/// How much of the journal is fetched before its length is known.
const JOURNAL_BYTES: u64 = 64 << 10;

impl Link {
    /// Fetches the newest snapshot if it is small, and the journal behind it. After a failure, the
    /// recovery makes these reads itself, and reports the error.
    pub(crate) fn read_for_open(&mut self) {
        let (Some(first_head), Some(mirrors)) = (self.first_head.take(), self.mirrors.clone()) else {
            return;
        };
        self.ahead = Some(first_head);
        let (id, len) = (self.layout_id(), self.len());
        let Ok((head, map)) = Head::with_map(self, id, len) else {
            return;
        };
        let head_len = short(head.control.geometry.head_len()) as usize;
        let bytes = self.ahead.as_ref().and_then(|ahead| ahead.bytes(0, head_len));
        if bytes.is_some_and(|bytes| mirrors.checks.compare_heads(bytes)) {
            self.prefetch(first_reads(&head, &map));
        }
    }

    /// Fetches what the other mirrors have at the end of a long journal. Otherwise only a survey
    /// could show that none of them has a further set.
    pub(crate) fn read_ends_of_peers(&mut self, end: &ResumePoint, map: &ExtentMap) {
        let (offset, len) = map.locate(end.geometry.journal_offset(end.head), SET_HEADER_BYTES as u64);
        let lacks_it = self
            .mirrors
            .as_ref()
            .is_some_and(|it| !it.checks.has_headers_of_peers(offset));
        if lacks_it && self.has_identical_heads() {
            self.prefetch(Prefetch {
                source: FirstReads::default(),
                peers: FirstReads::of(vec![(offset, short(len))]),
            });
        }
    }

    /// Whether all mirrors in sync had the same head, and no survey was needed since.
    pub(crate) fn has_identical_heads(&self) -> bool {
        self.mirrors
            .as_ref()
            .is_some_and(|it| it.checks.has_common_head())
    }

    fn prefetch(&mut self, prefetch: Prefetch) {
        let Some(mirrors) = &self.mirrors else { return };
        let asked = prefetch.source.clone();
        let answered = mirrors.checks.ask_for_prefetch(prefetch);
        // A failed endpoint stays failed, so its next operation returns the error.
        drop(self.endpoint.wait(&mut Vec::new(), Duration::ZERO));
        if let (Some(ahead), Ok(answers)) = (&mut self.ahead, answered.try_recv()) {
            ahead.extend(&asked, answers);
        }
    }
}

fn first_reads(head: &Head, map: &ExtentMap) -> Prefetch {
    let (geometry, newest) = (&head.control.geometry, head.newest_snapshot());
    let snapshot = newest.filter(|seal| seal.length > 0).map(|seal| {
        let is_summed = seal.length >= LEAST_SUMMED_BYTES;
        let len = if is_summed {
            SNAPSHOT_HEAD_BYTES as u64
        } else {
            seal.length
        };
        let (offset, len) = map.locate(geometry.slot_offset(seal.slot), len);
        (offset, short(len))
    });
    let start = newest.map_or(0, |seal| seal.journal_start);
    let (offset, room) = map.locate(geometry.journal_offset(start), geometry.ring_room(start));
    let (sets, scanned) = (
        JOURNAL_BYTES.min(room),
        (JOURNAL_BYTES + NEAR_SCAN_BYTES).min(room),
    );
    // In the ring's first lap, zeroes follow the sets.
    let len = if start < geometry.ring_len { sets } else { scanned };
    Prefetch {
        source: FirstReads {
            reads: snapshot.into_iter().chain([(offset, short(len))]).collect(),
            blank: (len < scanned).then(|| (offset + len, short(scanned - len))),
        },
        peers: FirstReads::of(vec![(offset, short(sets))]),
    }
}

fn short(len: u64) -> u32 {
    u32::try_from(len).expect("less than a mebibyte")
}
