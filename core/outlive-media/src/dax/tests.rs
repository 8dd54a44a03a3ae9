//! Tests that need no persistent memory: an ordinary file is mapped instead. Truncating it raises
//! SIGBUS, as unreadable memory does. `tests/dax` needs real persistent memory.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use proptest::prelude::*;

use super::*;
use crate::superblock::MIN_MEDIA_LEN;
use crate::{Medium, Volume};

const LEN: u64 = 16 * BLOCK;

fn ordinary(kind: Kind, len: u64) -> DaxMedia {
    let file = tempfile::tempfile().unwrap();
    file.set_len(len).unwrap();
    let mapping = map(&file, len, MapFlags::SHARED, Access::ReadWrite).unwrap();
    let persistence = promise(Some(Domain::Memory), false);
    DaxMedia::new(mapping, file, Path::new("ordinary"), kind, persistence).unwrap()
}

/// A device that is unreadable from `at` on.
fn damaged(at: u64) -> DaxMedia {
    let media = ordinary(Kind::Device, LEN);
    media.store(0, &[7; BLOCK_BYTES]).unwrap();
    media.file.set_len(at).unwrap();
    media
}

proptest! {
    #[test]
    fn behaves_as_an_array(operations in prop::collection::vec(
        (0..LEN, prop_oneof![0..200_u64, 0..LEN], 0_u8..4, any::<u8>()), 1..20,
    )) {
        let media = ordinary(Kind::Device, LEN);
        let mut model = vec![0; in_memory(LEN)];
        for (at, len, kind, seed) in operations {
            let len = len.min(LEN - at);
            let range = in_memory(at)..in_memory(at + len);
            if kind == 0 {
                media.zero(at, len).unwrap();
                model[range.clone()].fill(0);
            } else {
                let bytes: Vec<u8> = (0..=250).cycle().map(|byte: u8| seed.wrapping_add(byte)).take(range.len()).collect();
                media.store(at, &bytes).unwrap();
                model[range.clone()].copy_from_slice(&bytes);
            }
            let mut found = vec![0xAA; range.len()];
            media.load(at, &mut found).unwrap();
            prop_assert_eq!(&found, &model[range]);
        }
        let mut all = vec![0; model.len()];
        media.load(0, &mut all).unwrap();
        prop_assert_eq!(all, model);
    }
}

#[test]
fn what_cannot_be_read_is_an_error_and_the_rest_is_served() {
    let media = damaged(2 * BLOCK);
    let mut found = [0; BLOCK_BYTES];
    let error = media.load(2 * BLOCK - 100, &mut found).unwrap_err();
    assert!(error.is_unreadable(), "{error:?}");
    assert!(matches!(error, MediaError::Load { at, len: BLOCK, .. } if at == 2 * BLOCK - 100));
    // Only the line that faulted is recorded as bad.
    assert_eq!(media.bad.within(0, LEN), Some(2 * BLOCK..2 * BLOCK + 64));
    media.load(0, &mut found).unwrap();
    assert_eq!(found, [7; BLOCK_BYTES]);
    media.load(2 * BLOCK - 100, &mut found[..100]).unwrap();
    let error = media.store(3 * BLOCK, b"nobody keeps this").unwrap_err();
    assert!(matches!(error, MediaError::Store { .. }), "{error:?}");
}

#[test]
fn a_line_that_is_written_whole_can_be_read_again() {
    let media = damaged(2 * BLOCK);
    media.load(2 * BLOCK, &mut [0]).unwrap_err();
    media.file.set_len(LEN).unwrap();
    // The memory works again, but the line stays bad until it is rewritten.
    assert!(media.load(2 * BLOCK, &mut [0]).unwrap_err().is_unreadable());
    media.store(2 * BLOCK + 1, &[1; 62]).unwrap_err();
    media.store(2 * BLOCK - 5, &[1; 100]).unwrap();
    let mut found = [0; 100];
    media.load(2 * BLOCK - 5, &mut found).unwrap();
    assert_eq!(found, [1; 100]);
}

#[test]
fn known_bad_blocks_are_not_touched() {
    let media = ordinary(Kind::Device, LEN);
    media.bad.add(512..1024);
    assert!(media.load(1000, &mut [0; 100]).unwrap_err().is_unreadable());
    media.load(1024, &mut [0; 100]).unwrap();
    media.store(1000, &[1; 100]).unwrap_err();
    media.store(512, &[1; 512]).unwrap();
    media.load(0, &mut [0; 4096]).unwrap();
}

#[test]
fn a_file_that_was_cut_off_is_no_damage_and_ends_the_medium() {
    let media = ordinary(Kind::File, LEN);
    let file = Arc::clone(&media.file);
    let medium = Medium::new(Box::new(media));
    file.set_len(BLOCK).unwrap();
    for error in [
        medium.load(2 * BLOCK, &mut [0]).unwrap_err(),
        medium.store(2 * BLOCK, b"x").unwrap_err(),
    ] {
        assert!(!error.is_unreadable());
        let source = std::error::Error::source(&error).unwrap().to_string();
        assert!(source.contains("truncated"), "{source}");
    }
    assert_eq!(
        file.metadata().unwrap().len(),
        BLOCK,
        "a store does not make it longer again"
    );
}

#[test]
fn a_persist_writes_back_what_an_adapter_may_have_placed_and_only_that() {
    let media = ordinary(Kind::Device, LEN);
    let file = Arc::clone(&media.file);
    let medium = Medium::new(Box::new(media));
    // Writing back a line beyond the end of the file fails, which shows which lines are written
    // back.
    file.set_len(2 * BLOCK).unwrap();
    medium.persist().unwrap();
    assert!(medium.share().unwrap().is_some());
    medium.persist_ranges([0..BLOCK, BLOCK..2 * BLOCK]).unwrap();
    assert_eq!((medium.persists(), medium.flushes()), (2, 2));
    let error = medium.persist_ranges([0..BLOCK, 3 * BLOCK..3 * BLOCK + 1]);
    assert!(matches!(error, Err(MediaError::Poisoned { .. })), "{error:?}");
    assert!(medium.load(0, &mut [0]).is_err(), "nothing about it is certain");
}

#[test]
fn files_are_not_shared() {
    assert!(ordinary(Kind::File, LEN).share().unwrap().is_none());
}

#[test]
fn it_carries_a_volume() {
    let media = ordinary(Kind::Device, MIN_MEDIA_LEN);
    assert_eq!(media.holds(false).unwrap(), Stored::New);
    let file = media.file.try_clone().unwrap();
    let volume = Volume::start(Medium::new(Box::new(media)), Stored::New).unwrap();
    let incarnation = volume.incarnation();
    drop(volume);
    let mapping = map(&file, MIN_MEDIA_LEN, MapFlags::SHARED, Access::ReadWrite).unwrap();
    let again = promise(Some(Domain::Caches), false);
    let media = DaxMedia::new(mapping, file, Path::new("again"), Kind::Device, again).unwrap();
    // A medium is kept even if overwriting is allowed.
    assert_eq!(media.holds(true).unwrap(), Stored::Before);
    let volume = Volume::start(Medium::new(Box::new(media)), Stored::Before).unwrap();
    assert!(volume.incarnation() > incarnation);
}

#[test]
fn a_device_that_holds_something_else_is_overwritten_only_where_that_is_said() {
    let media = ordinary(Kind::Device, MIN_MEDIA_LEN);
    media.store(5000, b"a letter").unwrap();
    let error = media.holds(false).unwrap_err();
    assert!(matches!(error, MediaError::Occupied { .. }));
    assert!(error.to_string().contains("format"), "{error}");
    assert_eq!(media.holds(true).unwrap(), Stored::New);
    // The unreadable block may have been a superblock.
    media.bad.add(0..64);
    assert_eq!(media.holds(true).unwrap(), Stored::Before);
}

#[test]
fn what_is_no_persistent_memory_is_refused_and_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("m");
    let open = |path: &Path, size| DaxMedia::open(path, size, DaxOptions::default()).err().unwrap();
    let error = open(&path, Some(MIN_MEDIA_LEN));
    assert!(matches!(error, MediaError::NotDax { .. }), "{error:?}");
    assert!(error.to_string().contains("dax=always"), "{error}");
    assert!(!path.exists());
    std::fs::write(&path, b"a letter").unwrap();
    assert!(matches!(open(&path, None), MediaError::NotDax { .. }));
    assert_eq!(std::fs::read(&path).unwrap(), b"a letter");
    assert!(!DaxMedia::is_device(Path::new("/dev/null")));
    let error = DaxMedia::open_for_check(Path::new("/dev/null"), false);
    assert!(matches!(error, Err(MediaError::NotDax { .. })));
    let format = DaxOptions {
        format: true,
        ..DaxOptions::default()
    };
    let error = DaxMedia::open(&path, None, format).err().unwrap();
    assert!(matches!(error, MediaError::Open { .. }), "{error:?}");
}

#[test]
fn persistence_is_promised_only_where_it_is_declared() {
    use Authority::{Operator, Platform};

    for (domain, declared, promised) in [
        (None, false, Persistence::PlacedOnly),
        (None, true, Persistence::AfterWriteBack(Operator)),
        (Some(Domain::Memory), false, Persistence::AfterWriteBack(Platform)),
        (Some(Domain::Memory), true, Persistence::AfterWriteBack(Platform)),
        (Some(Domain::Caches), false, Persistence::WhenPlaced(Platform)),
    ] {
        assert_eq!(promise(domain, declared), promised);
    }
}

/// Measures the costs behind `STREAMED` (`docs/internals/decisions.md`).
#[test]
#[ignore = "a measurement: cargo test --release -p outlive-media --lib what_stores_cost -- --ignored --nocapture"]
fn what_stores_cost() {
    const AREA: u64 = 256 << 20;
    const ROUNDS: usize = 15;
    let media = ordinary(Kind::Device, AREA);
    media.zero(0, AREA).unwrap();
    println!(
        "{:>8} {:>12} {:>12} {:>12}  (ns, medians)",
        "bytes", "not persistent", "written back", "streamed"
    );
    for len in [8, 64, 256, 512, 1024, 2048, 4096, 16384, 65536, 1 << 20] {
        let bytes = vec![7; len];
        let count = ((32 << 20) / len).min(20_000);
        let mut samples = [const { Vec::new() }; 3];
        for round in 0..ROUNDS {
            for (way, samples) in samples.iter_mut().enumerate() {
                let begun = std::time::Instant::now();
                for store in 0..count {
                    // Strides that defeat the prefetcher, over an area larger than the caches.
                    let at = (store * 1_000_003 + round * 77) * 4096 % (in_memory(AREA) - len) / 64 * 64;
                    match way {
                        0 => media.mapping.store(at, &bytes),
                        way => media.place(at, &bytes, way == 2).unwrap(),
                    }
                }
                samples.push(begun.elapsed().as_nanos() / count as u128);
            }
        }
        let [plain, back, streamed] = samples.map(|mut samples| {
            samples.sort_unstable();
            samples[ROUNDS / 2]
        });
        println!("{len:>8} {plain:>12} {back:>12} {streamed:>12}");
    }
    let begun = std::time::Instant::now();
    media.flush().unwrap();
    println!("writing {} MiB back: {:?}", AREA >> 20, begun.elapsed());
    let begun = std::time::Instant::now();
    media.flush().unwrap();
    println!("again, when nothing is left to write: {:?}", begun.elapsed());
}

const FAULTS: &str = "OUTLIVE_TEST_FAULTS";

#[test]
fn faults_elsewhere_still_end_the_process() {
    if std::env::var_os(FAULTS).is_some() {
        let media = damaged(BLOCK);
        media.load(BLOCK, &mut [0]).unwrap_err();
        // A plain load, without the routines that survive faults.
        media.mapping.load(in_memory(2 * BLOCK), &mut [0]);
        unreachable!("there is no such page");
    }
    let name = "dax::tests::faults_elsewhere_still_end_the_process";
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name])
        .env(FAULTS, "yes")
        .output()
        .unwrap();
    assert_eq!(child.status.signal(), Some(libc::SIGBUS), "{child:?}");
}
