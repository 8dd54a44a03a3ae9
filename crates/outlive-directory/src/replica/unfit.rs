//! Values that the owner's disk has taken, and this host's disk refuses.
//!
//! File systems differ in their room for attributes and for the target of a link. The mount reads
//! both from the tree, so a host can follow and serve a directory whose local files lack them.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::Replica;
use crate::change::{Change, FileId, Kind};

/// Takes the place of a local link whose target is too long.
const STAND_IN: Kind<'static> = Kind::Symlink {
    target: b".outlive-target-too-long",
};

impl Replica {
    /// [Makes](Self::make) a change that an owner has accepted.
    pub(crate) fn follow(&self, change: &Change<'_>) -> io::Result<()> {
        match *change {
            Change::Attribute {
                file,
                name,
                value: Some(value),
            } => self.follow_attribute(file, name, value),
            Change::Create { at, kind, .. } => {
                let create = |fitting| {
                    let mut change = *change;
                    if let Change::Create { kind, .. } = &mut change {
                        *kind = fitting;
                    }
                    self.make(&change)
                };
                self.create_fitting(kind, create, || self.inside(at.folder, at.name))
            }
            _ => self.make(change),
        }
    }

    pub(super) fn follow_attribute(&self, file: FileId, name: &[u8], value: &[u8]) -> io::Result<()> {
        let Err(error) = self.set_attribute(file, name, Some(value)) else {
            return Ok(());
        };
        match Errno::from_io_error(&error) {
            // The file must not keep an earlier value.
            Some(Errno::NOSPC | Errno::DQUOT | Errno::TOOBIG | Errno::RANGE) => {
                self.set_attribute(file, name, None)?;
            }
            // Only root can change attributes named `trusted.*`.
            Some(Errno::PERM) if name.starts_with(b"trusted.") => {}
            _ => return Err(error),
        }
        let what = format!("the attribute {}", String::from_utf8_lossy(name));
        self.remark_on_unfit(&what, &self.inside(file, b""), &error);
        Ok(())
    }

    /// Has `create` make a file of this kind, or else a stand-in for a link.
    pub(super) fn create_fitting<'a>(
        &self,
        kind: Kind<'a>,
        create: impl Fn(Kind<'a>) -> io::Result<()>,
        path: impl FnOnce() -> PathBuf,
    ) -> io::Result<()> {
        match (kind, create(kind)) {
            (Kind::Symlink { .. }, Err(error))
                if Errno::from_io_error(&error) == Some(Errno::NAMETOOLONG) =>
            {
                self.remark_on_unfit("the target", &path(), &error);
                create(STAND_IN)
            }
            (_, created) => created,
        }
    }

    fn remark_on_unfit(&self, what: &str, path: &Path, error: &io::Error) {
        self.remark(format!(
            "this disk refuses {what} of {} ({error}), so the plain file lacks it: a program under `outlive run` still sees it",
            path.display()
        ));
    }
}
