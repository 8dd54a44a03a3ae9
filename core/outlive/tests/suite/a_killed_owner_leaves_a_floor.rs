//! Damage to the last commits of a killed owner is reported, though no heartbeat has named them.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::time::Duration;

use outlive::{Error, Level, OpenOptions, RegionSpec, Session};
use outlive_layout::set::SET_HEADER_BYTES;

use crate::support::{Server, eventually, offsets_of, overwrite};

const LAST: &[u8] = b"the last set";

/// Kills an owner that has sent two sets together, the second of which begins with [`LAST`].
fn kill_owner(server: &Server, level: Level, last_bytes: usize) -> Session {
    let session = server.session();
    session.create("r", &RegionSpec::checkpoint(4 << 20)).unwrap();
    let silent = OpenOptions {
        heartbeat: Duration::ZERO,
        level: Some(level),
        ..OpenOptions::default()
    };
    let (primary, mut last) = (session.primary("r", &silent).unwrap(), LAST.to_vec());
    last.resize(last_bytes, 7);
    for commit in [b"kept", &last[..]].map(|set| primary.append(set).unwrap()) {
        commit.wait().unwrap();
    }
    primary.fail();
    eventually(|| (!session.describe("r").unwrap().owner_alive).then_some(()));
    session
}

/// Zeroes `len` bytes from `before` bytes ahead of [`LAST`]. The redo log, which lies behind the
/// region, may have those bytes too.
fn damage(server: &Server, before: usize, len: usize) {
    let bytes = std::fs::read(server.medium()).unwrap();
    let at = offsets_of(LAST, &bytes).next().unwrap() - before;
    overwrite(&server.medium(), at as u64, &vec![0; len]);
}

fn assert_goes_on_without_the_last(session: &Session, options: &OpenOptions) {
    let sets = session.primary("r", options).unwrap().read_all().unwrap();
    assert_eq!(Vec::from_iter(sets.iter().map(|it| &it.bytes[..])), [b"kept"]);
}

#[test]
fn damage_to_the_last_commit_is_reported_to_readers_and_owners() {
    // A byte of the payload, and the whole header of a set that is longer than a takeover's scan.
    for (last_bytes, before, damaged) in [(16, 0, 1), (600_000, SET_HEADER_BYTES, SET_HEADER_BYTES)] {
        let server = Server::on_file("16MiB");
        let session = kill_owner(&server, Level::Persistent, last_bytes);
        damage(&server, before, damaged);

        let read = session.backup("r").unwrap().read_all().map(drop);
        assert!(matches!(read, Err(Error::Corrupt { .. })), "{read:?}");
        let mut options = OpenOptions::default();
        let opened = session.primary("r", &options).map(drop);
        assert!(matches!(opened, Err(Error::Corrupt { .. })), "{opened:?}");
        options.accept_loss = true;
        assert_goes_on_without_the_last(&session, &options);
    }
}

#[test]
fn a_torn_set_that_was_never_flushed_is_dropped_without_an_alarm() {
    let server = Server::on_file("16MiB");
    let session = kill_owner(&server, Level::Placed, 16);
    damage(&server, 0, 1);
    assert_goes_on_without_the_last(&session, &OpenOptions::default());
}
