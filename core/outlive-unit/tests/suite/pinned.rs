//! Pinned memory in front of the medium: all clients see one set of bytes, and both levels keep
//! their promises.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use outlive_fabric::verbs::Uncached;
use outlive_fabric::{Refusal, RegionId};
use outlive_layout::heartbeat::HEARTBEAT;
use outlive_media::simulated::{Image, Random, SimulatedMedia};
use outlive_media::{Media, MediaSpec, Stored, Volume};
use outlive_proto::v1::{ErrorCode, RdmaMemory};

use crate::adapter::{Adapter, poll};
use crate::controlled::Controlled;
use crate::rig::{BLOCK, Rig, options};
use crate::successor::page;

const MIB: u64 = 1 << 20;
/// An offset in a region's data, behind the heartbeat.
const AT: u64 = 5 * BLOCK;

fn pinning(volume: Volume, budget_bytes: u64) -> Rig {
    let rig = Rig::on(volume, options());
    rig.unit.allow_rdma_memory(budget_bytes).unwrap();
    rig
}

/// A unit that may pin 2 MiB, with a region of 1 MiB at the start of its medium.
fn simulated() -> (SimulatedMedia, Rig, RegionId) {
    let media = SimulatedMedia::new(16 * MIB);
    let rig = pinning(Volume::start(media.medium(), Stored::New).unwrap(), 2 * MIB);
    let region = rig.region(1, &[(0, 256)]);
    (media, rig, region)
}

fn file(folder: &tempfile::TempDir) -> Volume {
    let spec = format!("file:{}/medium,size=32MiB", folder.path().display());
    spec.parse::<MediaSpec>().unwrap().open_volume().unwrap()
}

fn adapter(rig: &Rig, region: RegionId, writable: bool) -> Adapter {
    Adapter::connect(rig, &rig.admit(region, writable, 1, 10_000).unwrap())
}

fn memory(rig: &Rig) -> RdmaMemory {
    rig.state().rdma.unwrap().memory.unwrap()
}

/// Where an offset of the first region lies on the medium.
fn address(rig: &Rig, offset: u64) -> u64 {
    rig.attached.allocatable_start + BLOCK + offset
}

fn holds(image: &Image, address: u64, bytes: &[u8]) -> bool {
    let mut found = vec![0; bytes.len()];
    image.read(address, &mut found);
    found == bytes
}

#[test]
fn tcp_and_rdma_clients_see_the_same_bytes_through_extensions_and_a_restart_without_rdma() {
    let folder = tempfile::tempdir().unwrap();
    let rig = pinning(file(&folder), MIB);
    let mut blocks = vec![(200, 70), (0, 3)];
    let region = rig.region(1, &blocks);
    let early = adapter(&rig, region, false).attached();
    let (mut chance, mut model) = (Random::new(1), early.all());
    for added in [(100, 9), (20, 66), (300, 1)] {
        blocks.push(added);
        rig.prepare(rig.extents(&[added]), Vec::new()).unwrap();
        rig.program(region, rig.extents(&blocks), 0).unwrap();
        model.extend((0..added.1 * BLOCK).map(|_| 0));
        let mut draw = |byte| {
            let at = chance.below(model.len() as u64);
            let part = &mut model[usize::try_from(at).unwrap()..];
            let len = part.len().min(chance.below(90_000).try_into().unwrap());
            part[..len].fill(byte);
            (at, vec![byte; len])
        };
        let mut tcp = rig.open(region, true, 1);
        for (at, bytes) in (1..20).map(&mut draw) {
            tcp.write(tcp.data, at, &bytes).unwrap();
        }
        rig.fence(region, 1, true).unwrap();
        let rdma = adapter(&rig, region, true).attached();
        for (at, bytes) in (20..30).map(&mut draw) {
            rdma.write(at, &bytes).unwrap();
        }
        rdma.persist().unwrap();
        assert!(rdma.all() == model && rig.open(region, false, 1).all() == model);
        assert!(model.starts_with(&early.all()));
        assert_eq!(memory(&rig).pinned_bytes, BLOCK + model.len() as u64);
    }
    drop((early, rig));

    let rig = Rig::on(file(&folder), options());
    rig.program(region, rig.extents(&blocks), 0).unwrap();
    assert!(rig.open(region, false, 1).all() == model);
    assert!(adapter(&rig, region, false).refusal().contains("pins no memory"));
    assert_eq!(rig.state().rdma.unwrap().memory, None);
}

#[test]
fn a_large_write_goes_to_the_file_in_one_system_call() {
    let writes = || {
        let counts = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        counts
            .lines()
            .find_map(|line| line.strip_prefix("syscw: ")?.parse::<u64>().ok())
    };
    let folder = tempfile::tempdir().unwrap();
    let rig = pinning(file(&folder), 16 * MIB);
    let region = rig.region(1, &[(0, 2100)]);
    let rdma = adapter(&rig, region, true).attached();
    rdma.land(AT, &vec![7; 8 << 20]);
    let Some(before) = writes() else {
        return println!("SKIPPED: the kernel does not count a thread's writes");
    };
    rdma.exposure.written(rdma.data, AT, 8 * MIB).unwrap();
    // A copy would go through a buffer of one mebibyte.
    assert_eq!(writes(), Some(before + 1));
    let mut tcp = rig.open(region, false, 1);
    assert_eq!(tcp.read(tcp.data, AT + 8 * MIB - 1, 2).unwrap(), [7, 0]);
}

#[test]
fn a_persist_takes_one_flush_and_a_placed_write_reaches_the_device_without_one() {
    let (media, rig, region) = simulated();
    let (rdma, at) = (adapter(&rig, region, true).attached(), address(&rig, AT));
    let flushes = rig.state().flushes;
    rdma.write(AT, b"persistent").unwrap();
    rdma.persist().unwrap();
    assert!(holds(&media.persistent(), at, b"persistent"));
    assert_eq!(rig.state().flushes, flushes + 1);

    rdma.write(AT, b"placed").unwrap();
    assert!(holds(&media.placed(), at, b"placed"));
    drop(rdma);
    poll(|| holds(&media.persistent(), at, b"placed").then_some(()));
}

#[test]
fn a_write_that_is_copied_during_a_persist_of_its_range_gets_a_later_flush() {
    let (media, rig, region) = simulated();
    let rdma = adapter(&rig, region, true).attached();
    media.hold_flushes(true);
    std::thread::scope(|scope| {
        scope.spawn(|| rdma.persist().unwrap());
        media.await_flushing();
        let written = rdma.write(AT, b"last set");
        media.hold_flushes(false);
        written.unwrap();
    });
    poll(|| holds(&media.persistent(), address(&rig, AT), b"last set").then_some(()));
}

#[test]
fn a_declared_write_is_checked_like_any_other() {
    let (_media, rig, region) = simulated();
    let [writer, reader] = [true, false].map(|writable| adapter(&rig, region, writable).attached());
    assert_eq!(reader.exposure.written(reader.data, 0, 1), Err(Refusal::ReadOnly));
    assert_eq!(
        writer.exposure.written(writer.metadata, 0, 1),
        Err(Refusal::ReadOnly)
    );
    for (offset, len) in [(0, MIB), (u64::MAX, 2)] {
        let outside = writer.exposure.written(writer.data, offset, len);
        assert!(matches!(outside, Err(Refusal::OutOfRange { .. })));
    }
}

#[test]
fn a_successor_gets_the_memory_once_its_name_and_the_last_write_before_it_are_persistent() {
    let (media, rig, region) = simulated();
    rig.describe(region, &page(region, 1, "old")).unwrap();
    let old = adapter(&rig, region, true).attached();
    old.write_without_request(AT, b"last set");
    media.hold_flushes(true);
    let mut new = Adapter::connect(&rig, &rig.stand_by(region, "new", 2));
    let early = new.ask();
    media.hold_flushes(false);
    assert_eq!(early, Err(Uncached::Loading));
    let new = new.attached();
    assert!(holds(&media.persistent(), address(&rig, AT), b"last set"));
    let page = outlive_layout::MetadataPage::decode(&new.read(new.metadata, 0, 4096));
    assert_eq!(page.unwrap().owner, "new");
}

#[test]
fn what_a_full_disk_refused_is_read_by_all_and_stored_before_the_successors_bytes() {
    let (media, rig, region) = simulated();
    let old = adapter(&rig, region, true).attached();
    media.fill_up(Some(3));
    assert!(matches!(old.write(AT, b"old old old"), Err(Refusal::DiskFull(_))));
    assert!(matches!(old.persist(), Err(Refusal::DiskFull(_))));
    old.write_without_request(2 * AT, b"later");
    rig.fence(region, 2, false).unwrap();

    let mut new = rig.open(region, true, 2);
    assert!(matches!(
        new.write(new.data, AT, b"new"),
        Err(Refusal::DiskFull(_))
    ));
    assert_eq!(new.read(new.data, AT, 11).unwrap(), b"old old old");
    media.fill_up(Some(8));
    new.write(new.data, HEARTBEAT.start, &[1; 8]).unwrap();
    media.fill_up(None);
    new.write(new.data, AT + 4, b"new").unwrap();
    assert!(holds(&media.persistent(), address(&rig, 2 * AT), b"later"));
    new.persist().unwrap();
    assert!(holds(&media.persistent(), address(&rig, AT), b"old new old"));

    media.fill_up(Some(3));
    new.write(new.data, AT, b"half of it").unwrap_err();
    assert!(adapter(&rig, region, false).attached().all() == new.all());
}

#[test]
fn refused_bytes_of_a_deleted_region_never_reach_the_next_one_in_its_place() {
    let (media, rig, region) = simulated();
    let old = adapter(&rig, region, true).attached();
    media.fill_up(Some(0));
    old.write(AT, b"refused").unwrap_err();
    rig.withdraw(region).unwrap();
    media.fill_up(None);
    let next = rig.region(2, &[(0, 512)]);
    drop(old);
    assert_eq!(adapter(&rig, next, false).attached().all().iter().max(), Some(&0));
}

#[test]
fn a_region_that_has_moved_is_loaded_again() {
    let (_media, rig, _) = simulated();
    let region = rig.region(2, &[(300, 8), (400, 8)]);
    let rdma = adapter(&rig, region, true).attached();
    rdma.write(AT, b"moves").unwrap();
    let swap = || rig.program(region, rig.extents(&[(400, 8), (300, 8)]), 0);
    assert_eq!(swap().unwrap_err().code, ErrorCode::Invalid);
    drop(rdma);
    swap().unwrap();
    let rdma = adapter(&rig, region, false).attached();
    assert_eq!(rdma.read(rdma.data, AT + 8 * BLOCK, 5), b"moves");
}

#[test]
fn nothing_is_acknowledged_or_offered_after_a_failed_flush() {
    let media = Controlled::new();
    let rig = pinning(media.volume(Stored::New), MIB);
    let region = rig.region(1, &[(0, 8)]);
    let rdma = adapter(&rig, region, true).attached();
    rdma.write(AT, b"not sure").unwrap();
    media.fail_flushes(true);
    for outcome in [rdma.persist(), rdma.write(AT, b"x")] {
        assert!(matches!(outcome, Err(Refusal::Media(why)) if why.contains("the device is gone")));
    }
    assert!(
        adapter(&rig, region, false)
            .refusal()
            .contains("the device is gone")
    );
}

#[test]
fn commits_and_fences_continue_while_a_load_stands_still_and_none_is_missed() {
    let media = Controlled::new();
    let rig = pinning(media.volume(Stored::New), MIB);
    let region = rig.region(1, &[(0, 256)]);
    let mut rdma = adapter(&rig, region, false);
    let held = media.hold_loads(address(&rig, 300_000));
    assert_eq!(rdma.ask(), Err(Uncached::Loading));
    media.await_held();
    let mut tcp = rig.open(region, true, 1);
    // Before, at the border of, in, and behind the bytes that the loader has just read.
    for at in [HEARTBEAT.start, MIB / 4 - BLOCK - 2, 300_000, 900_000] {
        tcp.write(tcp.data, at, b"newer").unwrap();
        tcp.persist().unwrap();
    }
    assert_eq!(rig.fence(region, 2, false).unwrap(), 1);
    assert_eq!(rdma.ask(), Err(Uncached::Loading));
    assert_eq!(memory(&rig).regions[0].loaded_bytes, MIB / 4);
    drop(held);
    assert!(rdma.attached().all() == rig.open(region, false, 2).all());
}

#[test]
#[ignore = "long"]
fn memory_is_pinned_within_the_budget_and_only_while_an_rdma_client_uses_it() {
    let (_media, rig, first) = simulated();
    let (second, huge) = (rig.region(2, &[(256, 512)]), rig.region(3, &[(768, 513)]));
    let mut tcp = rig.open(second, true, 1);
    tcp.write(tcp.data, AT, b"by TCP").unwrap();
    assert_eq!(memory(&rig).pinned_bytes, 0);

    let user = adapter(&rig, first, false).attached();
    let mut waiting = adapter(&rig, second, false);
    let why = waiting.refusal();
    assert!(
        why.contains("leave only 1 of 2 MiB: raise the unit's --rdma-memory"),
        "{why}"
    );
    assert_eq!(memory(&rig).regions[1].refusal, why);
    assert!(
        adapter(&rig, huge, false)
            .refusal()
            .contains("may pin only 2 MiB")
    );

    drop(user);
    let user = waiting.attached();
    assert_eq!(user.read(user.data, AT, 6), b"by TCP");
    drop(user);
    let mut again = adapter(&rig, second, false);
    again.pin = Arc::new(|_| Err(io::Error::other("a reconnect pins nothing again")));
    again.ask().unwrap();
    assert_eq!(memory(&rig).pinned_bytes, 2 * MIB);
    drop(again);
    poll(|| memory(&rig).regions.is_empty().then_some(()));
    assert_eq!(memory(&rig).pinned_bytes, 0);
}

#[test]
fn a_region_that_cannot_be_pinned_or_read_says_why_and_takes_no_memory() {
    let (media, rig, region) = simulated();
    let mut rdma = adapter(&rig, region, false);
    rdma.pin = Arc::new(|_| Err(io::Error::other("raise ulimit -l")));
    assert_eq!(rdma.refusal(), "raise ulimit -l");
    assert_eq!(memory(&rig).regions[0].refusal, "raise ulimit -l");
    drop(rdma);
    media.poison(address(&rig, MIB / 2));
    assert!(
        adapter(&rig, region, false)
            .refusal()
            .contains("cannot be read from the medium")
    );
    assert_eq!(memory(&rig).pinned_bytes, 0);
    let mut tcp = rig.open(region, true, 1);
    tcp.write(tcp.data, AT, b"by TCP").unwrap();
    tcp.persist().unwrap();
}

#[test]
fn damage_of_the_medium_shows_over_tcp_and_is_repaired_from_the_memory() {
    let (media, rig, region) = simulated();
    let repair = || {
        rig.unit
            .repair_from_rdma_memory(region, |_| ControlFlow::Continue(()))
            .unwrap()
    };
    assert_eq!(repair(), 0);
    let rdma = adapter(&rig, region, true).attached();
    rdma.write(AT, b"whole").unwrap();
    media.store(address(&rig, AT), b"?").unwrap();
    rdma.persist().unwrap();
    media.poison(address(&rig, MIB / 2));
    let mut tcp = rig.open(region, false, 1);
    assert_eq!(tcp.read(tcp.data, AT, 5).unwrap(), b"?hole");
    assert_eq!((repair(), repair()), (2 * BLOCK, 0));
    assert!(holds(&media.persistent(), address(&rig, AT), b"whole"));
    assert!(tcp.all() == rdma.all());
}
