//! A medium on a disk that is slowed down to a given speed.

use std::thread;
use std::time::{Duration, Instant};

use outlive_media::simulated::{SimulatedMedia, Survival};
use outlive_media::slowed::{DiskSpeed, SlowDisk};
use outlive_media::{MediaSpec, Medium};

const LEN: u64 = 4 << 20;
const SHORT: Duration = Duration::from_millis(30);
/// Too long to wait for: the tests end it early.
const LONG: Duration = Duration::from_secs(3600);

fn speed(text: &str) -> DiskSpeed {
    text.parse().unwrap()
}

fn medium(disk: &SlowDisk) -> (SimulatedMedia, Medium) {
    let media = SimulatedMedia::new(LEN);
    let medium = Medium::new(disk.slow(Box::new(media.clone())));
    (media, medium)
}

fn took(work: impl FnOnce()) -> Duration {
    let began = Instant::now();
    work();
    began.elapsed()
}

#[test]
#[ignore = "long"]
fn a_flush_takes_its_time_and_that_of_the_bytes() {
    let disk = SlowDisk::new(speed("flush=30ms"));
    let (media, medium) = medium(&disk);
    medium.store(0, b"state").unwrap();
    assert!(took(|| medium.persist().unwrap()) >= SHORT);
    let mut kept = [0; 5];
    media.survivors(Survival::None).read(0, &mut kept);
    assert_eq!(&kept, b"state");

    disk.set_speed(speed("rate=10MB/s"));
    medium.store(0, &vec![7; 1 << 20]).unwrap();
    assert!(took(|| medium.persist().unwrap()) >= Duration::from_millis(100));
}

#[test]
#[ignore = "long"]
fn a_running_flush_ends_by_the_new_speed_and_stores_wait_only_where_they_are_to() {
    let disk = SlowDisk::new(DiskSpeed {
        flush: LONG,
        ..DiskSpeed::default()
    });
    let (_, medium) = medium(&disk);
    thread::scope(|scope| {
        let persisted = scope.spawn(|| medium.persist());
        disk.await_flushing();
        medium.store(0, b"at once").unwrap();
        medium.load(0, &mut [0; 7]).unwrap();
        disk.set_speed(DiskSpeed {
            stores_wait: true,
            ..disk.speed()
        });
        let stored = scope.spawn(|| medium.store(0, b"later"));
        thread::sleep(SHORT);
        assert!(!persisted.is_finished() && !stored.is_finished());
        disk.set_speed(DiskSpeed::default());
        persisted.join().unwrap().unwrap();
        stored.join().unwrap().unwrap();
    });
}

#[test]
#[ignore = "long"]
fn the_speed_may_stand_in_a_file_that_changes() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("disk");
    assert!(SlowDisk::of_file(&file).is_err());
    std::fs::write(&file, "soon").unwrap();
    assert!(SlowDisk::of_file(&file).is_err());
    std::fs::write(&file, "flush=3600s\n").unwrap();
    let disk = SlowDisk::of_file(&file).unwrap();
    let spec: MediaSpec = format!("file:{}/unit.media,size=8MiB", folder.path().display())
        .parse()
        .unwrap();
    thread::scope(|scope| {
        let opened = scope.spawn(|| spec.open_volume_on(&disk));
        disk.await_flushing();
        std::fs::write(&file, "slower").unwrap();
        thread::sleep(SHORT);
        assert_eq!(disk.speed().flush, LONG);
        std::fs::write(&file, "flush=0ms").unwrap();
        let volume = opened.join().unwrap().unwrap();
        assert!(volume.medium().describe().contains("slowed down"));
    });
}
