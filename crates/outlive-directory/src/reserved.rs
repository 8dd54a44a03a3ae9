//! Names of files and attributes that belong to Outlive or to the file system. Programs neither see
//! nor use them, and no follower gets them.

use std::ops::Range;

use crate::change::{Entry, FileId};

/// The file that marks the directory as a region's; see [`marker`](super::marker).
pub(crate) const MARKER: &str = ".outlive-run";
/// The marker's name while it is written.
pub(crate) const NEW_MARKER: &str = ".outlive-run.new";
/// The directory's [label](super::label).
pub(crate) const LABEL: &str = ".outlive-label";
/// Where files are [set aside](super::replica), if that cannot be done beside the directory.
pub(crate) const ASIDE: &str = ".outlive-aside";
/// File systems make this in the top folder of a volume.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";
const RESERVED: [&str; 5] = [MARKER, NEW_MARKER, LABEL, ASIDE, LOST_AND_FOUND];

/// Whether programs cannot use this name.
pub(crate) fn is_reserved(at: Entry<'_>) -> bool {
    at.folder == FileId::ROOT && is_reserved_name(at.name)
}

/// Whether this name in the directory itself is neither shown nor followed.
pub(crate) fn is_reserved_name(name: &[u8]) -> bool {
    RESERVED.iter().any(|reserved| reserved.as_bytes() == name)
}

/// The root's attribute with the directory's [history](super::history).
pub(crate) const HISTORY: &[u8] = b"outlive.history";
/// To set this attribute of a file reserves a [range](range_value) of it.
pub const RESERVE: &[u8] = b"outlive.reserve";
/// To set this one ends the reservation of a range.
pub const RELEASE: &[u8] = b"outlive.release";

/// Whether an attribute is one of these. Only the tree has them. As attributes, they need no new
/// kind of record, which earlier builds would refuse.
pub(crate) fn is_own_attribute(name: &[u8]) -> bool {
    name.starts_with(b"outlive.")
}

/// A range of bytes as the value of an attribute.
pub fn range_value(range: &Range<u64>) -> Vec<u8> {
    [range.start.to_le_bytes(), range.end.to_le_bytes()].concat()
}

pub(crate) fn range_in(value: &[u8]) -> Option<Range<u64>> {
    let ([start, end], []) = value.as_chunks() else {
        return None;
    };
    Some(u64::from_le_bytes(*start)..u64::from_le_bytes(*end).min(i64::MAX as u64))
}

/// The name in the root that a file has while the program sees none (`O_TMPFILE`). With it,
/// followers have the file's contents by the time that the program links it.
pub fn interim_name(file: FileId) -> Vec<u8> {
    format!("{INTERIM}{}", file.0).into_bytes()
}

const INTERIM: &str = ".outlive-unnamed-";

/// Whether this is the file's [interim name](interim_name).
pub fn is_interim(at: Entry<'_>, file: FileId) -> bool {
    at.folder == FileId::ROOT && at.name.starts_with(INTERIM.as_bytes()) && at.name == interim_name(file)
}
