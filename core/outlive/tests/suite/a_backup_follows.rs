//! C6: the backup reads some of the sets at intervals while the primary keeps writing.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::thread;

use crate::support::{Interrupted, Server, eventually, primary_of};
use outlive::reading::Follow;
use outlive::{BackupOptions, Error, Fresh, OpenOptions, RegionSpec, SetKind};
use outlive_fabric::FabricError;

#[test]
fn each_set_is_read_once_and_in_order_while_the_primary_writes() {
    let server = Server::in_memory("64MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(16 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let mut backup = session.backup("r").expect("opened");
    const SETS: u32 = 20_000;
    let writer = thread::spawn(move || {
        for number in 0..SETS {
            drop(primary.append(number.to_le_bytes()).expect("appended"));
        }
        primary
            .append(b"the end")
            .expect("appended")
            .wait()
            .expect("committed");
        primary
    });
    let mut expected = 0;
    eventually(|| {
        let fresh = backup.read_new().expect("read");
        assert!(fresh.overrun.is_none());
        for set in fresh.sets {
            if set.bytes == b"the end" {
                return Some(());
            }
            assert_eq!(set.bytes, u32::to_le_bytes(expected));
            expected += 1;
        }
        None
    });
    assert_eq!(expected, SETS);
    drop(writer.join().expect("no panic"));
}

#[test]
fn snapshots_come_in_their_place_or_not_at_all() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let mut all = session.backup("r").expect("opened");
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut updates = session.backup_with("r", &options).expect("opened");
    assert!(all.read_new().expect("read").sets.is_empty());
    assert!(updates.read_new().expect("read").sets.is_empty());

    primary.append(b"1").expect("appended").wait().expect("committed");
    primary
        .save(b"s2".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    primary.append(b"3").expect("appended").wait().expect("committed");
    let kinds = |fresh: &outlive::Fresh| fresh.sets.iter().map(|set| set.kind).collect::<Vec<_>>();
    let fresh = all.read_new().expect("read");
    assert_eq!(
        kinds(&fresh),
        [SetKind::Update, SetKind::Snapshot, SetKind::Update]
    );
    assert_eq!(fresh.sets[1].bytes, b"s2");
    assert_eq!(
        kinds(&updates.read_new().expect("read")),
        [SetKind::Update, SetKind::Update]
    );
    assert!(all.read_new().expect("read").sets.is_empty(), "nothing is new");

    primary
        .save(b"s4".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    assert_eq!(kinds(&all.read_new().expect("read")), [SetKind::Snapshot]);
    assert!(updates.read_new().expect("read").sets.is_empty());
}

#[test]
fn one_call_returns_a_bounded_number_of_bytes() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let options = BackupOptions {
        batch_bytes: 1000,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    assert!(backup.read_new().expect("read").sets.is_empty());
    let mut sent: VecDeque<_> = (0..50u8).map(|number| vec![number; 300]).collect();
    for bytes in &sent {
        primary
            .append(bytes)
            .expect("appended")
            .wait()
            .expect("committed");
    }
    let mut more = true;
    while more {
        let fresh = backup.read_new().expect("read");
        assert!((1..=3).contains(&fresh.sets.len()), "{} sets", fresh.sets.len());
        for set in fresh.sets {
            assert_eq!(Some(set.bytes), sent.pop_front());
        }
        more = fresh.more;
    }
    assert!(sent.is_empty());
}

#[test]
fn a_result_that_is_used_again_is_the_same_as_a_new_one() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let options = BackupOptions {
        batch_bytes: 1000,
        ..BackupOptions::default()
    };
    let [mut anew, mut again] = [(); 2].map(|()| session.backup_with("r", &options).expect("opened"));
    let mut random = fastrand::Rng::with_seed(27);
    let large = usize::try_from(primary.usage().capacity).expect("small") / 10;
    let (mut fresh, mut overruns, mut batches) = (Fresh::default(), 0, 0);
    for step in 0..100 {
        // Now and then the journal is written over.
        let (sets, most_bytes) = if step % 20 == 10 {
            (40, large)
        } else {
            (random.u8(..4), 900)
        };
        for number in 0..sets {
            let set = vec![random.u8(..); random.usize(..most_bytes)];
            primary.append(set).expect("appended").wait().expect("committed");
            if number % 5 == 4 {
                primary
                    .save(b"state".to_vec())
                    .expect("saved")
                    .wait()
                    .expect("committed");
            }
        }
        loop {
            again.read_new_into(&mut fresh).expect("read");
            assert_eq!(fresh, anew.read_new().expect("read"));
            overruns += u32::from(fresh.overrun.is_some());
            batches += u32::from(fresh.more);
            if !fresh.more {
                break;
            }
        }
    }
    assert!(overruns > 0 && batches > 0, "{overruns}, {batches}");
}

/// A lack of memory concerns only this process. So the error does not call the unit unreachable,
/// and the next call uses another connection.
#[test]
fn a_lack_of_memory_is_reported_immediately_and_ends_when_there_is_some() {
    let server = Server::in_memory("16MiB");
    let (session, interruption) = Interrupted::session(&server);
    let (_, primary) = primary_of(&server, "r");
    primary.append(b"kept").expect("sent").wait().expect("committed");
    let mut backup = session.backup("r").expect("opened");
    interruption.before(1, || Err(FabricError::Lost(ErrorKind::OutOfMemory.into())));
    let refused = backup.read_all().expect_err("there is no memory");
    assert!(matches!(refused, Error::Limit { .. }), "{refused}");
    assert_eq!(backup.read_all().expect("read").updates[0].bytes, b"kept");
}

#[test]
fn a_read_that_fails_anywhere_loses_no_set() {
    let server = Server::in_memory("64MiB");
    let (session, interruption) = Interrupted::session(&server);
    let (_, primary) = primary_of(&server, "r");
    let mut backup = session.backup("r").expect("opened");
    assert!(backup.read_new().expect("read").sets.is_empty());
    let mut failures = 0;
    for round in 1..=16_u8 {
        let number = u32::from(round);
        primary.append([round]).expect("sent").wait().expect("committed");
        // Unlike after a lost connection, the same call does not reconnect.
        interruption.before(number, || Err(FabricError::Lost(ErrorKind::OutOfMemory.into())));
        let mut seen = Vec::new();
        for _ in 0..3 {
            match backup.read_new() {
                Ok(fresh) => seen.extend(fresh.sets.into_iter().map(|set| set.bytes)),
                Err(_) => failures += 1,
            }
        }
        assert_eq!(seen, [vec![round]], "interrupted before read {number}");
    }
    assert!(failures > 0, "nothing was interrupted");
}

#[test]
fn another_process_goes_on_where_the_last_one_stood() {
    let server = Server::in_memory("64MiB");
    let (session, primary) = primary_of(&server, "r");
    let texts =
        |sets: &[outlive::Set]| -> Vec<Vec<u8>> { sets.iter().map(|set| set.bytes.clone()).collect() };
    let save = |bytes: &'static [u8]| primary.save(bytes).expect("saved").wait().expect("committed");
    let append = |bytes: &[u8]| {
        primary
            .append(bytes)
            .expect("appended")
            .wait()
            .expect("committed")
    };
    save(b"whole");
    append(b"one");
    let mut first = session.backup("r").expect("opened");
    assert_eq!(first.position(), None, "it has read nothing");
    assert_eq!(first.read_new().expect("read").sets.len(), 2);
    let position = first.position().expect("it has read everything");
    drop(first);

    // Neither the snapshot nor the update is read again.
    append(b"two");
    let mut next = session.backup("r").expect("opened");
    next.resume(&position).expect("its region");
    assert_eq!(texts(&next.read_new().expect("read").sets), [b"two"]);
    // A newer snapshot is read, with the updates after it, and the gap is reported.
    save(b"newer");
    append(b"three");
    let mut again = session.backup("r").expect("opened");
    again.resume(&position).expect("its region");
    let fresh = again.read_new().expect("read");
    assert_eq!(texts(&fresh.sets).last().expect("the last"), b"three");
    assert!(texts(&fresh.sets).contains(&b"newer".to_vec()));
    let part = vec![7; usize::try_from(primary.usage().capacity).expect("small") / 10];
    for _ in 0..3 {
        for _ in 0..8 {
            append(&part);
        }
        save(b"newest");
    }
    again.resume(&position).expect("its region");
    let fresh = again.read_new().expect("read");
    assert!(fresh.overrun.is_some());
    assert_eq!(texts(&fresh.sets), [b"newest"]);

    // There is no position while a part of what was read is still to be returned.
    let options = BackupOptions {
        batch_bytes: 1,
        ..BackupOptions::default()
    };
    append(b"four");
    append(b"five");
    let mut slow = session.backup_with("r", &options).expect("opened");
    assert!(slow.read_new().expect("read").more);
    assert_eq!(slow.position(), None);

    session
        .create("other", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let mut other = session.backup("other").expect("opened");
    for (bytes, why) in [
        (&position[..], "another one"),
        (b"nonsense", "not a reader's position"),
    ] {
        let refused = other.resume(bytes).expect_err("not its own");
        assert!(refused.to_string().contains(why), "{refused}");
    }
}
