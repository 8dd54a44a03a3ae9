//! Inode numbers. A file has the same one in every mount, on every host.
//!
//! There is one exception. A process may still have a file of an earlier mount open, whose locks
//! exclude nobody any more. SQLite would then take itself for the database's last user, and delete
//! the live log by its path, unless that path has another inode number. So a file that is still
//! open for writing gets another number in this mount.

use std::collections::HashSet;
use std::io;
use std::sync::LazyLock;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use fuser::INodeNo;
use outlive_directory::{FileId, processes};
use xxhash_rust::xxh3::xxh3_64;

/// The bits above these are zero, unless a file has got another number.
const USUAL_BITS: u32 = 48;
/// Reading about a process that hangs may hang. After this time, every file gets another number.
const SEARCH_WITHIN: Duration = Duration::from_secs(5);

/// The numbers of the files that processes have open for writing, if those are known.
type Held = Option<HashSet<u64>>;

/// Translates between files and the numbers by which the kernel knows them.
pub(super) struct Numbers {
    offset: u64,
    held: LazyLock<Held, Box<dyn FnOnce() -> Held + Send>>,
    /// The high bits of the numbers that those files get.
    other: u64,
}

impl Numbers {
    /// `origin` tells this directory from others. The search goes on while the program starts.
    pub(super) fn new(origin: u64) -> io::Result<Self> {
        let (found, search) = channel();
        let look = move || {
            let files = processes::all().flat_map(processes::written_files);
            // A mount has no disk, and so the major number 0.
            let in_mounts = files.filter(|file| rustix::fs::major(file.device) == 0);
            drop(found.send(in_mounts.map(|file| file.inode).collect()));
        };
        thread::Builder::new()
            .name("outlive-stale".to_owned())
            .spawn(look)?;
        Ok(Self {
            // Small enough for programs whose inode numbers have 32 bits.
            offset: xxh3_64(&origin.to_le_bytes()) >> 34,
            held: LazyLock::new(Box::new(move || search.recv_timeout(SEARCH_WITHIN).ok())),
            other: u64::from(uuid::Uuid::new_v4().as_fields().1 >> 1 | 1) << USUAL_BITS,
        })
    }

    /// The kernel prescribes the root's.
    pub(super) fn of(&self, file: FileId) -> INodeNo {
        let usual = file.0 + self.offset;
        match file {
            FileId::ROOT => INodeNo::ROOT,
            _ if self.held.as_ref().is_none_or(|held| held.contains(&usual)) => INodeNo(usual | self.other),
            _ => INodeNo(usual),
        }
    }

    pub(super) fn file(&self, number: INodeNo) -> FileId {
        match number {
            INodeNo::ROOT => FileId::ROOT,
            _ => FileId((number.0 % (1 << USUAL_BITS)).wrapping_sub(self.offset)),
        }
    }
}
