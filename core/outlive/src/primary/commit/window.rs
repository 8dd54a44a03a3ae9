//! The journal's window: the sets that are appended and not committed yet.
//!
//! Sets are numbered by *index*, in the order in which they were appended. At any time
//! `committed <= posted <= appended`. A set stays in the [resend buffer](super::resend_buffer)
//! until it is committed, so that it can be written again over another connection.

use outlive_layout::SetPlan;

use super::resend_buffer::ResendBuffer;
use crate::primary::bounds::{APPENDS_COALESCED, BYTES_COALESCED, RESEND_BYTES, RESEND_SETS};

/// See the module.
#[derive(Debug)]
pub(in crate::primary) struct Window {
    appended: u64,
    posted: u64,
    committed: u64,
    committed_head: u64,
    /// Bytes appended since a turn last sent everything. A large set counts as well, although it
    /// was sent immediately: its flush is not posted yet.
    bytes_since_send: usize,
    resend: ResendBuffer,
}

impl Window {
    /// An empty window at the journal's head.
    pub(in crate::primary) fn new(head: u64) -> Self {
        Self {
            appended: 0,
            posted: 0,
            committed: 0,
            committed_head: head,
            bytes_since_send: 0,
            resend: ResendBuffer::default(),
        }
    }

    /// Index of the last set that was posted.
    pub(in crate::primary) fn posted(&self) -> u64 {
        self.posted
    }

    /// Index of the last committed set.
    pub(in crate::primary) fn committed(&self) -> u64 {
        self.committed
    }

    /// The journal's head behind the last committed set.
    pub(in crate::primary) fn committed_head(&self) -> u64 {
        self.committed_head
    }

    /// Sets that are appended and not posted.
    pub(in crate::primary) fn unposted(&self) -> u64 {
        self.appended - self.posted
    }

    /// The bytes of every set in the window.
    pub(in crate::primary) fn resend(&self) -> &ResendBuffer {
        &self.resend
    }

    /// Whether everything is committed.
    pub(in crate::primary) fn is_empty(&self) -> bool {
        self.resend.is_empty()
    }

    /// Whether a set of `bytes` bytes has to wait until others are committed.
    pub(in crate::primary) fn is_full(&self, bytes: usize) -> bool {
        let sets = self.appended - self.committed;
        sets > 0 && (sets >= RESEND_SETS || self.resend.bytes() + bytes > RESEND_BYTES)
    }

    /// Whether so many bytes were appended that sending them takes as long as waiting for more.
    pub(in crate::primary) fn has_much_appended(&self) -> bool {
        self.bytes_since_send >= BYTES_COALESCED
    }

    /// Whether it is time to send what was coalesced, though no thread waits for it.
    pub(in crate::primary) fn is_worth_sending(&self) -> bool {
        self.unposted() >= APPENDS_COALESCED || self.has_much_appended()
    }

    /// Counts another set, and returns its index.
    pub(in crate::primary) fn next_index(&mut self) -> u64 {
        self.appended += 1;
        self.appended
    }

    /// Keeps the set that got the last index, until it is committed. The journal's head behind it
    /// is `head`.
    pub(in crate::primary) fn keep(&mut self, plan: &SetPlan, payload: &[u8], head: u64) {
        self.bytes_since_send += self.resend.push(self.appended, plan, payload, head);
    }

    /// Every set up to this index was posted.
    pub(in crate::primary) fn note_posted(&mut self, index: u64) {
        self.posted = index;
    }

    /// All that was appended is on its way.
    pub(in crate::primary) fn note_sent(&mut self) {
        self.bytes_since_send = 0;
    }

    /// Commits every set up to this index. Returns the sequence of the last one, if there is any.
    pub(in crate::primary) fn commit_through(&mut self, index: u64) -> Option<u64> {
        let last = self.resend.pop_through(index)?;
        self.committed = last.index;
        self.committed_head = last.head;
        Some(last.sequence)
    }

    /// Another connection: the unit has every set before index `first_missing`.
    pub(in crate::primary) fn resume_at(&mut self, first_missing: u64) {
        self.posted = first_missing - 1;
    }

    /// What is behind this head is not committed, although it was found there: a takeover begins
    /// so.
    pub(in crate::primary) fn begin_at(&mut self, committed_head: u64) {
        self.committed_head = committed_head;
    }
}

#[cfg(test)]
mod tests {
    use outlive_layout::SetKind;
    use outlive_layout::set::SET_HEADER_BYTES;

    use super::*;

    fn append(window: &mut Window, payload: &[u8]) -> u64 {
        let index = window.next_index();
        let plan = SetPlan {
            sequence: 100 + index,
            kind: SetKind::Update,
            wrap: None,
            offset: index * 1000,
            header: [7; SET_HEADER_BYTES],
            length: payload.len() as u64,
        };
        window.keep(&plan, payload, index * 1000);
        index
    }

    #[test]
    fn sets_are_posted_and_committed_in_order() {
        let mut window = Window::new(500);
        let last = (0..5).map(|_| append(&mut window, b"set")).max();
        assert_eq!(
            (last, window.unposted(), window.committed_head()),
            (Some(5), 5, 500)
        );
        window.note_posted(5);
        assert_eq!(window.commit_through(3), Some(103));
        assert_eq!((window.committed(), window.committed_head()), (3, 3000));
        assert_eq!(window.commit_through(3), None, "committed once");
        assert!(!window.is_empty());
        window.commit_through(5);
        assert!(window.is_empty());
    }

    #[test]
    fn another_connection_gets_what_the_unit_lacks() {
        let mut window = Window::new(0);
        for _ in 0..4 {
            append(&mut window, b"set");
        }
        window.note_posted(4);
        window.commit_through(1);
        window.resume_at(3);
        assert_eq!(window.unposted(), 2);
        let writes = window.resend().writes_since(window.posted() + 1, 1 << 20);
        assert_eq!(writes.map(|write| write.first).collect::<Vec<_>>(), [3, 4]);
    }

    #[test]
    fn it_is_bounded_and_takes_one_set_of_any_size() {
        let mut window = Window::new(0);
        assert!(!window.is_full(10 * RESEND_BYTES), "an empty one");
        append(&mut window, b"set");
        assert!(window.is_full(RESEND_BYTES));
        while !window.is_full(0) {
            append(&mut window, b"");
        }
        assert_eq!(window.unposted(), RESEND_SETS);
        window.commit_through(1);
        assert!(!window.is_full(0));
    }

    #[test]
    fn many_sets_or_many_bytes_are_worth_sending() {
        let mut window = Window::new(0);
        append(&mut window, &vec![0; BYTES_COALESCED]);
        assert!(window.has_much_appended() && window.is_worth_sending());
        window.note_posted(1);
        window.note_sent();
        assert!(!window.is_worth_sending());
        for _ in 0..APPENDS_COALESCED {
            append(&mut window, b"");
        }
        assert!(window.is_worth_sending());
    }
}
