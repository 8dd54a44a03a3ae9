//! C8, C1: a missing, slow or dead backup neither blocks nor slows the primary. Data that is
//! overwritten during a read is read again.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use outlive::reading::Follow;
use outlive::{BackupOptions, OpenOptions, RegionSpec, SetKind};

use crate::support::Server;

fn small() -> RegionSpec {
    RegionSpec::checkpoint(512 << 10).max_snapshot(64 << 10)
}

#[test]
fn a_slow_backup_is_overrun_and_goes_on_from_the_snapshot() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    session.create("r", &small()).expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let options = BackupOptions {
        follow: Follow::Updates,
        ..BackupOptions::default()
    };
    let mut slow = session.backup_with("r", &options).expect("opened");
    let dead = session.backup("r").expect("opened");
    let first = primary
        .append(b"read")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(slow.read_new().expect("read").sets.len(), 1);
    // Several laps of the ring without a reader.
    for _ in 0..20 {
        for _ in 0..20 {
            primary
                .append(vec![1; 4000])
                .expect("appended")
                .wait()
                .expect("committed");
        }
        primary
            .save(b"covers them".to_vec())
            .expect("saved")
            .wait()
            .expect("committed");
    }
    primary
        .append(b"last")
        .expect("appended")
        .wait()
        .expect("committed");
    let fresh = slow.read_new().expect("read");
    let gap = fresh.overrun.expect("sets were overwritten");
    assert_eq!(gap.from, first.sequence + 1);
    assert!(gap.to >= first.sequence + 400);
    let kinds: Vec<_> = fresh.sets.iter().map(|set| set.kind).collect();
    assert_eq!(kinds, [SetKind::Snapshot, SetKind::Update]);
    assert_eq!(fresh.sets[0].bytes, b"covers them");
    assert_eq!(fresh.sets[1].bytes, b"last");
    drop(dead);
}

#[test]
fn a_snapshot_that_is_overwritten_while_it_is_read_is_never_a_mix() {
    const SAVES: u32 = 60;
    const MOST_SAVES: u32 = 2000;
    let server = Server::in_memory("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let mut backup = session.backup("r").expect("opened");
    let (tell, told) = mpsc::channel();
    thread::scope(|scope| {
        let saving = scope.spawn(move || {
            let (mut saves, mut number) = (0, 0u8);
            // While reads fail because they are overwritten, the saves leave longer and longer
            // pauses.
            let (mut pause, mut is_read) = (Duration::ZERO, false);
            loop {
                primary
                    .save(vec![number; 1 << 20])
                    .expect("saved")
                    .wait()
                    .expect("committed");
                saves += 1;
                match told.recv_timeout(pause) {
                    Ok(true) => (pause, is_read) = (Duration::ZERO, true),
                    Ok(false) => pause = (pause * 2 + Duration::from_millis(1)).min(Duration::from_secs(1)),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return number,
                }
                if saves >= SAVES && (is_read || saves >= MOST_SAVES) {
                    return number;
                }
                number = number.wrapping_add(1);
            }
        });
        // Dropped with this thread, so that the saving thread notices its end.
        let tell = tell;
        let (mut last, mut reads) = (None, 0);
        while !saving.is_finished() {
            let is_read = match backup.read_all() {
                Ok(sets) => {
                    let Some(snapshot) = sets.snapshot else { continue };
                    let number = snapshot.bytes[0];
                    assert!(snapshot.bytes.iter().all(|byte| *byte == number), "a mix of two");
                    assert_eq!(snapshot.bytes.len(), 1 << 20);
                    assert!(
                        last.is_none_or(|last| last <= snapshot.sequence),
                        "an older one came back"
                    );
                    last = Some(snapshot.sequence);
                    reads += 1;
                    true
                }
                // The number of retries is bounded.
                Err(outlive::Error::Overwritten { tries, .. }) => {
                    assert!(tries > 1);
                    false
                }
                Err(error) => panic!("{error}"),
            };
            // Fails if the saves have ended meanwhile.
            let _ = tell.send(is_read);
        }
        assert!(reads > 0);
        let newest = backup.read_all().expect("read").snapshot.expect("a snapshot");
        assert_eq!(newest.bytes[0], saving.join().expect("no panic"));
    });
}

#[test]
fn fifty_readers_of_one_region_read_the_same() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    primary
        .save(vec![3; 1 << 20])
        .expect("saved")
        .wait()
        .expect("committed");
    let mut backups: Vec<_> = (0..50).map(|_| session.backup("r").expect("opened")).collect();
    thread::scope(|scope| {
        for backup in &mut backups {
            scope.spawn(|| {
                let sets = backup.read_all().expect("read");
                assert!(sets.snapshot.expect("a snapshot").bytes == vec![3; 1 << 20]);
            });
        }
        for number in 0..50u8 {
            primary
                .append([number])
                .expect("appended")
                .wait()
                .expect("committed");
        }
    });
    assert!(
        backups
            .iter_mut()
            .all(|backup| backup.read_all().expect("read").updates.len() == 50)
    );
}
