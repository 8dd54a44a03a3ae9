//! Nothing needs the rights of root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::thread;

use outlive_run::{Owned, OwnerOptions};
use rustix::process::getuid;
use rustix::thread::{set_thread_gid, set_thread_uid};
use rustix::{fs::Gid, fs::Uid};

use crate::support::contents::assert_equal;
use crate::support::{folder, open, own, server, take_over};

/// A user and group without any rights.
const NOBODY: u32 = 65534;

/// Package managers make the folders of their caches read-only.
#[test]
fn read_only_folders_are_restored_and_replaced() {
    let server = server();
    let session = server.session();
    let (below, other) = (folder(), folder());
    as_ordinary_user(&[below.path(), other.path()], || {
        let inner = below.path().join("module/inner");
        fs::create_dir_all(&inner).expect("a folder");
        fs::write(inner.join("file"), "source").expect("a file");
        let attribute = rustix::fs::setxattr(
            inner.join("file"),
            "user.sum",
            b"1",
            rustix::fs::XattrFlags::empty(),
        );
        assert!(matches!(attribute, Ok(()) | Err(rustix::io::Errno::OPNOTSUPP)));
        fs::set_permissions(inner.join("file"), Permissions::from_mode(0o444)).expect("it is ours");
        for dir in inner.ancestors().take(3) {
            fs::set_permissions(dir, Permissions::from_mode(0o555)).expect("it is ours");
        }
        own(&session, below.path()).close().expect("the unit");
        for _ in 0..2 {
            take_over(&session, other.path()).close().expect("the unit");
            assert_equal(below.path(), other.path());
        }
    });
}

#[test]
fn closed_folders_are_restored() {
    let server = server();
    let session = server.session();
    let (below, other) = (folder(), folder());
    let set_mode = |dir: &Path, mode| {
        fs::set_permissions(dir.join("closed"), Permissions::from_mode(mode)).expect("it is ours")
    };
    as_ordinary_user(&[below.path(), other.path()], || {
        fs::create_dir(below.path().join("closed")).expect("a folder");
        fs::write(below.path().join("closed/file"), "inside").expect("a file");
        set_mode(below.path(), 0);
        own(&session, below.path()).close().expect("the unit");
        for _ in 0..2 {
            take_over(&session, other.path()).close().expect("the unit");
        }
        assert_eq!(
            fs::metadata(other.path().join("closed"))
                .expect("a folder")
                .permissions()
                .mode()
                & 0o777,
            0
        );
        [below.path(), other.path()]
            .into_iter()
            .for_each(|dir| set_mode(dir, 0o700));
        assert_eq!(
            fs::read(other.path().join("closed/file")).expect("a file"),
            b"inside"
        );
    });
}

#[test]
fn a_file_that_cannot_be_restored_is_named() {
    if !getuid().is_root() {
        return println!("SKIPPED: only root can make a file of another user");
    }
    let server = server();
    let session = server.session();
    let (below, other) = (folder(), folder());
    fs::write(below.path().join("of-root"), "text").expect("a file");
    own(&session, below.path()).close().expect("the unit");
    as_ordinary_user(&[other.path()], || {
        let refused = Owned::begin(open(&session), other.path(), &OwnerOptions::default());
        let error = refused.err().expect("it cannot give a file to root").to_string();
        assert!(error.contains("of-root"), "{error}");
    });
}

fn as_ordinary_user(dirs: &[&Path], body: impl FnOnce() + Send) {
    let body = || {
        if getuid().is_root() {
            for dir in dirs {
                chown(dir, Some(NOBODY), Some(NOBODY)).expect("root may");
            }
            // Of this thread, and of those that it starts.
            set_thread_gid(Gid::from_raw(NOBODY)).expect("root may");
            set_thread_uid(Uid::from_raw(NOBODY)).expect("root may");
        }
        body();
    };
    thread::scope(|scope| scope.spawn(body).join()).expect("no panic");
}
