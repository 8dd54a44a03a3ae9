//! Deletes what a snapshot does not have, but only files that are known.
//!
//! Restoring a large directory takes minutes, and another process may write to it meanwhile. So a
//! file is deleted or overwritten only if it still has the stamp that it had when this host last
//! vouched for it. Any other file is set aside.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;

use rustix::fs::{AtFlags, FileType, Stat, unlinkat};

use super::Replica;
use super::aside::Aside;
use super::create::look_up;
use super::descent::{Descent, Step};
use super::stamps::stamp;
use crate::error::naming;
use crate::files::{names_in, reaching};
use crate::tree::Stamp;

/// The stamps of the files that may be deleted or overwritten.
pub(crate) struct Expendable(pub(super) HashSet<Stamp>);

impl Expendable {
    pub(super) fn has(&self, stamp: Stamp) -> bool {
        self.0.contains(&stamp)
    }
}

impl Replica {
    /// The files as this host has left them. [Settle](Self::settle) them before.
    pub(crate) fn all_stamped(&self) -> Expendable {
        Expendable(self.tree().files().map(|(_, node)| node.stamp).collect())
    }
}

/// Takes files out of the directory: deletes the expendable ones, and sets the others aside.
pub(super) struct Discard<'a> {
    replica: &'a Replica,
    expendable: Expendable,
    aside: Aside<'a>,
}

impl<'a> Discard<'a> {
    pub(super) fn new(replica: &'a Replica, expendable: Expendable) -> Self {
        Self {
            replica,
            expendable,
            aside: Aside::new(replica),
        }
    }

    /// Whether another process has written this file. Other kinds of file have no contents.
    pub(super) fn is_foreign(&self, stat: &Stat) -> bool {
        let kind = FileType::from_raw_mode(stat.st_mode);
        matches!(kind, FileType::RegularFile | FileType::Symlink) && !self.expendable.has(stamp(stat))
    }

    /// Notes a file that this host has just made.
    pub(super) fn vouch_for(&mut self, stat: &Stat) {
        self.expendable.0.insert(stamp(stat));
    }

    /// Ends the work on a directory whose names are half restored. The tree does not describe it
    /// then, so only the stamps known here tell what others have written.
    pub(super) fn abandon(&self) {
        self.replica.hand_back(false, || {
            let mut aside = Aside::new(self.replica);
            let walked = self
                .replica
                .walk_changed(0, &mut |folder, name, inside, is_folder| {
                    if !is_folder && look_up(folder, name)?.is_some_and(|stat| self.is_foreign(&stat)) {
                        aside.take(folder, name, inside)?;
                    }
                    Ok(ControlFlow::Continue(()))
                });
            walked.map_err(io::Error::other)
        });
    }

    /// Takes names out of a folder, which has the path `inside` below the directory. Fails at a
    /// mount.
    pub(super) fn names(&mut self, folder: &File, inside: PathBuf, names: Vec<Vec<u8>>) -> io::Result<()> {
        let mut descent = Descent::new(folder, inside, names, ())?;
        while let Some(step) = descent.step()? {
            let (name, flags) = match step {
                Step::Left(name) => (name, AtFlags::REMOVEDIR),
                Step::Name(name) => match look_up(descent.folder(), &name)? {
                    None => continue,
                    Some(stat) if self.is_foreign(&stat) => {
                        self.aside
                            .take(descent.folder(), &name, &descent.path_of(&name))?;
                        continue;
                    }
                    Some(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                        let inner = descent.open(&name, &stat)?;
                        let names = names_in(&inner)?;
                        descent.enter(&name, inner, names, ())?;
                        continue;
                    }
                    Some(_) => (name, AtFlags::empty()),
                },
            };
            self.replica.cover()?;
            reaching(descent.folder(), || {
                Ok(unlinkat(descent.folder(), &*name, flags)?)
            })
            .map_err(|error| naming(&descent.path_of(&name), error))?;
        }
        Ok(())
    }

    /// Takes all names out of a folder, except where `keep` says so.
    pub(super) fn contents(
        &mut self,
        folder: &File,
        inside: impl FnOnce() -> PathBuf,
        keep: &dyn Fn(&[u8]) -> bool,
    ) -> io::Result<()> {
        let mut names = names_in(folder)?;
        names.retain(|name| !keep(name));
        match names.is_empty() {
            true => Ok(()),
            false => self.names(folder, inside(), names),
        }
    }
}
