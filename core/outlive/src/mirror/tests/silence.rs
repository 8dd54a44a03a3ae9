//! Members that are slow, and members that are silent.

use super::super::timeouts::{LONG_SILENCE, SILENCE};
use super::super::{Detached, choose_again};
use super::*;

/// Polls the connection for a while. Only time makes a member late or silent.
fn poll_for(link: &mut Link, time: Duration) -> usize {
    let (begun, mut completions) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        let polled = link.endpoint.wait(&mut completions, Duration::from_millis(10));
        polled.expect("it goes on");
    }
    completions.len()
}

fn post_commit(link: &mut Link) {
    let bytes = [IoSlice::new(b"a set")];
    link.endpoint.post_write(link.data.key, 300_000, &bytes).unwrap();
    link.begin_persist().unwrap();
}

fn whole_owner(units: &[Unit]) -> Link {
    let mut link = owner(units);
    await_copies(&mut link, 2);
    link
}

#[test]
#[ignore = "long"]
fn the_only_other_copy_is_awaited_while_its_disk_is_slow() {
    let units = units();
    let mut link = whole_owner(&units);
    units[1].target.memory().hold_flushes(true);
    post_commit(&mut link);
    assert!(poll_for(&mut link, 3 * SILENCE) < 2, "committed on one copy");
    assert_eq!(named_in_sync(&units[2]), [true, true, false]);
    units[1].target.memory().hold_flushes(false);
    link.drain(None).expect("it is committed");
    assert_eq!(link.copies(), 2);
}

#[test]
#[ignore = "long"]
fn a_slow_third_copy_is_not() {
    let units = units_of([MemberRole::Mirror; 3]);
    let mut link = owner(&units);
    await_copies(&mut link, 3);
    units[1].target.memory().hold_flushes(true);
    let begun = Instant::now();
    commit(&mut link, 300_000, b"on two");
    assert!(begun.elapsed() < super::super::timeouts::SLOWEST, "it waited");
    assert_eq!(named_in_sync(&units[0]), [true, false, true]);
    units[1].target.memory().hold_flushes(false);
    await_copies(&mut link, 3);
    assert_equal(&units);
}

#[test]
#[ignore = "long"]
fn an_owner_that_hears_only_its_own_host_leaves_nobody_out() {
    let units = units();
    let mut link = whole_owner(&units);
    let deaf = [Unheard::of(&units[1]), Unheard::of(&units[2])];
    post_commit(&mut link);
    assert_eq!(poll_for(&mut link, 3 * SILENCE), 0);
    for unit in &units {
        assert_eq!(named_in_sync(unit), [true, true, false]);
    }
    let status = Arc::clone(link.mirrors.as_ref().expect("a mirrored region"));
    assert!(status.is_cut_off());
    drop(deaf);
    link.drain(None).expect("it hears again");
    await_copies(&mut link, 2);
    assert!(!status.is_cut_off());
}

#[test]
#[ignore = "long"]
fn a_witness_whose_host_died_in_silence_is_missed_and_connected_again() {
    let mut units = units();
    let mut link = whole_owner(&units);
    let status = Arc::clone(link.mirrors.as_ref().expect("a mirrored region"));
    let _dead = Unheard::of(&units[2]);
    let witness = units[2].id;
    let await_state = |link: &mut Link, state| {
        let begun = Instant::now();
        while !status.members().contains(&(witness, state)) {
            assert!(begun.elapsed() < LONG, "never {state:?}");
            poll_for(link, Duration::from_millis(1));
        }
    };
    await_state(&mut link, MemberState::Unreachable);
    // Its old listener stays, so that no connection is closed.
    let _old = units[2].listener.take();
    units[2].start();
    rejoin(&link, &units[2]);
    await_state(&mut link, MemberState::InSync);
    units[1].stop();
    commit(&mut link, 300_000, b"with the vote of the witness");
}

#[test]
#[ignore = "long"]
fn a_reader_asks_the_members_side_by_side() {
    let units = units();
    let mut reader = reader_of_all(&units);
    let others = units.iter().filter(|unit| !is_read(&reader, unit));
    let others: Vec<_> = others.collect();
    let view_check = reader.view_check.as_mut().expect("a mirrored region");
    for silent in &others {
        let _dead = Unheard::of(silent);
        // Both would be given up after that time, and the reader could not stay.
        assert!(view_check.check_others() && view_check.check_others());
    }
    let _dead = [Unheard::of(others[0]), Unheard::of(others[1])];
    assert!(!view_check.check_others());
}

#[test]
#[ignore = "long"]
fn a_reader_leaves_a_silent_mirror_and_keeps_the_connection() {
    let units = units();
    let mut reader = reader_of_all(&units);
    for _ in 0..3 {
        let read = units.iter().find(|unit| is_read(&reader, unit)).unwrap();
        let _dead = Unheard::of(read);
        reader.endpoint.set_timeout(LONG_SILENCE / 10);
        let failed = reader.read(300_000, &mut [0; 8]);
        assert!(matches!(failed, Err(LinkError::Lost(_))), "{failed:?}");
        reader = choose_again(&mut Detached::of(reader)).expect("two members answer");
        assert!(!is_read(&reader, read));
        reader.read(300_000, &mut [0; 8]).expect("it reads");
    }
}

#[test]
#[ignore = "long"]
fn a_takeover_needs_neither_a_silent_mirror_nor_a_new_connection() {
    let units = units();
    let reader = reader_of_all(&units);
    let _dead = Unheard::of(&units[0]);
    let nowhere: Arc<dyn Transport> = Arc::new(Nowhere);
    let granted = connect(&nowhere, grant(2, &units, Rights::ReadWrite), Some(reader));
    let mut link = granted.expect("two members answer").link;
    link.own(Level::Persistent, false).expect("they take a view");
    commit(&mut link, 300_000, b"taken over");
    assert_eq!(named_in_sync(&units[2]), [false, true, false]);
}

#[test]
#[ignore = "long"]
fn a_takeover_that_most_members_refuse_does_not_wait_for_the_silent_one() {
    let units = units();
    let reader = reader_of_all(&units);
    let dead = Unheard::of(&units[0]);
    let mut void = grant(2, &units, Rights::ReadWrite);
    for member in &mut void.members[1..] {
        member.ticket_secret[0] ^= 1;
    }
    let loopback: Arc<dyn Transport> = Arc::new(Loopback);
    let begun = Instant::now();
    assert!(connect(&loopback, void, Some(reader)).is_err());
    assert!(begun.elapsed() < super::super::dialling::LONGEST, "it waited");
    drop(dead);
}

fn is_read(reader: &Link, unit: &Unit) -> bool {
    reader.address == unit.listener.as_ref().expect("it runs").local_addr().to_string()
}

/// A reader that is connected to all members, also to the one that answered last.
pub(super) fn reader_of_all(units: &[Unit]) -> Link {
    let mut reader = open(units, Rights::Read).expect("all members are there");
    let view_check = reader.view_check.as_mut().expect("a mirrored region");
    let begun = Instant::now();
    while view_check.incarnations().count() < 2 {
        assert!(begun.elapsed() < LONG, "a member never answers");
        view_check.await_members(3);
    }
    reader
}
