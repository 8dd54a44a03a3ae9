//! Random changes through the journal, without a file system: followers have the owner's directory
//! after every one of them, however they read the region.

use std::sync::Arc;
use std::thread;

use outlive::reading::Follow;
use outlive::{BackupOptions, Set};
use outlive_run::{Follower, Owned};

use crate::support::contents::{assert_equal, assert_equal_but_for_times};
use crate::support::random::{Changer, seeds};
use crate::support::{REGION, folder, own, small_server, take_over};

/// Reads every update, and no snapshot after the first.
fn updates() -> BackupOptions {
    BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    }
}

#[test]
fn a_follower_is_equal_after_every_change() {
    for seed in seeds(3) {
        let server = small_server();
        let (below, other) = (folder(), folder());
        let owned = own(&server.session(), below.path());
        let mut backup = server
            .session()
            .backup_with(REGION, &updates())
            .expect("a region");
        let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");
        let mut changer = Changer::new(seed);
        for _ in 0..400 {
            changer.step(&owned);
            owned.sync().expect("the unit");
            follower
                .apply(backup.read_new().expect("the unit").sets)
                .expect("changes");
            assert_equal_but_for_times(below.path(), other.path());
        }
        owned.close().expect("the unit");
        follower
            .apply(backup.read_new().expect("the unit").sets)
            .expect("changes");
        assert_equal(below.path(), other.path());
    }
}

#[test]
fn a_log_that_is_applied_again_from_an_earlier_point_changes_nothing() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    let owned = own(&server.session(), below.path());
    let mut backup = server
        .session()
        .backup_with(REGION, &updates())
        .expect("a region");
    let mut changer = Changer::new(seeds(1).start);
    let mut log: Vec<Set> = Vec::new();
    for _ in 0..150 {
        changer.step(&owned);
        owned.sync().expect("the unit");
        log.extend(backup.read_new().expect("the unit").sets);
    }
    owned.close().expect("the unit");
    log.extend(backup.read_new().expect("the unit").sets);

    let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");
    let mut random = fastrand::Rng::with_seed(seeds(1).start);
    for _ in 0..40 {
        let from = random.usize(..log.len());
        let to = random.usize(from..log.len());
        // Only what was applied already may be missing before it.
        let from = log[..from]
            .iter()
            .take_while(|set| set.sequence <= follower.sequence())
            .count();
        follower.apply(log[from..=to].iter().cloned()).expect("changes");
    }
    follower.apply(log.clone().split_off(1)).expect("changes");
    assert_equal(below.path(), other.path());
}

#[test]
fn snapshots_are_taken_while_threads_change_files() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    let first = server.process();
    let owned = own(&first.session(), below.path());
    let writers: Vec<_> = seeds(3)
        .map(|seed| {
            let owned = Arc::clone(&owned);
            thread::spawn(move || {
                let mut changer = Changer::new(seed);
                for _ in 0..1500 {
                    changer.step(&owned);
                }
            })
        })
        .collect();
    writers
        .into_iter()
        .for_each(|writer| writer.join().expect("no panic"));
    owned.sync().expect("the unit");
    let status = owned.status();
    assert!(
        status
            .last_snapshot
            .is_some_and(|saved| saved.bytes <= status.directory_limit),
        "{status:?}"
    );
    assert_eq!((status.uncommitted_bytes, status.waiting), (0, None));
    first.kill();

    let next = take_over(&server.session(), other.path());
    next.close().expect("the unit");
    drop(owned);
    assert_equal(below.path(), other.path());
}

#[test]
fn a_note_is_void_as_soon_as_there_is_a_new_owner() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    let note_now = || {
        let mut backup = server.session().backup(REGION).expect("a region");
        let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is ours");
        let sets = backup.read_new().expect("the unit").sets;
        follower.apply(sets).expect("changes");
        follower.note().map(<[u8]>::to_vec)
    };
    let finish = |owned: Arc<Owned>| owned.close_with(b"finished").expect("the unit");
    finish(own(&server.session(), below.path()));
    assert_eq!(note_now().as_deref(), Some(&b"finished"[..]));

    let owned = own(&server.session(), below.path());
    assert_eq!(note_now(), None);
    finish(owned);
    let _owned = take_over(&server.session(), below.path());
    assert_eq!(note_now(), None);
}
