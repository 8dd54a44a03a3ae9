//! A heap, its snapshots and its successors equal a plain array that gets the same writes.

use std::collections::BTreeMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use outlive::{Backup, LoadOptions};
use outlive_heap::format::Header;
use outlive_testing::Server;

use crate::*;

/// The first root's data lies behind the allocator's lists and the root's record.
const FIRST_ROOT: usize = 2048 + 128;
const KILLED_OWNERS: usize = 60;

#[test]
fn every_snapshot_and_successor_equals_the_model() {
    for (seed, mut options) in (1..).zip(each_finder()) {
        println!("seed {seed}, {:?}", options.finder);
        let (server, mut random) = (Server::in_memory("16MiB"), fastrand::Rng::with_seed(seed));
        let (session, mut process) = (server.session(), server.process());
        create(&session);
        let (mut heap, mut reader) = (own(&process.session(), &options), session.backup("h").unwrap());
        let mut committed = data(&mut heap).to_vec();
        commit(&mut heap);
        // By commit number. The first commit is the empty heap.
        let (mut sums, mut seen) = (vec![0, 0, crc32c::crc32c(&committed)], BTreeMap::new());
        for owner in 0..3 {
            options.owner = format!("owner {owner}");
            let next = server.process();
            let mut standby = Heap::open(&next.session(), "h", &options).unwrap();
            for round in 0..100 {
                let mut model = committed.clone();
                for _ in 0..random.u8(..5) {
                    write(&mut heap, &mut model, &mut random);
                }
                if random.u8(..8) == 0 {
                    heap.rollback().unwrap();
                } else {
                    drop(heap.commit().unwrap());
                    committed = model;
                    sums.push(crc32c::crc32c(&committed));
                }
                if random.u8(..40) == 0 {
                    heap.trim().unwrap();
                }
                assert!(data(&mut heap) == committed, "round {round}");
                // Standbys are current, lagging and absent in turn.
                if round % [1, 7, 100][owner % 3] == 0 {
                    follow(&mut standby);
                }
                note_snapshots(&mut reader, &mut seen);
            }
            commit(&mut heap);
            sums.push(crc32c::crc32c(&committed));
            data(&mut heap).fill(0xee);
            process.kill();
            (heap, process) = (standby.own().unwrap(), next);
            assert!(data(&mut heap) == committed, "successor {owner}");
        }
        assert!(seen.len() > 10, "only {} snapshots", seen.len());
        for (commit, sum) in seen.into_values() {
            assert_eq!(sums[commit], sum, "the snapshot of commit {commit}");
        }
    }
}

/// Many commits are snapshots here, and the kills come from another thread, so they fall between
/// any two steps of a commit.
#[test]
fn an_owner_that_is_killed_during_its_commits_leaves_an_acknowledged_or_later_one() {
    let (server, mut random) = (Server::in_memory("16MiB"), fastrand::Rng::with_seed(1));
    let (mut options, mut process) = (options("any"), server.process());
    // A killed owner gives up at once.
    options.retry_for = Some(Duration::ZERO);
    create(&server.session());
    let mut heap = own(&process.session(), &options);
    data(&mut heap);
    commit(&mut heap);
    for owner in 0..KILLED_OWNERS {
        let next = server.process();
        let mut standby = Heap::open(&next.session(), "h", &options).unwrap();
        let ((began, has_begun), draws) = (sync_channel(0), random.fork());
        let possible = thread::scope(|scope| {
            let committing = scope.spawn(move || commit_until_killed(heap, draws, &began));
            for () in has_begun.iter().take(random.usize(1..12)) {
                if random.u8(..4) == 0 {
                    follow(&mut standby);
                }
            }
            thread::sleep(Duration::from_micros(random.u64(..3000)));
            process.kill();
            drop(has_begun);
            committing.join().unwrap()
        });
        (heap, process) = (standby.own().unwrap(), next);
        assert!(
            possible.contains(&crc32c::crc32c(data(&mut heap))),
            "owner {owner}"
        );
    }
}

/// Returns the checksums of the last acknowledged state, and of those that followed it.
fn commit_until_killed(mut heap: Heap, mut random: fastrand::Rng, began: &SyncSender<()>) -> Vec<u32> {
    let mut possible = vec![crc32c::crc32c(data(&mut heap))];
    loop {
        let len = [DATA, DATA / 8, 100][random.usize(..3)];
        data(&mut heap)[..len].fill(random.u8(..));
        random.fill(&mut data(&mut heap)[..8]);
        possible.push(crc32c::crc32c(data(&mut heap)));
        if began.send(()).is_err() {
            return possible;
        }
        match heap.commit().map(|commit| random.bool().then(|| commit.wait())) {
            Ok(None) => {}
            Ok(Some(Ok(_))) => possible = possible.split_off(possible.len() - 1),
            Ok(Some(Err(_))) | Err(_) => return possible,
        }
    }
}

fn write(heap: &mut Heap, model: &mut [u8], random: &mut fastrand::Rng) {
    let len = random.usize(..=DATA) >> random.u8(..18);
    let start = random.usize(..=DATA - len);
    random.fill(&mut model[start..start + len]);
    let bytes = &mut data(heap)[start..start + len];
    bytes.copy_from_slice(&model[start..start + len]);
    let pointer = bytes.as_ptr();
    if heap.finder() == Finder::Touch {
        heap.touch(pointer, len).unwrap();
    }
}

/// Loads each new snapshot alone, and notes its commit number and the checksum of its data.
fn note_snapshots(reader: &mut Backup, seen: &mut BTreeMap<u64, (usize, u32)>) {
    for found in reader.snapshots().unwrap() {
        let only = LoadOptions {
            sequence: Some(found.sequence),
            ..LoadOptions::default()
        };
        // A fold may be overwriting it.
        if found.bytes > DATA as u64
            && !seen.contains_key(&found.sequence)
            && let Ok(sets) = reader.load(&only)
        {
            let snapshot = sets.snapshot.unwrap();
            let (_, header, bytes) = Header::decode(&snapshot.bytes).unwrap();
            let sum = crc32c::crc32c(&bytes[FIRST_ROOT..][..DATA]);
            seen.insert(found.sequence, (header.commit.try_into().unwrap(), sum));
        }
    }
}
