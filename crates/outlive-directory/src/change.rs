//! What a set contains: changes of a directory.
//!
//! ```text
//! set     = header record*
//! header  = "OLD" version          4 bytes
//! record  = a `Change`, as `postcard` encodes it
//! ```
//!
//! An owner that gives the directory up can leave a note as its last set: `"OLN"`, a version, and
//! bytes that only the next owner's supervisor understands.
//!
//! The region's sets have checksums, so records have none. [Snapshots](super::snapshot) have
//! another format.
//!
//! Files have numbers, and names point to them. So a renamed folder is one record, and a file with
//! several names, or one that gets another name while it is written, needs no special care.
//!
//! A record states what is so afterwards. Changes of contents can therefore be applied again to a
//! later state, if all later changes follow, too. Snapshots depend on this: their bytes are read
//! while changes go on. Changes of names are applied exactly once, in order.

mod check;
mod time;
mod touch;

use serde::{Deserialize, Serialize};
use thiserror::Error as ThisError;

pub use self::check::NAME_BYTES;
pub use self::time::Time;
pub(crate) use self::touch::Touch;

/// Begins each set: three letters and the version of the format.
const HEADER: [u8; 4] = *b"OLD\x01";
/// Begins a set that has a note to the next owner, and no changes.
const NOTE: [u8; 4] = *b"OLN\x01";
/// Most bytes of one [`Change::Write`]. Larger writes are split, so that a set has a bound.
pub const WRITE_BYTES: usize = 128 << 10;
/// Bytes of a record without its names and contents: at most seven numbers of up to ten bytes.
const FIXED_BYTES: usize = 80;

/// Number of a file, folder or link. It stays the same when the file gets another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileId(pub u64);

impl FileId {
    /// The followed directory itself.
    pub const ROOT: Self = Self(1);
}

/// A name in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry<'a> {
    /// The folder.
    pub folder: FileId,
    /// The name, without a slash.
    #[serde(borrow, with = "serde_bytes")]
    pub name: &'a [u8],
}

/// What a new file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind<'a> {
    /// A regular file.
    File,
    /// A folder.
    Folder,
    /// A symbolic link.
    Symlink {
        /// Where it leads.
        #[serde(borrow, with = "serde_bytes")]
        target: &'a [u8],
    },
    /// A named pipe.
    Fifo,
    /// A socket. It means nothing on another host, so a new owner removes it.
    Socket,
}

/// Who may do what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions {
    /// The twelve mode bits.
    pub mode: u32,
    /// The owning user.
    pub uid: u32,
    /// The owning group.
    pub gid: u32,
}

impl Permissions {
    /// Whether every user may enter a folder that has them.
    pub fn admits_others(self) -> bool {
        self.mode & 0o001 != 0
    }
}

/// One change of a directory.
///
/// The order of the variants is part of the format: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change<'a> {
    /// A name that did not exist is a new file.
    Create {
        /// The name.
        #[serde(borrow)]
        at: Entry<'a>,
        /// The file's number.
        file: FileId,
        /// What it is.
        kind: Kind<'a>,
        /// Who may do what.
        permissions: Permissions,
        /// When this happened. It is the file's time of birth, also in a snapshot.
        time: Time,
    },
    /// A name that did not exist is a file that has another name, too.
    Link {
        /// The name.
        at: Entry<'a>,
        /// The file.
        file: FileId,
        /// When this happened.
        time: Time,
    },
    /// A name does not exist any more. A folder must be empty.
    Remove {
        /// The name.
        at: Entry<'a>,
        /// When this happened.
        time: Time,
    },
    /// The file that had one name has another one now.
    Rename {
        /// The old name.
        from: Entry<'a>,
        /// The new name. If it existed, it is replaced.
        to: Entry<'a>,
        /// The file that had the new name gets the old one.
        exchange: bool,
        /// When this happened.
        time: Time,
    },
    /// These bytes are at this place of the file.
    Write {
        /// The file.
        file: FileId,
        /// Position of the first byte.
        offset: u64,
        /// The bytes.
        #[serde(borrow, with = "serde_bytes")]
        bytes: &'a [u8],
        /// When this happened.
        time: Time,
    },
    /// So many bytes at this place of the file are zero.
    Zero {
        /// The file.
        file: FileId,
        /// Position of the first byte.
        offset: u64,
        /// Number of bytes.
        length: u64,
        /// When this happened.
        time: Time,
    },
    /// The file has this size. It is cut, or extended with zeros.
    Size {
        /// The file.
        file: FileId,
        /// Bytes.
        size: u64,
        /// When this happened.
        time: Time,
    },
    /// The file has these permissions.
    Permissions {
        /// The file.
        file: FileId,
        /// Who may do what.
        permissions: Permissions,
    },
    /// The file was read and changed at these times.
    Times {
        /// The file.
        file: FileId,
        /// Time of the last access.
        accessed: Time,
        /// Time of the last modification.
        modified: Time,
    },
    /// The file's extended attribute has this value.
    Attribute {
        /// The file.
        file: FileId,
        /// The attribute's name.
        #[serde(borrow, with = "serde_bytes")]
        name: &'a [u8],
        /// Its value. `None`: the file does not have the attribute.
        #[serde(borrow, with = "serde_bytes")]
        value: Option<&'a [u8]>,
    },
}

/// Why bytes are not the changes of a directory.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum BadRecord {
    /// The region holds something else.
    #[error("the region does not hold a directory")]
    Foreign,
    /// A later release wrote it.
    #[error("the directory was written by a newer release (format version {found}): upgrade this program")]
    Version {
        /// The format's version.
        found: u8,
    },
    /// A record is impossible.
    #[error("the record at byte {at} is not valid: {reason}")]
    Invalid {
        /// Position in the set.
        at: usize,
        /// What is wrong.
        reason: &'static str,
    },
}

/// Whether an extended attribute is kept. Others, such as access control lists, depend on the host.
pub fn is_followed_attribute(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(b"trusted.")
}

/// Compares slices, which is many times as fast as a loop over bytes.
pub fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: &[u8] = &[0; 512];
    bytes.chunks(ZEROS.len()).all(|piece| ZEROS.starts_with(piece))
}

/// The set with which an owner leaves a note to the next one.
pub(crate) fn note_set(note: &[u8]) -> Vec<u8> {
    [&NOTE[..], note].concat()
}

/// The note in a set, if it is one.
pub(crate) fn note_in(set: &[u8]) -> Option<&[u8]> {
    set.strip_prefix(&NOTE)
}

/// Begins a set.
pub(crate) fn begin_set(out: &mut Vec<u8>) {
    out.extend_from_slice(&HEADER);
}

/// Reads the changes in a set. Ends after the first error.
///
/// # Errors
/// [`BadRecord::Foreign`], [`BadRecord::Version`].
pub fn changes(set: &[u8]) -> Result<impl Iterator<Item = Result<Change<'_>, BadRecord>>, BadRecord> {
    let (header, records) = set.split_first_chunk::<4>().ok_or(BadRecord::Foreign)?;
    if header[..3] != HEADER[..3] {
        return Err(BadRecord::Foreign);
    }
    if header[3] != HEADER[3] {
        return Err(BadRecord::Version { found: header[3] });
    }
    let mut rest = records;
    Ok(std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let at = set.len() - rest.len();
        let change = Change::decode(rest).map(|(change, after)| {
            rest = after;
            change
        });
        Some(change.map_err(|reason| {
            rest = &[];
            BadRecord::Invalid { at, reason }
        }))
    }))
}

impl<'a> Change<'a> {
    /// Appends the record to a set.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let begun = std::mem::take(out);
        // Writing to memory cannot fail, and every field has a fixed meaning.
        *out = postcard::to_extend(self, begun).expect("a change can be encoded");
    }

    fn decode(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), &'static str> {
        let (change, rest) = postcard::take_from_bytes::<Self>(bytes).map_err(|_| "it cannot be decoded")?;
        change.check()?;
        Ok((change, rest))
    }

    /// Most bytes that the record takes in a set.
    pub(crate) fn record_bytes(&self) -> usize {
        FIXED_BYTES
            + match self {
                Self::Create { at, kind, .. } => {
                    let target = if let Kind::Symlink { target } = kind {
                        target.len()
                    } else {
                        0
                    };
                    at.name.len() + target
                }
                Self::Link { at, .. } | Self::Remove { at, .. } => at.name.len(),
                Self::Rename { from, to, .. } => from.name.len() + to.name.len(),
                Self::Write { bytes, .. } => bytes.len(),
                Self::Attribute { name, value, .. } => name.len() + value.map_or(0, <[u8]>::len),
                _ => 0,
            }
    }

    /// The file whose contents or attributes change. `None` if names change.
    pub(crate) fn file(&self) -> Option<FileId> {
        match *self {
            Self::Create { .. } | Self::Link { .. } | Self::Remove { .. } | Self::Rename { .. } => None,
            Self::Write { file, .. }
            | Self::Zero { file, .. }
            | Self::Size { file, .. }
            | Self::Permissions { file, .. }
            | Self::Times { file, .. }
            | Self::Attribute { file, .. } => Some(file),
        }
    }

    /// The shortest record with the same meaning. Databases fill new log files with zeros.
    pub(crate) fn condensed(self) -> Self {
        match self {
            Self::Write {
                file,
                offset,
                bytes,
                time,
            } if is_zero(bytes) => Self::Zero {
                file,
                offset,
                length: bytes.len() as u64,
                time,
            },
            change => change,
        }
    }
}

#[cfg(test)]
mod tests;
