//! A primary's heartbeat waits while the unit's disk is busy. A backup can tell that from a silent
//! primary, and still notices a silent one.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use outlive::connecting::{Connecting, Transport};
use outlive::reading::Suspicion;
use outlive::{BackupOptions, Level, OpenOptions, RegionSpec, Session, TakeoverOptions};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};
use outlive_media::MediaSpec;
use outlive_media::slowed::{DiskSpeed, SlowDisk};
use outlive_unit::Unit;

use crate::support::{Server, child, eventually};

/// Time limit for what could otherwise hang.
const LONG: Duration = Duration::from_secs(60);
/// Long enough for a busy machine, but much shorter than a flush.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);

/// A server on a disk that has the machine's own speed until the test slows it down.
fn on_slow_disk() -> (Server, SlowDisk, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let spec: MediaSpec = format!("file:{}/media,size=64MiB", folder.path().display())
        .parse()
        .expect("a medium");
    let disk = SlowDisk::new(DiskSpeed::default());
    let of_unit = disk.clone();
    let server = Server::with(move |options| {
        let volume = spec.open_volume_on(&of_unit).expect("a volume");
        Unit::on(volume, options)
    });
    (server, disk, folder)
}

fn flushes_take(disk: &SlowDisk, flush: Duration) {
    disk.set_speed(DiskSpeed {
        flush,
        ..DiskSpeed::default()
    });
}

fn watching() -> BackupOptions {
    BackupOptions {
        suspect_after: SUSPECT_AFTER,
        heartbeat: Duration::from_millis(20),
        ..BackupOptions::default()
    }
}

#[test]
#[ignore = "long"]
fn nobody_suspects_a_primary_whose_disk_is_busy_and_everybody_one_that_stops_meanwhile() {
    let (server, disk, _folder) = on_slow_disk();
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let child = child::start(
        "a_long_flush_is_not_a_dead_primary::writing_process",
        &server,
        "r",
    );
    let mut backup = session.backup_with("r", &watching()).expect("opened");
    backup.read_all().expect("read");

    // The child keeps writing. Its next set begins a flush that lasts until the test ends it.
    flushes_take(&disk, 60 * LONG);
    disk.await_flushing();
    let suspicion = backup.await_failure(3 * SUSPECT_AFTER).expect("watched");
    assert_eq!(suspicion, None, "the primary lives");

    child.stop();
    let suspicion = backup.await_failure(LONG).expect("watched");
    assert!(
        matches!(suspicion, Some(Suspicion::Silent { .. })),
        "{suspicion:?}"
    );
    // The flush is still running while the old primary is fenced.
    let taken = thread::scope(|scope| {
        let taking = scope.spawn(|| backup.takeover(&TakeoverOptions::default()));
        flushes_take(&disk, Duration::from_millis(100));
        taking.join().expect("no panic")
    });
    let primary = taken.expect("taken over").primary;
    let commit = primary.append(b"by the new one").expect("appended");
    assert_eq!(commit.wait().expect("committed").generation, 2);
}

#[test]
#[ignore = "long"]
fn nobody_suspects_a_primary_whose_region_grows_on_a_slow_disk() {
    let (server, disk, _folder) = on_slow_disk();
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    primary.extender().extend(4 << 20).expect("room");
    let mut backup = session.backup_with("r", &watching()).expect("opened");
    assert_eq!(backup.await_failure(SUSPECT_AFTER).expect("watched"), None);

    flushes_take(&disk, 60 * LONG);
    thread::scope(|scope| {
        let growing = scope.spawn(|| primary.try_grow(&outlive::Growth::new(4 << 20, 1 << 20, 0)));
        disk.await_flushing();
        let suspicion = backup.await_failure(3 * SUSPECT_AFTER);
        flushes_take(&disk, Duration::ZERO);
        growing.join().expect("no panic").expect("grown");
        assert_eq!(suspicion.expect("watched"), None);
    });
}

/// Connects to the unit late, as after a grant that has waited for another mirror's disk.
struct LateDialler(Arc<dyn Transport>, Duration);

impl Transport for LateDialler {
    fn control(&self, timeout: Duration) -> Connecting {
        self.0.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        thread::sleep(self.1);
        self.0.data(address, ticket, options)
    }
}

#[test]
#[ignore = "long"]
fn nobody_suspects_a_primary_between_the_two_connections_of_a_pause() {
    let server = Server::in_memory("32MiB");
    let context = server.context();
    let late = Arc::new(LateDialler(context.transport(), SUSPECT_AFTER / 2 * 3));
    let session = Session::connect_over(late, context.control(), Default::default()).unwrap();
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    let mut backup = server.session().backup_with("r", &watching()).unwrap();
    thread::scope(|scope| {
        let growing = scope.spawn(|| primary.resize(2 << 20));
        while !growing.is_finished() {
            assert_eq!(backup.await_failure(SUSPECT_AFTER / 10).unwrap(), None);
        }
        growing.join().unwrap().unwrap();
    });
}

#[test]
#[ignore = "long"]
fn nobody_suspects_a_primary_whose_pin_waits_for_a_manager() {
    let mut server = Server::in_memory("32MiB");
    let session = server.session_for(LONG);
    session
        .create("r", &RegionSpec::checkpoint(1 << 20).slots(3))
        .unwrap();
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    let best = primary.save("best").unwrap().wait().unwrap().sequence;
    let mut backup = session.backup_with("r", &watching()).unwrap();
    assert_eq!(backup.await_failure(SUSPECT_AFTER / 4).unwrap(), None);
    server.stop_manager();
    thread::scope(|scope| {
        let pinning = scope.spawn(|| primary.pin(&[best]));
        let suspicion = backup.await_failure(3 * SUSPECT_AFTER);
        server.resume_manager();
        pinning.join().unwrap().unwrap();
        assert_eq!(suspicion.unwrap(), None);
    });
}

/// Not a test by itself: the process that the first test stops.
#[test]
#[ignore = "long"]
fn writing_process() {
    child::run(|session: &Session, region| {
        let options = OpenOptions {
            heartbeat: Duration::from_millis(20),
            level: Some(Level::Persistent),
            ..OpenOptions::default()
        };
        let primary = session.primary(region, &options).expect("opened");
        primary
            .append(b"first")
            .expect("appended")
            .wait()
            .expect("committed");
        thread::spawn(move || while primary.append(b"more").is_ok_and(|commit| commit.wait().is_ok()) {})
    });
}

#[test]
#[ignore = "long"]
fn a_commit_whose_flush_takes_longer_than_an_answer_may_ends_well() {
    let (server, disk, _folder) = on_slow_disk();
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    // A connection counts as lost after ten seconds without data.
    flushes_take(&disk, Duration::from_secs(13));
    let receipt = primary
        .append(b"slow")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!((receipt.level, receipt.generation), (Level::Persistent, 1));
    flushes_take(&disk, Duration::ZERO);
}

#[test]
#[ignore = "long"]
fn a_manager_that_waits_for_its_disk_is_not_taken_for_a_dead_one() {
    let (server, disk, _folder) = on_slow_disk();
    let session = server.session();
    // The call waits for two flushes. Together they take longer than the session retries to reach a
    // manager.
    flushes_take(&disk, Duration::from_secs(9));
    let created = session.create("r", &RegionSpec::checkpoint(1 << 20));
    flushes_take(&disk, Duration::ZERO);
    assert_eq!(created.expect("created").generation, 0);
}

#[test]
#[ignore = "long"]
fn the_status_of_a_single_unit_shows_a_flush_that_hangs() {
    let (server, disk, _folder) = on_slow_disk();
    let (session, primary) = crate::support::primary_of(&server, "r");
    let write_ms = || session.status().expect("a status").units[0].write_ms;
    flushes_take(&disk, Duration::from_secs(8));
    let commit = primary.append(b"waits").expect("appended");
    thread::scope(|scope| {
        scope.spawn(|| commit.wait().expect("committed"));
        eventually(|| (write_ms() >= 2000).then_some(()));
        flushes_take(&disk, Duration::ZERO);
    });
    eventually(|| (write_ms() == 0).then_some(()));
}
