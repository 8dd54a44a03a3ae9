//! The one walk with which a start looks at every file, before it changes anything.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

use rustix::fs::{FileType, Statx, fstat, makedev};

use super::Replica;
use super::create::{look_closer, look_up};
use super::descent::Descent;
use super::discard::Expendable;
use super::mounts::{begins_mount, refusal};
use super::stamps::stamp_of_version;
use crate::change::Time;
use crate::error::RunError;
use crate::files::{changed, modified, names_in};
use crate::reserved::is_reserved_name;
use crate::tree::Stamp;

/// What a directory held when it was walked. A file that changes later has another stamp.
pub(crate) struct Inventory {
    /// Those of the files that had not changed since this host kept them.
    stamps: HashSet<Stamp>,
    /// The latest moment at which a file, or the names in a folder, can have changed.
    changed_us: i128,
}

impl Inventory {
    /// Whether [a search](Replica::changed_since) for changes after this time would have found one.
    pub(crate) fn has_changed_since(&self, time_us: u64) -> bool {
        self.changed_us > time_us.into()
    }

    pub(crate) fn into_expendable(self) -> Expendable {
        Expendable(self.stamps)
    }

    fn add(&mut self, found: &Statx, kind: FileType, until_us: u64) {
        let (changed, modified) = (Time::from(found.stx_ctime), Time::from(found.stx_mtime));
        match kind {
            FileType::Directory => self.add_folder(changed, modified),
            FileType::RegularFile | FileType::Symlink => {
                self.changed_us = self.changed_us.max(changed.latest_us());
                if !changed.may_be_after(until_us) {
                    let size = found.stx_size.cast_signed();
                    self.stamps
                        .insert(stamp_of_version(found.stx_ino, size, modified));
                }
            }
            _ => {}
        }
    }

    /// A folder has other names only if both of its times have changed.
    fn add_folder(&mut self, changed: Time, modified: Time) {
        self.changed_us = self.changed_us.max(changed.latest_us().min(modified.latest_us()));
    }
}

impl Replica {
    /// This host has kept the directory until that time. Fails if something is mounted inside it,
    /// so call this before anything is deleted.
    pub(crate) fn take_inventory(&self, until_us: u64) -> Result<Inventory, RunError> {
        let mut inventory = Inventory {
            stamps: HashSet::new(),
            changed_us: i128::MIN,
        };
        match self.add_all(&mut inventory, until_us) {
            Ok(None) => Ok(inventory),
            Ok(Some(mounted)) => Err(RunError::at(self.dir().join(mounted), refusal())),
            Err(error) => Err(RunError::at(self.dir(), error)),
        }
    }

    /// Ends at the first path at which something is mounted, and returns that.
    fn add_all(&self, inventory: &mut Inventory, until_us: u64) -> io::Result<Option<PathBuf>> {
        let (root, mut names) = (fstat(self.root())?, names_in(self.root())?);
        inventory.add_folder(changed(&root), modified(&root));
        names.retain(|name| !is_reserved_name(name));
        let mut descent = Descent::new(self.root(), PathBuf::new(), names, ())?;
        while let Some(name) = descent.next_name()? {
            let folder = descent.folder();
            let Some(found) = look_closer(folder, &name)? else {
                continue;
            };
            let kind = FileType::from_raw_mode(found.stx_mode.into());
            let is_folder = kind == FileType::Directory;
            // Some file systems give their files other devices than their folders.
            if begins_mount(&found)
                || is_folder && makedev(found.stx_dev_major, found.stx_dev_minor) != root.st_dev
            {
                return Ok(Some(descent.path_of(&name)));
            }
            inventory.add(&found, kind, until_us);
            if is_folder && let Some(stat) = look_up(folder, &name)? {
                let inner = descent.open(&name, &stat)?;
                let names = names_in(&inner)?;
                descent.enter(&name, inner, names, ())?;
            }
        }
        Ok(None)
    }
}
