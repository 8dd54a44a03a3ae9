//! Opening a medium's file, and creating it with all its space.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, FlockOperation, IFlags, fallocate, flock, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::{ZEROS_BYTES, holes};
use crate::MediaError;
use crate::superblock::{BLOCK, FORMATTING, MIN_MEDIA_LEN};

/// Checked before opening: opening a pipe would block until its other end is open, and opening a
/// device may have side effects.
pub(super) fn check_kind(path: &Path) -> Result<(), MediaError> {
    match std::fs::metadata(path) {
        Ok(there) if !there.is_file() => Err(MediaError::Open {
            path: path.to_owned(),
            source: io::Error::new(ErrorKind::InvalidInput, "not a regular file"),
        }),
        // If the path cannot be examined, opening it fails, too, with a better error.
        _ => Ok(()),
    }
}

/// Also returns whether the file was created by this call.
pub(super) fn open_or_make(path: &Path, make: bool) -> Result<(File, bool), MediaError> {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    match options.open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && make => {
            // Other users of this machine must not read the medium.
            match options.create_new(true).mode(0o600).open(path) {
                // Another process created it meanwhile. The lock decides which of them uses it.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => open_or_make(path, false),
                made => made
                    .map(|file| (file, true))
                    .map_err(|source| open_error(path, source)),
            }
        }
        opened => opened
            .map(|file| (file, false))
            .map_err(|source| open_error(path, source)),
    }
}

pub(crate) fn open_error(path: &Path, source: io::Error) -> MediaError {
    let path = path.to_owned();
    match source.kind() {
        ErrorKind::NotFound
            if path
                .parent()
                .is_none_or(|folder| folder.as_os_str().is_empty() || folder.is_dir()) =>
        {
            MediaError::Missing { path }
        }
        ErrorKind::ReadOnlyFilesystem if path.exists() => MediaError::ReadOnly { path },
        ErrorKind::PermissionDenied if path.exists() => {
            let owner = std::fs::metadata(&path).map(|found| found.uid());
            let why = why_denied(owner.ok(), geteuid().as_raw());
            MediaError::NotPermitted { path, why }
        }
        _ => MediaError::Open { path, source },
    }
}

/// Why this process's user may not write the file, and what helps.
fn why_denied(owner: Option<u32>, user: u32) -> String {
    match owner {
        Some(owner) if owner != user => format!(
            "it belongs to user {owner}, and this process runs as user {user}; run it as the owner, or change the file's owner (chown {user})"
        ),
        _ => "permission denied; look at its mode (chmod u+rw) and attributes (lsattr)".to_owned(),
    }
}

pub(crate) fn lock(file: &File, path: &Path, kind: FlockOperation) -> Result<(), MediaError> {
    flock(file, kind).map_err(|error| match error {
        Errno::WOULDBLOCK => MediaError::InUse {
            path: path.to_owned(),
        },
        error => MediaError::Open {
            path: path.to_owned(),
            source: error.into(),
        },
    })
}

pub(super) fn is_formatting(file: &File) -> io::Result<bool> {
    let mut begin = [0; FORMATTING.len()];
    match file.read_exact_at(&mut begin, 0) {
        Ok(()) => Ok(begin == FORMATTING),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// Allocates all space of the file. It is marked as unfinished until both superblock copies are
/// written.
pub(super) fn allocate(file: &File, path: &Path, size: u64) -> Result<(), MediaError> {
    if size < MIN_MEDIA_LEN {
        return Err(MediaError::TooSmall {
            size,
            minimum: MIN_MEDIA_LEN,
        });
    }
    let allocated = || -> io::Result<()> {
        file.set_len(0)?;
        write_in_place(file);
        file.write_all_at(&FORMATTING, 0)?;
        file.sync_all()?;
        let step = holes::most_at_once(file).unwrap_or(usize::MAX);
        let allocate_step = |at| fallocate(file, FallocateFlags::empty(), at, (size - at).min(step as u64));
        match (0..size).step_by(step).try_for_each(allocate_step) {
            Err(Errno::OPNOTSUPP) => write_zeros(file, BLOCK, size - BLOCK)?,
            outcome => outcome?,
        }
        file.sync_all()?;
        // Without a flush of the folder, a power loss might leave the file without a name.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    };
    allocated().map_err(|source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => MediaError::NoRoom {
            path: path.to_owned(),
            size,
            source,
        },
        _ => MediaError::Open {
            path: path.to_owned(),
            source,
        },
    })
}

/// Switches off copy-on-write for this file on btrfs. Otherwise each write needs free space, and
/// fails if other files fill the disk. This works only while the file is empty. Other file systems
/// refuse the flag, and do not need it.
fn write_in_place(file: &File) {
    let set = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
    if let Err(error) = set {
        tracing::debug!(%error, "the medium's file is written as its file system always does");
    }
}

/// Writes zeros instead of having the file system record the range as zero, which would make each
/// first write there, and its flush, slower (`docs/internals/decisions.md`).
pub(crate) fn write_zeros(file: &File, at: u64, len: u64) -> io::Result<()> {
    zeros(at, len, |zeros, at| file.write_all_at(zeros, at))
}

pub(super) fn zeros(at: u64, len: u64, write: impl Fn(&[u8], u64) -> io::Result<()>) -> io::Result<()> {
    let (mut at, end) = (at, at + len);
    let zeros = vec![0; usize::try_from(len).map_or(ZEROS_BYTES, |len| len.min(ZEROS_BYTES))];
    while at < end {
        let next = (at + 1).next_multiple_of(ZEROS_BYTES as u64).min(end);
        write(&zeros[..usize::try_from(next - at).expect("a piece at most")], at)?;
        at = next;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_file_that_is_there_is_read_only() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("m");
        let denied = || io::Error::from(ErrorKind::PermissionDenied);
        assert!(matches!(open_error(&path, denied()), MediaError::Open { .. }));
        File::create(&path).unwrap();
        let mounted_so = open_error(&path, ErrorKind::ReadOnlyFilesystem.into());
        assert!(matches!(mounted_so, MediaError::ReadOnly { .. }));
        assert!(matches!(
            open_error(&path, denied()),
            MediaError::NotPermitted { .. }
        ));
    }

    #[test]
    fn a_permission_error_names_the_owner_of_the_file() {
        let said = why_denied(Some(0), 1000);
        assert!(
            said.contains("belongs to user 0") && said.contains("runs as user 1000"),
            "{said}"
        );
        assert!(why_denied(Some(1000), 1000).contains("mode"));
    }
}
