//! No mirror uses the caller's memory after a write has completed.

use bytes::Bytes;
use outlive_fabric::verbs::Lender;

use super::*;

fn write_lent(link: &mut Link) {
    let (state, mut lender) = (Bytes::from(vec![7; 2 << 20]), Lender::default());
    let (parts, buffers) = ([IoSlice::new(&state[..1000])], lender.lend([(&state, 0..1000)]));
    link.endpoint
        .post_write_from(link.data.key, 300_000, &parts, buffers)
        .unwrap();
    drop(lender);
    assert!(!state.is_unique(), "mirrors in sync borrow it");
    link.drain(None).unwrap();
    assert!(state.is_unique(), "a mirror still has it");
    link.unpersisted.wrote(300_000, 1000);
}

#[test]
#[ignore = "long"]
fn a_silent_mirror_gives_lent_memory_back_before_the_write_completes() {
    for was_late in [false, true] {
        let units = units();
        let mut link = owner(&units);
        await_copies(&mut link, 2);
        let paused = Paused::of(&units[1]);
        if was_late {
            commit(&mut link, 400_000, b"on one");
        }
        write_lent(&mut link);
        assert_eq!(link.copies(), 1);
        drop(paused);
        // A mirror that was late already has got a copy, and has kept its connection.
        if !was_late {
            rejoin(&link, &units[1]);
        }
        await_copies(&mut link, 2);
        commit(&mut link, 400_000, b"on both");
        assert_equal(&units);
    }
}
