//! Mirrored connections to three units over TCP.

mod deafness;
mod growing;
mod joining;
mod keeping;
mod lending;
mod returning;
mod rig;
mod silence;
mod slowness;

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use outlive_fabric::tcp::{self, ConnectOptions, Limits, Listener};
use outlive_fabric::testing::{Memory, REGION, TestTarget};
use outlive_fabric::{Endpoint, FabricError, Rights, Ticket};
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View, WITNESS_BYTES, mirrored_ranges};
use outlive_layout::{MemberRole, RegionId, UnitId};
use outlive_proto::v1;

use self::deafness::{Paused, Unheard};
use self::rig::*;
use super::arrival::{MemberEvent, dial_all};
use super::status::MemberState;
use super::{connect, connect_accepting_loss};
use crate::Level;
use crate::connecting::Transport;
use crate::link::{FirstReads, Link, LinkError, describe};
use crate::transport::Connecting;

#[test]
fn what_is_committed_is_on_both_mirrors() {
    let units = units();
    let mut link = owner(&units);
    commit(&mut link, 500_000, b"before the second mirror is resynced");
    await_copies(&mut link, 2);
    commit(&mut link, 600_000, b"on both");
    assert_equal(&units);
    let second = units[1].target.memory().persistent();
    assert_eq!(&second[600_000..600_007], b"on both");
}

#[test]
fn the_loss_of_a_mirror_is_a_pause_and_it_is_resynced_when_it_is_back() {
    for lost in [0, 1] {
        let mut units = units();
        let mut link = owner(&units);
        await_copies(&mut link, 2);
        units[lost].stop();
        for number in 0..50 {
            commit(&mut link, 300_000 + number * 10_000, &[7; 5000]);
        }
        assert_eq!(link.copies(), 1);
        units[lost].start();
        rejoin(&link, &units[lost]);
        await_copies(&mut link, 2);
        commit(&mut link, 900_000, b"on both again");
        assert_equal(&units);
    }
}

#[test]
fn a_member_whose_views_rot_under_a_living_owner_gets_its_vote_back() {
    for rotten in [0, 2] {
        let units = units();
        let mut link = owner(&units);
        await_copies(&mut link, 2);
        // It is answered after the second copy of the view.
        commit(&mut link, 300_000, b"kept");
        let (status, begun) = (Arc::clone(link.mirrors.as_ref().unwrap()), Instant::now());
        while !status
            .members()
            .contains(&(units[rotten].id, MemberState::Unreachable))
        {
            assert!(begun.elapsed() < LONG, "it is never noticed");
            write_view(&units[rotten], b"rot");
            link.endpoint
                .wait(&mut Vec::new(), Duration::from_millis(50))
                .unwrap();
        }
        rejoin(&link, &units[rotten]);
        await_vote(&mut link, &units[rotten]);
        await_copies(&mut link, 2);
        assert_equal(&units);
    }
}

/// Its owner may block after that poll, and wait for the answer.
#[test]
fn the_poll_that_notices_a_loss_also_sends_the_next_view() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let newest = |unit: &Unit| {
        let memory = unit.target.memory().persistent();
        let views =
            VIEW_OFFSETS.map(|at| View::decode(RegionId(REGION.0), &memory[usize::try_from(at).unwrap()..]));
        views.into_iter().flatten().map(|view| view.number).max()
    };
    let before = newest(&units[2]);
    units[1].stop();
    let lost = (units[1].id, MemberState::Unreachable);
    let status = Arc::clone(link.mirrors.as_ref().expect("a mirrored region"));
    let begun = Instant::now();
    while !status.members().contains(&lost) {
        assert!(begun.elapsed() < LONG, "the loss is not noticed");
        link.endpoint.poll(&mut Vec::new()).expect("it goes on");
    }
    while newest(&units[2]) == before {
        assert!(begun.elapsed() < LONG, "the view is never sent");
        std::thread::yield_now();
    }
}

#[test]
fn a_reader_takes_over_with_the_connections_that_it_has() {
    let units = units();
    let reader = open(&units, Rights::Read).expect("all members are there");
    let nowhere: Arc<dyn Transport> = Arc::new(Nowhere);
    let granted = connect(&nowhere, grant(2, &units, Rights::ReadWrite), Some(reader));
    let mut link = granted.expect("most members were connected").link;
    link.own(Level::Persistent, false).expect("they take a view");
    commit(&mut link, 300_000, b"taken over");
}

#[test]
fn a_member_that_has_forgotten_everything_votes_again_and_is_resynced() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    for lost in [2, 1] {
        units[lost].stop();
        commit(&mut link, 300_000, b"without it");
        let len = units[lost].target.memory().persistent().len();
        units[lost].target = TestTarget::new(Memory::new(len, false));
        units[lost].start();
        rejoin(&link, &units[lost]);
        await_copies(&mut link, 2);
        let other = 3 - lost;
        // Each of them is needed for the next view.
        await_vote(&mut link, &units[lost]);
        units[other].stop();
        commit(&mut link, 300_000, b"without the other");
        units[other].start();
        rejoin(&link, &units[other]);
        await_copies(&mut link, 2);
        await_vote(&mut link, &units[other]);
    }
    assert_equal(&units);
}

#[test]
fn a_late_mirror_is_left_out_until_it_has_everything() {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let paused = Paused::of(&units[1]);
    for at in 0..12 {
        // More than the sockets accept.
        commit(&mut link, 300_000 + at * 10_000, &[9; 900_000]);
    }
    assert_eq!(link.copies(), 1);
    assert_eq!(units[1].target.memory().persistent()[300_000], 0);
    drop(paused);
    // It is the same connection: there was no reconnect.
    await_copies(&mut link, 2);
    commit(&mut link, 300_000, b"on both");
    assert_equal(&units);
}

#[test]
#[ignore = "long"]
fn a_mirror_that_stays_silent_holds_up_nobody() {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let paused = Paused::of(&units[1]);
    // A commit that waited for the mirror would last until its connection timed out.
    let timeout = ConnectOptions::default().op_timeout;
    let begun = Instant::now();
    commit(&mut link, 300_000, b"on one");
    assert!(begun.elapsed() < timeout, "it waited");
    // More than is kept for a late mirror.
    for _ in 0..3000 {
        let begun = Instant::now();
        link.commit(&[(300_000, b"placed")], false).expect("it goes on");
        assert!(begun.elapsed() < timeout, "it waited");
    }
    drop(paused);
    rejoin(&link, &units[1]);
    await_copies(&mut link, 2);
    commit(&mut link, 300_000, b"on both");
    assert_equal(&units);
}

#[test]
fn a_mirror_that_was_late_takes_over_from_one_that_dies() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let paused = Paused::of(&units[1]);
    commit(&mut link, 300_000, b"one");
    assert_eq!(link.copies(), 1);
    units[0].stop();
    drop(paused);
    commit(&mut link, 400_000, b"two");
    let second = units[1].target.memory().persistent();
    assert_eq!(
        (&second[300_000..300_003], &second[400_000..400_003]),
        (&b"one"[..], &b"two"[..])
    );
}

/// The other mirror answers first, but may lack earlier sets: it is being resynced.
#[test]
#[ignore = "long"]
fn the_only_mirror_in_sync_may_be_slow() {
    let units = units();
    let mut view = View::first(units.iter().map(|unit| (unit.id, unit.role)));
    (view.number, view.members[1].in_sync) = (1, false);
    units
        .iter()
        .for_each(|unit| write_view(unit, &view.encode(RegionId(REGION.0))));
    let mut link = owner(&units);
    let status = Arc::clone(link.mirrors.as_ref().expect("a mirrored region"));
    let begun = Instant::now();
    let is_resyncing = |(unit, state): &(UnitId, MemberState)| {
        *unit == units[1].id && matches!(state, MemberState::Resyncing(1..))
    };
    while !status.members().iter().any(is_resyncing) && link.copies() < 2 {
        assert!(begun.elapsed() < LONG, "the second mirror is never resynced");
        link.endpoint.poll(&mut Vec::new()).expect("it goes on");
    }
    let [first, second] = [0, 1].map(|index| units[index].target.memory());
    first.hold_flushes(true);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let begun = Instant::now();
            while second.persistent()[300_000] == 0 {
                assert!(begun.elapsed() < LONG, "the second mirror gets every write");
                std::thread::yield_now();
            }
            // Only time makes a mirror late.
            std::thread::sleep(Duration::from_millis(200));
            first.hold_flushes(false);
        });
        commit(&mut link, 300_000, b"slow");
    });
    await_copies(&mut link, 2);
    assert_equal(&units);
}

#[test]
fn a_stale_mirror_never_serves_alone() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    units[1].stop();
    commit(&mut link, 300_000, b"only on the first");
    drop(link);
    units[1].start();
    units[0].stop();
    for rights in [Rights::ReadWrite, Rights::Read] {
        let Err(LinkError::Lost(error)) = open(&units, rights) else {
            panic!("the second mirror lacks a set");
        };
        let why = describe(&error);
        assert!(why.contains("only on unit 01010101"), "{why}");
    }
    units[0].start();
    let mut reader = open(&units, Rights::Read).expect("all members are there");
    let mut found = [0; 4];
    reader.read(300_000, &mut found).expect("it reads");
    assert_eq!(&found, b"only");
    assert!(reader.is_current().expect("it reads"));
}

#[test]
fn an_operator_can_go_on_from_a_stale_mirror() {
    let mut units = units();
    let transport: Arc<dyn Transport> = Arc::new(Loopback);
    let promote = |units: &[Unit], generation, unit: usize| {
        let opened = grant(generation, units, Rights::ReadWrite);
        connect_accepting_loss(&transport, opened, units[unit].id)
    };
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    commit(&mut link, 300_000, b"both");
    units[1].stop();
    commit(&mut link, 300_000, b"lost");
    drop(link);
    units[1].start();
    let (granted, loses) = promote(&units, 2, 1).expect("all are there");
    assert!(!loses, "the other mirror has everything");
    drop(granted);
    units[0].stop();
    assert!(
        promote(&units, 3, 2).is_err(),
        "a witness has nothing to go on from"
    );
    let (granted, loses) = promote(&units, 3, 1).expect("it has a state");
    assert!(loses);
    let mut link = granted.link;
    link.own(Level::Persistent, false).expect("two of three agree");
    drop(link);
    // The other mirror is back, and must not bring back what was given up.
    units[0].start();
    let mut link = open_in(4, &units, Rights::ReadWrite).expect("all are there");
    let mut found = [0; 4];
    link.read(300_000, &mut found).expect("it reads");
    assert_eq!(&found, b"both");
    link.own(Level::Persistent, false).expect("all agree");
    await_copies(&mut link, 2);
    assert_equal(&units);
}

#[test]
fn a_member_with_a_later_view_does_not_count_for_a_choice_made_without_it() {
    let mut units = units();
    let mut view = View::first(units.iter().map(|unit| (unit.id, unit.role)));
    (view.number, view.members[0].in_sync) = (9, false);
    write_view(&units[1], &view.encode(RegionId(REGION.0)));
    units[1].stop();
    let mut link = open(&units, Rights::ReadWrite).expect("a mirror and the witness are there");
    units[1].start();
    let (sender, dialled) = channel();
    dial(&units[1], &sender);
    let late = dialled.recv_timeout(LONG).expect("it answers");
    assert!(matches!(late, MemberEvent::Dialled(Ok(_))));
    let status = link.mirrors.as_ref().expect("a mirrored region");
    status.news.send(late).expect("the connection is there");
    units[2].stop();
    link.own(Level::Persistent, false)
        .expect_err("the first mirror may lack sets");
}

#[test]
fn small_reads_end_with_a_newer_view_but_not_with_a_damaged_one() {
    let units = units();
    let mut reader = open(&units, Rights::Read).expect("all members are there");
    let mut is_current = || {
        reader.read_pieces(vec![(0, 8)]).unwrap();
        reader.is_current().unwrap()
    };
    assert!(is_current());
    for unit in &units {
        write_at(unit, &VIEW_OFFSETS[..1], &[0xff; VIEW_BYTES]);
    }
    assert!(is_current());
    let mut newer = View::first(units.iter().map(|unit| (unit.id, unit.role)));
    newer.number += 1;
    for unit in &units {
        write_at(unit, &VIEW_OFFSETS[1..], &newer.encode(RegionId(REGION.0)));
    }
    assert!(!is_current());
}

#[test]
fn a_reader_does_not_trust_a_member_that_has_forgotten_everything() {
    let units = units();
    let mut reader = open(&units, Rights::Read).expect("all members are there");
    let view_check = reader.view_check.as_mut().expect("a mirrored region");
    assert!(view_check.check_others());
    for unit in &units {
        write_view(unit, &[0; VIEW_BYTES]);
    }
    assert!(!view_check.check_others());
}

#[test]
fn a_control_block_written_with_its_whole_page_leaves_the_view() {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    for page in [0, 4096] {
        commit(&mut link, page, &[0; 4096]);
    }
    for unit in &units {
        let memory = unit.target.memory().persistent();
        for offset in VIEW_OFFSETS {
            let view = &memory[usize::try_from(offset).unwrap()..];
            assert!(View::decode(RegionId(REGION.0), view).is_some());
        }
    }
}

#[test]
fn without_most_members_nothing_is_committed() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    units[2].stop();
    commit(&mut link, 300_000, b"a witness is not needed for this");
    units[1].stop();
    let failed = link.commit(&[(400_000, b"on one of three")], true);
    assert!(matches!(failed, Err(LinkError::Lost(_))), "{failed:?}");
    let Err(LinkError::Lost(error)) = open(&units, Rights::ReadWrite) else {
        panic!("one member is no majority");
    };
    assert!(describe(&error).contains("1 of its 3 members"), "{error}");
}

/// Units are stopped and started at random moments, and owners follow each other. Whatever was
/// committed is there for every later owner that finds most members and a mirror in sync.
#[test]
fn no_committed_byte_is_lost_whichever_unit_is_unreachable() {
    const PLACES: usize = 40;
    let index = |at: usize| 100_000 + at as u64 * 20_000;
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut units = units();
        let mut written = [0_u8; PLACES];
        let (mut owners, mut commits, mut refused) = (0, 0, 0);
        let mut owner: Option<Link> = None;
        for step in 0..60 {
            let unit = random.usize(..3);
            match random.u8(..10) {
                0 if units[unit].listener.is_some() => units[unit].stop(),
                0 | 1 if units[unit].listener.is_none() => {
                    units[unit].start();
                    if let Some(link) = &owner {
                        rejoin(link, &units[unit]);
                    }
                }
                2 => owner = None,
                _ => {}
            }
            let Some(link) = &mut owner else {
                let Ok(mut link) = open_in(owners + 2, &units, Rights::ReadWrite) else {
                    refused += 1;
                    continue;
                };
                for (at, byte) in written.iter().enumerate() {
                    let mut found = [0];
                    link.read(index(at), &mut found).expect("it was just connected");
                    assert_eq!(found[0], *byte, "place {at}, seed {seed}, step {step}");
                }
                if link.own(Level::Persistent, false).is_ok() {
                    (owner, owners) = (Some(link), owners + 1);
                }
                continue;
            };
            let at = random.usize(..PLACES);
            let byte = random.u8(1..);
            match link.commit(&[(index(at), &[byte])], true) {
                Ok(()) => {
                    written[at] = byte;
                    commits += 1;
                }
                // Whether it is there is unknown until the next owner looks.
                Err(_) => {
                    owner = None;
                    units
                        .iter_mut()
                        .filter(|unit| unit.listener.is_none())
                        .for_each(Unit::start);
                    let mut reader = open(&units, Rights::Read).expect("all are there");
                    let mut found = [0];
                    reader.read(index(at), &mut found).expect("it was just connected");
                    assert!([written[at], byte].contains(&found[0]));
                    written[at] = found[0];
                }
            }
        }
        assert!(
            owners > 0 && commits > 5,
            "{owners} owners, {commits} commits, {refused} refused"
        );
    }
}
