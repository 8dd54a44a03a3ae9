//! What a start finds of other processes' work that no sweep has seen.

use std::os::unix::fs::PermissionsExt;
use std::time::UNIX_EPOCH;

use rustix::fs::{XattrFlags, setxattr};

use super::*;
use crate::change::{Kind, Permissions};

const FOREIGN_NAMES: [&str; 4] = ["quiet", "added", "copied", "moved"];

/// A region with some files, and its owner.
fn site_with_files() -> (Site, Arc<Owned>) {
    let site = Site::new();
    for name in ["file", "quiet", "other", "leaves"] {
        fs::write(site.folder("below").join(name), "of a person").unwrap();
    }
    let owned = site.adopt("below");
    (site, owned)
}

fn meddle(site: &Site) {
    let dir = site.folder("dir");
    site.tick();
    for name in ["quiet", "added", "copied"] {
        fs::write(dir.join(name), "of a person").unwrap();
    }
    let copied = fs::File::open(dir.join("copied")).unwrap();
    copied.set_modified(UNIX_EPOCH).unwrap();
    fs::rename(dir.join("leaves"), dir.join("moved")).unwrap();
}

/// All names that were set aside, in order.
fn all_aside(site: &Site) -> Vec<String> {
    let occasions = fs::read_dir(site.folder("dir").with_added_extension("aside")).unwrap();
    let files = occasions.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap());
    let mut names: Vec<_> = files
        .map(|it| it.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Changes by which no file keeps the time that the region has at its name.
fn own_changes(follower: &Follower) -> [Change<'static>; 5] {
    let (file, time) = (follower.replica.tree().entry(entry("file")).unwrap(), Time::now());
    let permissions = follower.replica.tree().node(file).unwrap().permissions;
    let write = |file| Change::Write {
        file,
        offset: 0,
        bytes: b"own",
        time,
    };
    let old = Time::from(UNIX_EPOCH);
    [
        write(file),
        Change::Times {
            file,
            accessed: old,
            modified: old,
        },
        Change::Rename {
            from: entry("other"),
            to: entry("renamed"),
            exchange: false,
            time,
        },
        Change::Create {
            at: entry("created"),
            file: FileId(100),
            kind: Kind::File,
            permissions: Permissions {
                mode: 0o400,
                ..permissions
            },
            time,
        },
        write(FileId(100)),
    ]
}

fn make(follower: &Follower, change: &Change<'_>) -> std::io::Result<()> {
    updates::make(&follower.replica, change, &source(&follower.contents))
}

#[test]
fn a_killed_host_sets_aside_the_unswept_writes_of_others_and_none_of_its_own() {
    // An owner settles its files only now and then.
    for (is_settled, meddles_last) in [(true, false), (false, false), (true, true), (false, true)] {
        let (site, _owned) = site_with_files();
        let follower = join(&site, site.sets());
        if !meddles_last {
            meddle(&site);
        }
        site.tick();
        for change in own_changes(&follower) {
            make(&follower, &change).unwrap();
        }
        if is_settled {
            follower.settle().unwrap();
        }
        // However slow this test is, it ends in the time that the marker has announced.
        let ahead = follower.replica.mark(|state| state.until_us += 60_000_000);
        ahead.unwrap();
        drop(follower);
        if meddles_last {
            meddle(&site);
        }
        join(&site, site.sets());
        assert_eq!(all_aside(&site), ["added", "copied", "moved", "quiet"]);
        assert_eq!(
            FOREIGN_NAMES.map(|it| site.aside(it).unwrap()),
            ["of a person"; 4]
        );
    }
}

#[test]
fn a_file_that_this_host_has_deleted_vouches_for_no_other() {
    let (site, _owned) = site_with_files();
    let follower = join(&site, site.sets());
    let [.., create, _] = own_changes(&follower);
    let stamps = || marker::stamps(follower.replica.root()).unwrap();
    make(&follower, &create).unwrap();
    let inode = site.folder("dir").join("created").metadata().unwrap().ino();
    assert!(stamps().iter().any(|it| it.inode == inode));
    let (at, time) = (entry("created"), Time::now());
    make(&follower, &Change::Remove { at, time }).unwrap();
    assert!(stamps().iter().all(|it| it.inode != inode));
}

#[test]
fn a_folder_that_was_changed_meanwhile_is_set_back_with_a_remark() {
    let site = Site::new();
    site.folder("below/inner");
    let _owned = site.adopt("below");
    let inner = site.folder("dir").join("inner");
    let remarks_after = |change: &dyn Fn()| {
        join(&site, site.sets()).leave();
        site.tick();
        change();
        join(&site, site.sets()).remarks().0.concat()
    };
    let set_mode = |mode| fs::set_permissions(&inner, fs::Permissions::from_mode(mode)).unwrap();
    let remark = remarks_after(&|| set_mode(0o701));
    assert!(remark.contains("dir/inner, which get the region's"), "{remark}");
    assert_eq!(remarks_after(&|| set_mode(inner.metadata().unwrap().mode())), "");
    let set_attribute = || setxattr(&inner, "user.note", b"x", XattrFlags::empty());
    match set_attribute() {
        Ok(()) => assert!(remarks_after(&|| set_attribute().unwrap()).contains("dir/inner")),
        Err(error) => eprintln!("SKIPPED in part: {error}"),
    }
}

#[test]
fn an_import_refuses_access_control_lists() {
    let site = Site::new();
    // Version 2, then tag, rights and id of the owner, user 7, the group, the mask and the others.
    let entries = [(1, 7, !0), (2, 7, 7), (4, 0, !0), (16, 7, !0), (32, 0, !0)];
    let words = entries
        .iter()
        .flat_map(|(tag, rights, id)| [tag | rights << 16, *id]);
    let list: Vec<_> = [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect();
    let name = "system.posix_acl_access";
    match setxattr(site.folder("below/shared"), name, &list, XattrFlags::empty()) {
        Ok(()) => {
            let refusal = crate::region_for(&site.folder("below")).unwrap_err().to_string();
            assert!(refusal.contains("below/shared: a region cannot keep its access control list"));
        }
        Err(error) => eprintln!("SKIPPED: {error}"),
    }
}

#[test]
fn a_directory_around_that_of_a_standby_is_refused() {
    let (site, owned) = site_with("old");
    owned.close().unwrap();
    drop(owned);
    let follower = join(&site, site.sets());
    let around = || crate::region_for(site.folder("dir").parent().unwrap());
    assert!(matches!(around(), Err(RunError::InUse { .. })));
    drop(follower);
    around().unwrap();
}

/// A region with the file `inner/old`, and a host that follows it.
fn follow_inner_folder() -> (Site, Arc<Owned>, Follower) {
    let site = Site::new();
    fs::write(site.folder("below/inner").join("old"), "of the region").unwrap();
    fs::write(site.folder("prepared").join("mine"), "of a person").unwrap();
    let owned = site.adopt("below");
    let follower = join(&site, site.sets());
    site.tick();
    (site, owned, follower)
}

#[test]
fn a_folder_that_was_swapped_in_just_before_a_kill_is_set_aside() {
    let (site, _owned, follower) = follow_inner_folder();
    let inner = site.folder("dir/inner");
    fs::rename(&inner, site.folder("gone")).unwrap();
    fs::rename(site.folder("prepared"), inner).unwrap();
    let ahead = follower.replica.mark(|state| state.until_us += 60_000_000);
    ahead.unwrap();
    drop(follower);
    join(&site, site.sets());
    assert_eq!(site.aside("inner/mine").unwrap(), "of a person");
}

#[test]
fn a_killed_host_keeps_the_old_files_of_a_folder_that_it_has_renamed() {
    let (site, _owned, follower) = follow_inner_folder();
    let renamed = make(
        &follower,
        &Change::Rename {
            from: entry("inner"),
            to: entry("renamed"),
            exchange: false,
            time: Time::now(),
        },
    );
    let ahead = renamed.and_then(|()| follower.replica.mark(|state| state.until_us += 60_000_000));
    ahead.unwrap();
    drop(follower);
    assert_eq!(join(&site, site.sets()).replica.aside(), None);
}

#[test]
fn the_untouched_files_of_a_changed_folder_stay() {
    let (site, _owned, follower) = follow_inner_folder();
    follower.leave();
    drop(follower);
    for name in ["added", "inner/added"] {
        fs::write(site.folder("dir").join(name), "of a person").unwrap();
    }
    join(&site, site.sets());
    assert_eq!(site.aside("inner/added").unwrap(), "of a person");
    assert_eq!(site.aside("inner/old"), None);
}

/// Leaves the marker that a disk has after a power cut, which has come so long ago.
fn cut_power(follower: Follower, ago_s: u64, idle_s: u64) {
    let swept_us = marker::now_us() - ago_s * 1_000_000;
    let lagging = follower.replica.mark(|state| {
        (state.until_us, state.swept_us) = (swept_us - idle_s * 1_000_000, swept_us);
        state.boot = "an earlier one".to_owned();
    });
    lagging.unwrap();
}

#[test]
fn what_a_host_wrote_just_before_a_power_cut_is_fetched_again() {
    for idle_s in [0, 3600] {
        let (site, owned) = site_with_files();
        let follower = join(&site, site.sets());
        // The disk has these files, but not the marker's word of them.
        meddle(&site);
        cut_power(follower, 1, idle_s);
        owned.close().unwrap();
        let dir = site.folder("dir");
        Owned::begin(site.primary(), &dir, &OwnerOptions::default()).unwrap();
        assert!(!dir.with_added_extension("aside").exists());
        assert!(site.text("added").is_none() && site.text("leaves").is_some());
    }
}

#[test]
fn what_was_written_long_after_a_host_has_failed_is_set_aside() {
    let (site, _owned) = site_with_files();
    let follower = join(&site, site.sets());
    meddle(&site);
    cut_power(follower, 10, 0);
    join(&site, site.sets());
    assert_eq!(
        FOREIGN_NAMES.map(|it| site.aside(it).unwrap()),
        ["of a person"; 4]
    );
}
