//! Counts what a client copies and registers for its RDMA adapter.
//!
//! The counts are those of the whole process, so these tests have a program of their own, and run
//! one at a time. `lab/vm/copies.sh` starts their units.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::io::Write;
use std::time::Duration;

use outlive::connecting::Rdma;
use outlive::{Bytes, Context, OpenOptions, Primary, RegionSpec, Session};
use outlive_fabric::testing::noise;
use outlive_fabric::verbs::Totals;
use outlive_heap::{Heap, Options};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const STATE_BYTES: usize = 3 << 20;
/// Headers, seals and views are copied, and so is what a reader fetches to find a snapshot.
const LITTLE_BYTES: u64 = 256 << 10;

fn session() -> Session {
    Session::connect(&Context::discover(None).unwrap().with_rdma(Rdma::Require)).unwrap()
}

/// The owner of a new region. It leaves no mirror out, however slow the emulation is.
fn primary(session: &Session, name: &str, copies: u32) -> Primary {
    let spec = RegionSpec::checkpoint(8 << 20).max_snapshot(STATE_BYTES as u64);
    session
        .create_and_wait(name, &spec.copies(copies).min_copies(copies))
        .unwrap();
    let options = OpenOptions {
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    };
    let primary = session.primary(name, &options).unwrap();
    primary.append([0; 1000]).unwrap().wait().unwrap();
    primary
}

/// The bytes that are copied during `work`, and the registrations that are made.
fn count(what: &str, work: impl FnOnce()) -> (u64, u64) {
    let before = Totals::now();
    work();
    let after = Totals::now();
    let copied = after.copied_bytes - before.copied_bytes;
    let registrations = after.registrations - before.registrations;
    println!("{what}: {copied} bytes copied, {registrations} registrations");
    (copied, registrations)
}

#[track_caller]
fn assert_direct((copied, registrations): (u64, u64), expected_registrations: u64) {
    assert!(copied < LITTLE_BYTES, "{copied} bytes were copied");
    assert_eq!(registrations, expected_registrations);
}

/// The counts of a save, and those of its load.
fn save_and_load(session: &Session, primary: &Primary) -> [(u64, u64); 2] {
    let (state, pinned) = (Bytes::from(noise(1, STATE_BYTES)), Totals::now().pinned_bytes);
    let saved = count("save", || {
        _ = primary.save(state.clone()).unwrap().wait().unwrap()
    });
    assert!(state.is_unique(), "the caller has its memory back");
    let (mut backup, mut found) = (session.backup(primary.name()).unwrap(), vec![0; STATE_BYTES]);
    let sequence = primary.newest_snapshot_sequence();
    let loaded = count("load", || backup.read_range(sequence, 0, &mut found).unwrap());
    assert!(found == state);
    assert_eq!(Totals::now().pinned_bytes, pinned);
    [saved, loaded]
}

#[test]
#[ignore = "it needs units with RDMA: cargo xtask vm copies-by-rdma"]
fn sets_and_snapshots_are_not_copied_for_any_mirror() {
    let session = session();
    for copies in [1, 2] {
        let primary = primary(&session, &format!("copies{copies}"), copies);
        // More bytes in small sets than may be copied, and as many in a large one.
        let sets: Vec<_> = (0..=20)
            .map(|seed| noise(seed, if seed < 20 { 15_000 } else { 300_000 }))
            .collect();
        let append = |set| assert_eq!(primary.append(set).unwrap().wait().unwrap().copies, copies);
        assert_direct(count("sets", || sets.iter().for_each(append)), 0);
        let updates = primary.read_all().unwrap().updates;
        assert!(updates[1..].iter().map(|set| &set.bytes).eq(&sets));

        for counts in save_and_load(&session, &primary) {
            assert_direct(counts, 1);
        }
        for registrations in [1, 0] {
            let stream = || {
                let mut saving = primary.begin_save().unwrap();
                saving.write_all(&noise(registrations, 500_000)).unwrap();
                saving.commit().unwrap().wait().unwrap();
            };
            assert_direct(count("stream", stream), registrations);
        }
        primary.close().unwrap();
    }
}

#[test]
#[ignore = "it needs units with RDMA: cargo xtask vm copies-by-rdma"]
fn a_heap_registers_its_image_once_and_again_after_it_has_grown() {
    let (session, options) = (session(), Options::new(4 << 20));
    // The journal is too short for a change of all data.
    let spec = RegionSpec::checkpoint(10 << 20)
        .max_snapshot(4100 << 10)
        .copies(1);
    session.create("heap", &spec).unwrap();
    let own = || Heap::open(&session, "heap", &options).unwrap().own().unwrap();
    let rewrite = |heap: &mut Heap, value: u8| {
        heap.slice("data", STATE_BYTES).unwrap().fill(value);
        count("heap", || _ = heap.commit().unwrap().wait().unwrap())
    };
    let mut heap = own();
    rewrite(&mut heap, 1);
    assert_direct(rewrite(&mut heap, 2), 0);
    heap.slice::<u8>("more", 2 << 20).unwrap();
    assert!(rewrite(&mut heap, 3).1 > 0, "the image may have moved");
    heap.close().unwrap();
    assert!(
        Totals::now().pinned_bytes < STATE_BYTES as u64,
        "the image is still pinned"
    );

    let check = || assert!(*own().slice::<u8>("data", STATE_BYTES).unwrap() == *vec![3; STATE_BYTES]);
    assert!(count("takeover", check).1 > 0);
}

#[test]
#[ignore = "it needs units with RDMA: cargo xtask vm copies-by-rdma"]
fn with_little_locked_memory_everything_passes_through_the_ring() {
    let (session, limit) = (session(), getrlimit(Resource::Memlock));
    let current = Some(8 << 20);
    setrlimit(Resource::Memlock, Rlimit { current, ..limit }).unwrap();
    let counts = save_and_load(&session, &primary(&session, "ring", 1));
    setrlimit(Resource::Memlock, limit).unwrap();
    for (copied, registrations) in counts {
        assert!(copied >= STATE_BYTES as u64 && registrations == 0);
    }
}
