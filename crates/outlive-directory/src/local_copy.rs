//! Keeps a directory's files away from its path.
//!
//! The files are in the private folder `DIR.outlive`, and `DIR` is empty and read-only. It can
//! still be mounted over. So no process finds stale files at the path, or writes past the mount.
//! For a service that others can start as root, `DIR` is also *sealed*, which makes it immutable.
//!
//! The files move with one `rename`, and each step can be repeated after a crash. A command's
//! directory that cannot be renamed, such as a mount point, is private in its own place.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use outlive::Backup;
use outlive::reading::Step;
use outlive_identity::durable::{folder_of, sync_folder};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;

use crate::backlog::has_changes;
use crate::change::{FileId, Permissions};
use crate::chunks::LEAST_CHUNK_BYTES;
use crate::error::RunError;
use crate::files::names_in;
use crate::marker::{reached_in, refuse_partial};
use crate::replica::Replica;
use crate::reserved::{LABEL, LOST_AND_FOUND};

/// What the local copy's name adds to that of the directory.
const EXTENSION: &str = "outlive";
/// The mode bits that allow writing.
const WRITE: u32 = 0o222;

pub(crate) fn path_of(dir: &Path) -> PathBuf {
    dir.with_added_extension(EXTENSION)
}

/// Where this host has the files of `dir` now. It does not ask a mount at `dir`.
pub fn files_of(dir: &Path) -> PathBuf {
    Some(path_of(dir))
        .filter(|copy| copy.is_dir())
        .unwrap_or_else(|| dir.to_owned())
}

/// The path at which the program sees this one. The two differ within a local copy, where a shell
/// is whose present folder has moved with the files.
pub fn as_seen(path: &Path) -> PathBuf {
    let is_copy = |it: &&Path| it.extension() == Some(EXTENSION.as_ref()) && it.join(LABEL).exists();
    let within = |copy: &Path| Some(copy.with_extension("").join(path.strip_prefix(copy).ok()?));
    let seen = path.ancestors().find(is_copy).and_then(within);
    seen.map_or_else(|| path.to_owned(), |seen| seen.components().collect())
}

/// Whether `dir` is sealed, and its files are in the local copy.
pub fn is_sealed(dir: &Path) -> bool {
    path_of(dir).is_dir() && File::open(dir).is_ok_and(|folder| is_immutable(&folder))
}

/// Fails if a process has put files at the path, beside those of the local copy.
pub fn refuse_strays(dir: &Path) -> Result<(), RunError> {
    if files_of(dir) == dir || !has_files(dir).map_err(|error| RunError::at(dir, error))? {
        return Ok(());
    }
    // They may be those of another `run`, which has mounted over the path.
    Replica::open(dir, LEAST_CHUNK_BYTES)?;
    Err(two_copies(dir))
}

fn two_copies(dir: &Path) -> RunError {
    let (dir, copy) = (dir.to_owned(), path_of(dir));
    RunError::TwoCopies { dir, copy }
}

/// Checks a command's directory at the start, and opens a path whose local copy was removed.
pub fn prepare(dir: &Path) -> Result<(), RunError> {
    refuse_strays(dir)?;
    let reopen = || {
        let mode = dir.metadata()?.mode();
        match mode & WRITE == 0 && files_of(dir) == dir && !has_files(dir)? {
            true => fs::set_permissions(dir, fs::Permissions::from_mode(mode | 0o200)),
            false => Ok(()),
        }
    };
    reopen().map_err(|error| RunError::at(dir, error))
}

/// Renames `dir` to the local copy. Returns false if its place does not allow that.
pub(crate) fn move_away(dir: &Path) -> io::Result<bool> {
    match rustix::fs::rename(dir, path_of(dir)) {
        Err(Errno::BUSY | Errno::XDEV | Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::NOTDIR) => {
            Ok(false)
        }
        moved => Ok(moved.map(|()| true)?),
    }
}

/// Leaves an empty, read-only folder at the path of files that have moved away.
pub(crate) fn close_path(dir: &Path, own: Permissions) -> io::Result<()> {
    make_like(dir, own)?;
    let folder = File::open(dir)?;
    let mode = folder.metadata()?.mode();
    if mode & WRITE != 0 && !is_immutable(&folder) {
        folder.set_permissions(fs::Permissions::from_mode(mode & !WRITE))?;
    }
    sync_folder(folder_of(dir))
}

/// Renames the local copy to `dir`, which must be empty.
pub(crate) fn move_back(dir: &Path) -> io::Result<()> {
    fs::rename(path_of(dir), dir).and_then(|()| sync_folder(folder_of(dir)))
}

/// Moves the files of `dir` to the local copy, and seals `dir`, unless that is done already.
/// `stop` first ends the service.
pub fn seal<E: From<RunError>>(dir: &Path, stop: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
    let (copy, failed) = (path_of(dir), |error| RunError::at(dir, error));
    // Another `run` may have the directory, or may have mounted over it.
    let replica = Replica::open(dir, LEAST_CHUNK_BYTES)?;
    let root = replica.root();
    let own = replica.tree().node(FileId::ROOT).map(|node| node.permissions);
    let own = own.map_err(|refusal| failed(refusal.into()))?;
    if is_immutable(root) && !has_files(dir).map_err(failed)? {
        return Ok(make_like(&copy, own).map_err(|error| RunError::at(&copy, error))?);
    }
    // What would fail later is found before the service is stopped.
    set_immutable(root, true)
        .and_then(|()| set_immutable(root, false))
        .map_err(failed)?;
    if replica.is_mount_point().map_err(failed)? {
        return Err(RunError::MountPoint {
            dir: dir.to_owned(),
            copy,
        }
        .into());
    }
    let moves = has_files(dir).map_err(failed)?;
    if moves && has_files(&copy).map_err(failed)? {
        return Err(two_copies(dir).into());
    }
    stop()?;
    if moves {
        replica.refuse_writers()?;
    }
    if moves || !copy.exists() {
        fs::rename(dir, &copy).map_err(failed)?;
        make_like(dir, own).map_err(failed)?;
    }
    let sealed = File::open(dir).and_then(|folder| {
        set_immutable(&folder, true)?;
        folder.sync_all()?;
        sync_folder(folder_of(dir))
    });
    sealed.map_err(failed)?;
    // Another process may have been faster than the seal.
    match has_files(dir).map_err(failed)? {
        true => Err(two_copies(dir).into()),
        false => Ok(()),
    }
}

/// Makes `dir` an ordinary directory again, with the files of the local copy. Returns false if it
/// is one already.
pub fn unseal(dir: &Path) -> Result<bool, RunError> {
    let (copy, failed) = (path_of(dir), |error| RunError::at(dir, error));
    let mount_point = Replica::open(dir, LEAST_CHUNK_BYTES)?;
    let was_sealed = is_immutable(mount_point.root());
    if !copy.exists() {
        if was_sealed {
            set_immutable(mount_point.root(), false).map_err(failed)?;
        }
        return Ok(mount_point.end_privacy().map_err(failed)? || was_sealed);
    }
    let files = Replica::open(&copy, LEAST_CHUNK_BYTES)?;
    refuse_partial(&copy)?;
    if has_files(dir).map_err(failed)? {
        return Err(two_copies(dir));
    }
    if was_sealed {
        set_immutable(mount_point.root(), false).map_err(failed)?;
    }
    if files.is_mount_point().map_err(failed)? {
        files.end_privacy().map_err(failed)?;
        let advice = format!(
            "the files are on a disk of their own: mount that at {} instead",
            dir.display()
        );
        return Err(RunError::at(copy, io::Error::other(advice)));
    }
    move_back(dir)
        .and_then(|()| files.end_privacy())
        .map_err(failed)?;
    Ok(true)
}

/// Whether the files in `dir` are known to have all changes that `region` has committed.
pub fn is_current(dir: &Path, region: &mut Backup) -> outlive::Result<bool> {
    let Some(reached) = reached_in(dir, region.region().id) else {
        return Ok(false);
    };
    let mut last = None;
    while let Some(step) = region.next_step()? {
        last = match step {
            Step::Restart(_) => None,
            Step::Snapshot(snapshot) => Some(snapshot.info().sequence),
            Step::Updates(sets) => {
                let change = sets.iter().rfind(|set| has_changes(&set.bytes));
                change.map(|set| set.sequence).or(last)
            }
        };
    }
    Ok(last <= Some(reached))
}

fn has_files(dir: &Path) -> io::Result<bool> {
    match File::open(dir) {
        // The second is the answer of a backup host's mount.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::REMOTE)) => Ok(false),
        folder => Ok(names_in(&folder?)?
            .iter()
            .any(|name| name != LOST_AND_FOUND.as_bytes())),
    }
}

/// Creates a folder with this owner and mode, unless it exists.
fn make_like(path: &Path, model: Permissions) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => {
            let folder = made.and_then(|()| File::open(path))?;
            // Only root can give it away, or to a group that it is not in.
            drop(fchown(&folder, Some(model.uid), Some(model.gid)));
            folder.set_permissions(fs::Permissions::from_mode(model.mode))
        }
    }
}

fn is_immutable(folder: &File) -> bool {
    ioctl_getflags(folder).is_ok_and(|flags| flags.contains(IFlags::IMMUTABLE))
}

fn set_immutable(folder: &File, is_immutable: bool) -> io::Result<()> {
    let set = ioctl_getflags(folder).and_then(|mut flags| {
        flags.set(IFlags::IMMUTABLE, is_immutable);
        ioctl_setflags(folder, flags)
    });
    set.map_err(|errno| match errno {
        Errno::NOTTY | Errno::OPNOTSUPP => io::Error::other(
            "its file system has no immutable folders (`chattr +i`): choose a directory on ext4, XFS or Btrfs",
        ),
        errno => errno.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory with a file. It is unsealed at the end, so that it can be removed.
    struct Folder(PathBuf, tempfile::TempDir);

    impl Folder {
        fn new() -> Option<Self> {
            let parent = tempfile::tempdir().unwrap();
            let dir = parent.path().join("db");
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join("orders"), "paid").unwrap();
            let root = File::open(&dir).unwrap();
            match set_immutable(&root, true).and_then(|()| set_immutable(&root, false)) {
                Ok(()) => return Some(Self(dir, parent)),
                Err(error) => eprintln!("SKIPPED: it needs root and immutable folders: {error}"),
            }
            None
        }

        fn seal(&self) -> Result<(), RunError> {
            seal(&self.0, || Ok(()))
        }

        fn assert_sealed(&self) {
            assert!(is_sealed(&self.0) && !has_files(&self.0).unwrap());
            assert!(fs::write(self.0.join("new"), "").is_err());
            let moved = self.1.path().join("db.outlive/orders");
            assert_eq!(fs::read_to_string(moved).unwrap(), "paid");
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            drop(File::open(&self.0).and_then(|root| set_immutable(&root, false)));
        }
    }

    #[test]
    fn the_files_move_away_and_back_without_a_copy() {
        let Some(folder) = Folder::new() else { return };
        let inode = || folder.0.join("orders").metadata().unwrap().ino();
        let before = inode();
        for _ in 0..2 {
            folder.seal().unwrap();
            folder.assert_sealed();
        }
        assert!(unseal(&folder.0).unwrap() && !unseal(&folder.0).unwrap());
        assert_eq!(inode(), before);
        fs::write(folder.0.join("new"), "").unwrap();
    }

    #[test]
    fn a_move_that_a_crash_has_interrupted_is_completed_and_later_files_are_not_lost() {
        let Some(folder) = Folder::new() else { return };
        fs::rename(&folder.0, path_of(&folder.0)).unwrap();
        fs::create_dir(&folder.0).unwrap();
        fs::write(folder.0.join("later"), "").unwrap();
        assert!(matches!(folder.seal(), Err(RunError::TwoCopies { .. })));
        assert!(matches!(unseal(&folder.0), Err(RunError::TwoCopies { .. })));
        fs::remove_file(folder.0.join("later")).unwrap();
        folder.seal().unwrap();
        folder.assert_sealed();
    }

    #[test]
    fn nothing_moves_while_the_service_runs_or_another_process_keeps_it() {
        let Some(folder) = Folder::new() else { return };
        assert!(seal(&folder.0, || Err(RunError::Behind)).is_err());
        let kept = Replica::open(&folder.0, LEAST_CHUNK_BYTES).unwrap();
        assert!(matches!(folder.seal(), Err(RunError::InUse { .. })));
        assert!(folder.0.join("orders").exists());
        drop(kept);
        folder.seal().unwrap();
        let _followed = Replica::open(&path_of(&folder.0), LEAST_CHUNK_BYTES).unwrap();
        assert!(matches!(unseal(&folder.0), Err(RunError::InUse { .. })));
    }
}
