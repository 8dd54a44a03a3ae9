//! A unit that lost power comes back without the sets that were only placed. Its primary writes
//! them again, or reports which are lost.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use outlive::{Backup, BackupOptions, Error, Level, OpenOptions, Primary, RegionSpec, TakeoverOptions};
use outlive_media::simulated::Survival;

use crate::support::Device;

const MEDIUM: u64 = 16 << 20;
/// A takeover that does not wait for a flush is done long before this. The tests set no upper limit
/// for one that does.
const NOT_YET: Duration = Duration::from_millis(300);

#[test]
fn sets_that_were_acknowledged_as_placed_and_lost_are_named() {
    let (device, mut server) = Device::new(MEDIUM);
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let placing = OpenOptions {
        level: Some(Level::Placed),
        ..OpenOptions::default()
    };
    let primary = session.primary("r", &placing).expect("opened");
    let kept = primary
        .append(b"kept")
        .expect("appended")
        .wait()
        .expect("committed");
    device.media().medium().persist().expect("the device works");
    let lost = primary
        .append(b"lost")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!((lost.level, lost.method), (Level::Placed, None));
    let left = device.media().persistent();
    server.stop();
    device.replace(left);
    server.resume();
    let outcome = primary.append(b"more").and_then(outlive::Commit::wait);
    let Err(Error::Lost { from, to, .. }) = outcome else {
        panic!("{:?}", outcome.map(drop))
    };
    assert_eq!((from, to), (kept.sequence + 1, lost.sequence));
}

/// At this level a loss of power may take sets, but not the region.
#[test]
fn a_region_that_grew_at_level_placed_is_there_afterwards() {
    for survival in [Survival::EvenWords, Survival::OddWords] {
        let (device, mut server) = Device::new(MEDIUM);
        let session = server.session();
        session
            .create("r", &RegionSpec::checkpoint(1 << 20))
            .expect("created");
        let placing = OpenOptions {
            level: Some(Level::Placed),
            take_over: true,
            ..OpenOptions::default()
        };
        let primary = session.primary("r", &placing).expect("opened");
        primary.resize(2 << 20).expect("grown");
        let left = device.media().survivors(survival);
        server.stop();
        device.replace(left);
        server.resume();
        drop(primary);
        let primary = session.primary("r", &placing).expect("it is a region still");
        let commit = primary.append(b"goes on").expect("appended");
        commit.wait().expect("committed");
    }
}

/// The sets that a successor finds are persistent before it owns the region. Its takeover mark
/// becomes persistent with its first commit.
#[test]
fn a_successor_goes_on_when_power_fails_before_its_first_commit() {
    let (device, mut server) = Device::new(MEDIUM);
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let placing = OpenOptions {
        level: Some(Level::Placed),
        ..OpenOptions::default()
    };
    let old = session.primary("r", &placing).expect("opened");
    let mut takeover = TakeoverOptions::owner("b:1");
    // A second heartbeat would make the mark persistent.
    takeover.open.heartbeat = Duration::from_secs(3600);
    let options = BackupOptions {
        stand_by: Some(takeover.open.clone()),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    old.append(b"placed")
        .expect("appended")
        .wait()
        .expect("committed");
    while !backup.stands_by() {
        std::thread::yield_now();
    }
    let new = take_over_durably(&device, &mut backup, takeover);
    let left = device.media().persistent();
    server.stop();
    device.replace(left);
    server.resume();
    new.append(b"goes on")
        .expect("appended")
        .wait()
        .expect("committed");
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    let updates: Vec<_> = sets.updates.iter().map(|set| set.bytes.as_slice()).collect();
    assert_eq!(updates, [b"placed".as_slice(), b"goes on"]);
}

/// If the journal has no room for the takeover mark, the new owner writes nothing from which a
/// successor could see that its name is persistent.
#[test]
fn a_successor_without_room_for_its_mark_owns_the_region_no_sooner() {
    let (device, server) = Device::new(MEDIUM);
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(64 << 10))
        .expect("created");
    let placing = OpenOptions {
        level: Some(Level::Placed),
        take_over: true,
        ..OpenOptions::default()
    };
    let mut old = session.primary("r", &placing).expect("opened");
    while let Ok(commit) = old.append([7; 1000]) {
        commit.wait().expect("committed");
    }
    // The remaining space is less than one more set of that length, and each takeover uses a tenth
    // of that length.
    for _ in 0..20 {
        old = session.primary("r", &placing).expect("taken over");
    }
    let mut takeover = TakeoverOptions::owner("b:1");
    takeover.open.level = Some(Level::Placed);
    let options = BackupOptions {
        stand_by: Some(takeover.open.clone()),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    while !backup.stands_by() {
        thread::yield_now();
    }
    drop(take_over_durably(&device, &mut backup, takeover));
    drop(old);
}

/// Takes over while flushes are held back, and checks that the takeover waits for one. A loss of
/// power would undo an owner that did not wait.
fn take_over_durably(device: &Device, backup: &mut Backup, takeover: TakeoverOptions) -> Primary {
    let media = device.media();
    media.hold_flushes(true);
    thread::scope(|scope| {
        let (done, is_done) = channel();
        scope.spawn(move || drop(done.send(backup.takeover(&takeover))));
        media.await_flushing();
        let early = is_done.recv_timeout(NOT_YET).is_ok();
        media.hold_flushes(false);
        assert!(!early, "an owner whom a loss of power would undo");
        is_done.recv().expect("no panic").expect("taken over").primary
    })
}
