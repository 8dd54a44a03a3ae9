//! The journal never has too little room, and a directory that the region cannot hold is refused
//! like a full disk.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use outlive::reading::Follow;
use outlive::{BackupOptions, TakeoverOptions};
use outlive_run::{Change, Follower, Owned, OwnerOptions, Time};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::support::contents::assert_equal;
use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::{REGION, create, folder, open, own, server, small_server, take_over};

/// Mounts a small disk in memory over a folder. `size` is its option.
fn mount_disk(folder: &Path, size: &CStr) {
    mount("small", folder, "tmpfs", MountFlags::empty(), Some(size)).expect("the right to mount");
}

#[test]
fn many_times_the_journal_is_written_without_an_error() {
    let server = small_server();
    let (below, other) = (folder(), folder());
    let owned = own(&server.session(), below.path());
    let file = create(&owned, b"log");
    for round in 0..600_u64 {
        let bytes = vec![u8::try_from(round % 251).expect("a byte") + 1; 100_000];
        let write = Change::Write {
            file,
            offset: round % 7 * 100_000,
            bytes: &bytes,
            time: Time::now(),
        };
        owned.change(&write).expect("it waits for room");
    }
    owned.close().expect("the unit");
    let next = take_over(&server.session(), other.path());
    next.close().expect("the unit");
    assert_equal(below.path(), other.path());
}

#[test]
fn a_directory_that_is_too_large_is_a_full_disk() {
    let server = small_server();
    let below = folder();
    let owned = own(&server.session(), below.path());
    let file = create(&owned, b"large");
    let bytes = vec![1; 100_000];
    let write = |number: u64| {
        owned.change(&Change::Write {
            file,
            offset: number * 100_000,
            bytes: &bytes,
            time: Time::now(),
        })
    };
    let refused = (0..1000)
        .find_map(|number| write(number).err())
        .expect("the region is smaller");
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);
    let status = owned.status();
    assert!(
        status.directory_bytes > status.directory_limit / 10 * 9,
        "{status:?}"
    );
    owned
        .change(&Change::Size {
            file,
            size: 0,
            time: Time::now(),
        })
        .expect("that makes room");
    write(0).expect("there is room");
    owned.close().expect("the unit");
}

#[test]
fn fsync_fails_if_only_a_part_of_the_cached_pages_finds_room() {
    in_own_namespace(
        "the_region_is_full::fsync_fails_if_only_a_part_of_the_cached_pages_finds_room",
        || {
            let (server, below, mounted) = (server(), folder(), folder());
            mount_disk(below.path(), c"size=400k");
            let options = OwnerOptions {
                writeback_cache: true,
                ..OwnerOptions::default()
            };
            let owned = Owned::begin(open(&server.session()), below.path(), &options).expect("a directory");
            let mount = Mount::new(&owned, mounted.path());
            let mut file = File::create(mounted.path().join("file")).expect("a file");
            let written = file.write_all(&vec![1; 401 << 10]).and_then(|()| file.sync_all());
            assert_eq!(
                written.expect_err("the disk is smaller").kind(),
                std::io::ErrorKind::StorageFull
            );
            drop((file, mount, owned));
            unmount(below.path(), UnmountFlags::DETACH).expect("it is mounted");
        },
    );
}

#[test]
fn a_write_that_was_refused_cannot_be_read() {
    in_own_namespace(
        "the_region_is_full::a_write_that_was_refused_cannot_be_read",
        || {
            for writeback_cache in [false, true] {
                let (server, below, mounted) = (server(), folder(), folder());
                mount_disk(below.path(), c"size=400k");
                let options = OwnerOptions {
                    writeback_cache,
                    ..OwnerOptions::default()
                };
                let owned =
                    Owned::begin(open(&server.session()), below.path(), &options).expect("a directory");
                let mount = Mount::new(&owned, mounted.path());
                let file = File::create(mounted.path().join("file")).expect("a file");
                file.set_len(1 << 20).expect("a hole");
                let read = |folder: &Path| fs::read(folder.join("file")).expect("it is there");
                // In part, in whole pages, and within a page that the kernel has cached.
                for (offset, length) in [(0, 512 << 10), (600 << 10, 8192), (700 << 10, 100)] {
                    let written = file.write_all_at(&vec![1; length], offset);
                    assert!(written.and_then(|()| file.sync_all()).is_err());
                    // Some pages are dropped only after the answer.
                    let began = Instant::now();
                    while read(mounted.path()) != read(below.path()) {
                        assert!(began.elapsed() < Duration::from_secs(60), "they differ");
                    }
                }
                drop((file, mount, owned));
                unmount(below.path(), UnmountFlags::DETACH).expect("it is mounted");
            }
        },
    );
}

#[test]
fn a_full_disk_below_is_told_and_both_directories_stay_equal() {
    in_own_namespace(
        "the_region_is_full::a_full_disk_below_is_told_and_both_directories_stay_equal",
        || {
            let server = server();
            let (below, mounted, other) = (folder(), folder(), folder());
            mount_disk(below.path(), c"size=1M");
            let owned = own(&server.session(), below.path());
            let mount = Mount::new(&owned, mounted.path());
            let mut file = File::create(mounted.path().join("file")).expect("a file");
            let refused = (1..100)
                .find_map(|round| file.write_all(&[round; 70_001]).err())
                .expect("the disk is small");
            assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);
            file.sync_all().expect("the unit");
            let seen = fs::read(mounted.path().join("file")).expect("it is there");
            assert!(seen.len() > 900_000);

            let next = take_over(&server.session(), other.path());
            assert!(
                fs::read(other.path().join("file")).expect("it is there") == seen,
                "they differ"
            );
            drop((file, mount, owned, next));
            unmount(below.path(), UnmountFlags::DETACH).expect("it is mounted");
        },
    );
}

/// Writes to these offsets of a file. Takes over with a follower that has read every update, and no
/// snapshot but the first. Then makes the same changes again.
fn take_over_after(offset: fn(u64) -> u64, rounds: u64) {
    let change = |owned: &Owned, file, round| {
        let write = Change::Write {
            file,
            offset: offset(round),
            bytes: &[1; 100_000],
            time: Time::now(),
        };
        owned.change(&write).expect("there is room, or it waits for it");
    };
    let server = small_server();
    let (below, other) = (folder(), folder());
    let first = server.process();
    let owned = own(&first.session(), below.path());
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut backup = server.session().backup_with(REGION, &options).expect("a region");
    let mut follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");
    let file = create(&owned, b"data");
    for round in 0..rounds {
        change(&owned, file, round);
        owned.sync().expect("the unit");
        let sets = backup.read_new().expect("the unit").sets;
        follower.apply(sets).expect("changes");
    }
    first.kill();
    let taken = backup
        .takeover(&TakeoverOptions::owner("the other host"))
        .expect("the region");
    let next = Owned::take_over(taken, follower, &OwnerOptions::default()).expect("a directory");
    let (done, is_done) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(|| {
            (0..rounds).for_each(|round| change(&next, file, round));
            done.send(()).expect("the test waits");
        });
        if is_done.recv_timeout(Duration::from_secs(60)).is_err() {
            let status = next.status();
            // Ends the writer, too.
            let _ = next.close();
            panic!("changes wait for ever: {status:?}");
        }
    });
    next.close().expect("the unit");
}

#[test]
fn a_host_that_has_followed_for_long_finds_room_for_its_first_snapshot() {
    take_over_after(|round| round % 25 * 100_000, 75);
}

#[test]
fn a_sparse_file_does_not_grow_by_being_followed() {
    take_over_after(|round| round % 10 * 10_000_000, 200);
}
