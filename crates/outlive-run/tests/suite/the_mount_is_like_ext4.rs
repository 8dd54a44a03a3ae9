//! The same random calls give the same results in a kept directory and on ext4, also after a
//! restart, a takeover and a restore. The reference of `outlive run` lists what is not compared.

mod calls;
mod inventory;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use outlive::Session;
use outlive_run::{Owned, SnapshotParser, SnapshotPart, Unpacker, changes, has_changes};
use rustix::fs::{CWD, FallocateFlags, FileType, IFlags, Mode, RenameFlags, XattrFlags};
use rustix::io::Errno;

use self::calls::{Caller, await_tick};
use self::inventory::{Inventory, assert_same};
use crate::support::mounted::{Mount, in_own_namespace};
use crate::support::random::seeds;
use crate::support::{REGION, folder, own, server, small_server, take_over};

/// Calls between two moves of the directory.
const CALLS: u32 = 500;
const EXT4_MAGIC: i64 = 0xef53;

#[test]
fn for_random_calls() {
    in_own_namespace("the_mount_is_like_ext4::for_random_calls", || {
        let disk = rustix::fs::statfs(std::env::temp_dir()).expect("a folder");
        if disk.f_type != EXT4_MAGIC {
            return println!("SKIPPED: it needs temporary files on ext4");
        }
        seeds(2).for_each(compare);
    });
}

fn compare(seed: u64) {
    println!("seed {seed}");
    let (server, mut random) = (small_server(), fastrand::Rng::with_seed(seed));
    let [ext4, first, second, mounted, restored] = [(); 5].map(|()| folder());
    for top in [&ext4, &first] {
        fs::set_permissions(top, fs::Permissions::from_mode(0o777)).expect("a mode");
    }
    let mut before = None;
    for event in ["the start", "a restart", "a takeover", "a second restart"] {
        println!("after {event}");
        let owned = match event {
            "a takeover" => take_over(&server.session(), second.path()),
            "a second restart" => own(&server.session(), second.path()),
            _ => own(&server.session(), first.path()),
        };
        let mount = Mount::new(&owned, mounted.path());
        if let Some(before) = &before {
            assert_same(&Inventory::exact(mounted.path()), before);
        }
        let mut callers = [mounted.path(), ext4.path()].map(Caller::new);
        for number in 0..CALLS {
            let seed = random.u64(..);
            let [kept, plain] = callers.each_mut().map(|caller| caller.call(seed));
            assert_eq!(kept, plain, "call {number}");
            if number == CALLS / 2 && random.bool() {
                cause_snapshot(&owned, [mounted.path(), ext4.path()]);
            }
        }
        drop(callers);
        assert_same(&Inventory::of(mounted.path()), &Inventory::of(ext4.path()));
        // Otherwise the next mount, whose cache is empty, would be the first to see some reads.
        mount.reveal_reads();
        before = Some(Inventory::exact(mounted.path()));
        drop(mount);
        owned.close().expect("the unit");
    }
    restore(&server.session(), restored.path());
    assert_same(&Inventory::of(restored.path()), &Inventory::of(ext4.path()));
}

/// Writes until the owner has saved the directory, so that the next one reads a snapshot.
fn cause_snapshot(owned: &Owned, tops: [&Path; 2]) {
    let (before, paths) = (owned.status().last_snapshot, tops.map(|top| top.join("ballast")));
    let files = paths.each_ref().map(|path| File::create(path).expect("a file"));
    while owned.status().last_snapshot == before {
        files[0].write_all_at(&[1; 100_000], 0).expect("room");
    }
    paths
        .iter()
        .for_each(|path| fs::remove_file(path).expect("it is there"));
    await_tick();
}

/// Does with the region's sets what `outlive restore --into` does with those of a backup.
fn restore(session: &Session, into: &Path) {
    let mut backup = session.backup(REGION).expect("a region");
    let (sets, mut raw) = (
        backup.read_all().expect("sets"),
        backup.raw_part().expect("chunks"),
    );
    let mut unpacker = Unpacker::open(into).expect("a folder");
    let snapshot = sets.snapshot.expect("a snapshot");
    let unpack = |part: SnapshotPart<'_>| -> Result<(), Box<dyn std::error::Error>> {
        match part {
            SnapshotPart::Change(change) => Ok(unpacker.change(change)?),
            SnapshotPart::Chunks {
                file,
                index,
                place,
                sums,
            } => {
                let mut chunks = vec![0; sums.len() / 8 * 4096];
                raw.read(u64::from(place) * 4096, &mut chunks)?;
                Ok(unpacker.fill(file, index * 4096, &chunks)?)
            }
        }
    };
    SnapshotParser::default()
        .feed(&snapshot.bytes, unpack)
        .expect("it fits");
    for update in sets.updates.iter().filter(|update| has_changes(&update.bytes)) {
        for change in changes(&update.bytes).expect("changes") {
            unpacker.change(change.expect("a change")).expect("it fits");
        }
    }
    unpacker.finish().expect("the disk");
}

#[test]
fn except_for_the_calls_that_it_refuses() {
    in_own_namespace(
        "the_mount_is_like_ext4::except_for_the_calls_that_it_refuses",
        || {
            let (server, below, mounted) = (server(), folder(), folder());
            let owned = own(&server.session(), below.path());
            let _mount = Mount::new(&owned, mounted.path());
            let [path, other] = ["file", "other"].map(|name| mounted.path().join(name));
            let file = File::create_new(&path).expect("a file");
            file.set_len(1 << 20).expect("a size");
            let device = rustix::fs::mknodat(CWD, &other, FileType::CharacterDevice, Mode::RWXU, 259);
            assert_eq!(device, Err(Errno::PERM));
            let whiteout = rustix::fs::renameat_with(CWD, &path, CWD, &other, RenameFlags::WHITEOUT);
            assert_eq!(whiteout, Err(Errno::INVAL));
            for mode in [FallocateFlags::COLLAPSE_RANGE, FallocateFlags::INSERT_RANGE] {
                assert_eq!(rustix::fs::fallocate(&file, mode, 0, 4096), Err(Errno::OPNOTSUPP));
            }
            let label = rustix::fs::fsetxattr(&file, "security.label", b"secret", XattrFlags::empty());
            assert_eq!(label, Err(Errno::OPNOTSUPP));
            let flags = rustix::fs::ioctl_setflags(&file, IFlags::IMMUTABLE);
            assert!(matches!(flags, Err(Errno::NOTTY | Errno::OPNOTSUPP)), "{flags:?}");
        },
    );
}
