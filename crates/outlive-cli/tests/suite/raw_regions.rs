//! Raw regions of several extents on a real server. Each behaves like one array of bytes for any
//! offset and length, across all extent boundaries, for its owner and for readers, before and after
//! kill -9 of the unit. No other region's bytes change.

use crate::support::{World, noise};
use outlive::writing::RawRegion;
use outlive::{RawOptions, RegionSpec, Session};

const PIECES: usize = 14;
/// With regions of this size on 64 MiB, the free space at the end of the medium is too small for
/// the wide region, so it needs several extents.
const PIECE_BYTES: u64 = 4 << 20;
const WIDE_BYTES: u64 = 20 << 20;

#[test]
fn commands_read_and_write_at_any_byte() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "table", "--raw", "--size", "1MiB"]);
    let write = ["region", "write", "table", "--offset"];
    let at = |offset| [&write[..], &[offset]].concat();
    let receipt = world.run_with_input(&[&at("4097")[..], &["--json"]].concat(), b"any offset");
    let receipt: serde_json::Value = serde_json::from_slice(&receipt.stdout).unwrap();
    assert_eq!(
        (&receipt["bytes"], &receipt["level"]),
        (&10.into(), &"persistent".into())
    );
    world.ok_with_input(&at("0"), b"x");
    world.ok_with_input(&at("1048575"), b"y");
    let read =
        |offset, length| world.ok(&["region", "read", "table", "--offset", offset, "--length", length]);
    assert_eq!(read("4096", "12"), b"\0any offset\0");
    let all = world.ok(&["region", "read", "table"]);
    assert_eq!((all.len(), all[0], all[(1 << 20) - 1]), (1 << 20, b'x', b'y'));

    // An access outside the region changes nothing and prints nothing.
    world.fails_with_input(&at("1048575"), b"yz", 5, "table");
    world.fails_with_input(&at("2MiB"), b"y", 5, "table");
    let outside = ["region", "read", "table", "--offset", "1MiB", "--length", "1"];
    assert_eq!(world.run(&outside).stdout, b"");
    world.fails(&outside, 2, "do not lie inside the 1048576 bytes");
    assert_eq!(read("1048574", "2"), b"\0y");
    world.ok(&["region", "create", "sets", "--size", "1MiB"]);
    world.fails_with_input(
        &["region", "write", "sets", "--offset", "0"],
        b"x",
        2,
        "checkpoint region",
    );
    // The output of a program that fails is not written.
    let failing = ["--", "sh", "-c", "printf half; exit 1"];
    world.fails(&[&at("0")[..], &failing].concat(), 17, "sh ended with code 1");
    assert_eq!(read("0", "1"), b"x");
    world.ok(&[&at("1")[..], &["--", "printf", "whole"]].concat());
    assert_eq!(read("0", "6"), b"xwhole");
    // Commands for sets name the right command for a raw region.
    for command in [
        &["load", "table"][..],
        &["log", "table"],
        &["watch", "table"],
        &["copy", "table", "other"],
    ] {
        world.fails(command, 2, "outlive region read");
    }
    for command in [
        &["save", "table"][..],
        &["append", "table"],
        &["clear", "table", "--yes"],
    ] {
        world.fails_with_input(command, b"x", 2, "outlive region write");
    }
}

#[test]
fn a_raw_region_of_several_extents_is_one_array_also_after_kill_9() {
    let world = World::new();
    let serve = world.serve();
    let session = Session::connect(&outlive::Context::load(&world.path("context.json")).unwrap()).unwrap();
    let mut neighbours = fragment(&session);
    let wide = session.create("wide", &RegionSpec::raw(WIDE_BYTES)).unwrap();
    assert!(wide.extents > 1, "{wide:?}");
    let mut raw = session.raw("wide", &RawOptions::default()).unwrap();
    assert!(
        all_of(&mut raw).iter().all(|byte| *byte == 0),
        "what others had there is not seen"
    );

    let mut model = vec![0; to_usize(WIDE_BYTES)];
    for (seed, (offset, len)) in ranges(&borders(&session)).into_iter().enumerate() {
        let bytes = noise(seed as u64 + 100, to_usize(len));
        raw.write(offset, &bytes).unwrap();
        model[to_usize(offset)..][..bytes.len()].copy_from_slice(&bytes);
        // Also read one byte before and after the range, if there is one.
        let from = offset.saturating_sub(1);
        let mut found = vec![0; to_usize((offset + len + 1).min(WIDE_BYTES) - from)];
        raw.read(from, &mut found).unwrap();
        assert!(found == model[to_usize(from)..][..found.len()], "{offset}+{len}");
    }
    assert!(
        all_of(&mut session.raw_reader("wide").unwrap()) == model,
        "as a reader sees it"
    );

    // Placed data survives the end of the unit's process, so nothing had to be persisted.
    let before = serve.kill();
    let _serve = world.serve_again(&before);
    assert!(all_of(&mut raw) == model, "after kill -9");
    assert!(
        all_of(&mut session.raw_reader("wide").unwrap()) == model,
        "to a newcomer, too"
    );
    for (name, held) in &mut neighbours {
        assert!(
            all_of(&mut session.raw_reader(name).unwrap()) == *held,
            "{name} changed"
        );
    }
}

/// Fills the medium with regions and deletes every second one. Returns the content of the others.
fn fragment(session: &Session) -> Vec<(String, Vec<u8>)> {
    let mut kept = Vec::new();
    let names: Vec<String> = (0..PIECES).map(|number| format!("r{number}")).collect();
    for (seed, name) in names.iter().enumerate() {
        session.create(name, &RegionSpec::raw(PIECE_BYTES)).unwrap();
        let bytes = noise(seed as u64 + 1, to_usize(PIECE_BYTES));
        let mut raw = session.raw(name, &RawOptions::default()).unwrap();
        raw.write(0, &bytes).unwrap();
        raw.close(std::time::Duration::from_secs(30)).unwrap();
        kept.push((name.clone(), bytes));
    }
    for name in names.iter().step_by(2) {
        session.delete(name).unwrap();
    }
    kept.into_iter().skip(1).step_by(2).collect()
}

/// Offsets of the extent boundaries, from the address context.
fn borders(session: &Session) -> Vec<u64> {
    let context = session.address_context("wide").unwrap();
    let borders: Vec<u64> = context
        .mappings
        .iter()
        .map(|(offset, _)| *offset)
        .skip(1)
        .collect();
    assert_eq!(borders.len() + 1, context.region.extents as usize);
    borders
}

/// Odd offsets and lengths: across each boundary by one byte and by many, across several
/// boundaries, and at both ends.
fn ranges(borders: &[u64]) -> Vec<(u64, u64)> {
    let mut ranges = vec![(0, WIDE_BYTES), (0, 1), (WIDE_BYTES - 1, 1), (1, WIDE_BYTES - 2)];
    for border in borders {
        for (before, len) in [(1, 2), (1, 1), (0, 1), (7, 13), (4097, 8191), (65_537, 131_101)] {
            ranges.push((border - before, len));
        }
    }
    let (first, last) = (borders[0], borders[borders.len() - 1]);
    ranges.push((first - 3, last - first + 5));
    ranges
}

fn all_of(raw: &mut RawRegion) -> Vec<u8> {
    let mut bytes = vec![0; to_usize(raw.size())];
    raw.read(0, &mut bytes).unwrap();
    bytes
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap()
}
