//! Power loss tests on persistent memory, for
//! `cargo xtask vm run --dax device --image FILE --lossy`. When that command ends, all lines that
//! were not written back and fenced are lost. One test places bytes and ends. Then `is_there`, run
//! with the same image, checks them.
//!
//! With the feature `deliberate-bugs`, `OUTLIVE_DAX_BUG` names a step to leave out:
//! `dax-store-not-written-back`, `dax-store-not-fenced`, `dax-persist-not-written-back` or
//! `dax-persist-not-fenced`. Then some bytes must be missing.

use super::*;

/// Sizes below, at and above the limit for non-temporal stores; within a line, whole lines, and
/// across line borders.
const PLACED: [(u64, usize); 9] = [
    (8, 8),
    (100, 1),
    (120, 100),
    (4096, 64),
    (5000, 255),
    (6016, 256),
    (8191, 4097),
    (16_384, 4096),
    (30_001, 70_000),
];

fn device() -> DaxMedia {
    #[cfg(feature = "deliberate-bugs")]
    if let Ok(bug) = std::env::var("OUTLIVE_DAX_BUG") {
        outlive_layout::bugs::make(&bug);
    }
    let path = std::env::var_os("OUTLIVE_DAX_DEVICE").expect("OUTLIVE_DAX_DEVICE names a device DAX");
    let media = DaxMedia::device(Path::new(&path), true, false).unwrap();
    assert_eq!(
        media.persistence,
        Persistence::AfterWriteBack(Authority::Platform)
    );
    media
}

fn bytes(at: u64, len: usize) -> Vec<u8> {
    (1..=251).cycle().skip(in_memory(at) % 251).take(len).collect()
}

#[test]
#[ignore = "needs a device DAX in OUTLIVE_DAX_DEVICE, and overwrites it"]
fn what_the_unit_stores() {
    let media = device();
    for (at, len) in PLACED {
        media.store(at, &bytes(at, len)).unwrap();
    }
}

#[test]
#[ignore = "needs a device DAX in OUTLIVE_DAX_DEVICE, and overwrites it"]
fn what_an_adapter_places_before_a_persist() {
    let media = device();
    // Like an adapter's writes, these stay in the caches until a persist writes them back.
    let file = media.share().unwrap().expect("a device is shared");
    let adapter = map(&file, media.len, MapFlags::SHARED, Access::ReadWrite).unwrap();
    for (at, len) in PLACED {
        adapter.store(in_memory(at), &bytes(at, len));
        media.write_back(at..at + len as u64).unwrap();
    }
}

#[test]
#[ignore = "needs a device DAX in OUTLIVE_DAX_DEVICE, on which another test here placed something"]
fn is_there() {
    let media = device();
    for (at, len) in PLACED {
        let mut found = vec![0; len];
        media.load(at, &mut found).unwrap();
        assert!(found == bytes(at, len), "{len} bytes at {at}");
    }
}
