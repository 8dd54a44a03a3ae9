//! Arrival reports, in which a target says how many bytes it has received: no socket and no clock.
//!
//! Answers keep the order of operations, so they wait behind a slow link or disk. Reports do not.
//! The initiator knows when it sent each byte. So a report proves that the target has heard it
//! after that time, however long the report itself has travelled.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::frame::{ANSWER_HEADER_BYTES, OP_HEADER_BYTES};
use crate::Contact;

/// The shortest interval between two reports. Reports are also signs of life while a long write
/// arrives, so this is well below the silence after which a client gives a unit up.
const REPORT_EVERY: Duration = Duration::from_millis(50);
/// How often a target with a backlog empties its socket, so that it reports recent bytes. That
/// costs a copy of them.
const DRAIN_EVERY: Duration = Duration::from_millis(200);
/// The shortest interval between two remembered sends.
const MARK_EVERY: Duration = Duration::from_millis(10);
/// Remembered sends. They cover ten seconds, and an older contact is of no use.
const MOST_MARKS: usize = 1000;

/// Asks for reports. It has the form of an operation's header, but no number and no answer.
pub(super) const REQUEST: [u8; OP_HEADER_BYTES] = {
    let mut header = [0; OP_HEADER_BYTES];
    (header[0], header[1], header[2]) = (b'O', b'L', 10);
    header
};
/// A report has the form of an answer's header. The count follows these bytes.
const REPORT: [u8; 8] = [b'L', b'O', 8, 0, 0, 0, 0, 0];

/// A report as it is sent.
pub(super) type Report = [u8; ANSWER_HEADER_BYTES];

/// The count of the report with which `bytes` begin, if they do.
pub(super) fn decode(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.strip_prefix(&REPORT)?.first_chunk()?))
}

/// The target's side: decides when to report.
pub(super) struct Reporter {
    reported_bytes: u64,
    reported_at: Instant,
    drained_at: Instant,
}

impl Reporter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            reported_bytes: 0,
            reported_at: now,
            drained_at: now,
        }
    }

    /// Whether it is time to empty the socket. If so, the next interval begins.
    pub(super) fn begin_drain(&mut self, now: Instant) -> bool {
        let is_due = now >= self.drained_at + DRAIN_EVERY;
        if is_due {
            self.drained_at = now;
        }
        is_due
    }

    /// The report for so many bytes since the handshake, if one is due.
    pub(super) fn report(&mut self, received_bytes: u64, now: Instant) -> Option<Report> {
        if received_bytes == self.reported_bytes || now < self.reported_at + REPORT_EVERY {
            return None;
        }
        (self.reported_bytes, self.reported_at) = (received_bytes, now);
        Some(zerocopy::transmute!([REPORT, received_bytes.to_le_bytes()]))
    }
}

/// The initiator's side: turns reports into times.
pub(super) struct SendTimes {
    /// Each holds a count of bytes, and a time before which no more than those were sent.
    marks: VecDeque<(u64, Instant)>,
    contact: Contact,
}

impl SendTimes {
    pub(super) fn new(contact: Contact) -> Self {
        Self {
            marks: VecDeque::new(),
            contact,
        }
    }

    /// Call this before a send, with the bytes that were sent since the handshake.
    pub(super) fn mark(&mut self, sent_bytes: u64, now: Instant) {
        if self.marks.back().is_some_and(|(_, at)| now < *at + MARK_EVERY) {
            return;
        }
        if self.marks.len() == MOST_MARKS {
            self.marks.pop_front();
        }
        self.marks.push_back((sent_bytes, now));
    }

    /// The target has reported so many bytes.
    pub(super) fn arrived(&mut self, bytes: u64) {
        let passed = self.marks.partition_point(|(before, _)| *before < bytes);
        if let Some((_, at)) = self.marks.drain(..passed).next_back() {
            self.contact.note(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::{Answer, FrameError, OpFrame};
    use super::*;

    #[test]
    fn a_report_proves_only_the_time_before_its_last_byte_was_sent() {
        let (contact, start) = (Contact::default(), Instant::now());
        let mut times = SendTimes::new(contact.clone());
        for (bytes, second) in [(0, 0), (100, 1), (100, 2), (300, 3)] {
            times.mark(bytes, start + Duration::from_secs(second));
        }
        let proven = [0, 100, 101, 50, 300, 301].map(|bytes| {
            times.arrived(bytes);
            contact.last().map(|at| (at - start).as_secs())
        });
        assert_eq!(proven, [None, Some(0), Some(2), Some(2), Some(2), Some(3)]);
    }

    #[test]
    fn only_new_bytes_are_reported_and_the_messages_are_no_other_frames() {
        let start = Instant::now();
        let mut reporter = Reporter::new(start);
        let report = reporter.report(7, start + REPORT_EVERY).expect("it is due");
        assert_eq!((decode(&report), decode(&report[..15])), (Some(7), None));
        assert_eq!(reporter.report(8, start + REPORT_EVERY), None);
        assert_eq!(reporter.report(7, start + 9 * REPORT_EVERY), None);
        assert_eq!(Answer::decode(&report), Err(FrameError::Kind(8)));
        assert_eq!(OpFrame::decode(&REQUEST), Err(FrameError::Kind(10)));
    }
}
