//! The inode numbers of one mount.
//!
//! A process may still have a file of an earlier mount open, whose locks exclude nobody any more.
//! SQLite would then take itself for the database's last user, and delete the live log by its path,
//! unless that path has another inode number. So each mount has its own numbers.

use fuser::INodeNo;
use outlive_directory::FileId;

/// Translates between files and the numbers by which the kernel knows them.
#[derive(Clone, Copy)]
pub(super) struct Numbers {
    offset: u64,
}

impl Numbers {
    pub(super) fn random() -> Self {
        // Small enough for programs whose inode numbers have 32 bits.
        let offset = uuid::Uuid::new_v4().as_fields().0 >> 2;
        Self {
            offset: offset.into(),
        }
    }

    /// The kernel prescribes the root's.
    pub(super) fn of(self, file: FileId) -> INodeNo {
        match file {
            FileId::ROOT => INodeNo::ROOT,
            _ => INodeNo(file.0 + self.offset),
        }
    }

    pub(super) fn file(self, number: INodeNo) -> FileId {
        match number {
            INodeNo::ROOT => FileId::ROOT,
            _ => FileId(number.0.wrapping_sub(self.offset)),
        }
    }
}
