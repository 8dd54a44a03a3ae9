//! A file's attributes as the kernel gets them.

use std::time::SystemTime;

use fuser::{FileAttr, FileType, INodeNo};
use outlive_directory::{Content, FileId, Node};

use super::numbers::Numbers;

/// Bytes of the blocks that `stat` counts.
const STAT_BLOCK_BYTES: u64 = 512;

pub(super) fn of(numbers: &Numbers, file: FileId, node: &Node, chunk_bytes: u64) -> FileAttr {
    FileAttr {
        ino: numbers.of(file),
        size: node.size(),
        blocks: node.stored_bytes(chunk_bytes) / STAT_BLOCK_BYTES,
        atime: node.accessed.into(),
        mtime: node.modified.into(),
        ctime: node.changed.into(),
        crtime: node.born.into(),
        kind: kind(node),
        perm: u16::try_from(node.permissions.mode & 0o7777).unwrap_or(0),
        nlink: u32::try_from(node.links(file)).unwrap_or(u32::MAX),
        uid: node.permissions.uid,
        gid: node.permissions.gid,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

/// With the number 0 the kernel remembers that a name does not exist.
pub(crate) fn of_nothing() -> FileAttr {
    FileAttr {
        ino: INodeNo(0),
        size: 0,
        blocks: 0,
        atime: SystemTime::UNIX_EPOCH,
        mtime: SystemTime::UNIX_EPOCH,
        ctime: SystemTime::UNIX_EPOCH,
        crtime: SystemTime::UNIX_EPOCH,
        kind: FileType::RegularFile,
        perm: 0,
        nlink: 0,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 0,
        flags: 0,
    }
}

fn kind(node: &Node) -> FileType {
    match node.content {
        Content::File { .. } => FileType::RegularFile,
        Content::Folder(_) => FileType::Directory,
        Content::Symlink(_) => FileType::Symlink,
        Content::Fifo => FileType::NamedPipe,
        Content::Socket => FileType::Socket,
    }
}
