//! A directory of any state becomes equal to the region's, and fetches only what it lacks.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use outlive::{Backup, SetKind};
use outlive_run::{Change, Follower, Owned, OwnerOptions, RunError, Time};
use outlive_testing::Server;

use crate::support::contents::assert_equal;
use crate::support::random::{Changer, seeds};
use crate::support::{REGION, create, folder, open, own, server, small_server, take_over};

const FILE_BYTES: usize = 1 << 20;

fn apply_all(follower: &mut Follower, backup: &mut Backup) -> Result<(), RunError> {
    follower.apply(backup.read_new().expect("the unit").sets)
}

/// Brings a directory up to date, and returns the bytes that it has fetched.
fn follow(server: &Server, dir: &Path) -> u64 {
    let mut backup = server.session().backup(REGION).expect("a region");
    let mut follower = Follower::open(dir, &mut backup, false).expect("it is ours");
    apply_all(&mut follower, &mut backup).expect("the unit");
    follower.fetched_bytes()
}

/// Writes more than a journal holds, so that a follower finds the earlier changes only in a
/// snapshot.
fn close_with_a_snapshot(owned: Arc<Owned>) {
    let file = create(&owned, b"new");
    for round in 0..100 {
        let write = Change::Write {
            file,
            offset: round % 5 * 100_000,
            bytes: &[7; 100_000],
            time: Time::now(),
        };
        owned.change(&write).expect("room");
    }
    owned.close().expect("the unit");
    drop(owned);
}

#[test]
fn a_host_that_comes_back_fetches_what_has_changed() {
    let server = server();
    let (below, other) = (folder(), folder());
    for number in 0..20_u8 {
        fs::write(
            below.path().join(number.to_string()),
            vec![number + 1; FILE_BYTES],
        )
        .expect("a file");
    }
    own(&server.session(), below.path()).close().expect("the unit");
    let follow = || follow(&server, other.path());
    let everything = 20 * FILE_BYTES as u64;
    assert_eq!(follow(), everything);
    assert_equal(below.path(), other.path());
    assert_eq!(follow(), 0);

    // This host falls behind, and has changes that no other host has.
    let owned = own(&server.session(), below.path());
    close_with_a_snapshot(owned);
    fs::write(other.path().join("3"), "changed here").expect("a file");
    fs::remove_file(other.path().join("4")).expect("it is there");
    let fetched = follow();
    assert!(
        (2 * FILE_BYTES as u64..everything / 5).contains(&fetched),
        "{fetched}"
    );
    assert_equal(below.path(), other.path());
}

#[test]
fn any_earlier_directory_becomes_the_present_one() {
    for seed in seeds(4) {
        let (server, below, other) = (small_server(), folder(), folder());
        let (owned, mut changer) = (own(&server.session(), below.path()), Changer::new(seed));
        (0..300).for_each(|_| changer.step(&owned));
        owned.sync().expect("the unit");
        let mut backup = server.session().backup(REGION).expect("a region");
        let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");
        apply_all(&mut follower, &mut backup).expect("the unit");
        drop((follower, backup));
        (0..600).for_each(|_| changer.step(&owned));
        close_with_a_snapshot(owned);
        follow(&server, other.path());
        assert_equal(below.path(), other.path());
    }
}

#[test]
fn a_snapshot_whose_files_are_gone_is_read_again() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    fs::write(below.path().join("file"), vec![1; FILE_BYTES]).expect("a file");
    let owned = own(&server.session(), below.path());
    let mut backup = server.session().backup(REGION).expect("a region");
    let sets = backup.read_new().expect("the unit").sets;
    assert_eq!(sets[0].kind, SetKind::Snapshot);

    // The region has other contents in the same places now.
    let file = create(&owned, b"log");
    for round in 0..200_u8 {
        let write = Change::Write {
            file,
            offset: u64::from(round % 10) * 100_000,
            bytes: &vec![round + 1; 100_000],
            time: Time::now(),
        };
        owned.change(&write).expect("it waits for room");
    }
    let size = Change::Size {
        file: outlive_run::FileId(2),
        size: 0,
        time: Time::now(),
    };
    owned.change(&size).expect("room");
    for round in 0..200_u8 {
        let write = Change::Write {
            file,
            offset: u64::from(round % 20) * 100_000,
            bytes: &vec![round + 1; 100_000],
            time: Time::now(),
        };
        owned.change(&write).expect("it waits for room");
    }
    owned.sync().expect("the unit");

    let mut late = Follower::open(other.path(), &mut backup, false).expect("it is empty");
    assert!(matches!(late.apply(sets), Err(RunError::Outdated { .. })));
    drop(late);
    // Nor does half a directory become the source of a new region.
    let fresh = small_server();
    let adopting = outlive_directory::Keeping {
        adopt: true,
        ..Default::default()
    };
    let options = OwnerOptions::default();
    let import =
        || outlive_directory::Owned::begin_with(open(&fresh.session()), other.path(), &options, &adopting);
    assert!(matches!(import().err(), Some(RunError::Partial { .. })));
    owned.close().expect("the unit");
    take_over(&server.session(), other.path())
        .close()
        .expect("the unit");
    assert_equal(below.path(), other.path());
    import().expect("it is whole now");
}

/// CRC-32C is the same for all such pages.
#[test]
fn pages_that_end_with_their_own_checksum_are_told_apart() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    fs::write(below.path().join("unchanged"), vec![9; FILE_BYTES]).expect("a file");
    let owned = own(&server.session(), below.path());
    let write = |file, bytes: &[u8]| {
        let (offset, time) = (0, Time::now());
        let write = Change::Write {
            file,
            offset,
            bytes,
            time,
        };
        owned.change(&write).expect("room");
    };
    let page = |byte| {
        let mut page = vec![byte; 16380];
        page.extend(crc32c::crc32c(&page).to_le_bytes());
        page
    };
    let pages = create(&owned, b"pages");
    write(pages, &page(1));
    owned.sync().expect("the unit");
    follow(&server, other.path());
    write(pages, &page(2));
    close_with_a_snapshot(owned);
    let fetched = follow(&server, other.path());
    assert!(
        fetched < FILE_BYTES as u64,
        "the files were not compared: {fetched}"
    );
    assert_equal(below.path(), other.path());
}

#[test]
fn a_region_that_has_grown_is_opened_again() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    own(&server.session(), below.path()).close().expect("the unit");
    let mut backup = server.session().backup(REGION).expect("a region");
    let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");

    let primary = open(&server.session());
    primary.resize(24 << 20).expect("the unit has room");
    let owned = Owned::begin(primary, below.path(), &OwnerOptions::default()).expect("a directory");
    let file = create(&owned, b"large");
    for number in 0..100 {
        let write = Change::Write {
            file,
            offset: number * 100_000,
            bytes: &[7; 100_000],
            time: Time::now(),
        };
        owned.change(&write).expect("room");
    }
    owned.close().expect("the unit");
    let applied = apply_all(&mut follower, &mut backup);
    assert!(matches!(applied, Err(RunError::Outdated { .. })), "{applied:?}");
    drop(follower);
    take_over(&server.session(), other.path())
        .close()
        .expect("the unit");
    assert_equal(below.path(), other.path());
}
