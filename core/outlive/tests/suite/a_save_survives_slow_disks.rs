//! No flush grows with the state that is saved. After a lost connection, a save repeats only what
//! was in flight, not what was already written.

use std::io::ErrorKind;
use std::time::Duration;

use outlive::{Commit, Error, OpenOptions, Primary, RegionSpec, Session};
use outlive_fabric::FabricError;
use outlive_media::simulated::Happened;

use crate::support::{Device, Interrupted, Interruption};

const STATE_BYTES: usize = 12 << 20;
/// Number of chunks of such a state. The unit checks each of them.
const CHUNKS: u32 = 24;
const PATIENCE: Duration = Duration::from_secs(120);

fn state() -> Vec<u8> {
    (0..=250).cycle().take(STATE_BYTES).collect()
}

fn owner(session: &Session) -> Primary {
    let spec = RegionSpec::checkpoint(32 << 20).max_snapshot(STATE_BYTES as u64);
    session.create("r", &spec).expect("created");
    let options = OpenOptions {
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    };
    session.primary("r", &options).expect("opened")
}

/// Loses each connection before the unit's `look`th check of written chunks.
fn lose_each(interruption: &Interruption, look: u32) {
    let next = interruption.clone();
    interruption.before(look, move || {
        lose_each(&next, look);
        Err(FabricError::Lost(ErrorKind::ConnectionReset.into()))
    });
}

#[test]
#[ignore = "long"]
fn no_flush_covers_more_than_a_piece_of_a_large_state() {
    let (device, server) = Device::new(48 << 20);
    let primary = owner(&server.session());
    device.media().forget();
    let saving = primary.save(state()).expect("begun");
    assert_eq!(saving.progress().total, STATE_BYTES as u64);
    assert!(saving.wait_for(PATIENCE).expect("committed").is_some());
    assert_eq!(saving.progress().written, STATE_BYTES as u64);

    let trace = device.media().trace();
    let (mut longest, mut unflushed) = (0, 0);
    for event in trace.events() {
        match event {
            Happened::Store { len, .. } => unflushed += len,
            Happened::Persist => unflushed = 0,
        }
        longest = longest.max(unflushed);
    }
    assert!(
        longest <= STATE_BYTES as u64 * 3 / 4,
        "a flush of {longest} bytes"
    );
}

#[test]
#[ignore = "long"]
fn a_save_ends_over_connections_of_which_none_lasts_for_all_of_it() {
    let (_device, server) = Device::new(48 << 20);
    let (session, interruption) = Interrupted::session(&server);
    let primary = owner(&session);
    // Enough checks for the first pieces to be confirmed, since several checks may be in flight
    // together.
    lose_each(&interruption, CHUNKS / 2);
    let saving = primary.save(state()).expect("begun");
    let saved = saving.wait_for(PATIENCE).expect("committed");
    assert!(saved.is_some(), "{:?}", saving.progress());
    interruption.before(u32::MAX, || Ok(()));
    let sets = server
        .session()
        .backup("r")
        .expect("opened")
        .read_all()
        .expect("read");
    assert!(
        sets.snapshot.expect("a snapshot").bytes == state(),
        "another state"
    );
}

#[test]
#[ignore = "long"]
fn a_save_that_comes_no_further_ends_and_says_why_and_the_next_one_works() {
    let (_device, server) = Device::new(48 << 20);
    let (session, interruption) = Interrupted::session(&server);
    let primary = owner(&session);
    lose_each(&interruption, 1);
    let saving = primary.save(state()).expect("begun");
    let error = saving.wait_for(PATIENCE).expect_err("nothing was ever confirmed");
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
    let text = error.to_string();
    assert!(
        text.contains("5 connections in a row") && text.contains("0 of 12582912 bytes"),
        "{text}"
    );
    interruption.before(u32::MAX, || Ok(()));
    primary
        .append(b"alive")
        .and_then(Commit::wait)
        .expect("committed");
    primary.save(state()).and_then(Commit::wait).expect("committed");
}
