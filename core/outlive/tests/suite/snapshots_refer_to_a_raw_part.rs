//! A checkpoint region can have plain memory beside its sets, to which snapshots refer.

use std::io::Write;

use outlive::{Error, OpenOptions, Primary, RegionSpec, Session, TakeoverOptions};
use outlive_testing::Server;

const MIB: u64 = 1 << 20;
/// More than one operation of the fabric.
const LARGE: usize = 3 << 20;

/// A region of 8 MiB, whose last 4 MiB are a raw part.
fn region(session: &Session) -> Primary {
    let spec = RegionSpec::checkpoint(8 * MIB).raw_part(4 * MIB);
    session.create("r", &spec).expect("a region");
    session
        .primary("r", &OpenOptions::default())
        .expect("nobody owns it")
}

/// Saves a snapshot that refers to `bytes`, which are written to `offset` of the raw part.
fn save(primary: &Primary, offset: u64, bytes: &[u8]) -> Result<(), Error> {
    let mut saving = primary.begin_save()?;
    saving.write_all(b"begun, ").expect("room");
    saving.write_raw(offset, bytes.to_vec())?;
    saving.write_all(b"and ended").expect("room");
    saving.commit()?.wait().map(drop)
}

fn pattern(length: usize) -> Vec<u8> {
    (0..=250).cycle().take(length).collect()
}

#[test]
fn a_successor_has_the_snapshot_and_what_it_refers_to() {
    let mut server = Server::on_file("32MiB");
    let session = server.session();
    let first = region(&session);
    let bytes = pattern(LARGE);
    save(&first, 1001, &bytes).expect("the unit");
    first
        .append(b"an update")
        .expect("room")
        .wait()
        .expect("the unit");
    server.restart();

    let mut backup = session.backup("r").expect("a region");
    let taken = backup.takeover(&TakeoverOptions::owner("b")).expect("the region");
    let newest = taken
        .primary
        .newest_snapshot()
        .expect("the unit")
        .expect("a snapshot");
    assert_eq!(newest.bytes, b"begun, and ended");
    assert_eq!(taken.primary.read_all().expect("the unit").updates.len(), 1);
    for mut part in [
        taken.primary.raw_part().expect("it has one"),
        backup.raw_part().expect("it has one"),
    ] {
        let mut found = vec![0; LARGE];
        part.read(1001, &mut found).expect("the unit");
        assert!(found == bytes, "they differ");
        assert_eq!(part.size(), 4 * MIB);
    }
}

#[test]
fn a_fenced_owner_changes_nothing_in_it() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let first = region(&session);
    save(&first, 0, b"first").expect("the unit");
    let mut begun = first.begin_save().expect("the unit");
    let mut backup = session.backup("r").expect("a region");
    let _second = backup.takeover(&TakeoverOptions::owner("b")).expect("the region");

    let written = begun
        .write_raw(0, &b"wrong"[..])
        .and_then(|()| begun.commit()?.wait());
    assert!(written.expect_err("it is fenced").is_fenced());
    let mut found = [0; 5];
    backup
        .raw_part()
        .expect("it has one")
        .read(0, &mut found)
        .expect("the unit");
    assert_eq!(&found, b"first");
}

#[test]
fn what_lies_outside_of_it_is_refused_and_the_primary_goes_on() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let primary = region(&session);
    for (offset, length) in [(4 * MIB, 1), (4 * MIB - 10, 11), (u64::MAX, 2)] {
        let refused = save(&primary, offset, &pattern(length));
        assert!(matches!(refused, Err(Error::Range { .. })), "{refused:?}");
    }
    save(&primary, 4 * MIB - 10, &pattern(10)).expect("it is inside");

    session
        .create("plain", &RegionSpec::checkpoint(MIB))
        .expect("a region");
    let plain = session
        .primary("plain", &OpenOptions::default())
        .expect("nobody owns it");
    assert!(matches!(save(&plain, 0, b"x"), Err(Error::Range { .. })));
    assert!(matches!(plain.raw_part().map(drop), Err(Error::Range { .. })));
}

#[test]
fn a_region_that_grows_gives_it_the_new_space() {
    let server = Server::in_memory("64MiB");
    let session = server.session();
    let primary = region(&session);
    let journal = primary.usage().capacity;
    save(&primary, 0, b"before").expect("the unit");
    primary.resize(16 * MIB).expect("space");
    save(&primary, 12 * MIB - 5, b"after").expect("it has grown");
    assert_eq!(primary.usage().capacity, journal);

    let mut part = session
        .backup("r")
        .expect("a region")
        .raw_part()
        .expect("it has one");
    let (mut before, mut after) = ([0; 6], [0; 5]);
    part.read(0, &mut before).expect("the unit");
    part.read(12 * MIB - 5, &mut after).expect("the unit");
    assert_eq!((&before, &after), (b"before", b"after"));
}
