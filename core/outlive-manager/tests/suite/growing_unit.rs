//! A unit that grows by itself takes as much of its disk as its regions need.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::support::faults::{Fuse, fused_admin};
use crate::support::{Calls, Data, PATIENCE, SECRET, World, options, typed};
use outlive_media::MediaSpec;
use outlive_proto::v1::{ErrorCode, Extent, GrowRequest};
use outlive_unit::{AttachSecret, Unit, UnitOptions};

const MIB: u64 = 1 << 20;
/// The catalog and the redo log of a small medium take this much, and less than a mebibyte more.
const OWN_MIB: u64 = 2;

struct Server {
    world: World,
    fuse: Arc<Fuse>,
    path: PathBuf,
    _folder: tempfile::TempDir,
}

impl Server {
    async fn start() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("unit.media");
        let spec = MediaSpec::File {
            path: path.clone(),
            size: Some(8 * MIB),
        };
        let volume = spec.open_growing_volume(None).unwrap();
        if volume.growable_bytes() < Some(1 << 30) {
            println!("SKIPPED: the temporary folder's disk is nearly full");
            return None;
        }
        let unit = Unit::on(volume, UnitOptions::new(AttachSecret::new(SECRET)));
        unit.serve_data(([127, 0, 0, 1], 0).into()).unwrap();
        let fuse = Fuse::new();
        let options = options(fused_admin(unit.admin_client(), Arc::clone(&fuse)));
        let world = World::with(unit, options).await;
        world.manager.raise_format_if_new().await;
        Some(Self {
            world,
            fuse,
            path,
            _folder: folder,
        })
    }

    fn regions_mib(&self) -> u64 {
        self.path.metadata().unwrap().blocks() * 512 / MIB - OWN_MIB
    }

    async fn await_regions_mib(&self, expected: u64) {
        let began = std::time::Instant::now();
        while self.regions_mib() != expected {
            assert!(
                began.elapsed() < PATIENCE,
                "{} MiB, not {expected}",
                self.regions_mib()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn extents(&self, name: &str) -> Vec<Extent> {
        let catalog = self.world.audit().await.catalog;
        let extents = catalog.region_named(name).unwrap().extents.iter();
        extents
            .map(|it| Extent {
                start: it.start,
                len: it.len,
            })
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_a_deleted_or_replaced_region_returns_and_a_new_region_reserves_it_again() {
    let Some(server) = Server::start().await else {
        return;
    };
    let (world, client) = (&server.world, &server.world.client);
    for (name, mib) in [("deleted", 8), ("kept", 1), ("replaced", 4), ("new", 2)] {
        world.create(name, mib * MIB).await.unwrap();
    }
    let mut kept = Data::connect(&client.primary("kept", "p").await.unwrap()).unwrap();
    kept.write(MIB - 4, b"last").unwrap().unwrap();
    server.await_regions_mib(15).await;
    client.delete("deleted").await.unwrap();
    server.await_regions_mib(7).await;
    client.primary("replaced", "p").await.unwrap();
    client.rename("new", "replaced", 1).await.unwrap();
    server.await_regions_mib(3).await;
    client.resize("kept", 7 * MIB, 1).await.unwrap();
    assert_eq!(server.regions_mib(), 9);
    assert_eq!(kept.read(MIB - 4, 4).unwrap(), b"last");
    world.audit().await.check();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_gives_back_what_is_left_and_fills_the_holes_of_regions() {
    let Some(mut server) = Server::start().await else {
        return;
    };
    server.world.create("r", 2 * MIB).await.unwrap();
    server.await_regions_mib(2).await;
    let Extent { start, len } = server.extents("r").await[0];
    // As after a crash before a trim, and a copy of the file that leaves zeros out.
    let volume = server.world.unit.volume();
    volume.medium().allocate(start + len, 4 * MIB).unwrap();
    volume.trim(start + MIB, MIB).unwrap();
    assert_eq!(server.regions_mib(), 5);
    server.world.restart_manager().await;
    server.await_regions_mib(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_trims_neither_for_a_fenced_manager_nor_a_region_in_use() {
    let Some(mut server) = Server::start().await else {
        return;
    };
    server.world.create("r", MIB).await.unwrap();
    server.world.restart_manager().await;
    server.world.client.backup("r").await.unwrap();
    let region = server.extents("r").await[0];
    let superblock = Extent { start: 0, len: 4096 };
    for (manager_generation, free, code) in [
        (1, region, ErrorCode::Superseded),
        (2, region, ErrorCode::Invalid),
        (2, superblock, ErrorCode::Invalid),
    ] {
        let request = GrowRequest {
            manager_generation,
            free: Some(free),
            ..GrowRequest::default()
        };
        let refused = typed(server.world.unit.admin_client().grow(request).await);
        assert_eq!(refused.unwrap_err().code, code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_that_grow_in_turns_get_one_extent_for_each_step() {
    let Some(server) = Server::start().await else {
        return;
    };
    let (world, client) = (&server.world, &server.world.client);
    for name in ["a", "b"] {
        world.create(name, 3 * MIB).await.unwrap();
        client.primary(name, "p").await.unwrap();
    }
    for number in 0..20 {
        world.create(&format!("small{number}"), MIB / 8).await.unwrap();
    }
    for number in (0..20).step_by(2) {
        client.delete(&format!("small{number}")).await.unwrap();
    }
    for step in 1..=4 {
        for name in ["a", "b"] {
            client.resize(name, (3 + step) * MIB, 1).await.unwrap();
            assert_eq!(server.extents(name).await.len() as u64, 1 + step);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_extension_waits_for_no_more_flushes_than_a_short_one() {
    let Some(server) = Server::start().await else {
        return;
    };
    let (world, medium) = (&server.world, server.world.unit.volume().medium());
    if !medium.clear(7 * MIB, 4096).unwrap() {
        return println!("SKIPPED: on this file system zeros have to be written");
    }
    world.create("r", MIB).await.unwrap();
    world.client.primary("r", "p").await.unwrap();
    let mut persists = Vec::new();
    for mib in [3, 60] {
        let before = medium.persists();
        world.client.resize("r", mib * MIB, 1).await.unwrap();
        persists.push(medium.persists() - before);
    }
    // One may be the flush in the background.
    assert!(persists[1] <= persists[0] + 1, "{persists:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_extensions_by_one_owner_both_succeed() {
    let Some(server) = Server::start().await else {
        return;
    };
    let (client, fuse) = (&server.world.client, &server.fuse);
    server.world.create("r", MIB).await.unwrap();
    client.primary("r", "p").await.unwrap();
    fuse.prepare_asked.notified().await;
    let zeroing = fuse.preparing.lock().await;
    let overlapping = async {
        fuse.prepare_asked.notified().await;
        let unchanged = async {
            // This call has nothing to do, and so does not wait for the others.
            assert_eq!(client.resize("r", MIB, 1).await.unwrap().size, MIB);
            drop(zeroing);
        };
        tokio::join!(biased; client.resize("r", 3 * MIB, 1), unchanged).0
    };
    let (first, second) = tokio::join!(client.resize("r", 2 * MIB, 1), overlapping);
    assert_eq!([first.unwrap().size, second.unwrap().size], [2 * MIB, 3 * MIB]);
    assert_eq!(server.extents("r").await.len(), 1);
}
