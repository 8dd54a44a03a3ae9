//! Directories that are too large to be read at a start, and the checksums that make that safe.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use crate::change::{Change, Entry, FileId, Kind, Permissions, Time};
use crate::marker::refuse_partial;
use crate::replica::READ_AT_ONCE;
use crate::testing::Site;
use crate::{Filler, Follower, Keeping, Owned, OwnerOptions, RunError};

const LARGE: u64 = READ_AT_ONCE + (1 << 20);
/// In the last chunk, which the verification reaches last.
const LATE: u64 = LARGE - 9;

/// A site whose folder `dir` has the file `large`, which is not in the region yet.
fn site() -> Site {
    let site = Site::with_region(96);
    fs::write(
        site.folder("dir").join("large"),
        vec![7; usize::try_from(LARGE).unwrap()],
    )
    .unwrap();
    site
}

fn begin(site: &Site, keeping: &Keeping) -> Result<Arc<Owned>, RunError> {
    Owned::begin_with(
        site.primary(),
        &site.folder("dir"),
        &OwnerOptions::default(),
        keeping,
    )
}

fn own(site: &Site) -> Arc<Owned> {
    begin(site, &Keeping::default()).unwrap()
}

fn at(name: &str) -> Entry<'_> {
    Entry {
        folder: FileId::ROOT,
        name: name.as_bytes(),
    }
}

fn id(owned: &Owned, name: &str) -> FileId {
    owned.parts().0.replica.tree().entry(at(name)).unwrap()
}

fn write(file: FileId, offset: u64, bytes: &[u8]) -> Change<'_> {
    Change::Write {
        file,
        offset,
        bytes,
        time: Time::now(),
    }
}

fn byte_at(path: &Path, offset: u64) -> u8 {
    let mut byte = [0];
    File::open(path)
        .unwrap()
        .read_exact_at(&mut byte, offset)
        .unwrap();
    byte[0]
}

/// Changes a byte as a disk does, without a trace in the file's time.
fn rot(path: &Path, offset: u64) {
    let (file, byte) = (
        File::options().write(true).open(path).unwrap(),
        byte_at(path, offset),
    );
    let time = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(&[byte ^ 1], offset).unwrap();
    file.set_modified(time).unwrap();
}

/// Lets the marker vouch for whatever the test has done since the owner ended.
fn vouch(site: &Site) {
    let (root, region) = (File::open(site.folder("dir")).unwrap(), site.backup().region().id);
    let before = crate::marker::stated(&root).unwrap().unwrap();
    let marker = crate::marker::Marker::write(&root, region, before.reached, 0).unwrap();
    marker.change(|state| state.origin = before.origin).unwrap();
    marker.leave(site.tick(), true).unwrap();
}

fn follow(site: &Site, name: &str) -> Follower {
    let mut follower = Follower::open(&site.folder(name), &mut site.backup(), false).unwrap();
    let all = site.backup().read_all().unwrap();
    follower
        .apply(all.snapshot.into_iter().chain(all.updates))
        .unwrap();
    follower
}

#[test]
fn a_start_reads_no_file_and_the_rest_is_repaired_in_the_background() {
    let site = site();
    let path = site.folder("dir").join("large");
    own(&site).close().unwrap();
    rot(&path, LATE);
    vouch(&site);
    let mut follower = follow(&site, "dir");
    assert_eq!((byte_at(&path, LATE), follower.fetched_bytes()), (6, 0));
    refuse_partial(&site.folder("dir")).unwrap();
    while byte_at(&path, LATE) != 7 {
        follower.look().unwrap();
    }
    assert_eq!(site.aside("large"), None);
}

#[test]
fn a_chunk_is_repaired_before_it_is_read_or_changed_in_part() {
    let site = site();
    let path = site.folder("dir").join("large");
    own(&site).close().unwrap();
    rot(&path, LATE);
    rot(&path, LATE - 8192);
    vouch(&site);
    let owned = own(&site);
    let file = id(&owned, "large");
    assert_eq!(owned.parts().0.read(file, LATE, 1).unwrap(), [7]);
    owned.change(&write(file, LATE - 8191, &[8])).unwrap();
    assert_eq!([LATE - 8192, LATE - 8191].map(|it| byte_at(&path, it)), [7, 8]);
    assert_eq!(owned.damage(), None);
}

#[test]
fn files_with_an_uncommitted_write_count_as_incomplete_until_they_are_verified() {
    let site = site();
    let (dir, path) = (site.folder("dir"), site.folder("dir").join("large"));
    let owned = own(&site);
    let (recorder, change) = (owned.parts().0, write(id(&owned, "large"), LATE, &[9]));
    let replica = &recorder.replica;
    replica
        .admit(&change)
        .and_then(|()| replica.make(&change))
        .unwrap();
    replica.note(&change).unwrap();
    owned.close().unwrap();
    drop((recorder, owned));
    let mut follower = follow(&site, "dir");
    assert_eq!(byte_at(&path, LATE), 9);
    while refuse_partial(&dir).is_err() {
        assert_eq!(fs::metadata(&path).unwrap().len(), LARGE);
        follower.look().unwrap();
    }
    assert_eq!(byte_at(&path, LATE), 7);
}

#[test]
fn a_file_that_has_got_the_name_of_another_is_not_taken_for_that() {
    let site = site();
    fs::write(site.folder("dir").join("old"), "old").unwrap();
    fs::write(site.folder("dir").join("new"), "new").unwrap();
    site.tick();
    fs::write(site.folder("dir").join("new"), "NEW").unwrap();
    let owned = own(&site);
    follow(&site, "other").leave();
    let (from, to, time) = (at("new"), at("old"), Time::now());
    owned
        .change(&Change::Rename {
            from,
            to,
            exchange: false,
            time,
        })
        .unwrap();
    owned.sync().unwrap();
    let _follower = follow(&site, "other");
    assert_eq!(fs::read(site.folder("other").join("old")).unwrap(), b"NEW");
}

/// Makes a random change of a file's contents below this size.
fn change_randomly(owned: &Owned, file: FileId, random: &mut fastrand::Rng, size: u64) {
    let (offset, time) = (random.u64(..size), Time::now());
    let offset = if random.bool() {
        offset / 4096 * 4096
    } else {
        offset
    };
    let length = [4096, 8192, random.usize(1..6000)][random.usize(..3)];
    let bytes = vec![random.u8(..4); length];
    let change = match random.u8(..12) {
        0 => Change::Size {
            file,
            size: offset.max(size / 2),
            time,
        },
        1 => Change::Zero {
            file,
            offset,
            length: length as u64,
            time,
        },
        _ => write(file, offset, &bytes),
    };
    owned.change(&change).unwrap();
}

#[test]
fn after_any_changes_and_snapshots_each_byte_has_a_checksum() {
    let site = Site::new();
    let path = site.folder("dir").join("file");
    fs::write(&path, [5; 20_000]).unwrap();
    let (owned, mut random) = (own(&site), fastrand::Rng::with_seed(1));
    let (recorder, file) = (owned.parts().0, id(&owned, "file"));
    for step in 0..600 {
        change_randomly(&owned, file, &mut random, 30_000);
        if step % 40 == 0 {
            recorder.save().unwrap();
        }
        let mut bytes = fs::read(&path).unwrap();
        bytes.resize(bytes.len().next_multiple_of(4096), 0);
        let tree = recorder.replica.tree();
        for (index, chunk) in (0..).zip(bytes.chunks_mut(4096)) {
            let expected = tree.node(file).unwrap().expected(index);
            assert!(expected.admits(chunk), "step {step}, chunk {index}");
            chunk[random.usize(..4096)] ^= 1;
            assert!(!expected.admits(chunk), "step {step}, chunk {index}");
        }
    }
}

#[test]
fn an_append_does_not_carry_a_rotten_byte_into_the_region() {
    let site = Site::new();
    let path = site.folder("dir").join("ledger");
    fs::write(&path, "pay 100").unwrap();
    let owned = own(&site);
    rot(&path, 4);
    assert!(owned.change(&write(id(&owned, "ledger"), 7, b"pay 5")).is_err());
    assert!(owned.damage().unwrap().contains("failing disk"));
    let _follower = follow(&site, "other");
    assert_eq!(fs::read(site.folder("other").join("ledger")).unwrap(), b"pay 100");
}

fn filler(id: u64) -> Keeping {
    let host = format!("host{id}");
    Keeping {
        filler: Some(Filler { host, id }),
        ..Keeping::default()
    }
}

#[test]
fn a_region_gets_all_that_changes_while_it_is_filled() {
    let site = site();
    let owned = begin(&site, &filler(1)).unwrap();
    let (large, mut random, mut after) = (id(&owned, "large"), fastrand::Rng::with_seed(2), 0);
    assert!(owned.status().filled_bytes.is_some());
    while after < 50 {
        change_randomly(&owned, large, &mut random, LARGE);
        let (name, file, time) = (format!("file{}", random.u8(..20)), owned.new_file(), Time::now());
        drop(owned.change(&Change::Remove { at: at(&name), time }));
        let (uid, gid) = (
            rustix::process::geteuid().as_raw(),
            rustix::process::getegid().as_raw(),
        );
        let permissions = Permissions {
            mode: 0o644,
            uid,
            gid,
        };
        owned
            .change(&Change::Create {
                at: at(&name),
                file,
                kind: Kind::File,
                permissions,
                time,
            })
            .unwrap();
        owned
            .change(&write(file, 0, &random.u64(..).to_le_bytes()))
            .unwrap();
        after += u32::from(!owned.is_incomplete());
        thread::yield_now();
    }
    owned.sync().unwrap();
    let _follower = follow(&site, "other");
    for entry in fs::read_dir(site.folder("dir")).unwrap().flatten() {
        let [ours, theirs] =
            ["dir", "other"].map(|it| fs::read(site.folder(it).join(entry.file_name())).unwrap());
        assert!(
            ours == theirs || entry.file_name() == crate::reserved::MARKER,
            "{entry:?}"
        );
    }
}

#[test]
fn only_the_host_that_has_begun_to_fill_a_region_goes_on() {
    let site = site();
    let primary = site.primary();
    filler(1).filler.unwrap().announce(&primary).unwrap();
    primary.close().unwrap();
    assert_eq!(Filler::of(&mut site.backup()).unwrap(), filler(1).filler);
    assert!(matches!(begin(&site, &filler(2)), Err(RunError::Filling { host }) if host == "host1"));
    let owned = begin(&site, &filler(1)).unwrap();
    while owned.is_incomplete() {
        thread::yield_now();
    }
    assert_eq!(Filler::of(&mut site.backup()).unwrap(), None);
}
