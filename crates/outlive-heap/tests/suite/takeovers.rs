//! A successor has exactly the last commit.

use std::process::Command;

use outlive::OpenOptions;
use outlive_heap::format::{Header, Kind};
use outlive_testing::Server;

use crate::*;

#[test]
fn a_commit_too_large_for_an_update_reaches_the_standby() {
    std::env::var("OUTLIVE_BUG")
        .iter()
        .for_each(|bug| outlive::bugs::make(bug));
    let server = Server::in_memory("16MiB");
    let (session, process) = (server.session(), server.process());
    create(&session);
    let mut heap = own(&process.session(), &options("a"));
    let standby = open(&session, "b");
    data(&mut heap).fill(1);
    commit(&mut heap);
    process.kill();
    assert!(
        data(&mut standby.own().unwrap()) == [1; DATA],
        "the commit is lost"
    );
}

#[test]
fn that_fails_without_the_announcement() {
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["a_commit_too_large", "--nocapture"])
        .env("OUTLIVE_BUG", "heap-announces-nothing");
    assert!(String::from_utf8_lossy(&test.output().unwrap().stderr).contains("the commit is lost"));
}

/// Takes a large commit as far as its announcement. Returns its owner, its header, and the bytes of
/// the snapshot before it.
fn announce_next(session: &outlive::Session) -> (outlive::Primary, Header, Vec<u8>) {
    let owner = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary("h", &OpenOptions::default())
        .unwrap();
    let snapshot = owner.read_all().unwrap().snapshot.unwrap().bytes;
    let (_, mut header, bytes) = Header::decode(&snapshot).unwrap();
    header.commit += 1;
    owner
        .append(header.encode(Kind::Announcement))
        .unwrap()
        .wait()
        .unwrap();
    (owner, header, bytes.to_vec())
}

#[test]
fn an_owner_dies_between_announcement_and_seal() {
    for seals in [false, true] {
        let server = Server::in_memory("16MiB");
        let (session, process) = (server.session(), server.process());
        create(&session);
        let mut heap = own(&session, &options("a"));
        data(&mut heap).fill(1);
        commit(&mut heap);
        heap.close().unwrap();

        // The steps of a large commit, one at a time.
        let (owner, header, bytes) = announce_next(&process.session());
        let standbys = ["b", "c"].map(|name| open(&session, name));
        if seals {
            let mut next = [&header.encode(Kind::Snapshot), &bytes[..]].concat();
            next[100_000] = 2;
            owner.save(next).unwrap().wait().unwrap();
        }
        process.kill();

        for (count, standby) in (1..).zip(standbys) {
            let mut heap = standby.own().unwrap();
            assert_eq!(
                (data(&mut heap)[0], data(&mut heap)[1..].contains(&2)),
                (count, seals)
            );
            data(&mut heap)[0] += 1;
            (0..2).for_each(|_| commit(&mut heap));
            heap.close().unwrap();
        }
    }
}

#[test]
fn an_unsealed_announcement_hides_no_snapshot_before_it() {
    let server = Server::in_memory("16MiB");
    let (session, process) = (server.session(), server.process());
    create(&session);
    let mut heap = own(&session, &options("a"));
    data(&mut heap).fill(1);
    commit(&mut heap);
    let standby = open(&session, "b");
    data(&mut heap).fill(2);
    commit(&mut heap);
    heap.close().unwrap();
    let _announced = announce_next(&process.session());
    process.kill();

    assert_eq!(data(&mut standby.own().unwrap())[0], 2);
}

#[test]
fn a_fenced_owner_commits_nothing() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let mut heap = own(&session, &options("a"));
    session
        .declaring(outlive::layers::Declaration::maintenance())
        .backup("h")
        .unwrap()
        .takeover(&Default::default())
        .unwrap()
        .primary
        .close()
        .unwrap();
    data(&mut heap)[0] = 1;
    for _ in 0..2 {
        let error = heap.commit().and_then(|commit| Ok(commit.wait()?)).unwrap_err();
        assert_eq!(error.exit_code(), 8, "{error}");
    }
    assert_eq!(data(&mut own(&session, &options("b")))[0], 0);
}

#[test]
fn a_standby_waits_through_an_outage() {
    let mut server = Server::on_file("16MiB");
    let process = server.process();
    let mut heap = own(&process.session(), &options("a"));
    let mut standby = open(&server.session_for(Duration::from_secs(2)), "b");
    data(&mut heap)[0] = 1;
    commit(&mut heap);
    server.stop();
    process.kill();
    assert!(standby.own_within(Duration::ZERO).err().unwrap().is_transient());
    server.resume();
    assert_eq!(data(&mut standby.own().unwrap())[0], 1);
}

#[test]
fn a_larger_size_grows_the_heap_for_all() {
    let server = Server::in_memory("128MiB");
    let (session, mut options) = (server.session(), options("a"));
    (options.size, options.max_size) = (8 << 20, Some(8 << 20));
    let mut heap = own(&session, &options);
    let small = open(&session, "small");
    data(&mut heap)[0] = 1;
    assert!(matches!(
        heap.slice::<u8>("more", 9 << 20),
        Err(Error::Full { .. })
    ));
    commit(&mut heap);
    heap.close().unwrap();

    (options.size, options.max_size) = (1 << 30, None);
    let error = Heap::open(&session, "h", &options)
        .and_then(Standby::own)
        .err()
        .unwrap();
    assert_eq!(error.exit_code(), 6, "{error}");
    options.size = 10 << 20;
    let mut heap = own(&session, &options);
    heap.slice::<u8>("more", 9 << 20).unwrap().fill(2);
    commit(&mut heap);
    heap.close().unwrap();
    let mut heap = small.own().unwrap();
    assert_eq!(data(&mut heap)[0], 1);
    assert_eq!(heap.slice::<u8>("more", 9 << 20).unwrap().last(), Some(&2));
}

#[test]
fn a_standby_that_cannot_grow_the_heap_takes_over_all_the_same() {
    let server = Server::in_memory("32MiB");
    let (session, mut larger) = (server.session(), options("b"));
    let mut heap = own(&session, &options("a"));
    data(&mut heap)[0] = 1;
    commit(&mut heap);
    larger.size = 64 << 20;
    let standby = Heap::open(&session, "h", &larger).unwrap();
    heap.close().unwrap();
    let mut heap = standby.own().unwrap();
    assert_eq!(data(&mut heap)[0], 1);
    assert!(matches!(
        heap.slice::<u8>("more", 16 << 20),
        Err(Error::Full { .. })
    ));
    commit(&mut heap);
}

#[test]
fn growth_uses_the_room_of_an_interrupted_attempt() {
    let server = Server::in_memory("32MiB");
    let (session, mut options) = (server.session(), options("a"));
    own(&session, &options).close().unwrap();
    let interrupted = session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary("h", &Default::default())
        .unwrap();
    interrupted.extender().extend(16 << 20).unwrap();
    interrupted.close().unwrap();
    options.size = 4 << 20;
    own(&session, &options).slice::<u8>("more", 3 << 20).unwrap();
    assert_eq!(session.describe("h").unwrap().size, 16 << 20);
}

#[test]
fn a_full_heap_grows_in_small_steps() {
    let server = Server::in_memory("64MiB");
    for first in [1, 2] {
        let (session, mut options) = (server.session(), options("a"));
        for grains in first..20 {
            (options.size, options.max_size) = (grains << 16, Some(grains << 16));
            let mut heap = own(&session, &options);
            while heap.allocate(4000, 8).is_ok() {}
            // That needs a snapshot, which fills its slot.
            heap.set_layout(1);
            commit(&mut heap);
            heap.set_layout(0);
            commit(&mut heap);
            heap.close().unwrap();
        }
        session.delete("h").unwrap();
    }
}

#[test]
fn a_heap_grows_in_a_region_that_keeps_three_snapshots() {
    let server = Server::in_memory("32MiB");
    let (session, mut options) = (server.session(), options("a"));
    let spec = outlive::RegionSpec::checkpoint(1900 << 10).max_snapshot(516 << 10);
    session.create("h", &spec.slots(3)).unwrap();
    let mut heap = own(&session, &options);
    for fill in 1..=3 {
        data(&mut heap).fill(fill);
        commit(&mut heap);
    }
    heap.close().unwrap();
    options.size = 1 << 20;
    let mut heap = own(&session, &options);
    heap.slice::<u8>("more", DATA).unwrap().fill(4);
    commit(&mut heap);
    assert_eq!(data(&mut heap).last(), Some(&3));
}

#[test]
fn whole_commits_behind_one_that_does_not_verify_are_not_dropped_in_silence() {
    // The first may be committed before the second is sent. Its damage is then known, and refused.
    let attempt = |_| {
        let mut server = Server::on_file("16MiB");
        let (session, process) = (server.session(), server.process());
        create(&session);
        own(&session, &options("a")).close().unwrap();
        let silent = OpenOptions {
            heartbeat: Duration::ZERO,
            ..OpenOptions::default()
        };
        let owner = process
            .session()
            .declaring(outlive::layers::Declaration::maintenance())
            .primary("h", &silent)
            .unwrap();
        let [_, second] = ["the first in flight", "the second"].map(|it| owner.append(it).unwrap());
        second.wait().unwrap();
        // The medium of a unit that crashes with the owner. A living one would record the commits.
        let mut bytes = std::fs::read(server.medium()).unwrap();
        process.kill();
        server.stop();
        while let Some(at) = bytes.windows(9).position(|it| it == b"the first") {
            bytes[at] = 0;
        }
        std::fs::write(server.medium(), bytes).unwrap();
        server.resume();
        let heap = Heap::open(&session, "h", &options("b"))
            .and_then(Standby::own)
            .ok()?;
        Some(heap.doubt().unwrap_or_default().to_owned())
    };
    let doubt = (0..20).find_map(attempt).unwrap();
    assert!(doubt.contains("without its last 2 commits"), "{doubt}");
}
