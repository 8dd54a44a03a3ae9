//! Intact data with an unknown version is reported as a newer release's, and never as damage.

use std::fs;
use std::ops::Range;

use outlive_layout::RegionId;
use outlive_layout::catalog::Record;
use outlive_layout::checksum::Checksum;
use outlive_layout::control::{CONTROL_BYTES, CONTROL_MAGIC};
use outlive_layout::set::SET_HEADER_BYTES;

use super::*;
use crate::support::{find, serving};

/// Offset of the version in a set's header and in a control block.
const VERSION_AT: usize = 8;
const UNKNOWN: u8 = 99;
const UPDATE: &[u8] = b"an update of the future";

fn stopped_site() -> World {
    let world = World::with_media("8MiB");
    let server = world.serve();
    world.create_small("orders");
    world.ok_with_input(&["append", "orders"], UPDATE);
    server.stop();
    world
}

fn offset_of(world: &World, bytes: &[u8]) -> usize {
    find(&world.medium(), bytes).try_into().unwrap()
}

/// Sets a version on the medium, and corrects the checksums: each is a range and the offset of its
/// CRC. A CRC is linear, so the correction does not depend on its seed.
fn set_version(world: &World, at: usize, checksums: &[(Range<usize>, usize)]) {
    let before = fs::read(world.medium()).unwrap();
    let mut after = before.clone();
    after[at] = UNKNOWN;
    for (range, crc_at) in checksums {
        let crc = |bytes: &[u8]| {
            Checksum::seeded(RegionId([0; 16]), 0, 0)
                .with(&bytes[range.clone()])
                .value()
        };
        let change = (crc(&before) ^ crc(&after)).to_le_bytes();
        after[*crc_at..]
            .iter_mut()
            .zip(change)
            .for_each(|(byte, change)| *byte ^= change);
    }
    fs::write(world.medium(), after).unwrap();
}

/// A structure that ends with its own CRC.
fn sealed(start: usize, len: usize) -> (Range<usize>, usize) {
    (start..start + len - 4, start + len - 4)
}

fn assert_newer(world: &World, line: &[&str]) {
    let outcome = world.run(line);
    let said = outcome.text() + &outcome.stderr;
    assert_ne!(outcome.code, 0, "{said}");
    assert!(
        said.contains("written by a newer release") && !said.contains("damage"),
        "{said}"
    );
}

#[test]
fn a_newer_catalog_is_no_damage() {
    let world = stopped_site();
    let payload = Record::encode_all(&[Record::FormatRaised { level: NEWEST }]);
    let at = offset_of(&world, &payload);
    let header = sealed(at - SET_HEADER_BYTES, SET_HEADER_BYTES);
    set_version(&world, at, &[(at..at + payload.len(), at - 8), header]);
    let medium = world.medium().display().to_string();
    assert_newer(&world, &["fsck", &medium]);
    assert_newer(&world, &serving(&format!("file:{medium}")));
}

#[test]
fn a_newer_set_or_control_block_is_neither_damage_nor_repaired() {
    for len in [SET_HEADER_BYTES, CONTROL_BYTES] {
        let world = stopped_site();
        let mut at = offset_of(&world, UPDATE) - SET_HEADER_BYTES;
        if len == CONTROL_BYTES {
            let bytes = fs::read(world.medium()).unwrap();
            at = bytes[..at]
                .windows(8)
                .rposition(|it| it == CONTROL_MAGIC)
                .unwrap();
        }
        set_version(&world, at + VERSION_AT, &[sealed(at, len)]);
        assert_newer(&world, &["fsck", "--repair", world.medium().to_str().unwrap()]);
        let _server = world.serve();
        assert_newer(&world, &["load", "orders", "--updates"]);
        assert_newer(&world, &["takeover", "orders", "--accept-loss"]);
    }
}
