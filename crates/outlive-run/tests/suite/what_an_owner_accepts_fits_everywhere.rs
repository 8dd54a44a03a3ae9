//! Nothing that an owner has accepted prevents a takeover or a restart, whatever the next disk is.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;

use outlive_run::{Change, Entry, FileId, Kind, Owned, OwnerOptions, Permissions, Time};
use rustix::fs::{IFlags, XattrFlags, getxattr, setxattr};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::{create, folder, open, own, server, take_over};

fn alone(name: &str, body: impl FnOnce()) {
    in_own_namespace(&format!("what_an_owner_accepts_fits_everywhere::{name}"), body);
}

#[test]
fn a_large_attribute_and_a_long_link_are_served_from_a_disk_that_refuses_them() {
    alone(
        "a_large_attribute_and_a_long_link_are_served_from_a_disk_that_refuses_them",
        || {
            let (server, [roomy, narrow, at, scratch]) = (server(), [(); 4].map(|()| folder()));
            mount("roomy", roomy.path(), "tmpfs", MountFlags::empty(), None).expect("the right to mount");
            let script = r#"mkfs.ext4 -q -b 1024 "$0" 8M && mount -o loop "$0" "$1""#;
            let made = Command::new("sh")
                .args(["-c", script])
                .arg(scratch.path().join("disk"))
                .arg(narrow.path())
                .status();
            if !made.is_ok_and(|status| status.success()) {
                return println!("SKIPPED: it needs mkfs.ext4 and a loop device");
            }
            let (value, target, file) = ([7; 10_000], "t/".repeat(1000), at.path().join("file"));
            let first = own(&server.session(), roomy.path());
            // One host follows the changes, and the same one compares them at its next start.
            let mut backup = server.session().backup(crate::support::REGION).expect("a region");
            let mut follower =
                outlive_run::Follower::open(narrow.path(), &mut backup, false).expect("it is empty");
            follower
                .apply(backup.read_new().expect("sets").sets)
                .expect("a snapshot");
            let mount = Mount::new(&first, at.path());
            fs::write(&file, "").expect("a file");
            for value in [&value[..1], &value] {
                setxattr(&file, "user.thumbnail", value, XattrFlags::empty()).expect("room");
            }
            symlink(&target, at.path().join("link")).expect("a link");
            drop(mount);
            first.close().expect("the unit");
            follower
                .apply(backup.read_new().expect("sets").sets)
                .expect("the changes");
            let remarks = follower.remarks().0.concat();
            assert!(
                remarks.contains("user.thumbnail of file") && remarks.contains("target of link"),
                "{remarks}"
            );
            follower.leave();
            drop((first, follower));

            let next = own(&server.session(), narrow.path());
            let mount = Mount::new(&next, at.path());
            let mut found = [0; 10_000];
            assert_eq!(
                (getxattr(&file, "user.thumbnail", &mut found), found),
                (Ok(10_000), value)
            );
            assert_eq!(
                fs::read_link(at.path().join("link")).expect("a link").as_os_str(),
                &*target
            );
            let earlier = getxattr(narrow.path().join("file"), "user.thumbnail", &mut found);
            assert_eq!(earlier, Err(Errno::NODATA));
            drop((mount, next));
            for disk in [&roomy, &narrow] {
                unmount(disk.path(), UnmountFlags::DETACH).expect("it is mounted");
            }
        },
    );
}

#[test]
fn a_file_gets_no_more_names_or_bytes_than_ext4_takes() {
    alone("a_file_gets_no_more_names_or_bytes_than_ext4_takes", || {
        let server = crate::support::with_region(outlive_testing::Server::in_memory("600MiB"), 256 << 20);
        let roomy = folder();
        mount("roomy", roomy.path(), "tmpfs", MountFlags::empty(), None).expect("the right to mount");
        let owned = own(&server.session(), roomy.path());
        let (file, time) = (create(&owned, b"0"), Time::now());
        let refusal = |change: &Change<'_>| {
            owned
                .change(change)
                .err()
                .and_then(|it| Errno::from_io_error(&it))
        };
        let resize = |size| refusal(&Change::Size { file, size, time });
        assert_eq!(
            [(16 << 40) - 4096, 16 << 40, 0].map(resize),
            [None, Some(Errno::FBIG), None]
        );
        let link = |number: u32| {
            let name = number.to_string();
            let at = Entry {
                folder: FileId::ROOT,
                name: name.as_bytes(),
            };
            Some((number, refusal(&Change::Link { at, file, time })?))
        };
        assert_eq!((1..=65_000).find_map(link), Some((65_000, Errno::MLINK)));
        drop(owned);
        unmount(roomy.path(), UnmountFlags::DETACH).expect("it is mounted");
    });
}

#[test]
fn folders_are_nested_deeper_than_files_can_be_open() {
    alone("folders_are_nested_deeper_than_files_can_be_open", || {
        let (server, [first, second]) = (server(), [(); 2].map(|()| folder()));
        let limit = getrlimit(Resource::Nofile);
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(1024),
                ..limit
            },
        )
        .expect("a lower limit");
        let owned = own(&server.session(), first.path());
        let mut folders = vec![FileId::ROOT];
        let at = |folder| Entry {
            folder,
            name: b"inner",
        };
        for depth in 0..3000 {
            let (file, permissions) = (
                owned.new_file(),
                Permissions {
                    mode: 0o700,
                    uid: 0,
                    gid: 0,
                },
            );
            let (at, kind, time) = (at(folders[depth]), Kind::Folder, Time::now());
            owned
                .change(&Change::Create {
                    at,
                    file,
                    kind,
                    permissions,
                    time,
                })
                .expect("room");
            folders.push(file);
        }
        owned.close().expect("the unit");
        drop(owned);
        own(&server.session(), first.path()).close().expect("the unit");

        let next = take_over(&server.session(), second.path());
        for folder in folders.iter().rev().skip(1) {
            next.change(&Change::Remove {
                at: at(*folder),
                time: Time::now(),
            })
            .expect("it is empty");
        }
        next.close().expect("the unit");
        own(&server.session(), first.path()).close().expect("the unit");
        assert!(!first.path().join("inner").exists());
    });
}

#[test]
fn capabilities_and_closing_flags_are_refused_at_the_start() {
    alone("capabilities_and_closing_flags_are_refused_at_the_start", || {
        let (server, below) = (server(), folder());
        let path = below.path().join("server");
        let file = File::create_new(&path).expect("a file");
        let refusal = || {
            let begun = Owned::begin(open(&server.session()), below.path(), &OwnerOptions::default());
            begun.err().map(|error| error.to_string()).unwrap_or_default()
        };
        // Version 2, with the right to listen on low ports.
        let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes);
        setxattr(
            &path,
            "security.capability",
            capability.as_flattened(),
            XattrFlags::empty(),
        )
        .expect("root");
        let said = refusal();
        assert!(
            said.contains("server: a region cannot keep its capabilities"),
            "{said}"
        );
        rustix::fs::removexattr(&path, "security.capability").expect("root");

        let flags = rustix::fs::ioctl_getflags(&file).expect("flags");
        rustix::fs::ioctl_setflags(&file, flags | IFlags::APPEND).expect("root");
        let said = refusal();
        rustix::fs::ioctl_setflags(&file, flags).expect("root");
        assert!(
            said.contains("server: it is immutable or append-only") && said.contains("chattr"),
            "{said}"
        );
    });
}
