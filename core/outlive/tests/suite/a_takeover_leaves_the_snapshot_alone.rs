//! The work of a takeover does not grow with a snapshot that was saved while the backup followed.

use std::time::Duration;

use outlive::reading::Follow;
use outlive::{
    Backup, BackupOptions, Commit, Error, LoadOptions, OpenOptions, Primary, RegionSpec, TakeoverOptions,
};

use crate::support::{Interrupted, Interruption, Server, find_in, overwrite};

const STEP_BYTES: u64 = 1 << 20;
const STATE_BYTES: u64 = 6 * STEP_BYTES;
const MARK: &[u8] = b"the end of the newest snapshot";

/// A backup that has followed while a large snapshot was saved, and has polled once since.
struct Followed {
    server: Server,
    backup: Backup,
    counted: Interruption,
    /// Sequences of the snapshots in the two slots.
    older: u64,
    newest: u64,
    _primary: Primary,
}

impl Followed {
    fn new() -> Self {
        let server = Server::on_file("32MiB");
        let spec = RegionSpec::checkpoint(2 * STATE_BYTES + STEP_BYTES).max_snapshot(STATE_BYTES);
        let session = server.session();
        session.create("r", &spec).expect("created");
        let primary = session.primary("r", &OpenOptions::default()).expect("opened");
        let older = save(&primary, b"older".to_vec());
        let (session, counted) = Interrupted::session(&server);
        let options = BackupOptions {
            follow: Follow::Updates,
            ..BackupOptions::default()
        };
        let mut backup = session.backup_with("r", &options).expect("opened");
        backup.read_new().expect("read");
        primary
            .append(vec![1; 100_000])
            .and_then(Commit::wait)
            .expect("committed");
        let mut state = vec![7; usize::try_from(STATE_BYTES).expect("small") - MARK.len()];
        state.extend(MARK);
        let newest = save(&primary, state);
        assert_eq!(backup.read_new().expect("read").sets.len(), 1);
        Self {
            server,
            backup,
            counted,
            older,
            newest,
            _primary: primary,
        }
    }

    /// Bytes that the backup's session has read, or had summed.
    fn bytes(&self) -> u64 {
        self.counted.bytes_read() + self.counted.bytes_summed()
    }

    /// Polls as a pair does, until there is nothing to do.
    fn follow(&mut self) {
        for _ in 0..2 * STATE_BYTES / STEP_BYTES {
            if self.backup.is_quiet().expect("looked") {
                return;
            }
            let before = self.bytes();
            assert!(self.backup.read_new().expect("read").sets.is_empty());
            assert!(self.bytes() - before < 2 * STEP_BYTES, "one call is one step");
        }
        panic!("the backup never comes to rest");
    }

    fn damage(&self) {
        let medium = self.server.medium();
        overwrite(&medium, find_in(&medium, MARK), b"rot");
    }

    /// Takes over, and checks that this took much less than the snapshot.
    fn take_over(&mut self) -> Primary {
        let mut options = TakeoverOptions::default();
        // Each heartbeat would verify a piece of the snapshot.
        options.open.heartbeat = Duration::from_secs(3600);
        let before = self.bytes();
        let taken = self.backup.takeover(&options).expect("taken over");
        let bytes = self.bytes() - before;
        assert!(bytes < 2 * STEP_BYTES, "{bytes} bytes for a takeover");
        assert_eq!(taken.certificate.last_sequence, self.newest);
        assert!(
            taken.primary.usage().used < 1000,
            "the snapshot covers the update"
        );
        taken.primary
    }

    fn keeps(&self, sequence: u64) -> bool {
        let options = LoadOptions {
            sequence: Some(sequence),
            ..LoadOptions::default()
        };
        let mut reader = self.server.session().backup("r").expect("opened");
        reader.load(&options).is_ok()
    }
}

fn save(primary: &Primary, state: Vec<u8>) -> u64 {
    let saved = primary.save(state).and_then(Commit::wait);
    saved.expect("saved").sequence
}

#[test]
fn a_follower_verifies_a_snapshot_in_steps_and_nobody_does_it_again() {
    let mut followed = Followed::new();
    followed.follow();
    assert!(followed.counted.bytes_summed() >= STATE_BYTES);
    let primary = followed.take_over();
    let before = followed.bytes();
    save(&primary, b"next".to_vec());
    assert!(followed.bytes() - before < STEP_BYTES);
}

#[test]
fn the_successor_verifies_what_the_follower_had_no_time_for_without_a_manager() {
    let mut followed = Followed::new();
    let before = followed.bytes();
    let primary = followed.take_over();
    followed.server.stop_manager();
    save(&primary, b"next".to_vec());
    assert!(followed.bytes() - before >= STATE_BYTES);
    followed.server.resume_manager();
    assert!(followed.keeps(followed.newest) && !followed.keeps(followed.older));
}

#[test]
fn the_older_snapshot_is_not_overwritten_for_one_that_turns_out_damaged() {
    let mut followed = Followed::new();
    followed.damage();
    let primary = followed.take_over();
    let next = save(&primary, b"next".to_vec());
    assert!(followed.keeps(followed.older) && followed.keeps(next));
}

#[test]
fn damage_that_the_follower_has_found_stops_a_takeover() {
    let mut followed = Followed::new();
    followed.damage();
    followed.follow();
    let error = followed.backup.takeover(&TakeoverOptions::default()).err();
    assert!(
        matches!(error, Some(Error::Corrupt { sequence, .. }) if sequence == followed.newest),
        "{error:?}"
    );
}

#[test]
fn another_thread_can_verify_the_inherited_snapshot_so_that_no_save_waits() {
    let mut followed = Followed::new();
    let primary = followed.take_over();
    let verifying = std::thread::spawn(primary.pending_verification().expect("it is unverified"));
    primary
        .append(b"meanwhile")
        .and_then(Commit::wait)
        .expect("committed");
    verifying.join().expect("no panic");
    assert!(primary.pending_verification().is_none());
    let before = followed.bytes();
    save(&primary, b"next".to_vec());
    assert!(followed.bytes() - before < STEP_BYTES);
}
