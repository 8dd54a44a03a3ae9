//! Closes a supervised directory's folder to other users, and moves it to the
//! [local copy](crate::local_copy).
//!
//! The folder then belongs to this process's user and has mode 700. The permissions that the
//! program sees are in the tree, and in the [label](crate::label).

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{Gid, Mode, Uid, fchmod, fchown, fstat};
use rustix::process::geteuid;

use super::{Replica, permissions};
use crate::change::Permissions;
use crate::history::History;
use crate::label::Label;
use crate::local_copy;

/// The mode of a private folder.
const PRIVATE: u32 = 0o700;

/// The directory's own permissions, whether or not its folder is private.
pub(super) fn permissions_of(root: &File) -> io::Result<Permissions> {
    let found = permissions(&fstat(root)?);
    let is_private = (found.mode, found.uid) == (PRIVATE, geteuid().as_raw());
    let labelled = is_private.then(|| Label::of(root).permissions);
    Ok(labelled.flatten().unwrap_or(found))
}

fn apply(root: &File, new: Permissions) -> io::Result<()> {
    fchown(root, Some(Uid::from_raw(new.uid)), Some(Gid::from_raw(new.gid)))?;
    Ok(fchmod(root, Mode::from_raw_mode(new.mode))?)
}

impl Replica {
    /// The path at which the program sees the directory.
    pub(super) fn seen_at(&self) -> &Path {
        self.instructions.directory().unwrap_or(self.dir())
    }

    /// Does nothing without a supervisor, or a second time: the path may lead to the mount by then.
    pub(crate) fn make_private(&self) -> io::Result<()> {
        let Some(dir) = self
            .instructions
            .directory()
            .filter(|_| self.is_private.get().is_none())
        else {
            return Ok(());
        };
        let own = permissions_of(self.root())?;
        Label::change(self.root(), |label| label.permissions = Some(own))?;
        if self.dir() == dir && local_copy::move_away(dir)? {
            self.moved_to.get_or_init(|| local_copy::path_of(dir));
        }
        if self.dir() != dir {
            local_copy::close_path(dir, own)?;
        }
        fchown(self.root(), Some(geteuid()), None)?;
        fchmod(self.root(), Mode::from_raw_mode(PRIVATE))?;
        self.is_private.get_or_init(|| ());
        Ok(())
    }

    /// Gives the folder the directory's own permissions again. Returns whether it was private.
    pub(crate) fn end_privacy(&self) -> io::Result<bool> {
        if Label::of(self.root()).permissions.is_none() {
            return Ok(false);
        }
        apply(self.root(), permissions_of(self.root())?)?;
        self.root().sync_all()?;
        // A later `chmod 700` is then taken as it is.
        Label::change(self.root(), |label| label.permissions = None).map(|()| true)
    }

    /// Makes the path an ordinary directory again, unless it is sealed for a service manager.
    pub(crate) fn put_back(&self) -> io::Result<()> {
        let dir = self.seen_at();
        if local_copy::is_sealed(dir) {
            return Ok(());
        }
        if self.dir() != dir {
            local_copy::move_back(dir)?;
        }
        self.end_privacy().map(drop)
    }

    pub(super) fn set_root_permissions(&self, new: Permissions) -> io::Result<()> {
        match self.instructions.directory() {
            Some(_) => Label::change(self.root(), |label| label.permissions = Some(new)),
            None => apply(self.root(), new),
        }
    }

    /// Copies what a host must know to fill a new region from this history.
    pub(super) fn label_with(&self, history: &[u8]) -> io::Result<()> {
        if self.instructions.directory().is_none() {
            return Ok(());
        }
        let surroundings = Some(History::decode(history).surroundings());
        Label::change(self.root(), |label| label.surroundings = surroundings)
    }
}
