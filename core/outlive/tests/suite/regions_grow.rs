//! M4: a region grows under its owner, also while the journal is wrapped. Readers continue.

use std::sync::Arc;
use std::time::Duration;

use outlive::{BackupOptions, Error, Growth, OpenOptions, RegionSpec, TakeoverOptions};

use crate::support::{Interrupted, Server, overwrite, primary_of};

#[test]
fn a_wrapped_journal_keeps_every_set_when_the_region_grows() {
    let server = Server::on_file("32MiB");
    let session = server.session();
    let spec = RegionSpec::checkpoint(512 << 10).max_snapshot(64 << 10);
    let size = session.create("r", &spec).expect("created").size;
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let mut follower = session.backup("r").expect("opened");
    let capacity = primary.usage().capacity;
    // Fill the ring to its middle, save a snapshot there, then write past its end.
    let fill = |bytes: u64| {
        let mut expected = Vec::new();
        let until = primary.usage().used + bytes;
        while primary.usage().used < until {
            let set = vec![u8::try_from(expected.len() % 251).expect("a byte"); 2000];
            drop(primary.append(&set).expect("appended"));
            expected.push(set);
        }
        expected
    };
    fill(capacity * 6 / 10);
    primary
        .save(b"in the middle".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    let mut expected = fill(capacity * 8 / 10);
    assert!(matches!(primary.resize(size / 2), Err(Error::Invalid { .. })));
    primary.resize(4 * size).expect("grown");
    assert_eq!(session.describe("r").expect("described").size, 4 * size);
    assert!(primary.usage().capacity > capacity + 2 * size);
    expected.extend(fill(2 * capacity));
    primary
        .append(b"the end")
        .expect("appended")
        .wait()
        .expect("committed");
    expected.push(b"the end".to_vec());

    let sets = session.backup("r").expect("opened").read_all().expect("read");
    assert_eq!(
        sets.snapshot.as_ref().expect("a snapshot").bytes,
        b"in the middle"
    );
    assert!(
        sets.updates.iter().map(|set| &set.bytes).eq(&expected),
        "a set is missing or another"
    );
    let followed = follower
        .read_all()
        .expect("a reader of the smaller region goes on");
    assert_eq!(followed, sets);
    // The next owner finds the same.
    let taken = follower
        .takeover(&TakeoverOptions::default())
        .expect("taken over");
    assert!(taken.unread.is_empty());
    assert_eq!(taken.primary.read_all().expect("read"), sets);
}

#[test]
fn a_backup_does_not_take_growth_for_a_failure() {
    let server = Server::on_file("64MiB");
    let session = server.session();
    let spec = RegionSpec::checkpoint(1 << 20);
    session.create("r", &spec).expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    // Silence raises no suspicion here. The test is only about reports that the owner is lost.
    let options = BackupOptions {
        suspect_after: Duration::ZERO,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    let watch = std::thread::spawn(move || backup.await_failure(Duration::from_secs(2)));
    for size in [4_u64 << 20, 16 << 20, 24 << 20] {
        primary.resize(size).expect("grown");
        primary.append(b"x").expect("appended").wait().expect("committed");
    }
    let suspicion = watch.join().expect("no panic").expect("the unit is there");
    assert_eq!(suspicion, None);
}

/// A connection that was made before a growth cannot interpret the region's control block after it.
#[test]
fn a_region_can_be_opened_while_it_grows() {
    let server = Server::in_memory("64MiB");
    let (session, interruption) = Interrupted::session(&server);
    let (_, primary) = primary_of(&server, "r");
    primary
        .append(b"kept")
        .expect("appended")
        .wait()
        .expect("committed");
    let primary = Arc::new(primary);
    // The region grows between the connect and the first read, then between the first read and the
    // second.
    for (read, size) in [(1, 2_u64 << 20), (2, 4 << 20)] {
        let growing = Arc::clone(&primary);
        interruption.before(read, move || {
            growing.resize(size).expect("grown");
            Ok(())
        });
        let mut backup = session.backup("r").expect("opened");
        assert_eq!(backup.metadata().expect("described").size, size);
        assert!(!interruption.is_due());
        assert_eq!(backup.read_all().expect("read").updates[0].bytes, b"kept");
    }
}

#[test]
fn snapshots_grow_in_place_under_a_backup_that_follows() {
    for raw_part in [0, 256 << 10] {
        let mut server = Server::on_file("32MiB");
        let session = server.session();
        session
            .create("r", &RegionSpec::checkpoint(512 << 10).raw_part(raw_part))
            .unwrap();
        let primary = session.primary("r", &OpenOptions::default()).unwrap();
        let mut backup = session.backup("r").unwrap();
        for round in 1..=3 {
            let now = primary.room();
            let state = |byte| vec![byte; usize::try_from(now.max_snapshot).unwrap()];
            let older = primary.save(state(0)).unwrap().wait().unwrap().sequence;
            primary.save(state(round)).unwrap().wait().unwrap();
            backup.read_all().unwrap();
            // Half of the journal each time, so that it is wrapped sooner or later.
            let updates = vec![vec![round; 1000]; usize::try_from(now.journal / 2000).unwrap()];
            updates
                .iter()
                .for_each(|update| drop(primary.append(update).unwrap()));
            primary
                .grow(&Growth::new(3 * now.size, 2 * now.max_snapshot, 2 * now.journal))
                .unwrap();
            primary.append(b"after").unwrap().wait().unwrap();
            let batches = std::iter::repeat_with(|| backup.read_new().unwrap().sets);
            let followed = batches.take_while(|sets| !sets.is_empty()).flatten();
            let followed = followed.map(|set| set.bytes);
            assert!(followed.eq(updates.into_iter().chain([b"after".to_vec()])));
            assert_eq!(backup.max_snapshot().unwrap(), 2 * now.max_snapshot);
            assert_eq!(backup.read_all().unwrap().snapshot.unwrap().bytes, state(round));
            let older = outlive::LoadOptions {
                sequence: Some(older),
                ..Default::default()
            };
            assert_eq!(backup.load(&older).unwrap().snapshot.unwrap().bytes, state(0));
        }
        let taken = primary.taken_of_raw_part();
        assert_eq!(taken.is_empty(), raw_part == 0);
        let refused = primary.begin_save().unwrap().write_raw(taken.start, vec![1]);
        assert!(matches!(refused, Err(Error::Range { .. })));
        let room = primary.room();
        drop(primary);
        server.restart();
        let next = backup.takeover(&TakeoverOptions::owner("next")).unwrap().primary;
        assert_eq!(next.room(), room);
        assert_eq!(next.read_all().unwrap().updates.last().unwrap().bytes, b"after");
    }
}

#[test]
fn what_is_damaged_is_not_moved() {
    for needle in [&b"the second snapshot"[..], b"the only update"] {
        let server = Server::on_file("8MiB");
        let (_session, primary) = primary_of(&server, "r");
        for state in [&b"first"[..], b"the second snapshot"] {
            primary.save(state.to_vec()).unwrap().wait().unwrap();
        }
        primary.append(b"the only update").unwrap().wait().unwrap();
        let bytes = std::fs::read(server.medium()).unwrap();
        // The redo log has them, too.
        let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(needle));
        places.for_each(|at| overwrite(&server.medium(), at as u64, b"T"));
        let now = primary.room();
        let refused = primary
            .grow(&Growth::new(2 * now.size, 2 * now.max_snapshot, 0))
            .unwrap_err();
        assert!(refused.to_string().contains("does not verify"), "{refused}");
        assert_eq!(primary.max_snapshot(), now.max_snapshot);
        primary.append(b"it goes on").unwrap().wait().unwrap();
    }
}
