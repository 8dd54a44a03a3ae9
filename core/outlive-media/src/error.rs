//! Errors of media.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use rustix::io::Errno;
use thiserror::Error;

/// An error of a medium.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MediaError {
    /// The range exceeds the medium.
    #[error("range at {at}, {len} bytes, lies outside the medium's {media_len} bytes")]
    OutOfRange {
        /// First byte.
        at: u64,
        /// Bytes.
        len: u64,
        /// The medium's length in bytes.
        media_len: u64,
    },
    /// The file cannot be opened or created.
    #[error("cannot open the medium {path}")]
    Open {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file does not exist, and no size was given to create it.
    #[error(
        "there is no medium at {path}: if there was one, mount its file system first; to make a new one, give a size ({path},size=1GiB)"
    )]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The file system is mounted read-only.
    #[error(
        "the medium {path} is read-only: its file system is mounted so, or was made so after an error (see dmesg)"
    )]
    ReadOnly {
        /// The file.
        path: PathBuf,
    },
    /// This process has no permission to write the file.
    #[error("the medium {path} cannot be written: {why}")]
    NotPermitted {
        /// The file.
        path: PathBuf,
        /// The file's owner, and what helps.
        why: String,
    },
    /// Another process has it open.
    #[error(
        "the medium {path} is in use by another process: it serves one unit at a time; `fuser -v {path}` names it"
    )]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The disk has no room for the requested size.
    #[error(
        "there is no room for a medium of {size} bytes at {path}: free some space, or give a smaller size"
    )]
    NoRoom {
        /// The file.
        path: PathBuf,
        /// Bytes requested.
        size: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file or device cannot be mapped as persistent memory.
    #[error(
        "{path} is no persistent memory; a dax medium is a device DAX (ndctl create-namespace -m devdax) or a file on ext4 or XFS that is mounted with -o dax=always from a namespace of mode fsdax; for any other file write file:{path}"
    )]
    NotDax {
        /// The file or device.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The device holds other data, which was left untouched.
    #[error(
        "the device {path} is not empty and holds no Outlive medium; it was left untouched; to overwrite it write dax:{path},format"
    )]
    Occupied {
        /// The device.
        path: PathBuf,
    },
    /// The file holds other data, which was left untouched.
    #[error(
        "{medium} is not an Outlive medium; it was left untouched: name another file, or remove this one"
    )]
    NotOurs {
        /// The medium.
        medium: String,
    },
    /// The medium has a format version that this program does not know.
    #[error(
        "{medium} was written by a newer release, and has format version {found}; this program knows up to {known}: use a newer one"
    )]
    Version {
        /// The medium.
        medium: String,
        /// The version found.
        found: u32,
        /// The newest version known.
        known: u32,
    },
    /// The file's length differs from the length in its superblock.
    #[error(
        "{medium} is {found} bytes long, but was formatted with {expected}: it was cut off, or copied in part; copy it again"
    )]
    WrongLength {
        /// The medium.
        medium: String,
        /// Bytes found.
        found: u64,
        /// Bytes according to the superblock.
        expected: u64,
    },
    /// The medium could not become longer, and is unchanged.
    #[error("{medium} cannot grow to {len} bytes: {why}")]
    CannotGrow {
        /// The medium.
        medium: String,
        /// Bytes that it would have had.
        len: u64,
        /// The cause, and what helps.
        why: String,
    },
    /// A part of the medium has no space on the disk, and the disk has no room for it.
    #[error(
        "{medium} needs {} MiB more of its disk, and {} MiB are free: free space there, or delete regions",
        missing.div_ceil(1 << 20),
        free >> 20
    )]
    NoDiskSpace {
        /// The medium.
        medium: String,
        /// Bytes that it needs.
        missing: u64,
        /// Free bytes on the disk.
        free: u64,
    },
    /// The requested size is smaller than the medium's, or differs from that of persistent memory.
    #[error(
        "the medium {path} has {found} bytes, but size={asked} was asked for; no medium shrinks, and only `file:` grows: leave the size out to open it as it is"
    )]
    SizeMismatch {
        /// The file.
        path: PathBuf,
        /// Bytes requested.
        asked: u64,
        /// Bytes found.
        found: u64,
    },
    /// No copy of the superblock is valid.
    #[error("both superblock copies of {medium} are damaged (first: {first}; second: {second})")]
    Superblock {
        /// The medium.
        medium: String,
        /// What is wrong with the first copy.
        first: String,
        /// What is wrong with the second.
        second: String,
    },
    /// The medium is too small to be formatted.
    #[error("a medium needs at least {minimum} bytes, not {size}")]
    TooSmall {
        /// Bytes given.
        size: u64,
        /// Bytes needed.
        minimum: u64,
    },
    /// The catalog's region could not be laid out.
    #[error("the catalog's region cannot be formatted: {0}")]
    Catalog(String),
    /// The system has no memory or no random bytes.
    #[error("cannot {action}")]
    System {
        /// The action that failed.
        action: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A read failed.
    #[error("reading {len} bytes at {at} of the medium failed")]
    Load {
        /// First byte.
        at: u64,
        /// Length in bytes.
        len: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A write failed. The range may hold a mix of old and new bytes.
    #[error("writing {len} bytes at {at} of the medium failed")]
    Store {
        /// First byte.
        at: u64,
        /// Length in bytes.
        len: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk below the medium has no free space for a write. Bytes that were placed or
    /// persistent before are safe. The same write succeeds once there is room.
    #[error(
        "the disk below the medium is full: {reason}; what was acknowledged stays, and writes go on once there is room"
    )]
    DiskFull {
        /// How much to free.
        reason: String,
    },
    /// A flush failed while the medium was being opened.
    #[error("flushing the medium failed")]
    Flush {
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The redo log lacks records that were persistent.
    #[error(
        "the redo log of {medium} is damaged, and with it sets that were persistent; `outlive fsck --repair` goes on without them"
    )]
    RedoLog {
        /// The medium.
        medium: String,
    },
    /// This flush or an earlier one failed. All operations are refused until the medium is
    /// reopened.
    #[error("the medium failed ({reason}); it refuses everything until it is reopened: restart the unit")]
    Poisoned {
        /// The device's error.
        reason: String,
    },
    /// The medium cannot give the requested promise.
    #[error("this medium cannot promise persistence: commit at level placed, or put it on a disk")]
    NotPersistent,
}

impl MediaError {
    pub(crate) fn fixed(medium: String, len: u64) -> Self {
        let why = "this kind of medium has a fixed size".to_owned();
        Self::CannotGrow { medium, len, why }
    }

    /// Whether the device reports that exactly these bytes are unreadable, while others can be
    /// read. Not so for a truncated file, a missing device or lack of memory: these do not mean
    /// that the bytes are damaged.
    pub fn is_unreadable(&self) -> bool {
        let Self::Load { source, .. } = self else {
            return false;
        };
        let of_the_bytes = [Errno::IO, Errno::BADMSG, Errno::UCLEAN, Errno::HWPOISON];
        Errno::from_io_error(source).is_some_and(|error| of_the_bytes.contains(&error))
    }

    /// Whether a write found no free space on the disk below. Only that write failed: others may
    /// continue, and it succeeds once there is room.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::DiskFull { .. } => true,
            Self::Store { source, .. } => is_full(source),
            _ => false,
        }
    }

    /// The reason for a [`DiskFull`](Self::DiskFull) if bytes could not be made persistent because
    /// a write before the flush found no space. Nothing else is in doubt then. `None` if the flush
    /// itself found no space: it may have lost placed bytes.
    pub(crate) fn of_full_disk(error: &io::Error) -> Option<String> {
        match error.get_ref()?.downcast_ref::<Self>()? {
            Self::DiskFull { reason } => Some(reason.clone()),
            Self::Store { source, .. } if is_full(source) => Some(source.to_string()),
            _ => None,
        }
    }

    /// [`DiskFull`](Self::DiskFull) if a full disk prevented the persist, otherwise `other`.
    pub(crate) fn full_disk_or(error: io::Error, other: impl FnOnce(io::Error) -> Self) -> Self {
        match Self::of_full_disk(&error) {
            Some(reason) => Self::DiskFull { reason },
            None => other(error),
        }
    }
}

/// Whether a write failed for lack of space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_concerns_one_write() {
        let failed = |errno: Errno| MediaError::Store {
            at: 0,
            len: 1,
            source: errno.into(),
        };
        assert!(failed(Errno::NOSPC).is_out_of_space() && failed(Errno::DQUOT).is_out_of_space());
        assert!(!failed(Errno::IO).is_out_of_space());
    }

    #[test]
    fn only_an_error_of_the_bytes_themselves_makes_them_unreadable() {
        let load = |source| MediaError::Load {
            at: 0,
            len: 1,
            source,
        };
        let unreadable = |error: Errno| load(error.into()).is_unreadable();
        assert!(unreadable(Errno::IO) && unreadable(Errno::HWPOISON));
        for error in [Errno::NOMEM, Errno::NXIO, Errno::NODEV, Errno::STALE] {
            assert!(!unreadable(error), "{error}");
        }
        assert!(!load(io::ErrorKind::UnexpectedEof.into()).is_unreadable());
        assert!(!MediaError::NotPersistent.is_unreadable());
    }
}
