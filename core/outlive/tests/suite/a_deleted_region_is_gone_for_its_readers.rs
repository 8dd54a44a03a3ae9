//! M4: a region is deleted while it has readers. They get an error that names it, and see no byte
//! of the next region in its space.

use std::time::Duration;

use outlive::{Error, Primary, RawOptions, RegionSpec};

use crate::support::{Server, primary_of};

#[test]
fn readers_of_a_deleted_region_are_told_and_read_nothing_more() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    primary
        .save(b"held".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    primary.close().expect("closed");
    let mut backups: Vec<_> = (0..5).map(|_| session.backup("r").expect("opened")).collect();
    let mut raw = session.raw_reader("r").expect("opened");
    for backup in &mut backups {
        backup.read_all().expect("read");
    }
    let free = || session.status().expect("status").units[0].free_bytes;
    let before = free();
    session.delete("r").expect("deleted");
    assert!(free() > before, "its space is free");

    // Another region takes all the free space, and its owner writes to it.
    let size = free() / 4096 * 4096 - 4096;
    session.create("next", &RegionSpec::raw(size)).expect("created");
    let mut next = session.raw("next", &RawOptions::default()).expect("opened");
    next.write(0, &vec![9; usize::try_from(size).expect("small")])
        .expect("written");
    let gone = |error: Option<Error>| matches!(error, Some(Error::NoSuchRegion { region }) if region == "r");
    for backup in &mut backups {
        assert!(gone(backup.read_all().err()));
        assert!(gone(backup.read_new().err()));
        assert!(gone(backup.await_failure(Duration::from_secs(30)).err()));
    }
    assert!(gone(raw.read(0, &mut [0; 16]).err()));
}

fn commit(primary: &Primary, bytes: &[u8]) {
    let commit = primary.append(bytes).expect("appended");
    commit.wait().expect("committed");
}

#[test]
fn a_recreated_region_is_another_one() {
    let mut server = Server::in_memory("64MiB");
    let (session, old) = primary_of(&server, "r");
    commit(&old, b"of the old one");
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);
    // The medium is lost, and the region is created again: the same name and the same generation,
    // but another region.
    server.restart();
    let (_, new) = primary_of(&server, "r");
    assert_eq!(new.generation(), old.generation());
    commit(&new, b"of the new one");

    let gone = backup.read_new().expect_err("it is gone");
    assert!(matches!(gone, Error::NoSuchRegion { .. }), "{gone}");
    let gone = old.append(b"late").and_then(|commit| commit.wait());
    let gone = gone.expect_err("it is gone");
    assert!(matches!(gone, Error::NoSuchRegion { .. }), "{gone}");
    let sets = session.backup("r").expect("opened").read_all().expect("whole");
    assert_eq!(sets.updates.len(), 1);
    commit(&new, b"undisturbed");
}
