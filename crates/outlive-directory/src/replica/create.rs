//! Creates and opens single files.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Statx, StatxAttributes, StatxFlags, Uid,
    chmodat, chownat, fchmod, mkdirat, mknodat, openat, openat2, statat, statx, symlinkat, unlinkat,
};
use rustix::io::Errno;

use crate::change::{Kind, Permissions, Time};
use crate::files::{OPEN, reaching};

/// Creates a file. Returns it open if it is a regular file or a folder.
pub(crate) fn create(
    folder: &File,
    name: &[u8],
    kind: Kind<'_>,
    permissions: Permissions,
) -> io::Result<Option<File>> {
    let mode = Mode::from_raw_mode(permissions.mode);
    let mut made = None;
    match kind {
        Kind::File => {
            let flags = OFlags::CREATE | OFlags::EXCL | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            made = Some(openat(folder, name, flags, mode)?.into());
        }
        Kind::Folder => mkdirat(folder, name, mode)?,
        Kind::Symlink { target } => symlinkat(target, folder, name)?,
        Kind::Fifo => mknodat(folder, name, FileType::Fifo, mode, 0)?,
        Kind::Socket => mknodat(folder, name, FileType::Socket, mode, 0)?,
    }
    let configured = configure(folder, name, permissions).and_then(|()| match kind {
        Kind::Folder => open(folder, name, true, permissions).map(Some),
        _ => Ok(made),
    });
    if configured.is_err() {
        let flags = if kind == Kind::Folder {
            AtFlags::REMOVEDIR
        } else {
            AtFlags::empty()
        };
        unlinkat(folder, name, flags)?;
    }
    configured
}

/// Sets owner and mode of a file where they differ: the file system may have given a new one
/// another group, and the process has a umask. Each change costs as much as creating the file.
pub(super) fn configure(folder: &File, name: &[u8], wanted: Permissions) -> io::Result<()> {
    let stat = statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let mut found = super::permissions(&stat);
    if (found.uid, found.gid) != (wanted.uid, wanted.gid) {
        let (owner, group) = (Uid::from_raw(wanted.uid), Gid::from_raw(wanted.gid));
        chownat(folder, name, Some(owner), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
        // That clears set-id bits, but not those of a folder.
        if found.mode & 0o6000 != 0 {
            found = super::permissions(&statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?);
        }
    }
    if found.mode != wanted.mode && FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        chmodat(folder, name, Mode::from_raw_mode(wanted.mode), AtFlags::empty())?;
    }
    Ok(())
}

/// What the system says about a name in a folder; `None` if there is none.
pub(super) fn look_up(folder: &File, name: &[u8]) -> io::Result<Option<Stat>> {
    reaching(folder, || match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        found => Ok(Some(found?)),
    })
}

/// Also what `stat` leaves out: the birth of a file, and its flags. `None` if it is gone.
pub(super) fn look_closer(folder: &File, name: &[u8]) -> io::Result<Option<Statx>> {
    let how = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    reaching(folder, || {
        match statx(folder, name, how, StatxFlags::BTIME | StatxFlags::BASIC_STATS) {
            Err(Errno::NOENT) => Ok(None),
            found => Ok(Some(found?)),
        }
    })
}

/// When a file was created, if its file system knows.
pub(super) fn born(found: &Statx) -> Option<Time> {
    let time = Time::from(found.stx_btime);
    (found.stx_mask & StatxFlags::BTIME.bits() != 0 && time != Time::default()).then_some(time)
}

/// Fails if `chattr` has closed a file to writes, which a region does not keep.
pub(super) fn refuse_immutable(found: &Statx) -> io::Result<()> {
    if found
        .stx_attributes
        .intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND)
    {
        let advice = "it is immutable or append-only, so the program cannot use it: run `chattr -ia` on it";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, advice));
    }
    Ok(())
}

/// Opens a regular file or a folder for everything. Fails if something else is mounted there.
pub(crate) fn open(
    folder: &File,
    name: &[u8],
    is_folder: bool,
    permissions: Permissions,
) -> io::Result<File> {
    let how = if is_folder {
        OFlags::DIRECTORY | OFlags::RDONLY
    } else {
        OFlags::RDWR
    };
    let flags = how | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match open_here(folder, name, flags) {
        // The program may write to a file that it opened before it became read-only.
        Err(Errno::ACCESS) => {
            chmodat(folder, name, OPEN, AtFlags::empty())?;
            let opened = open_here(folder, name, flags);
            let mode = Mode::from_raw_mode(permissions.mode);
            match &opened {
                Ok(opened) => fchmod(opened, mode)?,
                Err(_) => chmodat(folder, name, mode, AtFlags::empty())?,
            }
            Ok(opened?.into())
        }
        opened => Ok(opened?.into()),
    }
}

fn open_here(folder: &File, name: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
    match openat2(folder, name, flags, Mode::empty(), ResolveFlags::NO_XDEV) {
        // Linux before 5.6 and some containers lack this call. Mounts are also looked for before
        // anything is deleted.
        Err(Errno::NOSYS | Errno::PERM) => openat(folder, name, flags, Mode::empty()),
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::fstat;

    use super::*;

    #[test]
    fn a_folder_inherits_nothing_from_one_with_the_set_group_bit() {
        let top = tempfile::tempdir().unwrap();
        let top = File::open(&top).unwrap();
        let found = |folder: &File| super::super::permissions(&fstat(folder).unwrap());
        let wanted = found(&top);
        // Only root can.
        drop(std::os::unix::fs::fchown(&top, None, Some(7)));
        fchmod(&top, Mode::RWXU | Mode::SGID).unwrap();
        let inner = create(&top, b"inner", Kind::Folder, wanted).unwrap();
        assert_eq!(found(&inner.unwrap()), wanted);
    }
}
