//! Recognises the data of a pair. [`outlive::Session::content`] does that for a whole region.

pub use outlive_layout::recognise::{SNAPSHOT_HEAD_BYTES, is_pair_beginning, is_pair_snapshot};

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch::{self, Body, Entry, Record};
    use crate::frozen::VERSION;
    use crate::replica::Replica;
    use crate::testing::Counter;
    use crate::{ReplyBounds, SessionId};

    const NOW_MS: u64 = 1_800_000_000_000;

    /// The snapshot that a member saves after this many takeovers, with this many client sessions.
    fn snapshot(takeovers: u64, sessions: u128) -> Vec<u8> {
        let mut replica = Replica::new(Counter::default(), ReplyBounds::default());
        for number in 0..=takeovers {
            replica.begin(NOW_MS + number, number + 1, ReplyBounds::default());
        }
        for session in 0..sessions {
            replica.carry_out(&Entry::Open(SessionId(session)));
        }
        replica.carry_out(&Entry::Plain(Body(b"add 5")));
        replica.snapshot()
    }

    fn is_recognised(snapshot: &[u8]) -> bool {
        let head = &snapshot[..snapshot.len().min(SNAPSHOT_HEAD_BYTES)];
        is_pair_snapshot(head, snapshot.len() as u64)
    }

    #[test]
    fn a_pairs_snapshots_are_recognised_by_their_head() {
        for (takeovers, sessions) in [(0, 0), (3, 0), (0, 1), (300, 1000)] {
            let saved = snapshot(takeovers, sessions);
            assert!(
                is_recognised(&saved),
                "{takeovers} takeovers, {sessions} sessions"
            );
        }
        let mut longer = snapshot(0, 0);
        longer.push(0);
        assert!(
            !is_recognised(&longer),
            "a snapshot ends with the service's state"
        );
    }

    #[test]
    fn the_first_update_of_a_pair_is_recognised() {
        let bounds = ReplyBounds::default().into();
        let began = Record::Began {
            at_ms: NOW_MS,
            generation: 1,
            bounds,
        };
        let anew = Record::BeganAnew {
            at_ms: NOW_MS,
            generation: 7,
            bounds,
        };
        assert!(is_pair_beginning(&batch::encode(&began)));
        assert!(is_pair_beginning(&batch::encode(&anew)));
        // These sets never come first in a pair's journal.
        assert!(!is_pair_beginning(&batch::encode(&Record::Ended {
            at_ms: NOW_MS
        })));
    }

    #[test]
    fn data_that_only_begins_alike_is_its_owners() {
        let (ones, zeroes, mut counted) = ([1; 5000], [0; 5000], [0; 5000]);
        counted[0] = 1;
        let text = "\u{1}state of 2026-12-21\n".repeat(300);
        for data in [
            &ones[..],
            &zeroes,
            &counted,
            &counted[..4],
            &[1],
            &[],
            text.as_bytes(),
        ] {
            assert!(!is_recognised(data), "{:?}", &data[..data.len().min(20)]);
            assert!(!is_pair_beginning(data));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_behind_the_version_are_not_a_pairs(bytes in proptest::collection::vec(any::<u8>(), 0..5000)) {
            let data = [&[VERSION], &bytes[..]].concat();
            prop_assert!(!is_recognised(&data));
            prop_assert!(!is_pair_beginning(&data));
        }
    }
}
