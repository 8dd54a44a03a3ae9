//! After a restart of its only unit, a backup takes over without reading the state again, and still
//! builds on no gap.

use std::time::Duration;

use outlive::reading::{Follow, TakenOver};
use outlive::{Backup, BackupOptions, Commit, Level, OpenOptions, Primary, RegionSpec, TakeoverOptions};

use crate::support::{Interrupted, Interruption, Server, eventually, find_in, forget_floors, overwrite};

/// The size of the snapshot, and about that of the journal.
const BYTES: usize = 4 << 20;
const SETS: usize = 64;
const LITTLE_BYTES: u64 = 1 << 20;

struct Followed {
    server: Server,
    primary: Primary,
    backup: Backup,
    counted: Interruption,
}

impl Followed {
    fn new(level: Level) -> Self {
        let server = Server::on_file("24MiB");
        let session = server.session();
        let spec = RegionSpec::checkpoint(4 * BYTES as u64).max_snapshot(BYTES as u64);
        session.create("r", &spec).expect("created");
        let options = OpenOptions {
            level: Some(level),
            ..OpenOptions::default()
        };
        let primary = session.primary("r", &options).expect("opened");
        primary
            .save(vec![7; BYTES])
            .and_then(Commit::wait)
            .expect("saved");
        let (session, counted) = Interrupted::session(&server);
        let options = BackupOptions {
            follow: Follow::Updates,
            ..BackupOptions::default()
        };
        let backup = session.backup_with("r", &options).expect("opened");
        let mut followed = Self {
            server,
            primary,
            backup,
            counted,
        };
        followed.append(b"an early set");
        (0..SETS).for_each(|_| followed.append(&vec![1; BYTES / SETS]));
        followed.follow();
        followed.append(b"the last set");
        followed.follow();
        followed
    }

    fn append(&self, set: &[u8]) {
        self.primary
            .append(set)
            .and_then(Commit::wait)
            .expect("committed");
    }

    /// Polls as a standby does, until there is nothing to do.
    fn follow(&mut self) {
        eventually(|| {
            self.backup.read_new().expect("read");
            self.backup.is_quiet().expect("looked").then_some(())
        });
    }

    /// The primary and the unit end together, and `change` then happens to the medium.
    fn crash(&mut self, change: impl FnOnce(&Server)) {
        self.primary.fail();
        self.server.stop();
        change(&self.server);
        self.server.resume();
    }

    /// Also returns the bytes that the takeover has read.
    fn take_over(&mut self) -> (TakenOver, u64) {
        let mut options = TakeoverOptions::default();
        // Each heartbeat would verify a piece of the snapshot.
        options.open.heartbeat = Duration::from_secs(3600);
        let before = self.counted.bytes_read();
        let taken = self.backup.takeover(&options).expect("taken over");
        (taken, self.counted.bytes_read() - before)
    }

    fn takes_over_cheaply(mut self, unread: usize) {
        let summed = self.counted.bytes_summed();
        let (taken, read) = self.take_over();
        let summed = self.counted.bytes_summed() - summed;
        assert!(
            read.max(summed) < LITTLE_BYTES,
            "{read} bytes read, {summed} summed"
        );
        assert_eq!((taken.unread.len(), taken.certificate.ahead), (unread, None));
        taken
            .primary
            .append(b"next")
            .and_then(Commit::wait)
            .expect("committed");
        assert_eq!(
            taken.primary.read_all().expect("whole").updates.len(),
            SETS + 3 + unread
        );
    }
}

fn lose(server: &Server, set: &[u8]) {
    overwrite(&server.medium(), find_in(&server.medium(), set) - 112, &[0; 120]);
    forget_floors(server);
}

#[test]
fn a_backup_checks_the_journal_while_it_follows() {
    for level in [Level::Persistent, Level::Placed] {
        let mut followed = Followed::new(level);
        followed.server.restart();
        followed.follow();
        followed.append(b"unread");
        followed.takes_over_cheaply(1);
    }
}

#[test]
fn a_takeover_directly_after_the_restart_skips_what_is_persistent() {
    let mut followed = Followed::new(Level::Persistent);
    followed.crash(forget_floors);
    followed.takes_over_cheaply(0);
}

#[test]
fn a_gap_among_placed_sets_is_found_although_the_last_one_has_survived() {
    for follows in [false, true] {
        let mut followed = Followed::new(Level::Placed);
        followed.crash(|server| lose(server, b"an early set"));
        if follows {
            followed.follow();
        }
        let error = followed.backup.takeover(&TakeoverOptions::default()).err();
        assert!(matches!(error, Some(outlive::Error::Corrupt { .. })), "{error:?}");
    }
}

#[test]
fn a_backup_is_ahead_of_an_older_medium_and_does_not_fetch_its_snapshot() {
    let mut followed = Followed::new(Level::Persistent);
    followed
        .primary
        .save(vec![8; BYTES])
        .and_then(Commit::wait)
        .expect("saved");
    followed.server.stop();
    let older = std::fs::read(followed.server.medium()).expect("a medium");
    followed.server.resume();
    (0..SETS).for_each(|_| followed.append(&vec![2; BYTES / SETS]));
    // The check of this incarnation must not count for the next one.
    followed.follow();
    followed.crash(|server| std::fs::write(server.medium(), older).expect("restored"));
    let (taken, read) = followed.take_over();
    assert!(taken.certificate.ahead.is_some() && taken.unread.is_empty());
    assert!(read < BYTES as u64 / 2, "{read} bytes");
}

#[test]
fn a_former_owner_resumes_only_behind_commits_that_the_region_still_has() {
    let mut followed = Followed::new(Level::Persistent);
    let bookmark = followed.primary.bookmark().expect("all is committed");
    assert!(followed.backup.resume_at(&bookmark).expect("compared"));
    followed.server.stop();
    let _commit = followed.primary.append(b"never committed").expect("appended");
    assert!(followed.primary.bookmark().is_none());
    followed.crash(|server| lose(server, b"the last set"));
    assert!(!followed.backup.resume_at(&bookmark).expect("compared"));
    assert_eq!(followed.backup.position(), None);
}
