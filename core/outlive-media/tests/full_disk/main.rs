//! Media on disks that are full of other files. These tests need root, to mount a small disk.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod disk;

use std::fs;
use std::process::Command;

use disk::Disk;
use outlive_media::Volume;

const MEDIUM: u64 = 16 << 20;
/// UUID of the btrfs disk.
const UUID: &str = "6f75746c-6976-4566-8000-000000000001";

/// After a copy by reference, the next write to each shared block would need free space.
#[test]
#[ignore = "long"]
fn a_medium_that_was_copied_by_reference_owns_its_space_from_its_next_start() {
    let Some(disk) = Disk::mount(&["mkfs.xfs", "-q", "-m", "reflink=1"], 320 << 20) else {
        return;
    };
    let medium = disk.at.join("unit.media");
    fill_medium(&disk.open(Some(MEDIUM)), 1);
    let copied = Command::new("cp")
        .arg("--reflink=always")
        .args([&medium, &disk.at.join("copy")])
        .status();
    assert!(copied.unwrap().success());
    let volume = disk.open(None);
    disk.fill();
    fill_medium(&volume, 2);
    drop(volume);
    // A start needs no free space, either.
    let volume = disk.open(None);
    let mut found = vec![0; 4 << 20];
    volume.medium().load(8 << 20, &mut found).unwrap();
    assert!(found.iter().all(|byte| *byte == 2));
}

/// For a write through the page cache, a full btrfs commits a transaction for each page.
#[test]
#[ignore = "long"]
fn large_writes_on_a_full_btrfs_do_not_look_for_space_page_by_page() {
    let Some(disk) = Disk::mount(&["mkfs.btrfs", "-q", "-U", UUID], 256 << 20) else {
        return;
    };
    let volume = disk.open(Some(MEDIUM));
    disk.fill();
    let before = commits();
    fill_medium(&volume, 3);
    let Some((before, after)) = before.zip(commits()) else {
        return println!("SKIPPED: this kernel does not count btrfs's commits");
    };
    // One commit per page would be 2,048.
    assert!(after - before < 200, "{} commits", after - before);
}

/// Writes half of the medium in pieces, as clients do, and persists it.
fn fill_medium(volume: &Volume, byte: u8) {
    let medium = volume.medium();
    for piece in 0..8 {
        medium
            .store((6 << 20) + (piece << 20), &vec![byte; 1 << 20])
            .unwrap();
    }
    medium.persist().unwrap();
}

fn commits() -> Option<u64> {
    let said = fs::read_to_string(format!("/sys/fs/btrfs/{UUID}/commit_stats")).ok()?;
    let count = said.lines().find_map(|line| line.strip_prefix("commits "))?;
    count.trim().parse().ok()
}
