//! Restores a program's files into a folder, without a server.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use outlive_directory::{Unpacker, changes, has_changes};

use super::order::Order;
use super::{Restore, Restored};
use crate::format::Content;
use crate::places::Places;
use crate::store::stripes;
use crate::{Error, Progress, Result};

/// Ends the name of the folder until it is whole.
const UNFINISHED: &str = "outlive-restoring";

impl Restore {
    /// Creates `folder`, which must be missing or empty, with the files of a program's directory.
    ///
    /// # Errors
    /// [`Error::Exists`], [`Error::Refused`], [`Error::File`], [`Error::Damaged`]; errors of the
    /// store. The folder is unchanged then.
    pub fn to_folder(&self, folder: &Path, progress: Progress<'_>) -> Result<Restored> {
        self.outlasting_expiry(|moment| moment.create_folder(folder, progress))
    }

    fn create_folder(&self, folder: &Path, progress: Progress<'_>) -> Result<Restored> {
        if self.content != Content::Directory {
            return Err(Error::Refused(format!(
                "the backup of {} holds no program's files: restore it as a region, with --as NAME",
                self.name
            )));
        }
        let folder = vacant(folder)?;
        let (staged, parent) = (folder.with_added_extension(UNFINISHED), folder.with_file_name(""));
        fs::create_dir_all(&parent).map_err(Error::file(&parent))?;
        let mut unpacker = begin(&staged).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied if folder.is_dir() => Error::Refused(format!(
                "a restore replaces {} in one step, and may not write beside it: name a new folder inside it",
                folder.display()
            )),
            _ => Error::file(&staged)(error),
        })?;
        let restored = self
            .unpack(&mut unpacker, &staged, progress)
            .and_then(|restored| {
                unpacker.prepare_for(&folder).map_err(Error::file(&staged))?;
                // This replaces only an empty folder.
                let named = fs::rename(&staged, &folder).and_then(|()| File::open(&parent)?.sync_all());
                named.map(|()| restored).map_err(Error::file(&folder))
            });
        restored.map_err(|error| {
            // The next attempt removes what stays.
            drop(remove(&staged));
            self.explain(error)
        })
    }

    fn unpack(&self, unpacker: &mut Unpacker, path: &Path, progress: Progress<'_>) -> Result<Restored> {
        let (part, failed) = (&self.parts[0], &Error::file(path));
        let image = stripes::image(&self.store, part.0.snapshots[0].image)?;
        let places = Places::of(&self.store, &image, |change| {
            unpacker.change(change).map_err(failed)
        })?;
        let order = Order::of(&places)?;
        for (file, bytes) in order.files {
            unpacker.expect(file, bytes);
        }
        let numbers = order.stripes.iter().map(|(number, _)| *number);
        for (runs, (_, pieces)) in self
            .chunks((&image, &places), numbers, progress)
            .zip(&order.stripes)
        {
            for run in runs? {
                unpacker
                    .fill(run.file, run.file_offset, &run.bytes)
                    .map_err(failed)?;
            }
            for piece in pieces {
                unpacker.write_back(piece.file, piece.offset, piece.bytes);
            }
        }
        let commit_ms = self.replay(part, progress, |set| match set.update {
            Some(update) if has_changes(update) => {
                changes(update)?.try_for_each(|change| unpacker.change(change?).map_err(failed))
            }
            Some(_) => Ok(()),
            None => Err(Error::Refused(format!(
                "region {} had been cleared by then: name an earlier time with --at",
                self.name
            ))),
        })?;
        Ok(Restored {
            has_changed_owners: unpacker.finish().map_err(failed)?,
            ..self.restored(commit_ms)
        })
    }
}

/// The absolute path of a folder that a rename can create or replace.
fn vacant(named: &Path) -> Result<PathBuf> {
    let failed = &Error::file(named);
    let folder = match named.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound && named.file_name().is_some() => {
            return std::path::absolute(named).map_err(failed);
        }
        found => found.map_err(failed)?,
    };
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).map_err(failed);
    // A new file system has `lost+found`, and gets the advice for mount points.
    let is_mount = folder.is_dir() && device(&folder)? != device(&folder.join(".."))?;
    if !folder.is_dir() || !is_mount && fs::read_dir(&folder).map_err(failed)?.next().is_some() {
        return Err(Error::Exists(format!(
            "{} exists and is no empty folder",
            named.display()
        )));
    }
    if is_mount || std::env::current_dir().is_ok_and(|it| it == folder) {
        return Err(Error::Refused(format!(
            "{} is a mount point or the current folder, which a restore cannot replace in one step: name a new folder inside it",
            named.display()
        )));
    }
    Ok(folder)
}

/// Creates and locks the unfinished folder, in place of that of an interrupted restore.
fn begin(staged: &Path) -> io::Result<Unpacker> {
    if let Ok(left) = File::open(staged) {
        left.try_lock()
            .map_err(|_| io::Error::other("another restore is writing to it"))?;
        remove(staged)?;
    }
    DirBuilder::new().mode(0o700).create(staged)?;
    Unpacker::open(staged).map_err(io::Error::other)
}

/// Removes an unfinished folder, also with inner ones that are closed to their owner.
fn remove(staged: &Path) -> io::Result<()> {
    match fs::remove_dir_all(staged) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        removed => return removed,
    }
    let mut closed = vec![staged.to_owned()];
    while let Some(folder) = closed.pop() {
        fs::set_permissions(&folder, PermissionsExt::from_mode(0o700))?;
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            closed.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    fs::remove_dir_all(staged)
}
