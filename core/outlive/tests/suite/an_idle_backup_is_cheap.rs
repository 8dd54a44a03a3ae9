//! A backup that polls often transfers only a set's header each time, not the journal and the
//! region's head.

use outlive::reading::Follow;
use outlive::{BackupOptions, SetKind};

use crate::support::{Interrupted, Server, eventually, primary_of};

/// A header of the layout has 112 bytes.
const LOOK_BYTES: u64 = 128;

#[test]
#[ignore = "long"]
fn looks_at_an_idle_region_read_a_header_each_and_the_next_set_ends_them() {
    let server = Server::in_memory("16MiB");
    let (session, primary) = primary_of(&server, "r");
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    assert!(!backup.is_quiet().expect("read"), "nothing was read yet");
    let append = |text: &str| primary.append(text).expect("appended").wait().expect("committed");
    append("one");
    // The first call reads everything, the second one finds the end.
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);
    assert!(backup.read_new().expect("read").sets.is_empty());

    let bytes_read = || session.status().expect("status").units[0].bytes_read;
    let before = bytes_read();
    for _ in 0..1000 {
        assert!(backup.is_quiet().expect("read"));
    }
    let each = (bytes_read() - before) / 1000;
    assert!(each <= LOOK_BYTES, "{each} bytes a look");
    let before = bytes_read();
    for _ in 0..100 {
        assert!(backup.read_new().expect("read").sets.is_empty());
    }
    let each = (bytes_read() - before) / 100;
    // The head is read again for the manager's first event, and for a heartbeat that names the set.
    assert!(each <= 2 << 10, "{each} bytes a read");

    append("two");
    assert!(backup.needs_read().expect("read"));
    assert!(!backup.is_quiet().expect("read"));
    assert_eq!(backup.read_new().expect("read").sets[0].bytes, b"two");
    assert!(backup.is_quiet().expect("read"));
}

#[test]
#[ignore = "long"]
fn an_idle_standby_learns_of_heartbeats_and_sets_in_one_round_trip() {
    let server = Server::in_memory("16MiB");
    let (_session, primary) = primary_of(&server, "r");
    let (session, counts) = Interrupted::session(&server);
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    // The pause grows until each poll ends with a look at the heartbeats.
    let mut poll = || {
        let before = (counts.round_trips(), counts.bytes_read());
        backup.await_poll(options.heartbeat / 100).expect("read");
        let fresh = backup
            .needs_read()
            .expect("read")
            .then(|| backup.read_new().expect("read"));
        let cost = (counts.round_trips() - before.0, counts.bytes_read() - before.1);
        (fresh.map(|fresh| fresh.sets.len()), cost)
    };
    eventually(|| (poll() == (None, (1, 2 * 112))).then_some(()));
    primary
        .append("one")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(poll().0, Some(1));
}

#[test]
#[ignore = "long"]
fn an_idle_backup_sees_each_change_with_its_next_read() {
    let server = Server::in_memory("16MiB");
    let (_session, primary) = primary_of(&server, "r");
    let (session, counts) = Interrupted::session(&server);
    let mut backup = session.backup("r").expect("opened");
    for kind in [SetKind::Snapshot, SetKind::Update, SetKind::Clear].repeat(4) {
        eventually(|| {
            let before = counts.round_trips();
            assert!(backup.read_new().expect("read").sets.is_empty());
            (counts.round_trips() == before + 1 && !backup.needs_read().expect("read")).then_some(())
        });
        let commit = match kind {
            SetKind::Snapshot => primary.save("state"),
            SetKind::Update => primary.append("update"),
            _ => primary.clear(),
        };
        commit.expect("sent").wait().expect("committed");
        assert_eq!(backup.read_new().expect("read").sets[0].kind, kind);
    }
}
