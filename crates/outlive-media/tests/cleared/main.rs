//! On the usual file systems of servers a range is zeroed immediately, and the medium keeps its
//! space. These tests need root, to mount a disk.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

#[path = "../full_disk/disk.rs"]
mod disk;

use std::os::unix::fs::MetadataExt;

use disk::Disk;
use outlive_media::{Medium, Volume};

const MEDIUM: u64 = 96 << 20;
const RANGE: std::ops::Range<u64> = 16 << 20..80 << 20;

#[test]
fn a_range_on_xfs_is_zero_immediately() {
    clears(&["mkfs.xfs", "-q"]);
}

#[test]
fn a_range_on_btrfs_is_zero_immediately() {
    clears(&["mkfs.btrfs", "-q"]);
}

#[test]
fn a_range_on_ext4_is_zero_immediately() {
    clears(&["mkfs.ext4", "-q", "-F"]);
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
