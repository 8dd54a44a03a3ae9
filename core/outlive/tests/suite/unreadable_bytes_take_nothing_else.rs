//! Errors name the bytes that the unit's device cannot read. Everything else is served over the
//! same connection.

use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::time::Duration;

use outlive::{
    BackupOptions, Error, LoadOptions, OpenOptions, Primary, RawOptions, RegionSpec, ScrubOptions,
    ScrubReport, Scrubber, Session, TakeoverOptions,
};

use outlive_fabric::FabricError;
use outlive_media::simulated::SimulatedMedia;
use outlive_media::{Stored, Volume};
use outlive_unit::Unit;

use crate::support::{Interrupted, Server, eventually, primary_of};

const BLOCK: u64 = 4096;
const MEDIUM_BYTES: u64 = 16 << 20;

/// A server, and its device.
fn server() -> (Server, SimulatedMedia) {
    let device = SimulatedMedia::new(MEDIUM_BYTES);
    let media = device.clone();
    let mut stored = Stored::New;
    let server = Server::with(move |options| {
        let volume = Volume::start(media.medium(), stored).expect("a volume");
        stored = Stored::Before;
        Unit::on(volume, options)
    });
    (server, device)
}

fn place_of(device: &SimulatedMedia, needle: &[u8]) -> u64 {
    find(device, needle).expect("it is on the medium")
}

fn find(device: &SimulatedMedia, needle: &[u8]) -> Option<u64> {
    let image = device.placed();
    let mut bytes = vec![0; usize::try_from(image.len()).expect("small")];
    image.read(0, &mut bytes);
    let mut found = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(needle));
    found.next().map(|at| at as u64)
}

/// Offset of a region's data on the medium. The payloads of its slots follow its head.
fn data_start(device: &SimulatedMedia, session: &Session, name: &str) -> u64 {
    let id = session.describe(name).expect("there").id;
    let control = [&b"OutlvCTL\x01\0\0\0"[..], &2_u32.to_le_bytes(), &id.0].concat();
    place_of(device, &control)
}

fn scrub(session: &Session, name: &str) -> ScrubReport {
    let mut scrubber = Scrubber::new(session, ScrubOptions { rate: None });
    let report = scrubber.region(name, &mut |_| ControlFlow::Continue(()));
    report.expect("scrubbed")
}

fn commit(primary: &Primary, update: &[u8]) -> u64 {
    let commit = primary.append(update).expect("appended");
    commit.wait().expect("committed").sequence
}

#[test]
fn one_piece_of_the_head_takes_no_other_with_it() {
    for block in 0..2 {
        let (server, device) = server();
        let (session, primary) = primary_of(&server, "r");
        primary
            .save(b"state".to_vec())
            .expect("saved")
            .wait()
            .expect("committed");
        commit(&primary, b"update");
        device.poison(data_start(&device, &session, "r") + block * BLOCK);
        let mut backup = session.backup("r").expect("opened");
        let sets = backup.read_all().expect("served");
        assert_eq!(sets.snapshot.expect("there").bytes, b"state");
        assert_eq!(sets.updates[0].bytes, b"update");
        let report = scrub(&session, "r");
        let named = |finding: &outlive::admin::ScrubFinding| finding.offset == Some(block * BLOCK);
        assert!(report.findings.iter().any(named), "{report:?}");
        // The next owner writes the damaged piece again.
        primary.close().expect("closed");
        let primary = session.primary("r", &OpenOptions::default()).expect("opened");
        commit(&primary, b"more");
        assert!(scrub(&session, "r").is_clean());
    }
}

#[test]
fn a_snapshot_that_cannot_be_read_leaves_the_older_one_with_consent() {
    let (server, device) = server();
    let (session, primary) = primary_of(&server, "r");
    let older = primary
        .save(b"the older state".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    let newer = primary
        .save(b"the newer state".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    primary.close().expect("closed");
    device.poison(place_of(&device, b"the newer state"));
    let mut backup = session.backup("r").expect("opened");
    let refused = backup.read_all().expect_err("it is damaged");
    assert!(
        matches!(refused, Error::Corrupt { sequence, .. } if sequence == newer.sequence),
        "{refused}"
    );
    let options = LoadOptions {
        sequence: Some(older.sequence),
        ..LoadOptions::default()
    };
    let sets = backup.load(&options).expect("the older one is whole");
    assert_eq!(sets.snapshot.expect("there").bytes, b"the older state");
    let options = TakeoverOptions {
        accept_loss: true,
        ..TakeoverOptions::default()
    };
    let taken = backup.takeover(&options).expect("with consent");
    assert_eq!(taken.unread[0].bytes, b"the older state");
    assert_eq!(
        taken.certificate.accepted_loss,
        Some((newer.sequence, newer.sequence))
    );
}

#[test]
fn a_journal_is_read_up_to_what_cannot_be_read() {
    let (server, device) = server();
    let (session, primary) = primary_of(&server, "r");
    let good = commit(&primary, b"a good first update");
    let bad = commit(
        &primary,
        &[b"a bad update, longer than a line".as_slice(), &[9; 200]].concat(),
    );
    commit(&primary, b"a good last update");
    primary.close().expect("closed");
    device.poison(place_of(&device, b"a bad update") + 64);
    let mut backup = session.backup("r").expect("opened");
    let refused = backup.read_all().expect_err("it is damaged");
    assert!(
        matches!(refused, Error::Corrupt { sequence, .. } if sequence == bad),
        "{refused}"
    );
    let report = scrub(&session, "r");
    let set = report.findings[0].set.expect("it is named");
    assert_eq!(
        (set.sequence, report.last.expect("some").1),
        (bad, good),
        "{report:?}"
    );
    assert!(report.findings[0].message.contains("cannot read"), "{report:?}");
    let options = TakeoverOptions {
        accept_loss: true,
        ..TakeoverOptions::default()
    };
    let taken = backup.takeover(&options).expect("with consent");
    let kept: Vec<_> = taken.unread.iter().map(|set| set.bytes.as_slice()).collect();
    assert_eq!(kept, [b"a good first update"]);
    let certificate = &taken.certificate;
    let offset = report.findings[0].offset.expect("it is named");
    assert!(
        certificate.unreadable[0].contains(&format!("offset {offset}")),
        "{certificate}"
    );
    let around = |&(start, bytes): &(u64, u64)| (start..start + bytes).contains(&(offset + 112 + 64));
    assert!(certificate.rewritten.iter().any(around), "{certificate}");
    commit(&taken.primary, b"and on");
    assert!(scrub(&session, "r").is_clean(), "rewritten, it can be read again");
}

#[test]
fn a_raw_region_serves_what_can_be_read_over_the_same_connection() {
    const SIZE: usize = 6 << 20;
    let (server, device) = server();
    let session = server.session();
    session
        .create("raw", &RegionSpec::raw(SIZE as u64))
        .expect("created");
    let mut raw = session.raw("raw", &RawOptions::default()).expect("opened");
    let bytes: Vec<u8> = (0..SIZE).map(|at| (at / 1000 % 251).to_le_bytes()[0]).collect();
    raw.write(0, &bytes).expect("written");
    let start = place_of(&device, &bytes[..4096]);
    device.poison(start + (2 << 20) + 100);
    let mut found = vec![0; SIZE];
    let refused = raw.read(0, &mut found).expect_err("a line of it cannot be read");
    assert!(matches!(refused, Error::Unreadable { .. }), "{refused}");
    // The next reads must not return data of the refused one.
    for offset in [0, (2 << 20) + 4096, SIZE - 5000] {
        let mut piece = [0; 5000];
        raw.read(offset as u64, &mut piece).expect("readable");
        assert_eq!(piece[..], bytes[offset..offset + 5000], "at {offset}");
    }
    let report = scrub(&session, "raw");
    assert_eq!(report.findings.len(), 1, "{report:?}");
    assert_eq!(report.findings[0].offset, Some(2 << 20));
    raw.write((2 << 20) + 64, &bytes[(2 << 20) + 64..][..128])
        .expect("written");
    raw.read(0, &mut found).expect("whole again");
    assert!(found == bytes);
}

#[test]
fn the_units_own_metadata_has_a_copy_for_everything() {
    let (mut server, device) = server();
    let (session, primary) = primary_of(&server, "r");
    commit(&primary, b"kept");
    primary.close().expect("closed");
    for at in [0, BLOCK] {
        server.stop();
        device.poison(at);
        server.resume();
        assert_eq!(
            session.status().expect("known").units[0].superblock,
            Vec::<String>::new(),
            "rewritten"
        );
        // Next, the catalog's control block, which follows its metadata page.
        server.stop();
        device.poison(17 * BLOCK + at);
        server.resume();
        let mut backup = session.backup("r").expect("opened");
        assert_eq!(backup.read_all().expect("served").updates[0].bytes, b"kept");
        let mut scrubber = Scrubber::new(&session, ScrubOptions { rate: None });
        let report = scrubber
            .catalog(&mut |_| ControlFlow::Continue(()))
            .expect("scrubbed");
        assert!(report.is_clean(), "the manager has rewritten it: {report:?}");
    }
}

/// The device lost the end of a set that the backup had read, together with the place for the next
/// set.
#[test]
fn a_takeover_finds_what_the_device_lost_of_what_was_read() {
    let (server, device) = server();
    let (session, primary) = primary_of(&server, "r");
    let kept = commit(&primary, b"a good first update");
    let last = [7; 200];
    let lost = commit(&primary, &last);
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("served").sets.len(), 2);
    drop(primary);
    // Poison the line that holds the end of the last set, and in which the journal continues.
    let end = place_of(&device, &last) + last.len() as u64;
    assert_ne!(end % 64, 0);
    device.poison(end);
    let options = TakeoverOptions {
        accept_loss: true,
        ..TakeoverOptions::default()
    };
    let taken = backup.takeover(&options).expect("with consent");
    let ahead = taken
        .certificate
        .ahead
        .expect("the backup has more than the unit");
    assert_eq!((ahead.read_sequence, ahead.unit_sequence), (lost, kept));
    taken
        .primary
        .save("what was read")
        .expect("saved")
        .wait()
        .expect("committed");
    let read = session
        .backup("r")
        .expect("opened")
        .read_all()
        .expect("whole again");
    assert_eq!(read.snapshot.expect("there").bytes, b"what was read");
}

/// The device damages the payload after it was written and before it is read back.
#[test]
fn a_snapshot_that_cannot_be_read_back_leaves_the_one_before_it() {
    let (server, device) = server();
    let (_, primary) = primary_of(&server, "r");
    let good = primary.save("the good state").expect("saved");
    good.wait().expect("committed");
    primary.close().expect("closed");
    let (session, interruption) = Interrupted::session(&server);
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let spoils = device.clone();
    interruption.before(1, move || {
        spoils.poison(eventually(|| find(&spoils, b"the bad state")));
        Ok(())
    });
    let bad = primary.save("the bad state").expect("on its way").wait();
    assert!(matches!(bad, Err(Error::Corrupt { .. })), "{:?}", bad.map(drop));
    assert!(!interruption.is_due());
    let read = session.backup("r").expect("opened").read_all().expect("served");
    assert_eq!(read.snapshot.expect("there").bytes, b"the good state");
    // This save overwrites the whole line that could not be read.
    let next = primary.save(vec![8; 200]).expect("the primary goes on");
    next.wait().expect("committed");
}

/// It is not known whether the set was committed, and the unit cannot read it. So it is written
/// again.
#[test]
fn a_set_that_cannot_be_read_after_a_lost_connection_is_written_again() {
    let (server, device) = server();
    primary_of(&server, "r").1.close().expect("closed");
    let (session, interruption) = Interrupted::session(&server);
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    device.hold_flushes(true);
    let marked = [0x4d; 300];
    let commit = primary.append(marked).expect("on its way");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| commit.wait());
        device.await_flushing();
        device.poison(place_of(&device, &marked) + 64);
        interruption.before(1, || Err(FabricError::Lost(ErrorKind::ConnectionReset.into())));
        let confirm = primary.confirm();
        device.hold_flushes(false);
        waiting.join().expect("no panic").expect("committed");
        confirm
            .and_then(outlive::writing::Confirm::wait)
            .expect("the owner still");
    });
    let read = session.backup("r").expect("opened").read_all().expect("whole");
    assert_eq!(read.updates[0].bytes, marked);
}

/// Without the heartbeat word, silence cannot be detected. A broken connection still is.
#[test]
fn a_heartbeat_that_cannot_be_read_is_no_silence_and_hides_no_broken_connection() {
    let (server, device) = server();
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    // No heartbeats, because writing the word would make it readable again.
    let without_word = OpenOptions {
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    };
    let primary = session.primary("r", &without_word).expect("opened");
    commit(&primary, b"kept");
    let options = BackupOptions {
        suspect_after: Duration::from_millis(100),
        heartbeat: Duration::from_millis(10),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    device.poison(data_start(&device, &session, "r") + 2 * BLOCK);
    let suspicion = backup
        .await_failure(Duration::from_millis(400))
        .expect("the unit is there");
    assert_eq!(suspicion, None);
    assert_eq!(backup.read_new().expect("served").sets[0].bytes, b"kept");
    // The manager's events do not depend on the word.
    drop(primary);
    let suspicion = backup
        .await_failure(Duration::from_secs(30))
        .expect("the unit is there");
    assert!(suspicion.is_some());
}
