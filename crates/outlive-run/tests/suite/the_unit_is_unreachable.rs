//! Programs wait while the unit is unreachable, and notice nothing else.

use std::fs::{self, File};
use std::io::Write;
use std::thread;
use std::time::Duration;

use outlive_run::{Owned, OwnerOptions};
use outlive_testing::Server;

use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::{folder, open, own, take_over, with_region};

#[test]
fn fsync_waits_and_goes_on_and_reads_are_served_meanwhile() {
    in_own_namespace(
        "the_unit_is_unreachable::fsync_waits_and_goes_on_and_reads_are_served_meanwhile",
        || {
            let mut server = with_region(Server::on_file("64MiB"), 32 << 20);
            let (below, mounted, other) = (folder(), folder(), folder());
            let owned = own(&server.session(), below.path());
            let mount = Mount::new(&owned, mounted.path());
            let dir = mounted.path();
            fs::write(dir.join("known"), "read me").expect("a file");

            server.stop();
            // More than there are threads in the file system.
            let writers: Vec<_> = (0..30)
                .map(|number| {
                    let path = dir.join(format!("{number}"));
                    thread::spawn(move || {
                        let mut file = File::create(path)?;
                        file.write_all(b"waits")?;
                        file.sync_all()
                    })
                })
                .collect();
            while owned
                .status()
                .waiting
                .is_none_or(|waiting| waiting < Duration::from_millis(700))
            {
                assert_eq!(fs::read(dir.join("known")).expect("reads go on"), b"read me");
                thread::sleep(Duration::from_millis(20));
            }
            assert!(writers.iter().all(|writer| !writer.is_finished()));
            server.resume();
            for writer in writers {
                writer.join().expect("no panic").expect("it waited");
            }
            assert_eq!(owned.status().waiting, None);

            let next = take_over(&server.session(), other.path());
            assert_eq!(
                fs::read(other.path().join("29")).expect("it was synced"),
                b"waits"
            );
            drop((mount, next));
        },
    );
}

/// SQLite commits like this, and syncs no folder.
#[test]
fn removing_a_file_waits_unless_names_may_come_later() {
    in_own_namespace(
        "the_unit_is_unreachable::removing_a_file_waits_unless_names_may_come_later",
        || {
            for names_async in [false, true] {
                let mut server = with_region(Server::on_file("64MiB"), 32 << 20);
                let (below, mounted) = (folder(), folder());
                let options = OwnerOptions {
                    names_async,
                    ..OwnerOptions::default()
                };
                let owned =
                    Owned::begin(open(&server.session()), below.path(), &options).expect("it is empty");
                let mount = Mount::new(&owned, mounted.path());
                let file = mounted.path().join("journal");
                fs::write(&file, "").expect("a file");
                server.stop();
                let (done, is_done) = std::sync::mpsc::channel();
                let remover = thread::spawn(move || {
                    fs::remove_file(file).expect("it is there");
                    done.send(()).expect("the test waits");
                });
                if names_async {
                    is_done
                        .recv_timeout(Duration::from_secs(30))
                        .expect("it does not wait");
                } else {
                    assert!(
                        is_done.recv_timeout(Duration::from_millis(500)).is_err(),
                        "it is not committed"
                    );
                }
                server.resume();
                remover.join().expect("no panic");
                drop(mount);
            }
        },
    );
}
