//! U7: a primary and its backup survive a restart of the unit. Lost sets are reported.

use std::io::ErrorKind;
use std::thread;
use std::time::Duration;

use crate::support::{Interrupted, Server, eventually, primary_of};
use outlive::{Error, Level, OpenOptions, RegionSpec};
use outlive_fabric::FabricError;

#[test]
fn nothing_committed_or_on_its_way_is_missing_after_a_restart_on_file_media() {
    let mut server = Server::on_file("32MiB");
    let (session, primary) = primary_of(&server, "r");
    primary
        .save(b"full".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    let first = primary
        .append(b"before")
        .expect("appended")
        .wait()
        .expect("committed");
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("read").sets.len(), 2);

    server.stop();
    // The unit is down. These sets are kept, and sent when it is back.
    let outstanding: Vec<_> = (0..10u8)
        .map(|number| primary.append([number]).expect("appended"))
        .collect();
    let saved = primary.save(b"saved meanwhile".to_vec()).expect("saved");
    server.resume();
    for commit in outstanding {
        let receipt = commit.wait().expect("committed");
        assert_eq!(receipt.incarnation, server.unit().incarnation());
        assert_eq!(
            receipt.generation, first.generation,
            "a reconnect keeps the generation"
        );
    }
    saved.wait().expect("committed");
    assert!(first.incarnation < server.unit().incarnation());
    let sets = backup.read_all().expect("read");
    assert_eq!(sets.snapshot.expect("a snapshot").bytes, b"saved meanwhile");
    primary
        .append(b"after")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(backup.read_all().expect("read").updates[0].bytes, b"after");
}

#[test]
fn an_open_that_loses_its_connection_begins_again() {
    let server = Server::on_file("32MiB");
    let (_, primary) = primary_of(&server, "r");
    primary.save(b"kept".to_vec()).unwrap().wait().unwrap();
    primary.close().unwrap();
    let (session, interruption) = Interrupted::session(&server);
    interruption.before(1, || Err(FabricError::Lost(ErrorKind::ConnectionReset.into())));
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    assert!(!interruption.is_due());
    assert_eq!(primary.append(b"more").unwrap().wait().unwrap().generation, 3);
    let sets = session.backup("r").unwrap().read_all().unwrap();
    assert_eq!(sets.snapshot.unwrap().bytes, b"kept");
}

#[test]
fn writers_live_through_several_restarts() {
    let mut server = Server::on_file("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    const SETS: u32 = 3000;
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..SETS {
                let commit = primary.append(number.to_le_bytes()).expect("appended");
                if number % 7 == 0 {
                    commit.wait().expect("committed");
                }
            }
            primary
                .append(b"the end")
                .expect("appended")
                .wait()
                .expect("committed");
        });
        for share in 1..4 {
            eventually(|| (primary.committed() > u64::from(SETS * share / 5)).then_some(()));
            server.restart();
        }
        writer.join().expect("no panic");
    });
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    let expected: Vec<_> = (0..SETS)
        .map(|number| number.to_le_bytes().to_vec())
        .chain([b"the end".to_vec()])
        .collect();
    assert_eq!(
        sets.updates.into_iter().map(|set| set.bytes).collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn a_medium_that_lost_everything_is_told_as_such() {
    let mut server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let receipt = primary
        .append(b"only placed")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(receipt.level, Level::Placed);
    server.restart();
    let error = primary
        .append(b"more")
        .and_then(outlive::Commit::wait)
        .expect_err("the region is gone");
    assert!(matches!(error, Error::NoSuchRegion { .. }), "{error}");
    assert!(matches!(
        session.backup("r").err(),
        Some(Error::NoSuchRegion { .. })
    ));
}

#[test]
fn committed_sets_that_the_unit_lost_are_named() {
    let mut server = Server::on_file("16MiB");
    let (_session, primary) = primary_of(&server, "r");
    let kept = primary
        .append(b"a set that stays")
        .expect("appended")
        .wait()
        .expect("committed");
    let lost = primary
        .append(b"a set that is lost")
        .expect("appended")
        .wait()
        .expect("committed");
    server.stop();
    // As if the device had lost its cache: the last set is missing.
    let at = crate::support::find_in(&server.medium(), b"a set that is lost");
    crate::support::overwrite(&server.medium(), at - 112, &[0; 130]);
    server.resume();
    let error = primary
        .append(b"more")
        .and_then(outlive::Commit::wait)
        .expect_err("sets are lost");
    let Error::Lost { from, to, .. } = error else {
        panic!("{error}")
    };
    assert_eq!((from, to), (kept.sequence + 1, lost.sequence));
}

#[test]
fn a_verified_snapshot_that_the_unit_lost_is_named() {
    let mut server = Server::on_file("16MiB");
    let (_session, primary) = primary_of(&server, "r");
    let save = |bytes: &'static [u8]| primary.save(bytes).expect("saved").wait().expect("committed");
    let first = save(b"a snapshot that stays");
    let lost = save(b"a snapshot that is lost");
    server.stop();
    // The journal still continues from the first snapshot. But the primary may overwrite it there,
    // because the second snapshot covers those sets.
    let at = crate::support::find_in(&server.medium(), b"a snapshot that is lost");
    crate::support::overwrite(&server.medium(), at, &[0; 10]);
    server.resume();
    let error = primary
        .append(b"more")
        .and_then(outlive::Commit::wait)
        .expect_err("a snapshot is lost");
    let Error::Lost { from, to, .. } = error else {
        panic!("{error}")
    };
    assert_eq!((from, to), (first.sequence + 1, lost.sequence));
}

#[test]
fn an_older_copy_of_the_medium_is_told_from_a_takeover() {
    let mut server = Server::on_file("16MiB");
    let (session, first) = primary_of(&server, "r");
    first.close().expect("closed");
    server.stop();
    let copy = std::fs::read(server.medium()).expect("read");
    server.resume();
    let second = session.primary("r", &OpenOptions::default()).expect("opened");
    second
        .append(b"a set that the copy lacks")
        .expect("appended")
        .wait()
        .expect("committed");
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);

    server.stop();
    std::fs::write(server.medium(), copy).expect("restored");
    server.resume();
    let of_primary = second.append(b"more").and_then(outlive::Commit::wait).err();
    let of_backup = backup.read_new().err();
    for error in [of_primary, of_backup] {
        assert!(
            matches!(
                error,
                Some(Error::Older {
                    known: 2,
                    found: 1,
                    ..
                })
            ),
            "{error:?}"
        );
    }
}

#[test]
fn a_backup_does_not_splice_two_histories_of_one_generation() {
    let mut server = Server::on_file("16MiB");
    let (session, first) = primary_of(&server, "r");
    first.close().expect("closed");
    server.stop();
    let copy = std::fs::read(server.medium()).expect("read");
    server.resume();
    let write = |updates: &[&str]| {
        let primary = session.primary("r", &OpenOptions::default()).expect("opened");
        for update in updates {
            primary
                .append(update)
                .expect("appended")
                .wait()
                .expect("committed");
        }
        primary.close().expect("closed");
    };
    write(&["lost"]);
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);
    let (mut in_place, mut updates) = (session.backup("r").expect("opened"), outlive::Fresh::default());
    let mut successor = session.backup("r").expect("opened");
    successor.read_new().expect("read");
    in_place.rewind().expect("read");
    in_place.advance(&mut updates).expect("read");

    server.stop();
    std::fs::write(server.medium(), copy).expect("restored");
    server.resume();
    write(&["kept", "next"]);
    in_place.advance(&mut updates).expect("read");
    assert!(
        updates.diverged.is_some() && updates.sets.is_empty(),
        "{updates:?}"
    );
    let fresh = backup.read_new().expect("read");
    let read: Vec<_> = fresh.sets.iter().map(|set| &set.bytes[..]).collect();
    assert!(
        fresh.diverged.is_some() && read == [&b""[..], b"kept", b"next"],
        "{fresh:?}"
    );
    // This one has not read since, so only its takeover can notice.
    let taken = successor.takeover(&Default::default()).expect("taken over");
    let read: Vec<_> = taken.unread.iter().map(|set| &set.bytes[..]).collect();
    assert_eq!(read, [&b""[..], b"kept", b"next"]);
    assert!(taken.diverged.is_some());
}

/// A raw region's owner reconnects as a primary does, but only when it is used.
#[test]
fn an_owner_ends_if_an_older_medium_has_given_its_generation_again() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    session.create("r", &RegionSpec::raw(1 << 20)).expect("created");
    let open = |owner: &str| {
        let options = outlive::RawOptions {
            owner: owner.to_owned(),
            ..Default::default()
        };
        session.raw("r", &options).expect("opened")
    };
    server.stop();
    let copy = std::fs::read(server.medium()).expect("read");
    server.resume();
    let mut away = open("away");
    server.stop();
    std::fs::write(server.medium(), copy).expect("restored");
    server.resume();
    let mut present = open("present");
    assert_eq!(present.generation(), away.generation());
    let late = away.write(0, b"late");
    assert!(late.as_ref().is_err_and(Error::is_fenced), "{late:?}");
    present.write(0, b"next").expect("written");
}

#[test]
fn a_unit_that_stays_unreachable_ends_the_primary_with_the_time_it_was_tried() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let retry_for = Duration::from_millis(300);
    let options = OpenOptions {
        retry_for: Some(retry_for),
        ..OpenOptions::default()
    };
    let primary = session.primary("r", &options).expect("opened");
    server.stop();
    let error = primary
        .append(b"lost")
        .and_then(outlive::Commit::wait)
        .expect_err("unreachable");
    assert!(
        matches!(error, Error::Unreachable { tried, .. } if tried >= retry_for),
        "{error}"
    );
    assert!(primary.save(b"lost".to_vec()).is_err());
    server.resume();
    // The manager keeps the region for its owner for a while, then lets another one open it.
    let session = server.session();
    let again = eventually(|| match session.primary("r", &OpenOptions::default()) {
        Ok(primary) => Some(primary),
        Err(Error::Owned { .. }) => None,
        Err(error) => panic!("{error}"),
    });
    assert_eq!(again.generation(), 2);
}
