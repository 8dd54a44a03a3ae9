use std::path::Path;
use std::sync::mpsc;
use std::thread;

use outlive::{OpenOptions, TakeoverOptions};
use outlive_testing::Server;

use super::*;
use crate::change::Time;
use crate::chunks::Chunk;

/// Records the changes of the directory `below`.
fn recorder(server: &Server, below: &Path) -> Recorder {
    let spec = crate::region(8 << 20);
    server.session().create("shop", &spec).expect("a region");
    let options = OpenOptions {
        retry_for: Some(Duration::from_secs(600)),
        ..OpenOptions::default()
    };
    let primary = server.session().primary("shop", &options);
    let primary = primary.expect("nobody owns it");
    let places = Limits::of(&primary, None).places;
    let replica = Replica::open(below, places.chunk_bytes).expect("a folder");
    replica.scan().expect("files");
    let began = Point {
        owner: 1,
        sequence: 0,
    };
    Recorder::new(primary, replica, 0, began, Grower::new(None, "shop"), false)
}

#[test]
fn changes_that_are_being_made_count_towards_the_limit() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    let recorder = recorder(&server, below.path());
    let write = Change::Write {
        file: FileId(2),
        offset: 0,
        bytes: &[1; 100_000],
        time: Time::default(),
    };
    let most = recorder.limits().most.chunks / 25;
    let under_way: Vec<_> = (0..=most)
        .map_while(|_| recorder.check_limit(&write).ok())
        .collect();
    assert!(
        (1..=most).contains(&(under_way.len() as u64)),
        "{}",
        under_way.len()
    );
    drop(under_way);
    assert!(recorder.check_limit(&write).is_ok());
}

#[test]
fn bytes_that_are_there_already_are_not_written_again() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    std::fs::write(below.path().join("file"), vec![7; 1 << 20]).expect("a file");
    let recorder = recorder(&server, below.path());
    let saved = || {
        recorder.save().expect("the unit");
        lock(&recorder.last_snapshot).expect("a snapshot").bytes
    };
    assert!(saved() > 1 << 20);
    let write = |byte| Change::Write {
        file: FileId(2),
        offset: 0,
        bytes: match byte {
            7 => &[7; 100_000],
            _ => &[8; 100_000],
        },
        time: Time::default(),
    };
    recorder.change(&write(7)).expect("room");
    assert!(saved() < 10_000);
    recorder.change(&write(8)).expect("room");
    assert!((100_000..200_000).contains(&saved()));
    recorder.save_whole().expect("room for both");
    assert!(lock(&recorder.last_snapshot).expect("a snapshot").bytes > 1 << 20);
}

#[test]
fn whole_reads_and_reads_with_gaps_reach_their_places() {
    let site = crate::testing::Site::new();
    let mut bytes = vec![0; (3 << 19) + 5000];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    // The second read has chunks of zeros, and the fourth is short.
    bytes[600_000..620_000].fill(0);
    std::fs::write(site.folder("owner").join("file"), &bytes).expect("a file");
    let _owner = site.adopt("owner");
    site.follower().apply(site.sets()).expect("a snapshot");
    assert!(std::fs::read(site.folder("dir").join("file")).expect("the copy") == bytes);
}

#[test]
fn a_first_snapshot_fails_and_moves_nothing_if_another_process_writes() {
    for name in ["file", "added"] {
        let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
        std::fs::write(below.path().join("file"), "old").expect("a file");
        let recorder = recorder(&server, below.path());
        std::fs::write(below.path().join(name), "newer").expect("a file");
        recorder.save().expect_err("it is of no one moment");
        assert!(recorder.replica.damage().is_some_and(|what| what.contains(name)));
        assert_eq!(
            std::fs::read(below.path().join(name)).expect("it stays"),
            b"newer"
        );
    }
}

#[test]
fn no_snapshot_takes_bytes_that_have_changed_on_the_disk() {
    for (offset, is_repair) in [(5000, false), (50_000, true)] {
        let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
        let path = below.path().join("file");
        std::fs::write(&path, vec![7; 100_000]).expect("a file");
        let recorder = recorder(&server, below.path());
        recorder.save().expect("the unit");
        let write = Change::Write {
            file: FileId(2),
            offset: 4000,
            bytes: &[8; 2000],
            time: Time::default(),
        };
        recorder.change(&write).expect("room");
        let file = std::fs::File::options()
            .write(true)
            .open(&path)
            .expect("the file");
        file.write_all_at(b"rot", offset).expect("room");
        let saved = if is_repair {
            recorder.save_whole()
        } else {
            recorder.save()
        };
        saved.expect_err("the region has the right bytes");
        assert!(
            recorder
                .replica
                .damage()
                .is_some_and(|what| what.contains("failing disk"))
        );
    }
}

#[test]
fn a_close_that_waits_for_another_thread_blocks_no_status() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    let journal = &recorder(&server, below.path()).journal;
    let (done, is_done) = mpsc::channel();
    thread::scope(|scope| {
        // As a thread does that waits for the unit.
        let answered = journal.with_primary(|_| {
            scope.spawn(|| journal.finish(&[]).map(drop));
            scope.spawn(|| {
                while journal.rest(Duration::from_secs(1)) {}
                (0..100_000).for_each(|_| drop(journal.unsent()));
                done.send(()).expect("the test waits");
            });
            Ok(is_done.recv_timeout(Duration::from_secs(30)))
        });
        answered.expect("it is the owner").expect("no status waits");
    });
}

#[test]
fn a_primary_that_is_in_use_when_its_owner_is_dropped_ends_after_that_use() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    let journal = &recorder(&server, below.path()).journal;
    assert!(matches!(
        journal.with_primary(|_| Ok(journal.abandon())),
        Ok(false)
    ));
    assert!(matches!(journal.with_primary(|_| Ok(())), Err(Error::Closed)));
}

#[test]
fn a_sync_fails_if_another_thread_could_not_send_its_changes() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    let recorder = recorder(&server, below.path());
    let times = Change::Times {
        file: FileId::ROOT,
        accessed: Time::default(),
        modified: Time::default(),
    };
    recorder.change(&times).expect("room");
    let mut backup = server.session().backup("shop").expect("a region");
    let _next = backup
        .takeover(&TakeoverOptions::owner("next"))
        .expect("the region");
    recorder.journal.confirm(drop).expect_err("it was fenced");
    for caller in ["the thread that sends in the background", "the program"] {
        assert!(recorder.journal.sync().expect_err(caller).is_fenced());
    }
}

#[test]
fn a_snapshot_ends_with_its_owner() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    std::fs::write(below.path().join("file"), "long").expect("a file");
    let recorder = recorder(&server, below.path());
    recorder.save().expect("the unit");
    recorder.journal.finish(&[]).expect("the unit");
    assert!(recorder.save().is_err());
}

#[test]
fn what_a_failed_snapshot_lacks_counts_for_the_next_one() {
    let (server, below) = (Server::in_memory("32MiB"), tempfile::tempdir().expect("a folder"));
    std::fs::write(below.path().join("file"), "short").expect("a file");
    let recorder = recorder(&server, below.path());
    recorder.save().expect("the unit");
    let write = Change::Write {
        file: FileId(2),
        offset: 0,
        bytes: &[1; 100_000],
        time: Time::default(),
    };
    recorder.change(&write).expect("room");
    let all = 0..u32::try_from(recorder.limits().most.chunks * 2).expect("a small region");
    let full = all.map(|place| Chunk {
        index: 0,
        place,
        sum: 0,
    });
    let real = lock(&recorder.table).clone().expect("it was saved");
    let mut none_free = real.clone();
    none_free.files.insert(FileId(3), full.collect());
    *lock(&recorder.table) = Some(none_free);
    recorder.save().expect_err("there is no place");
    assert!(recorder.replica.tree().written() >= 7);
    *lock(&recorder.table) = Some(real);
    recorder.save().expect("there are places");
    assert_eq!(recorder.replica.tree().written(), 0);
}

#[test]
fn a_snapshot_that_waits_for_the_unit_blocks_no_sync() {
    let (mut server, below) = (Server::on_file("32MiB"), tempfile::tempdir().expect("a folder"));
    let recorder = recorder(&server, below.path());
    server.stop();
    let times = Change::Times {
        file: FileId::ROOT,
        accessed: Time::default(),
        modified: Time::default(),
    };
    recorder.change(&times).expect("room");
    let (done, is_done) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(|| recorder.journal.begin_save(drop).map(drop));
        scope.spawn(|| {
            // Long enough for the snapshot to begin meanwhile.
            for _ in 0..20 {
                let left = recorder.journal.sync_within(Duration::from_millis(10));
                assert!(left.expect("it goes on").is_some(), "the unit is unreachable");
            }
            done.send(()).expect("the test waits");
        });
        let answered = is_done.recv_timeout(Duration::from_secs(10));
        server.resume();
        answered.expect("no call waits for the unit");
    });
}

fn write_log(offset: u64, bytes: &[u8]) -> Change<'_> {
    Change::Write {
        file: FileId(2),
        offset,
        bytes,
        time: Time::now(),
    }
}

#[test]
fn a_rewritten_page_costs_what_has_changed_and_reaches_every_follower() {
    let site = crate::testing::Site::new();
    std::fs::write(site.folder("owner").join("log"), [9; 20_000]).expect("a file");
    let (owner, mut backup, mut follower) = (site.adopt("owner"), site.backup(), site.follower());
    follower.apply(backup.read_new().unwrap().sets).unwrap();
    let log = |name| std::fs::read(site.folder(name).join("log")).unwrap();
    let mut page = [0; 8192];
    for row in 0..80 {
        if row == 50 {
            owner.parts().0.save().expect("the unit");
        }
        page[row * 100..][..100].fill(1);
        owner.change(&write_log(8192, &page)).expect("room");
        owner.sync().expect("the unit");
        let sets = backup.read_new().unwrap().sets;
        let sent = sets.last().expect("a set").bytes.len();
        // No record relies on what a snapshot has read from the disk.
        assert!(
            if row % 50 == 0 { sent > 8192 } else { sent < 200 },
            "{row}: {sent}"
        );
        follower.apply(sets).unwrap();
        assert!(log("dir") == log("owner"), "{row}");
    }
    let mut late = crate::Follower::open(&site.folder("late"), &mut backup, false).unwrap();
    late.apply(site.sets()).unwrap();
    assert!(log("late") == log("owner"));

    // After a takeover, either would verify the whole page.
    let mut rotten = page;
    rotten[5000] ^= 1;
    for follower in [follower, late] {
        let replica = follower.into_base(&crate::Keeping::default()).unwrap().replica;
        let expected = replica.tree().node(FileId(2)).unwrap().expected(3);
        assert_eq!(
            [page, rotten].map(|it| expected.admits(&it[4096..])),
            [true, false]
        );
    }
}

#[test]
fn a_write_is_recorded_although_only_the_local_disk_has_its_bytes_already() {
    let site = crate::testing::Site::new();
    std::fs::write(site.folder("owner").join("log"), "").expect("a file");
    let owner = site.adopt("owner");
    let recorder = owner.parts().0;
    owner.change(&write_log(0, &[b'a'; 4096])).expect("room");
    let write = write_log(0, &[b'b'; 4096]);
    let fails_late = || recorder.replica.make(&write).and(Err(Errno::IO.into()));
    recorder
        .change_by(&write, fails_late)
        .expect_err("the disk has failed");
    owner.change(&write).expect("room");
    owner.sync().expect("the unit");
    site.follower().apply(site.sets()).unwrap();
    assert_eq!(site.text("log"), Some("b".repeat(4096)));
}
