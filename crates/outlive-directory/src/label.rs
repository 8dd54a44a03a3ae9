//! The file that describes a directory to its own host, for the time when the region cannot.
//!
//! Unlike the marker, it says nothing about the files' state, so it is still right when a person
//! has changed them. Programs do not see it.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::change::Permissions;
use crate::files::keeping_times;
use crate::reserved::LABEL;
use crate::surroundings::Surroundings;

/// No label is longer, whatever the path in it.
const MOST_BYTES: u64 = 32 << 10;

/// What the file holds, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Label {
    /// The directory's own permissions, while its folder is private.
    pub(crate) permissions: Option<Permissions>,
    pub(crate) surroundings: Option<Surroundings>,
}

impl Label {
    /// Empty if there is none, or if a power cut has torn it.
    pub(crate) fn of(root: &File) -> Self {
        let mut bytes = Vec::new();
        let read = open(root, OFlags::RDONLY).map(|file| file.take(MOST_BYTES).read_to_end(&mut bytes));
        read.ok()
            .and_then(|_| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default()
    }

    /// Stores a change durably. The file is rewritten in place, which a full disk allows.
    pub(crate) fn change(root: &File, change: impl FnOnce(&mut Self)) -> io::Result<()> {
        let before = Self::of(root);
        let mut label = before.clone();
        change(&mut label);
        if label == before {
            return Ok(());
        }
        let file = match open(root, OFlags::WRONLY) {
            Err(Errno::NOENT) => keeping_times(root, || {
                let file = open(root, OFlags::WRONLY | OFlags::CREATE)?;
                root.sync_all().map(|()| file)
            })?,
            opened => opened?,
        };
        let mut bytes = serde_json::to_vec(&label)?;
        let length = usize::try_from(file.metadata()?.len().min(MOST_BYTES)).unwrap_or(0);
        bytes.resize(bytes.len().max(length), b' ');
        file.write_all_at(&bytes, 0)?;
        file.sync_data()
    }
}

fn open(root: &File, flags: OFlags) -> rustix::io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(root, LABEL, flags, Mode::from_raw_mode(0o644)).map(File::from)
}

/// The surroundings that the program of these files had when this host last kept them.
pub fn last_surroundings(files: &Path) -> Option<Surroundings> {
    Label::of(&File::open(files).ok()?).surroundings
}
