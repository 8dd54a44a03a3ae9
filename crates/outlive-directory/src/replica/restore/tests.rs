//! Another process writes at each stage of a restore.

use std::fs;
use std::path::PathBuf;

use super::*;
use crate::Entry;
use crate::instructions::Instructions;
use crate::snapshot::Snapshot;
use crate::testing::Site;

const FILES: [&str; 3] = ["a", "b", "c"];

/// A region with three small files, and a directory that is to get them.
struct Join {
    site: Site,
    replica: Replica,
}

impl Join {
    fn new() -> Self {
        let site = Site::new();
        let source = site.folder("source");
        site.folder("dir/old");
        for name in FILES {
            fs::write(source.join(name), "of the region").unwrap();
        }
        fs::hard_link(source.join("b"), source.join("link")).unwrap();
        std::os::unix::fs::symlink("a", site.folder("source/inner").join("symbolic")).unwrap();
        site.adopt("source").close().unwrap();
        let replica = Replica::open(&site.folder("dir"), 4096).unwrap();
        replica.claim(site.backup().region().id, None).unwrap();
        Self { site, replica }
    }

    fn snapshot(&self) -> (Snapshot, RawRegion) {
        let mut backup = self.site.backup();
        let set = backup.read_all().unwrap().snapshot.unwrap();
        (
            Snapshot::decode(&set.bytes, set.sequence).unwrap(),
            backup.raw_part().unwrap(),
        )
    }

    /// Restores the names, and returns what the contents need.
    fn names(&self) -> (Sources<'static>, RawRegion) {
        let (snapshot, region) = self.snapshot();
        *write(&self.replica.tree) = snapshot.tree;
        self.replica
            .restore_names(self.replica.take_inventory(u64::MAX).unwrap().into_expendable())
            .unwrap();
        (snapshot.table.into(), region)
    }

    fn fetch<'a>(&'a self, region: &'a mut RawRegion) -> Fetch<'a> {
        Fetch::new(&self.replica, region, self.replica.unchanged(&Table::default()))
    }

    fn restore(&self, expendable: Expendable) -> Restored {
        let (snapshot, mut region) = self.snapshot();
        let (outcome, had) = (Outcome::of(snapshot), Table::default());
        let restored = self
            .replica
            .restore(outcome, Surveyed::default(), &mut region, &had, expendable);
        restored.unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.replica.dir().join(name)
    }
}

#[test]
fn what_is_written_before_the_names_are_restored_is_set_aside() {
    let join = Join::new();
    for name in ["a", "b", "old/known"] {
        fs::write(join.path(name), "stale").unwrap();
    }
    let expendable = join.replica.take_inventory(u64::MAX).unwrap().into_expendable();
    for name in ["a", "added", "old/added"] {
        fs::write(join.path(name), "of a person").unwrap();
    }
    assert!(join.restore(expendable).is_whole);
    for name in ["a", "added", "old/added"] {
        assert_eq!(join.site.aside(name).as_deref(), Some("of a person"), "{name}");
    }
    assert_eq!((join.site.aside("b"), join.site.aside("old/known")), (None, None));
    assert!(
        FILES
            .iter()
            .all(|name| join.site.text(name).unwrap() == "of the region")
    );
    assert!(!join.path("old").exists());
}

#[test]
fn what_is_written_before_the_contents_are_restored_is_set_aside() {
    let join = Join::new();
    let (table, mut region) = join.names();
    fs::write(join.path("b"), "of a person").unwrap();
    assert!(
        join.replica
            .restore_files(table, join.fetch(&mut region), &|_| false)
            .is_err()
    );
    assert_eq!(join.site.aside("b").as_deref(), Some("of a person"));
    assert!(join.replica.damage().is_some());
    assert!(
        !join.path("link").exists(),
        "the next restore would write through it"
    );
}

#[test]
fn a_restored_file_that_is_overwritten_before_the_end_is_not_taken_for_the_regions() {
    let join = Join::new();
    let (table, mut region) = join.names();
    join.replica
        .restore_files(table, join.fetch(&mut region), &|_| false)
        .unwrap();
    fs::write(join.path("b"), "of equal size").unwrap();
    let file = File::options().write(true).open(join.path("b")).unwrap();
    // The clock of file times may not have ticked since the region's file was written.
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    join.replica.abandon();
    assert_eq!(join.site.aside("b").as_deref(), Some("of equal size"));
}

#[test]
fn what_is_written_while_a_file_waits_for_its_read_is_set_aside() {
    let join = Join::new();
    let (table, mut region) = join.names();
    let mut fetch = join.fetch(&mut region);
    let at = Entry {
        folder: FileId::ROOT,
        name: b"a",
    };
    let file = join.replica.tree().entry(at).unwrap();
    fetch.file(file, 13, &table.recipe(file, 4096)).unwrap();
    fs::write(join.path("a"), "of a person").unwrap();
    assert!(fetch.finish(table.table).is_err());
    assert_eq!(join.site.aside("a").as_deref(), Some("of a person"));
}

#[test]
fn a_folder_that_was_moved_in_has_changed_with_all_its_files() {
    let join = Join::new();
    let backup = join.site.folder("backup");
    fs::write(backup.join("data"), "of a person").unwrap();
    fs::create_dir(backup.join("empty")).unwrap();
    let stopped = join.site.tick();
    fs::rename(&backup, join.path("restored")).unwrap();
    join.replica.set_aside_since(stopped, None, "").unwrap();
    assert_eq!(join.site.aside("restored/data").as_deref(), Some("of a person"));
    assert!(join.site.aside("restored/empty/../data").is_some());
}

#[test]
fn small_files_share_one_read() {
    let join = Join::new();
    let (table, mut region) = join.names();
    assert_eq!(
        join.replica
            .restore_files(table, join.fetch(&mut region), &|_| false)
            .unwrap()
            .reads,
        1
    );
}

#[test]
fn clearing_sets_aside_what_another_process_has_added() {
    let join = Join::new();
    let (table, mut region) = join.names();
    join.replica
        .restore_files(table, join.fetch(&mut region), &|_| false)
        .unwrap();
    fs::write(join.path("added"), "of a person").unwrap();
    join.replica.clear(join.replica.all_stamped()).unwrap();
    assert_eq!(join.site.aside("added").as_deref(), Some("of a person"));
    assert_eq!((join.site.aside("a"), join.site.text("a")), (None, None));
}

#[test]
fn an_order_to_stop_ends_a_restore_between_two_files_and_sets_nothing_aside() {
    let mut join = Join::new();
    let instructions = Arc::<Instructions>::default();
    join.replica.obey(&instructions);
    let (table, mut region) = join.names();
    instructions.stop();
    assert!(
        join.replica
            .restore_files(table, join.fetch(&mut region), &|_| false)
            .is_err()
    );
    join.replica.abandon();
    assert_eq!(
        (join.site.text("a").unwrap(), join.site.aside("a")),
        (String::new(), None)
    );
}

#[test]
fn what_is_written_before_a_restore_fails_among_the_names_is_set_aside() {
    let (mut join, instructions) = (Join::new(), Arc::new(Instructions::default()));
    join.replica.obey(&instructions);
    fs::write(join.path("a"), "stale").unwrap();
    let expendable = join.replica.take_inventory(u64::MAX).unwrap().into_expendable();
    fs::write(join.path("c"), "of a person").unwrap();
    *write(&join.replica.tree) = join.snapshot().0.tree;
    instructions.stop();
    assert!(join.replica.restore_names(expendable).is_err());
    assert_eq!(join.site.aside("c").as_deref(), Some("of a person"));
    assert_eq!(join.site.aside("a"), None);
}

#[test]
fn a_new_file_that_is_renamed_while_the_directory_is_searched_is_set_aside() {
    let join = Join::new();
    let left_us = join.site.tick();
    fs::write(join.path("temporary"), "of a person").unwrap();
    let expendable = join.replica.take_inventory(left_us).unwrap().into_expendable();
    fs::rename(join.path("temporary"), join.path("a")).unwrap();
    join.restore(expendable);
    assert_eq!(join.site.aside("a").as_deref(), Some("of a person"));
}

#[test]
fn what_replaces_a_link_during_a_restore_is_set_aside() {
    let join = Join::new();
    let (table, mut region) = join.names();
    join.replica
        .restore_files(table, join.fetch(&mut region), &|_| false)
        .unwrap();
    fs::write(join.path("temporary"), "of a person").unwrap();
    fs::rename(join.path("temporary"), join.path("link")).unwrap();
    fs::remove_file(join.path("inner/symbolic")).unwrap();
    let outside = join.site.folder("outside").join("file");
    fs::write(&outside, "of a person").unwrap();
    std::os::unix::fs::symlink(outside, join.path("inner/symbolic")).unwrap();
    join.replica.abandon();
    for name in ["link", "inner/symbolic"] {
        assert_eq!(join.site.aside(name).as_deref(), Some("of a person"), "{name}");
    }
}

#[test]
fn what_is_written_before_a_restore_fails_at_its_end_is_set_aside() {
    let join = Join::new();
    let (snapshot, mut region) = join.snapshot();
    *write(&join.replica.tree) = snapshot.tree;
    let folders = join.replica.restore_names(join.replica.all_stamped()).unwrap();
    let restored = join
        .replica
        .restore_files(snapshot.table.into(), join.fetch(&mut region), &|_| false);
    fs::write(join.path("added"), "of a person").unwrap();
    fs::remove_dir_all(join.path("inner")).unwrap();
    assert!(join.replica.finish_restore(folders, restored.unwrap()).is_err());
    assert_eq!(join.site.aside("added").as_deref(), Some("of a person"));
}

#[test]
fn an_immutable_file_fails_the_sweep() {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    let join = Join::new();
    join.restore(join.replica.all_stamped());
    let file = File::open(join.path("a")).unwrap();
    let close = |flags| ioctl_setflags(&file, flags | IFlags::IMMUTABLE).map(|()| flags);
    let Ok(flags) = ioctl_getflags(&file).and_then(close) else {
        return eprintln!("SKIPPED: this user or file system cannot make a file immutable");
    };
    let swept = [(); 2].map(|()| join.replica.sweep_all());
    ioctl_setflags(&file, flags).unwrap();
    for failure in swept {
        assert!(failure.unwrap_err().to_string().contains("chattr"));
    }
    join.replica.sweep_all().unwrap();
}
