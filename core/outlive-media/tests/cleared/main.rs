//! On the usual file systems of servers a range is zeroed immediately, and the medium keeps its
//! space unless it gives it back. These tests need root, to mount a disk.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

#[path = "../full_disk/disk.rs"]
mod disk;

use std::os::unix::fs::MetadataExt;

use disk::Disk;
use outlive_media::superblock::SPARSE_VERSION;
use outlive_media::{MediaError, MediaSpec, Medium, Volume};

const MEDIUM: u64 = 96 << 20;
const RANGE: std::ops::Range<u64> = 16 << 20..80 << 20;

#[test]
#[ignore = "long"]
fn a_range_on_xfs_is_zero_immediately() {
    clears(&["mkfs.xfs", "-q"]);
}

#[test]
#[ignore = "long"]
fn a_range_on_btrfs_is_zero_immediately() {
    clears(&["mkfs.btrfs", "-q"]);
}

#[test]
#[ignore = "long"]
fn a_range_on_ext4_is_zero_immediately() {
    clears(&["mkfs.ext4", "-q", "-F"]);
}

#[test]
#[ignore = "long"]
fn space_on_xfs_is_given_back_and_taken_again() {
    gives_back(&["mkfs.xfs", "-q"]);
}

#[test]
#[ignore = "long"]
fn space_on_btrfs_is_given_back_and_taken_again() {
    gives_back(&["mkfs.btrfs", "-q"]);
}

#[test]
#[ignore = "long"]
fn space_on_ext4_is_given_back_and_taken_again() {
    gives_back(&["mkfs.ext4", "-q", "-F"]);
}

fn gives_back(format: &[&str]) {
    let Some(disk) = Disk::mount(format, 400 << 20) else {
        return;
    };
    let (path, len) = (disk.at.join("unit.media"), RANGE.end - RANGE.start);
    let allocated = || path.metadata().unwrap().blocks() * 512;
    let is_trimmed = || allocated() < MEDIUM - len + (4 << 20);
    let spec = MediaSpec::File {
        path: path.clone(),
        size: Some(MEDIUM),
    };
    let volume = spec.open_growing_volume(None).unwrap();
    volume.trim(RANGE.start, len).unwrap();
    assert!(allocated() >= MEDIUM, "the upgrade is not finished");
    volume.raise_format_level(SPARSE_VERSION).unwrap();
    let free = || {
        rustix::fs::syncfs(std::fs::File::open(&path).unwrap()).unwrap();
        let found = rustix::fs::statvfs(&path).unwrap();
        found.f_bavail * found.f_frsize
    };
    let free_before = free();
    volume.trim(RANGE.start, len).unwrap();
    assert!(is_trimmed());
    assert!(
        free() > free_before + len - (8 << 20),
        "other files cannot use the space"
    );
    drop(volume);

    let fixed = disk.open(None);
    fixed.trim(RANGE.start, len).unwrap();
    assert!(
        allocated() >= MEDIUM,
        "without --grow the medium has all its space"
    );
    fill_range(fixed.medium(), 7);
    fixed.growing_by_itself().trim(RANGE.start, len).unwrap();

    let volume = spec.open_growing_volume(None).unwrap();
    assert!(is_trimmed(), "a start leaves the holes");
    assert_eq!(volume.shortfall_bytes(), 0);
    disk.fill();
    assert!(volume.shortfall_bytes().abs_diff(len) < 4 << 20);
    let refused = volume.medium().allocate(RANGE.start, len).unwrap_err();
    assert!(
        matches!(refused, MediaError::NoDiskSpace { missing, .. } if missing == len),
        "{refused}"
    );
    volume.medium().allocate(RANGE.end, MEDIUM - RANGE.end).unwrap();

    let others = std::fs::File::create(disk.at.join("others")).unwrap();
    rustix::fs::syncfs(others).unwrap();
    volume.medium().allocate(RANGE.start, len).unwrap();
    disk.fill();
    fill_range(volume.medium(), 5);
}

fn clears(format: &[&str]) {
    let Some(disk) = Disk::mount(format, 400 << 20) else {
        return;
    };
    let volume = disk.open(Some(MEDIUM));
    let medium = volume.medium();
    let len = RANGE.end - RANGE.start;
    // First a range that was never written, then one with the bytes of an earlier region.
    for left in [None, Some(7)] {
        if let Some(byte) = left {
            fill_range(medium, byte);
        }
        assert!(medium.clear(RANGE.start, len).unwrap());
        medium.persist().unwrap();
        assert!(is_all(medium, 0), "{left:?}");
    }
    medium.prepare_writes(RANGE);
    fill_range(medium, 9);
    assert!(
        is_all(medium, 9),
        "zeros are written nowhere but where nothing is"
    );
    drop(volume);
    // On a disk with little room no blocks may be given back: zeros are written in place.
    let volume = disk.open(None);
    disk.fill();
    zero(&volume);
    let allocated = disk.at.join("unit.media").metadata().unwrap().blocks() * 512;
    assert!(allocated >= MEDIUM, "the medium keeps its space: {allocated}");
    fill_range(volume.medium(), 5);
    assert!(is_all(volume.medium(), 5));
}

fn zero(volume: &Volume) {
    let (medium, len) = (volume.medium(), RANGE.end - RANGE.start);
    if !medium.clear(RANGE.start, len).unwrap() {
        medium.zero(RANGE.start, len).unwrap();
    }
    medium.persist().unwrap();
    assert!(is_all(medium, 0));
}

fn fill_range(medium: &Medium, byte: u8) {
    for at in RANGE.step_by(1 << 20) {
        medium.store(at, &vec![byte; 1 << 20]).unwrap();
    }
    medium.persist().unwrap();
}

fn is_all(medium: &Medium, byte: u8) -> bool {
    let mut found = vec![0; 1 << 20];
    RANGE.step_by(1 << 20).all(|at| {
        medium.load(at, &mut found).unwrap();
        found.iter().all(|there| *there == byte)
    })
}
