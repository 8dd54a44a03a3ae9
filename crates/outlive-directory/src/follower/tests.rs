//! What a follower does with the files that it finds, and what its marker says.

mod large;
mod others;

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::*;
use crate::change::{Change, Entry, FileId, Time};
use crate::chunks::sum;
use crate::history::OWNERS;
use crate::marker::{self, Found, State};
use crate::options::Keeping;
use crate::testing::Site;
use crate::{Owned, OwnerOptions};

/// A region whose `file` holds this text, and its owner.
fn site_with(text: &str) -> (Site, Arc<Owned>) {
    let site = Site::new();
    fs::write(site.folder("below").join("file"), text).unwrap();
    let owned = site.adopt("below");
    (site, owned)
}

/// Commits new contents of `file`.
fn write(owned: &Owned, text: &str) {
    let change = Change::Write {
        file: FileId(2),
        offset: 0,
        bytes: text.as_bytes(),
        time: Time::now(),
    };
    owned.change(&change).unwrap();
    owned.sync().unwrap();
}

/// Joins a region that holds these sets, as a standby does.
fn join(site: &Site, sets: Vec<Set>) -> Follower {
    let mut follower = site.follower();
    follower.admit(&sets, false, false).unwrap();
    follower.apply(sets).unwrap();
    follower
}

fn marked(site: &Site, name: &str) -> State {
    let root = fs::File::open(site.folder(name)).unwrap();
    match marker::find(&root, site.backup().region().id).unwrap() {
        Found::Stated(state) => state,
        found => panic!("{found:?}"),
    }
}

#[test]
fn what_is_written_between_two_followers_is_set_aside() {
    let site = Site::new();
    let _owned = site.adopt("below");
    join(&site, site.sets()).leave();
    assert!(marked(&site, "dir").reached.is_some());
    join(&site, site.sets()).abandon();
    site.tick();
    fs::write(site.folder("dir").join("file"), "of a person").unwrap();
    join(&site, site.sets());
    assert_eq!(site.text("file"), None);
    assert_eq!(site.aside("file").unwrap(), "of a person");
}

/// Files in the places of both folders make every move fail, as a full disk does.
fn block_aside(site: &Site) -> [PathBuf; 2] {
    let dir = site.folder("dir");
    let places = [dir.with_added_extension("aside"), dir.join(".outlive-aside")];
    places.iter().for_each(|place| fs::write(place, "").unwrap());
    places
}

#[test]
fn what_a_follower_cannot_set_aside_is_left_to_the_next_one() {
    for (name, is_killed) in [("file", false), ("added", false), ("file", true), ("added", true)] {
        let (site, _owned) = site_with("old");
        let mut follower = join(&site, site.sets());
        let blocked = block_aside(&site);
        fs::write(site.folder("dir").join(name), "of a person").unwrap();
        let looked = Patrol::default().look(&follower.replica);
        assert!(looked.is_err() || follower.replica.damage().is_some());
        if !is_killed {
            drop(follower.look());
            follower.abandon();
        }
        drop(follower);
        assert!(site.follower().apply(site.sets()).is_err(), "{name}");
        blocked.iter().for_each(|place| fs::remove_file(place).unwrap());
        join(&site, site.sets());
        assert_eq!(site.aside(name).unwrap(), "of a person");
        assert_eq!(site.text("file").unwrap(), "old");
    }
}

#[test]
fn a_sweep_that_sets_everything_aside_ends_the_doubt() {
    let (site, _owned) = site_with("old");
    let follower = join(&site, site.sets());
    let blocked = block_aside(&site);
    fs::write(site.folder("dir").join("added"), "of a person").unwrap();
    assert!(Patrol::default().look(&follower.replica).is_err());
    assert!(marked(&site, "dir").checked_us.is_some());
    blocked.iter().for_each(|place| fs::remove_file(place).unwrap());
    follower.leave();
    assert_eq!(marked(&site, "dir").checked_us, None);
    assert_eq!(site.aside("added").unwrap(), "of a person");
}

#[test]
fn a_follower_that_has_just_joined_sets_its_files_aside_for_an_adopted_directory() {
    let (site, owned) = site_with("last copy");
    owned.close().unwrap();
    let mut follower = join(&site, site.sets());
    fs::write(site.folder("adopted").join("file"), "restored").unwrap();
    site.adopt("adopted").close().unwrap();
    assert!(matches!(
        follower.apply(site.sets()),
        Err(RunError::Differs { .. })
    ));
    drop(follower);
    site.follower().apply(site.sets()).unwrap();
    assert_eq!(site.text("file").unwrap(), "restored");
    assert_eq!(site.aside("file").unwrap(), "last copy");
}

#[test]
fn a_killed_follower_sets_its_files_aside_if_the_region_lacks_its_last_changes() {
    let (site, owned) = site_with("old");
    let older = site.sets();
    let mut follower = join(&site, older.clone());
    write(&owned, "new");
    let updates = site
        .sets()
        .into_iter()
        .filter(|set| set.kind != SetKind::Snapshot);
    follower.apply(updates).unwrap();
    // A follower that still runs leaves that to the next one.
    assert!(matches!(
        follower.refuse_loss(&older),
        Err(RunError::Differs { .. })
    ));
    drop(follower);
    join(&site, older);
    assert_eq!(site.text("file").unwrap(), "old");
    assert_eq!(site.aside("file").unwrap(), "new");
}

#[test]
fn a_killed_follower_sets_nothing_aside_if_the_region_has_it_all() {
    let (site, owned) = site_with("old");
    write(&owned, "new");
    drop(join(&site, site.sets()));
    owned.close().unwrap();
    drop(owned);
    let _next = Owned::begin(site.primary(), &site.folder("below"), &OwnerOptions::default()).unwrap();
    join(&site, site.sets());
    assert_eq!(
        (site.text("file").unwrap(), site.aside("file")),
        ("new".to_owned(), None)
    );
}

#[test]
fn a_host_that_is_older_than_the_history_sets_its_files_aside() {
    for (takeovers, aside) in [(OWNERS - 1, None), (OWNERS, Some("maybe the last copy"))] {
        let (site, owned) = site_with("maybe the last copy");
        join(&site, site.sets()).leave();
        owned.close().unwrap();
        drop(owned);
        for _ in 0..takeovers {
            let next = Owned::begin(site.primary(), &site.folder("below"), &OwnerOptions::default());
            next.unwrap().close().unwrap();
        }
        join(&site, site.sets());
        assert_eq!(site.aside("file").as_deref(), aside);
    }
}

#[test]
fn the_directory_of_a_host_that_has_crashed_is_no_source() {
    for (is_clean, has_rebooted) in [(false, true), (true, true), (false, false)] {
        let (site, _owned) = site_with("maybe not on the disk");
        let follower = join(&site, site.sets());
        let marked = follower.replica.mark(|state| {
            state.is_clean = is_clean;
            if has_rebooted {
                state.boot = "an earlier one".to_owned();
            }
        });
        marked.unwrap();
        let is_refused = marker::refuse_partial(&site.folder("dir")).is_err();
        assert_eq!(is_refused, has_rebooted && !is_clean);
    }
}

#[test]
fn what_a_marker_lacks_after_a_loss_of_power_is_set_aside() {
    let (site, owned) = site_with("old");
    let (older, path) = (site.sets(), site.folder("dir").join(".outlive-run"));
    join(&site, older.clone()).abandon();
    let (on_disk, file) = (fs::read(&path).unwrap(), site.folder("dir").join("file"));
    site.tick();
    write(&owned, "new");
    drop(join(&site, site.sets()));
    // The file has reached the disk, and the marker's last version has not.
    fs::File::open(file).unwrap().sync_all().unwrap();
    fs::write(path, on_disk).unwrap();
    join(&site, older);
    assert_eq!(site.aside("file").unwrap(), "new");
}

#[test]
fn a_takeover_does_not_count_as_the_set_that_was_lost_in_its_place() {
    let (site, owned) = site_with("old");
    owned.close().unwrap();
    drop(owned);
    let last = join(&site, site.sets()).point().unwrap();
    let next = Owned::begin(site.primary(), &site.folder("below"), &OwnerOptions::default()).unwrap();
    next.sync().unwrap();
    let lost = Point {
        sequence: last.sequence + 1,
        ..last
    };
    let history = history_with(&site.sets()).unwrap();
    assert!(history.has(last, u64::MAX) && !history.has(lost, u64::MAX));
}

#[test]
fn an_owners_marker_has_each_commit_when_it_is_acknowledged() {
    let (site, owned) = site_with("old");
    for text in ["one", "two", "six"] {
        write(&owned, text);
        assert_eq!(
            marked(&site, "below").reached.unwrap().sequence,
            end_of(&site.sets())
        );
    }
}

#[test]
fn replace_sets_aside_the_files_of_the_last_owner_of_another_region() {
    let site = Site::new();
    fs::write(site.folder("dir").join("file"), "newest").unwrap();
    site.adopt("dir").close().unwrap();
    let (again, _owned) = site_with("lagged");
    let mut follower = Follower::open(&site.folder("dir"), &mut again.backup(), true).unwrap();
    follower.apply(again.sets()).unwrap();
    assert_eq!(site.text("file").unwrap(), "lagged");
    assert_eq!(site.aside("file").unwrap(), "newest");
}

#[test]
fn replace_sets_aside_unrelated_files_and_those_that_the_region_has_lost() {
    let (site, owned) = site_with("old");
    let older = site.sets();
    let replace_with = |sets: Vec<Set>| {
        let mut follower = Follower::open(&site.folder("dir"), &mut site.backup(), true).unwrap();
        follower.admit(&sets, false, false).unwrap();
        follower.apply(sets).unwrap();
        follower.leave();
    };
    fs::write(site.folder("dir").join("letter"), "mine").unwrap();
    write(&owned, "new");
    replace_with(site.sets());
    assert_eq!(
        (site.text("letter"), site.aside("letter").unwrap()),
        (None, "mine".to_owned())
    );
    replace_with(site.sets());
    assert_eq!(site.aside("file"), None);
    replace_with(older);
    assert_eq!(
        [site.text("file").unwrap(), site.aside("file").unwrap()],
        ["old", "new"]
    );
}

#[test]
fn kept_files_fill_another_region_only_if_they_are_adopted() {
    let (site, owned) = site_with("old");
    join(&site, site.sets()).leave();
    owned.close().unwrap();
    drop(owned);
    let new = Site::new();
    for (host, has_run) in [("dir", false), ("below", true)] {
        let begun = Owned::begin(new.primary(), &site.folder(host), &OwnerOptions::default());
        assert!(matches!(begun, Err(RunError::Kept { was_owner, .. }) if was_owner == has_run));
    }
}

#[test]
fn replace_says_that_an_empty_region_gets_the_directory() {
    let site = Site::new();
    fs::write(site.folder("dir").join("file"), "mine").unwrap();
    let options = OwnerOptions {
        replace: true,
        ..OwnerOptions::default()
    };
    let owned = Owned::begin(site.primary(), &site.folder("dir"), &options).unwrap();
    assert!(
        owned
            .remarks()
            .0
            .concat()
            .contains("--replace has set nothing aside")
    );
    assert_eq!(site.text("file").unwrap(), "mine");
}

#[test]
fn an_order_to_stop_interrupts_a_join_and_an_import() {
    let (site, owned) = site_with("long");
    let keeping = Keeping {
        adopt: true,
        ..Keeping::default()
    };
    keeping.instructions.stop();
    let mut follower = site.follower();
    follower.obey(&keeping.instructions);
    assert!(follower.apply(site.sets()).is_err() && keeping.instructions.has_interrupted());
    assert_eq!(follower.fetched_bytes(), 0);
    drop(follower);
    owned.close().unwrap();
    fs::write(site.folder("other").join("file"), "other").unwrap();
    assert!(
        Owned::begin_with(
            site.primary(),
            &site.folder("other"),
            &OwnerOptions::default(),
            &keeping
        )
        .is_err()
    );
    join(&site, site.sets());
    assert_eq!(
        (site.text("file").unwrap(), site.aside("file")),
        ("long".to_owned(), None)
    );
}

#[test]
fn an_owner_ends_without_a_manager_and_leaves_its_note() {
    let (mut site, owned) = site_with("old");
    site.server.stop_manager();
    // The thread that saves then waits for the manager, too.
    owned.heal();
    write(&owned, "new");
    owned.close_within(b"note", Duration::ZERO).unwrap();
    site.server.resume_manager();
    assert!(marked(&site, "below").is_clean);
    assert_eq!(join(&site, site.sets()).note(), Some(&b"note"[..]));
}

fn entry(name: &str) -> Entry<'_> {
    Entry {
        folder: FileId::ROOT,
        name: name.as_bytes(),
    }
}

fn rename(owned: &Owned, from: &str, to: &str) {
    let change = Change::Rename {
        from: entry(from),
        to: entry(to),
        exchange: false,
        time: Time::now(),
    };
    owned.change(&change).unwrap();
    owned.sync().unwrap();
}

/// The region's sets, with a snapshot that takes the only chunk of this text for damaged.
fn damaged(site: &Site, text: &str) -> Vec<Set> {
    let mut chunk = text.as_bytes().to_vec();
    chunk.resize(4096, 0);
    let (mut sets, sum) = (site.sets(), sum(&chunk).to_le_bytes());
    let mut snapshot = sets[0].bytes.to_vec();
    let at = snapshot
        .windows(sum.len())
        .position(|bytes| bytes == sum)
        .unwrap();
    snapshot[at] ^= 1;
    sets[0].bytes = snapshot;
    sets
}

#[test]
fn a_directory_that_is_right_keeps_its_files_and_fetches_nothing() {
    let site = Site::new();
    for name in ["file", "moved", "removed"] {
        fs::write(site.folder("dir").join(name), name).unwrap();
    }
    let owned = site.adopt("dir");
    rename(&owned, "moved", "here");
    rename(&owned, "file", "removed");
    owned.close().unwrap();
    drop(owned);
    let open = fs::File::open(site.folder("dir").join("here")).unwrap();
    assert_eq!(join(&site, site.sets()).fetched_bytes(), 0);
    assert_eq!(open.metadata().unwrap().nlink(), 1);
    assert_eq!(site.text("removed").unwrap(), "file");
}

#[test]
fn a_file_that_was_deleted_since_the_snapshot_is_not_needed() {
    let (site, owned) = site_with("old");
    let (at, time) = (entry("file"), Time::now());
    owned.change(&Change::Remove { at, time }).unwrap();
    owned.sync().unwrap();
    assert_eq!(join(&site, damaged(&site, "old")).fetched_bytes(), 0);
}

#[test]
fn a_directory_stays_adoptable_if_the_region_cannot_supply_what_it_lacks() {
    for is_renamed in [true, false] {
        let (site, owned) = site_with("last good copy");
        join(&site, site.sets()).leave();
        match is_renamed {
            true => rename(&owned, "file", "moved"),
            false => write(&owned, "LAST"),
        }
        owned.close().unwrap();
        let (mut follower, sets) = (site.follower(), damaged(&site, "last good copy"));
        for _ in 0..2 {
            let applied = follower.apply(sets.clone());
            assert!(matches!(applied, Err(RunError::Outdated { .. })), "{applied:?}");
        }
        drop(follower);
        assert_eq!(site.text("file").unwrap(), "last good copy");
        // An adoption reads the region itself.
        let primary = site.primary();
        primary.save(sets[0].bytes.clone()).unwrap().wait().unwrap();
        primary.close().unwrap();
        site.adopt("dir").close().unwrap();
    }
}

/// Another process, which has `file` in `dir` open for writing until it is dropped.
struct Holder(Child);

impl Holder {
    fn new(site: &Site) -> Self {
        let file = fs::File::options()
            .append(true)
            .open(site.folder("dir").join("file"));
        let mut cat = Command::new("cat");
        let child = cat.stdin(Stdio::piped()).stdout(file.unwrap()).spawn().unwrap();
        let program = |process: &str| fs::read_link(format!("/proc/{process}/exe")).ok();
        while program(&child.id().to_string()) == program("self") {
            std::thread::yield_now();
        }
        Self(child)
    }

    fn is_named_in(&self, text: &str) -> bool {
        text.contains(&format!("process {} (", self.0.id()))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // That closes its input first.
        self.0.wait().unwrap();
    }
}

#[test]
fn a_start_is_refused_while_another_process_has_a_file_open_for_writing() {
    let site = Site::new();
    fs::write(site.folder("dir").join("file"), "mine").unwrap();
    let begin = || Owned::begin(site.primary(), &site.folder("dir"), &OwnerOptions::default());
    // The first start, and a later one.
    for _ in 0..2 {
        let holder = Holder::new(&site);
        assert!(holder.is_named_in(&begin().err().unwrap().to_string()));
        drop(holder);
        begin().unwrap().close().unwrap();
    }
}

#[test]
fn a_host_that_joins_sets_aside_what_another_process_has_open_for_writing() {
    let (site, _owned) = site_with("old");
    join(&site, site.sets()).leave();
    let mut holder = Holder::new(&site);
    join(&site, site.sets());
    holder.0.stdin.as_mut().unwrap().write_all(b", new").unwrap();
    drop(holder);
    assert_eq!(site.text("file").unwrap(), "old");
    assert_eq!(site.aside("file").unwrap(), "old, new");
}

#[test]
fn a_standby_names_a_process_that_has_a_file_open_for_writing_even_a_deleted_one() {
    for is_deleted in [false, true] {
        let (site, owned) = site_with("old");
        let mut follower = join(&site, site.sets());
        let holder = Holder::new(&site);
        if is_deleted {
            let (at, time) = (entry("file"), Time::now());
            owned.change(&Change::Remove { at, time }).unwrap();
            owned.sync().unwrap();
            follower.apply(site.sets().split_off(1)).unwrap();
        }
        while !matches!(follower.remarks().1, Finding::Warning(warning) if holder.is_named_in(&warning)) {
            follower.look().unwrap();
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

#[test]
fn the_last_owners_lease_counts_unless_it_has_left_a_note_or_was_this_host() {
    let keeping = Keeping {
        lease: Duration::from_secs(2),
        ..Keeping::default()
    };
    let site = Site::new();
    fs::write(site.folder("a").join("file"), "old").unwrap();
    let begin = |name, note: &[u8]| {
        let (dir, options) = (site.folder(name), OwnerOptions::default());
        let owned = Owned::begin_with(site.primary(), &dir, &options, &keeping).unwrap();
        owned.close_with(note).unwrap();
        owned.before().lease().as_secs()
    };
    let leases = [
        begin("a", b""),
        begin("a", b""),
        begin("b", b"note"),
        begin("a", b""),
    ];
    assert_eq!(leases, [0, 0, 2, 0]);
}

#[test]
fn what_is_written_in_the_moment_after_a_follower_ends_is_set_aside() {
    let (site, _owned) = site_with("old");
    for number in 0..8 {
        let (name, follower) = (format!("added-{number}"), join(&site, site.sets()));
        let path = site.folder("dir").join(&name);
        follower.abandon();
        fs::write(path, "of a person").unwrap();
        drop(follower);
        join(&site, site.sets());
        assert_eq!(site.aside(&name).as_deref(), Some("of a person"), "{name}");
    }
}

#[test]
fn a_file_that_is_written_again_after_it_was_set_aside_is_set_aside_again() {
    let (site, _owned) = site_with("old");
    let (follower, path) = (join(&site, site.sets()), site.folder("dir").join("file"));
    fs::write(&path, "first").unwrap();
    follower.replica.verify(FileId(2)).unwrap_err();
    fs::remove_dir_all(follower.replica.aside().unwrap()).unwrap();
    fs::write(&path, "second").unwrap();
    follower.abandon();
    drop(follower);
    join(&site, site.sets());
    assert_eq!(site.aside("file").unwrap(), "second");
}

#[test]
fn what_is_written_before_a_change_fails_is_set_aside() {
    let (site, owned) = site_with("old");
    let mut follower = join(&site, site.sets());
    write(&owned, "new");
    let mut update = site.sets().pop().unwrap();
    update.bytes.pop();
    fs::write(site.folder("dir").join("added"), "of a person").unwrap();
    follower.apply([update]).unwrap_err();
    assert_eq!(site.aside("added").unwrap(), "of a person");
}

#[test]
fn a_file_in_the_place_of_a_folder_is_set_aside_before_that_is_removed() {
    let site = Site::new();
    fs::create_dir(site.folder("below").join("folder")).unwrap();
    let owned = site.adopt("below");
    let mut follower = join(&site, site.sets());
    follower.replica.close_files();
    // On ext4 it gets the folder's inode.
    let path = site.folder("dir").join("folder");
    fs::remove_dir(&path).unwrap();
    fs::write(&path, "of a person").unwrap();
    let at = Entry {
        folder: FileId::ROOT,
        name: b"folder",
    };
    let time = Time::now();
    owned.change(&Change::Remove { at, time }).unwrap();
    owned.sync().unwrap();
    follower.apply(site.sets().pop()).unwrap_err();
    assert_eq!(site.aside("folder").unwrap(), "of a person");
}

#[test]
fn what_was_set_aside_is_still_found_when_the_directory_is_renamed() {
    let (site, _owned) = site_with("old");
    let (follower, dir) = (join(&site, site.sets()), site.folder("dir"));
    let aside = site.folder("dir.aside");
    fs::rename(&dir, dir.with_extension("old")).unwrap();
    assert_eq!(follower.replica.aside(), Some(aside));
}

#[test]
fn a_host_that_has_joined_sets_aside_what_a_starting_one_refuses() {
    let site = Site::new();
    let dir = site.folder("below");
    fs::write(dir.join("file"), "kept").unwrap();
    site.adopt("below").close().unwrap();
    let begin = |has_joined| {
        let keeping = Keeping {
            has_joined,
            ..Keeping::default()
        };
        Owned::begin_with(site.primary(), &dir, &OwnerOptions::default(), &keeping)
    };
    // The times of files follow a coarse clock.
    marker::dividing_us(false);
    fs::write(dir.join("file"), "other").unwrap();
    assert!(matches!(begin(false), Err(RunError::Changed { .. })));
    let owned = begin(true).unwrap();
    assert_eq!(fs::read_to_string(dir.join("file")).unwrap(), "kept");
    assert!(owned.remarks().0.concat().contains("aside"));
}
