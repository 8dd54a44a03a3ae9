//! On a disk whose flushes take seconds, waiting for several of them is no failure.

use std::time::Duration;

use crate::support::{Calls, SECRET, World};
use outlive_media::MediaSpec;
use outlive_media::slowed::{DiskSpeed, SlowDisk};
use outlive_proto::v1::RegionKind;
use outlive_unit::{AttachSecret, Unit, UnitOptions};

const MIB: u64 = 1 << 20;

/// The medium is a file, which is as fast as the machine's disk until the test slows it down.
async fn on_slow_disk() -> (World, SlowDisk, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let media = MediaSpec::File {
        path: folder.path().join("media"),
        size: Some(64 << 20),
    };
    let disk = SlowDisk::new(DiskSpeed::default());
    let volume = media.open_volume_on(&disk).unwrap();
    let unit = Unit::on(volume, UnitOptions::new(AttachSecret::new(SECRET)));
    unit.serve_data(([127, 0, 0, 1], 0).into()).unwrap();
    (World::on(unit).await, disk, folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_longer_than_a_silent_unit_is_waited_for_ends_well() {
    let (world, disk, _folder) = on_slow_disk().await;
    let flush = |flush| {
        disk.set_speed(DiskSpeed {
            flush,
            ..DiskSpeed::default()
        });
    };
    let generation = world.manager.generation();
    // Longer than any connection waits for a silent unit.
    flush(Duration::from_secs(12));
    world.client.create("r", RegionKind::Raw, MIB).await.unwrap();
    flush(Duration::ZERO);
    assert_eq!(world.manager.generation(), generation, "the unit was not lost");
}
