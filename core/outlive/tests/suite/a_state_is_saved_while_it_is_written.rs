//! A snapshot begins at one moment, and its bytes are written later, while sets are appended.

use std::io::{ErrorKind, Write};

use outlive::writing::SaveOptions;
use outlive::{Commit, Error, Level, OpenOptions, Primary, RegionSpec, Session};
use outlive_fabric::FabricError;

use crate::support::{Device, Interrupted, Server};

/// More than a save keeps in memory.
const STATE_BYTES: usize = 12 << 20;

fn state() -> Vec<u8> {
    (0..=250).cycle().take(STATE_BYTES).collect()
}

fn owner(session: &Session) -> Primary {
    let spec = RegionSpec::checkpoint(32 << 20).max_snapshot(STATE_BYTES as u64);
    session.create("r", &spec).expect("created");
    session.primary("r", &OpenOptions::default()).expect("opened")
}

/// The newest snapshot's bytes, and the updates after it.
fn read(session: &Session) -> (Vec<u8>, Vec<Vec<u8>>) {
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    let updates = sets.updates.into_iter().map(|set| set.bytes).collect();
    (sets.snapshot.expect("a snapshot").bytes, updates)
}

#[test]
fn sets_that_are_appended_while_it_is_written_come_after_it() {
    let server = Server::on_file("48MiB");
    let session = server.session();
    let primary = owner(&session);
    let append = |set: &[u8]| primary.append(set).and_then(Commit::wait).expect("committed");
    append(b"covered");
    let mut saving = primary.begin_save().expect("begun");
    append(b"first");
    let state = state();
    let (half, rest) = state.split_at(STATE_BYTES / 2 + 7);
    saving.write_all(half).expect("taken");
    let second = append(b"second");
    assert!(saving.sequence() < second.sequence);
    saving.write_all(rest).expect("taken");
    let receipt = saving.commit().and_then(Commit::wait).expect("committed");
    assert_eq!(receipt.bytes, STATE_BYTES as u64);
    append(b"third");
    let (snapshot, updates) = read(&session);
    assert!(snapshot == state, "another state");
    assert_eq!(updates, [&b"first"[..], b"second", b"third"]);
}

#[test]
fn one_that_is_given_up_leaves_the_snapshot_before_it_and_lets_the_next_one_in() {
    let server = Server::in_memory("48MiB");
    let session = server.session();
    let primary = owner(&session);
    primary.save("whole").and_then(Commit::wait).expect("committed");
    for bytes in [0, 7, STATE_BYTES / 2] {
        let mut saving = primary.begin_save().expect("begun");
        saving.write_all(&state()[..bytes]).expect("taken");
        drop(saving);
        assert_eq!(read(&session).0, b"whole");
    }
    let mut saving = primary.begin_save().expect("begun");
    saving.write_all(&state()).expect("taken");
    let error = saving.write_all(b"more").expect_err("it is full");
    let error = error.downcast::<Error>().expect("this library's");
    assert!(matches!(error, Error::TooLarge { .. }), "{error}");
    drop(saving);
    let empty = primary.begin_save().and_then(outlive::writing::Saving::commit);
    empty.and_then(Commit::wait).expect("committed");
    assert_eq!(read(&session).0, b"");
}

#[test]
fn a_lost_connection_does_not_end_it() {
    let (_device, server) = Device::new(48 << 20);
    let (session, interruption) = Interrupted::session(&server);
    let primary = owner(&session);
    for look in [1, 9, 20] {
        interruption.before(look, || Err(FabricError::Lost(ErrorKind::ConnectionReset.into())));
        let mut saving = primary.begin_save().expect("begun");
        saving.write_all(&state()).expect("taken");
        saving.commit().and_then(Commit::wait).expect("committed");
        assert!(!interruption.is_due());
        assert!(read(&server.session()).0 == state(), "another state");
    }
}

#[test]
fn a_source_is_asked_again_for_what_the_unit_has_lost() {
    let (device, mut server) = Device::new(48 << 20);
    let session = server.session();
    drop(owner(&session));
    let options = OpenOptions {
        level: Some(Level::Placed),
        take_over: true,
        ..OpenOptions::default()
    };
    let primary = session.primary("r", &options).expect("opened");
    device.media().medium().persist().expect("the device works");
    let (state, before, mut beginnings) = (state(), device.media().persistent(), 0);
    let source = |offset: u64, into: &mut [u8]| {
        beginnings += u32::from(offset == 0);
        if (beginnings, offset) == (1, 10 << 20) {
            server.stop();
            device.replace(before.clone());
            server.resume();
        }
        into.copy_from_slice(&state[usize::try_from(offset).expect("small")..][..into.len()]);
        Ok::<_, Error>(())
    };
    let saved = primary.save_from(STATE_BYTES as u64, &SaveOptions::default(), source);
    assert_eq!(
        (saved.expect("committed").bytes, beginnings),
        (STATE_BYTES as u64, 2)
    );
    assert!(read(&session).0 == state, "another state");
}

#[test]
fn a_source_that_fails_leaves_the_snapshot_before_it() {
    let server = Server::in_memory("48MiB");
    let session = server.session();
    let (primary, options) = (owner(&session), SaveOptions::default());
    primary.save("whole").and_then(Commit::wait).expect("committed");
    let source = |offset, _: &mut [u8]| match offset {
        0 => Ok(()),
        _ => Err(Box::<dyn std::error::Error>::from("unplugged")),
    };
    let error = primary
        .save_from(2 << 20, &options, source)
        .expect_err("it fails");
    assert_eq!(
        (error.to_string(), read(&session).0),
        ("unplugged".into(), b"whole".into())
    );
    primary.save_from(0, &options, source).expect("committed");
    assert_eq!(read(&session).0, b"");
}
