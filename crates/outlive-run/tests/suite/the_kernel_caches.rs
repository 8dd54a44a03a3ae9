//! The kernel answers from its cache where it can, and the results stay right.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{SeekFrom, seek};

use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::{folder, own, server};

const FILES: u64 = 200;

/// The requests that `work` makes of the mount. Its threads read each with one call.
fn requests(work: impl FnOnce()) -> u64 {
    let count = || -> u64 {
        let threads = fs::read_dir("/proc/self/task").expect("threads").flatten();
        let reads = threads.filter_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name.starts_with("fuser-"))?;
            read("io")?
                .lines()
                .find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok())
        });
        reads.sum()
    };
    let before = count();
    work();
    count() - before
}

/// Runs `body` in the mount of a directory that `fill` has prepared.
fn mounted(name: &str, fill: impl FnOnce(&Path), body: impl FnOnce(&Path, &Mount<'_>)) {
    in_own_namespace(&format!("the_kernel_caches::{name}"), || {
        let (server, below, at) = (server(), folder(), folder());
        fill(below.path());
        let owned = own(&server.session(), below.path());
        body(at.path(), &Mount::new(&owned, at.path()));
    });
}

fn fill(dir: &Path) {
    (0..FILES).for_each(|number| fs::write(dir.join(number.to_string()), "").expect("a file"));
}

#[test]
fn a_listing_brings_the_status_of_its_files_and_is_kept() {
    mounted(
        "a_listing_brings_the_status_of_its_files_and_is_kept",
        fill,
        |dir, _| {
            let walk = || {
                let entries = fs::read_dir(dir).expect("a folder").flatten();
                let found = entries.filter(|entry| rustix::fs::stat(entry.path()).is_ok());
                assert_eq!(found.count() as u64, FILES);
            };
            match requests(walk) {
                0 => return println!("SKIPPED: this kernel does not count the calls of a thread"),
                first => assert!(first < FILES / 10, "{first}"),
            }
            // The folder's time of access is asked for once more.
            walk();
            assert_eq!(requests(walk), 0);
        },
    );
}

#[test]
fn a_listing_has_each_lasting_name_once_while_others_come_and_go() {
    let fill =
        |dir: &Path| (0..3000).for_each(|it| fs::write(dir.join(format!("old-{it}")), "").expect("a file"));
    mounted(
        "a_listing_has_each_lasting_name_once_while_others_come_and_go",
        fill,
        |dir, _| {
            let list = || {
                fs::read_dir(dir)
                    .expect("a folder")
                    .map(|entry| entry.expect("a name").file_name())
            };
            assert_eq!(list().count(), 3000);
            let mut seen = Vec::new();
            for (number, name) in list().enumerate() {
                if number % 500 == 0 {
                    fs::remove_file(dir.join(&name)).expect("it is there");
                    fs::write(dir.join(format!("new-{number}")), "").expect("a file");
                    assert_eq!(list().count(), 3000);
                }
                seen.push(name);
            }
            seen.retain(|name| name.as_encoded_bytes().starts_with(b"old-"));
            let count = seen.len();
            seen.sort();
            seen.dedup();
            assert_eq!((count, seen.len()), (3000, 3000));
        },
    );
}

#[test]
fn a_read_renews_the_time_of_access_once_also_if_the_file_is_cached() {
    mounted(
        "a_read_renews_the_time_of_access_once_also_if_the_file_is_cached",
        |_| (),
        |dir, mount| {
            let path = dir.join("file");
            fs::write(&path, [7; 8192]).expect("a file");
            let accessed_by_a_read = || {
                mount.reveal_reads();
                fs::read(&path).expect("it is there");
                let found = path.metadata().expect("it is there");
                assert!(found.accessed().ok() > found.modified().ok());
                (found.accessed().ok(), found.ctime(), found.ctime_nsec())
            };
            let changed = path
                .metadata()
                .map(|it| (it.ctime(), it.ctime_nsec()))
                .expect("it is there");
            let first = accessed_by_a_read();
            assert_eq!(((first.1, first.2), accessed_by_a_read()), (changed, first));
            let file = File::options().write(true).open(&path).expect("it is there");
            file.write_all_at(&[8; 4096], 0).expect("room");
            assert!(accessed_by_a_read().0 > first.0);
        },
    );
}

#[test]
fn a_hole_is_found_until_a_mapping_could_have_filled_it() {
    mounted(
        "a_hole_is_found_until_a_mapping_could_have_filled_it",
        |_| (),
        |dir, _| {
            let file = File::create_new(dir.join("sparse")).expect("a file");
            file.set_len(64 << 20).expect("a size");
            // Without any, `tar --sparse` would not even ask for data.
            assert!((1..=8).contains(&file.metadata().expect("it is open").blocks()));
            file.write_all_at(&[7; 4096], 32 << 20).expect("room");
            assert_eq!(seek(&file, SeekFrom::Data(0)), Ok(32 << 20));
            file.read_exact_at(&mut [0], 16 << 20).expect("a byte");
            assert_eq!(seek(&file, SeekFrom::Data(0)), Ok(16 << 20));
            assert!(
                seek(&file, SeekFrom::Hole(16 << 20))
                    .is_ok_and(|hole| (1 + (16 << 20)..32 << 20).contains(&hole))
            );
        },
    );
}
