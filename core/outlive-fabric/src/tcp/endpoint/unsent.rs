//! The posted bytes that the socket has not accepted yet.

use super::{GATHER_BYTES, SEND_BYTES};

/// More capacity than this is released when everything is sent. An endpoint whose posts wait for
/// the socket never needs as much.
const KEPT_BYTES: usize = 256 << 10;

/// Bytes that wait to be sent, in the order of posting.
pub(super) struct Unsent {
    bytes: Vec<u8>,
    /// The length of the part of `bytes` that is sent.
    sent: usize,
}

impl Unsent {
    pub(super) fn new() -> Self {
        Self {
            bytes: Vec::with_capacity(SEND_BYTES + GATHER_BYTES),
            sent: 0,
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        // Moves at most as many bytes as were sent since the last move, so the cost per byte is
        // constant.
        if self.sent > self.len() {
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Removes the first `count` bytes, which are sent.
    pub(super) fn consume(&mut self, count: usize) {
        self.sent += count;
        if self.is_empty() {
            self.bytes.clear();
            self.bytes.shrink_to(KEPT_BYTES);
            self.sent = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bytes_leave_in_the_order_in_which_they_came(
            steps in prop::collection::vec((0..2 * KEPT_BYTES, 0..3 * KEPT_BYTES), 1..20),
        ) {
            let (mut unsent, mut expected) = (Unsent::new(), VecDeque::new());
            let mut values = (0..=250_u8).cycle();
            for (pushed, sent) in steps {
                let bytes: Vec<u8> = values.by_ref().take(pushed).collect();
                unsent.push(&bytes);
                expected.extend(bytes);
                prop_assert!(unsent.bytes.len() <= 2 * unsent.len(), "memory is bounded");
                let sent = sent.min(unsent.len());
                unsent.consume(sent);
                expected.drain(..sent);
                prop_assert!(unsent.bytes() == expected.make_contiguous());
            }
        }
    }

    #[test]
    fn memory_is_released_when_everything_is_sent() {
        let mut unsent = Unsent::new();
        unsent.push(&[1; 10 * KEPT_BYTES]);
        unsent.consume(10 * KEPT_BYTES - 1);
        unsent.consume(1);
        assert!(unsent.bytes.capacity() < 2 * KEPT_BYTES);
    }
}
