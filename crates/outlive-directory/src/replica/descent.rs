//! Walks through the folders of a directory, depth first.
//!
//! A program may nest folders without a limit. So a walk does not recurse, and keeps only its
//! innermost folders open. It returns to the others through `..`.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Stat, fstat};

use super::{create, permissions};
use crate::error::naming;
use crate::files::reaching;
use crate::tree::Node;

/// Folders above the present one that stay open.
const OPEN_ABOVE: usize = 32;

/// A walk whose caller keeps a `T` for each folder that it has entered.
pub(super) struct Descent<T> {
    folder: File,
    path: PathBuf,
    level: Level<T>,
    above: Vec<Above<T>>,
}

struct Level<T> {
    names: std::vec::IntoIter<Vec<u8>>,
    state: T,
}

struct Above<T> {
    folder: Option<File>,
    stat: Stat,
    level: Level<T>,
}

pub(super) enum Step {
    /// The next name in the present folder.
    Name(Vec<u8>),
    /// The walk has returned from the folder of this name.
    Left(Vec<u8>),
}

impl<T> Descent<T> {
    /// Begins with these names in a folder, which has this path below the directory.
    pub(super) fn new(folder: &File, path: PathBuf, names: Vec<Vec<u8>>, state: T) -> io::Result<Self> {
        let names = names.into_iter();
        Ok(Self {
            folder: folder.try_clone()?,
            path,
            level: Level { names, state },
            above: Vec::new(),
        })
    }

    pub(super) fn folder(&self) -> &File {
        &self.folder
    }

    pub(super) fn state(&self) -> &T {
        &self.level.state
    }

    /// The path of the present folder.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn path_of(&self, name: &[u8]) -> PathBuf {
        self.path.join(OsStr::from_bytes(name))
    }

    /// Opens a folder in the present one.
    pub(super) fn open(&self, name: &[u8], stat: &Stat) -> io::Result<File> {
        let open = || create::open(&self.folder, name, true, permissions(stat));
        reaching(&self.folder, open).map_err(|error| naming(&self.path_of(name), error))
    }

    /// Goes on with `names` in `inner`, which has this name in the present folder.
    pub(super) fn enter(
        &mut self,
        name: &[u8],
        inner: File,
        names: Vec<Vec<u8>>,
        state: T,
    ) -> io::Result<()> {
        let names = names.into_iter();
        self.above.push(Above {
            stat: fstat(&self.folder)?,
            folder: Some(std::mem::replace(&mut self.folder, inner)),
            level: std::mem::replace(&mut self.level, Level { names, state }),
        });
        if let Some(far) = self.above.iter_mut().nth_back(OPEN_ABOVE) {
            far.folder = None;
        }
        self.path.push(OsStr::from_bytes(name));
        Ok(())
    }

    /// `None` at the end of the first folder.
    pub(super) fn step(&mut self) -> io::Result<Option<Step>> {
        if let Some(name) = self.level.names.next() {
            return Ok(Some(Step::Name(name)));
        }
        let Some(above) = self.above.pop() else {
            return Ok(None);
        };
        self.folder = above.folder.map_or_else(|| self.open_parent(&above.stat), Ok)?;
        self.level = above.level;
        let name = self.path.file_name().unwrap_or_default().as_bytes().to_vec();
        self.path.pop();
        Ok(Some(Step::Left(name)))
    }

    /// The next name, in whichever folder.
    pub(super) fn next_name(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(step) = self.step()? {
            if let Step::Name(name) = step {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Fails unless it is the folder from which the walk has come.
    fn open_parent(&self, known: &Stat) -> io::Result<File> {
        let parent = self.open(b"..", known)?;
        let moved = || naming(&self.path, io::Error::other("another process has moved it"));
        (fstat(&parent)?.st_ino == known.st_ino)
            .then_some(parent)
            .ok_or_else(moved)
    }
}

/// The names that a folder has in a tree.
pub(super) fn names_of(folder: &Node) -> io::Result<Vec<Vec<u8>>> {
    Ok(folder.entries()?.keys().map(|name| name.to_vec()).collect())
}
