//! R13: mirrors that have missed a growth.

use super::*;

/// Restarts a unit with a mirror of this length, which begins with the same bytes.
fn set_len(unit: &mut Unit, len: usize) {
    let head = unit.target.memory().persistent()[..64 << 10].to_vec();
    unit.stop();
    unit.target = TestTarget::new(Memory::new(len, false));
    unit.listener = Some(listen(&unit.target));
    write_at(unit, &[0], &head);
}

#[test]
fn a_short_mirror_only_votes_until_it_has_grown() {
    for short in [0, 1] {
        let mut units = units();
        set_len(&mut units[short], LEN / 2);
        units[2].stop();
        let mut link = owner(&units);
        assert_eq!(link.len(), LEN as u64);
        for _ in 0..50 {
            commit(&mut link, 500_000, b"within both");
            commit(&mut link, 1_500_000, b"in the new space");
        }
        assert!(!named_in_sync(&units[short])[short]);
        assert_eq!(units[short].target.memory().persistent()[500_000], 0);
        let reported = link.mirrors.as_ref().unwrap().members()[short].1;
        assert_eq!(reported, MemberState::Unreachable, "it asks for a ticket");

        units[2].start();
        let others = [short, 2].map(|index| units[index].grant(Rights::Read).unwrap());
        let opened = v1::Opened {
            members: others.into(),
            ..grant(1, &[], Rights::Read)
        };
        let transport: Arc<dyn Transport> = Arc::new(Loopback);
        let refusal = connect(&transport, opened, None).err();
        assert!(format!("{refusal:?}").contains("only on unit"), "{refusal:?}");

        set_len(&mut units[short], LEN);
        rejoin(&link, &units[short]);
        await_copies(&mut link, 2);
        assert_equal(&units);
    }
}

#[test]
fn a_reader_misses_a_mirror_to_which_it_has_only_a_short_connection() {
    let mut units = units();
    for (len, is_missed) in [(LEN, false), (LEN / 2, true)] {
        set_len(&mut units[1], len);
        let reader = open(&units, Rights::Read).unwrap();
        assert_eq!(reader.view_check.unwrap().misses_member(), is_missed);
    }
}
