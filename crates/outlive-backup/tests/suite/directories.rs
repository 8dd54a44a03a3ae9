//! A program's directory returns as it was at one commit: into a folder, as a region, or as a copy.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use object_store::ObjectStoreExt;
use outlive_backup::{Error, Event, copy_directory};
use outlive_directory::{Change, FileId, Owned, OwnerOptions, Time};
use serde_json::json;
use tempfile::{TempDir, tempdir};

use crate::support::{NAME, Site, append, moment, noise, now, save, site};

const PAGE_BYTES: usize = 16 << 10;
const PAGES: u64 = 320;

/// Overwrites the pages of its only file in turn, so that the file shows which writes it has.
struct Program {
    owned: Arc<Owned>,
    writes: AtomicU64,
    dir: TempDir,
}

impl Program {
    /// Its region is so small that it needs a snapshot every few dozen writes.
    fn new(site: &Site) -> Self {
        site.session
            .create(NAME, &outlive_directory::region(12 << 20))
            .unwrap();
        let dir = tempdir().unwrap();
        fs::write(
            dir.path().join("pages"),
            (0..PAGES).map(page).collect::<Vec<_>>().concat(),
        )
        .unwrap();
        Self::start(site, NAME, dir)
    }

    fn start(site: &Site, name: &str, dir: TempDir) -> Self {
        let owned = Owned::begin(site.own(name), dir.path(), &OwnerOptions::default()).unwrap();
        Self {
            owned,
            writes: writes_in(dir.path()).into(),
            dir,
        }
    }

    /// Returns the moment after these writes, and the number of all.
    fn write(&self, count: u64) -> (u64, u64) {
        let first = self.writes.fetch_add(count, Ordering::Relaxed);
        for number in first..first + count {
            let offset = number % PAGES * PAGE_BYTES as u64;
            self.owned
                .change(&Change::Write {
                    file: FileId(2),
                    offset,
                    bytes: &page(number),
                    time: Time::now(),
                })
                .unwrap();
        }
        self.owned.sync().unwrap();
        (moment(), first + count)
    }
}

fn update(change: &Change<'_>) -> Vec<u8> {
    postcard::to_extend(change, b"OLD\x01".to_vec()).unwrap()
}

fn page(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(PAGE_BYTES / 8)
}

/// The number of writes in a folder. It must have all of them, and no part of a later one.
fn writes_in(dir: &Path) -> u64 {
    let file = fs::read(dir.join("pages")).unwrap();
    let pages: Vec<_> = file.chunks(PAGE_BYTES).collect();
    let count = 1 + pages
        .iter()
        .map(|page| u64::from_le_bytes(*page.first_chunk().unwrap()))
        .max()
        .unwrap();
    for number in count - PAGES..count {
        assert!(
            pages[usize::try_from(number % PAGES).unwrap()] == page(number),
            "write {number} of {count}"
        );
    }
    count
}

fn unpacked(site: &Site, at_ms: Option<u64>) -> TempDir {
    let dir = tempdir().unwrap();
    site.moment(at_ms)
        .unwrap()
        .to_folder(dir.path(), &|_| ())
        .unwrap();
    dir
}

#[test]
fn any_commit_returns_across_snapshots_and_takeovers() {
    let (_server, site) = site();
    let (mut program, mut moments) = (Program::new(&site), Vec::new());
    site.back_up().unwrap();
    for round in 0..12 {
        moments.extend([program.write(9), program.write(9)]);
        if round % 5 == 4 {
            program = Program::start(&site, NAME, tempdir().unwrap());
        }
        assert_eq!(site.back_up().unwrap(), []);
    }
    assert_eq!(site.times().len(), 1);
    for (at_ms, writes) in moments.iter().step_by(3) {
        assert_eq!(writes_in(unpacked(&site, Some(*at_ms)).path()), *writes);
    }
    site.restore(Some(moments[16].0), "before").unwrap();
    let restored = Program::start(&site, "before", tempdir().unwrap());
    // More than its journal takes, so the restored region must save snapshots.
    assert_eq!(restored.write(200).1, moments[16].1 + 200);
}

#[test]
fn a_snapshot_with_bytes_of_later_writes_counts_only_with_them() {
    let (_server, site) = site();
    let program = Program::new(&site);
    program.owned.close().unwrap();
    // Play an owner that saves the same files while the journal leads to them: the last page is
    // first wrong, and right again before the seal.
    let primary = site.own(NAME);
    let payload = primary.newest_snapshot().unwrap().unwrap().bytes;
    let mut saving = primary.begin_save().unwrap();
    let [during, _] = [7, PAGES - 1].map(|number| {
        let offset = (PAGES - 1) * PAGE_BYTES as u64;
        let write = Change::Write {
            file: FileId(2),
            offset,
            bytes: &page(number),
            time: Time::now(),
        };
        append(&primary, update(&write))
    });
    std::io::Write::write_all(&mut saving, &payload).unwrap();
    saving.commit().unwrap().wait().unwrap();
    site.back_up().unwrap();
    assert!(matches!(site.moment(Some(during)), Err(Error::NoSuchTime { .. })));
    assert_eq!(
        writes_in(unpacked(&site, Some(site.times()[0].from_ms)).path()),
        PAGES
    );
}

#[test]
fn chunks_that_are_overwritten_during_the_copy_come_from_a_later_snapshot() {
    let (_server, site) = site();
    let (program, is_first) = (Program::new(&site), AtomicBool::new(true));
    let overwrite = || {
        if is_first.swap(false, Ordering::Relaxed) {
            program.write(PAGES);
        }
    };
    site.job(&|_| overwrite()).once().unwrap();
    assert_eq!(
        writes_in(unpacked(&site, Some(site.times()[0].from_ms)).path()),
        2 * PAGES
    );

    is_first.store(true, Ordering::Relaxed);
    let must_stop = || {
        overwrite();
        false
    };
    copy_directory(
        &mut site.session.backup(NAME).unwrap(),
        (&site.session, "copy"),
        |spec| spec,
        &must_stop,
    )
    .unwrap();
    assert_eq!(
        writes_in(Program::start(&site, "copy", tempdir().unwrap()).dir.path()),
        3 * PAGES
    );
}

#[test]
fn a_snapshot_right_after_a_takeover_is_a_gap_only_if_it_may_replace_the_files() {
    // The new owner's first update says after which sequence each owner began.
    for (began, is_gap) in [(&[0, 1][..], false), (&[1], true), (&[0, 1000], true)] {
        let (_server, site) = site();
        Program::new(&site).owned.close().unwrap();
        site.back_up().unwrap();
        let primary = site.own(NAME);
        save(&primary, primary.newest_snapshot().unwrap().unwrap().bytes);
        let owners: Vec<_> = began
            .iter()
            .map(|it| json!({"owner": it, "sequence": it}))
            .collect();
        let history = json!({"owners": owners}).to_string();
        append(
            &primary,
            update(&Change::Attribute {
                file: FileId::ROOT,
                name: b"outlive.history",
                value: Some(history.as_bytes()),
            }),
        );
        assert_eq!(site.back_up().unwrap().len(), usize::from(is_gap), "{began:?}");
    }
}

#[test]
fn a_journal_that_was_overwritten_is_a_gap() {
    let (_server, site) = site();
    let program = Program::new(&site);
    site.back_up().unwrap();
    let (missed, (_, writes)) = (program.write(1).0, program.write(200));
    assert!(matches!(site.back_up().unwrap()[..], [Event::Gap(from, to)] if from < missed && missed < to));
    assert_eq!(writes_in(unpacked(&site, None).path()), writes);
}

#[test]
fn a_folder_gets_links_modes_and_times_or_stays_as_it_was() {
    let (_server, site) = site();
    let (dir, elsewhere) = (tempdir().unwrap(), tempdir().unwrap());
    let path = |name| dir.path().join(name);
    fs::create_dir(path("inner")).unwrap();
    fs::write(path("inner/file"), noise(1, 5000)).unwrap();
    fs::set_permissions(path("inner/file"), PermissionsExt::from_mode(0o440)).unwrap();
    fs::File::create(path("hole")).unwrap().set_len(1 << 20).unwrap();
    fs::hard_link(path("inner/file"), path("hard")).unwrap();
    symlink("inner/file", path("soft")).unwrap();
    let describe = |dir: &Path| {
        ["inner", "inner/file", "hole", "hard", "soft"].map(|name| {
            let found = fs::symlink_metadata(dir.join(name)).unwrap();
            (
                found.mode(),
                found.nlink(),
                found.modified().unwrap(),
                fs::read(dir.join(name)).ok(),
            )
        })
    };
    let before = describe(dir.path());
    let owned = Owned::begin(
        site.create(&outlive_directory::region(8 << 20)),
        dir.path(),
        &OwnerOptions::default(),
    );
    owned.unwrap().close_with(b"a note").unwrap();
    site.back_up().unwrap();

    let into = elsewhere.path().join("files");
    let restore = |site: &Site| site.moment(None)?.to_folder(&into, &|_| ());
    assert!(restore(&site.hooked(Duration::ZERO, |request| request < 4)).is_err());
    assert_eq!(fs::read_dir(&elsewhere).unwrap().count(), 0);
    fs::create_dir_all(elsewhere.path().join("files.outlive-restoring/left by a kill")).unwrap();
    restore(&site).unwrap();
    assert!(matches!(restore(&site), Err(Error::Exists(_))));
    assert!(describe(&into) == before);
    assert_eq!(
        [elsewhere.path(), &into].map(|dir| fs::read_dir(dir).unwrap().count()),
        [1, 4]
    );
}

#[test]
fn a_directory_whose_objects_are_gone_is_copied_anew() {
    let (_server, site) = site();
    let program = Program::new(&site);
    program.write(9);
    site.back_up().unwrap();
    for object in site.data() {
        let site = site.fork();
        now(site.objects.delete(&object.location));
        let (_, writes) = program.write(1);
        assert!(matches!(site.back_up(), Err(Error::Damaged(_))));
        assert_eq!(writes_in(unpacked(&site, None).path()), writes);
    }
}
