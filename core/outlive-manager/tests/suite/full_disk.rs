//! A full disk below the unit's medium stops changes of regions, but not readers.

use std::time::Instant;

use crate::support::{Calls, PATIENCE, SECRET, World};
use outlive_media::redo::{self, Settling, with_log};
use outlive_media::simulated::SimulatedMedia;
use outlive_media::{Medium, Stored, Volume};
use outlive_proto::v1::{ErrorCode, RegionKind};
use outlive_unit::{AttachSecret, Unit, UnitOptions};

const MIB: u64 = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn regions_can_be_read_while_nothing_can_be_changed() {
    let media = SimulatedMedia::new(with_log(16 * MIB));
    let logged = redo::open(Box::new(media.clone()), Stored::New, Settling::Inline).unwrap();
    let volume = Volume::start(Medium::new(logged), Stored::New).unwrap();
    let unit = Unit::on(volume, UnitOptions::new(AttachSecret::new(SECRET)));
    unit.serve_data(([127, 0, 0, 1], 0).into()).unwrap();
    let world = World::on(unit).await;
    let client = &world.client;
    client.create("r", RegionKind::Raw, MIB).await.unwrap();
    let generation = world.manager.generation();

    media.fill_up(Some(0));
    for _ in 0..3 {
        let refused = client.primary("r", "an owner").await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::DiskFull, "{refused}");
        client.backup("r").await.unwrap();
        assert_eq!(client.list().await.len(), 1);
    }
    assert_eq!(world.manager.generation(), generation, "the unit was not lost");

    media.fill_up(None);
    let began = Instant::now();
    while let Err(error) = client.primary("r", "an owner").await {
        // The manager is attaching again.
        assert_eq!(error.code, ErrorCode::UnitUnreachable, "{error}");
        assert!(began.elapsed() < PATIENCE, "it goes on by itself");
    }
    client.create("s", RegionKind::Raw, MIB).await.unwrap();
}
