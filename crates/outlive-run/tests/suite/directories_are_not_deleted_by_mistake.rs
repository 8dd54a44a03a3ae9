//! A directory that holds something else is left alone.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;

use outlive::TakeoverOptions;
use outlive_run::{Change, Follower, Owned, OwnerOptions, RunError, Time};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};

use crate::support::mounted::in_own_namespace;
use crate::support::{REGION, create, folder, open, own, server, take_over};

#[test]
fn a_directory_with_other_files_is_refused_unless_they_may_be_replaced() {
    let server = server();
    let (below, other) = (folder(), folder());
    fs::write(below.path().join("file"), "of the region").expect("a file");
    own(&server.session(), below.path()).close().expect("the unit");
    fs::write(other.path().join("letter"), "of somebody").expect("a file");

    let refused = Owned::begin(open(&server.session()), other.path(), &OwnerOptions::default());
    assert!(matches!(refused.err(), Some(RunError::NotEmpty { .. })));
    assert!(other.path().join("letter").exists());
    let replace = OwnerOptions {
        replace: true,
        ..OwnerOptions::default()
    };
    let owned = Owned::begin(open(&server.session()), other.path(), &replace).expect("it may be replaced");
    assert!(!other.path().join("letter").exists());
    owned.close().expect("the unit");
    drop(owned);

    // It is marked now.
    own(&server.session(), other.path()).close().expect("the unit");
    assert_eq!(
        fs::read(other.path().join("file")).expect("a file"),
        b"of the region"
    );
}

#[test]
fn a_copy_that_is_put_in_a_followers_place_is_set_aside() {
    let server = server();
    let (below, parent) = (folder(), folder());
    let [dir, copy, aside] = ["dir", "copy", "dir.aside"].map(|name| parent.path().join(name));
    fs::write(below.path().join("file"), "of the region").expect("a file");
    own(&server.session(), below.path()).close().expect("the unit");
    let follow = || {
        let mut backup = server.session().backup(REGION).expect("a region");
        let mut follower = Follower::open(&dir, &mut backup, false).expect("it is marked");
        follower
            .apply(backup.read_new().expect("the unit").sets)
            .expect("the unit");
    };
    fs::create_dir(&dir).expect("a folder");
    fs::create_dir(&copy).expect("a folder");
    follow();

    // Immediately, so that the copy has times which the marker has announced as Outlive's own.
    let born = |dir: &Path| fs::metadata(dir.join(".outlive-run")).and_then(|marker| marker.created());
    let Ok(original) = born(&dir) else {
        return println!("SKIPPED: this file system does not record when a file was made");
    };
    while born(&copy).ok().is_none_or(|copied| copied <= original) {
        drop(fs::remove_file(copy.join(".outlive-run")));
        fs::copy(dir.join(".outlive-run"), copy.join(".outlive-run")).expect("the marker");
    }
    fs::write(copy.join("file"), "of a person").expect("a file");
    fs::remove_dir_all(&dir).expect("a folder");
    fs::rename(&copy, &dir).expect("a folder");
    follow();
    let occasion = fs::read_dir(aside).expect("it was set aside").next();
    let file = occasion.expect("one").expect("a folder").path().join("file");
    assert_eq!(fs::read(file).expect("a file"), b"of a person");
}

#[test]
fn two_on_one_host_do_not_share_a_directory() {
    let server = server();
    let below = folder();
    let _owned = own(&server.session(), below.path());
    let mut backup = server.session().backup(REGION).expect("a region");
    let second = Follower::open(below.path(), &mut backup, true);
    assert!(matches!(second.err(), Some(RunError::InUse { .. })));
}

#[test]
fn a_left_over_socket_is_in_nobodys_way() {
    let server = server();
    let below = folder();
    drop(UnixListener::bind(below.path().join("socket")).expect("a socket"));
    for _ in 0..2 {
        let owned = own(&server.session(), below.path());
        assert!(!below.path().join("socket").exists());
        owned.close().expect("the unit");
    }
}

#[test]
fn what_is_mounted_inside_the_directory_is_refused_and_stays() {
    let body = |is_same_file_system: bool| {
        let server = server();
        let (below, volume) = (folder(), folder());
        let (file, inside) = (below.path().join("file"), below.path().join("data/backups"));
        fs::create_dir_all(&inside).expect("a folder");
        fs::write(&file, "of the region").expect("a file");
        own(&server.session(), below.path()).close().expect("the unit");

        if is_same_file_system {
            mount_bind(volume.path(), &inside).expect("the right to mount");
        } else {
            let (flags, size) = (MountFlags::empty(), Some(c"size=1M"));
            mount("volume", &inside, "tmpfs", flags, size).expect("the right to mount");
        }
        fs::write(inside.join("letter"), "the only copy").expect("a file");
        let refused = Owned::begin(open(&server.session()), below.path(), &OwnerOptions::default());
        match refused.err() {
            Some(RunError::Directory { path, .. }) => assert_eq!(path, inside),
            other => panic!("{other:?}"),
        }
        assert!(inside.join("letter").exists() && file.exists());
        unmount(&inside, UnmountFlags::DETACH).expect("it is mounted");
    };
    in_own_namespace(
        "directories_are_not_deleted_by_mistake::what_is_mounted_inside_the_directory_is_refused_and_stays",
        || [false, true].into_iter().for_each(body),
    );
}

#[test]
fn an_empty_directory_does_not_replace_files_that_were_never_saved() {
    let server = server();
    let (below, other) = (folder(), folder());
    fs::write(below.path().join("file"), "the only copy").expect("a file");
    // Its owner ended before it had saved anything.
    open(&server.session()).close().expect("the unit");

    let mut backup = server.session().backup(REGION).expect("a region");
    let follower = Follower::open(other.path(), &mut backup, false).expect("it is empty");
    let taken = backup
        .takeover(&TakeoverOptions::owner("the other host"))
        .expect("the region");
    let refused = Owned::take_over(taken, follower, &OwnerOptions::default());
    assert!(matches!(refused.err(), Some(RunError::NotImported { .. })));
    let refused = Owned::begin(open(&server.session()), other.path(), &OwnerOptions::default());
    assert!(matches!(refused.err(), Some(RunError::NotImported { .. })));

    own(&server.session(), below.path()).close().expect("the unit");
    own(&server.session(), other.path()).close().expect("the unit");
    assert_eq!(
        fs::read(other.path().join("file")).expect("a file"),
        b"the only copy"
    );
}

#[test]
fn files_that_vanish_below_the_file_system_stay_in_the_region() {
    let server = server();
    let (below, other) = (folder(), folder());
    // More than are kept open.
    let names: Vec<_> = (0..1500).map(|number| number.to_string()).collect();
    for name in &names {
        fs::write(below.path().join(name), name).expect("a file");
    }
    let owned = own(&server.session(), below.path());
    for name in &names {
        fs::remove_file(below.path().join(name)).expect("it is there");
    }
    let (file, bytes) = (create(&owned, b"log"), vec![1; 100_000]);
    let write = Change::Write {
        file,
        offset: 0,
        bytes: &bytes,
        time: Time::now(),
    };
    // Several times the journal, so that snapshots are taken.
    let first = owned.status().last_snapshot.expect("the region has the files");
    (0..500).for_each(|_| owned.change(&write).expect("other files are as before"));
    assert!(owned.status().last_snapshot.expect("one") != first);
    drop(owned);
    let next = take_over(&server.session(), other.path());
    for name in &names {
        assert_eq!(
            fs::read(other.path().join(name)).expect("a file"),
            name.as_bytes()
        );
    }
    drop(next);
}
