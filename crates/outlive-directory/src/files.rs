//! Reaches local files, and reads their times.

use std::fs::File;
use std::io;

use rustix::fs::{Dir, Mode, Stat, Timestamps, fchmod, fstat, futimens};
use rustix::io::Errno;

use crate::change::Time;

/// Permissions with which a file can be opened.
pub(crate) const OPEN: Mode = Mode::RWXU;

/// Runs `step` while the owner of a folder may read and change it. An ordinary user could not empty
/// a read-only folder otherwise.
pub(crate) fn with_access<T>(folder: &File, step: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let mode = Mode::from_raw_mode(fstat(folder)?.st_mode);
    // Somebody else's folder stays as it is. `step` fails if that matters.
    if mode.contains(OPEN) || fchmod(folder, mode | OPEN).is_err() {
        return step();
    }
    let done = step();
    fchmod(folder, mode)?;
    done
}

/// Runs `step`, and if it lacks a right, once more [with access](with_access) to this file. The
/// program may have closed it even to its own user.
pub(crate) fn reaching<T>(file: &File, step: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match step() {
        Err(error) if error.raw_os_error() == Some(Errno::ACCESS.raw_os_error()) => with_access(file, step),
        done => done,
    }
}

/// Runs `step`, which changes only reserved names in the directory itself, and sets its times back.
/// The next start would take new ones for somebody's change, also after a failure.
pub(crate) fn keeping_times<T>(root: &File, step: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    with_access(root, || {
        let before = fstat(root)?;
        let done = step();
        let times = Timestamps {
            last_access: accessed(&before).into(),
            last_modification: modified(&before).into(),
        };
        let restored = futimens(root, &times);
        done.and_then(|done| Ok(restored.map(|()| done)?))
    })
}

/// All names in a folder, read before anything changes there.
pub(crate) fn names_in(folder: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in reaching(folder, || Ok(Dir::read_from(folder)?))? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if !matches!(name, b"." | b"..") {
            names.push(name.to_vec());
        }
    }
    Ok(names)
}

pub(crate) fn accessed(stat: &Stat) -> Time {
    time(stat.st_atime, stat.st_atime_nsec)
}

pub(crate) fn modified(stat: &Stat) -> Time {
    time(stat.st_mtime, stat.st_mtime_nsec)
}

pub(crate) fn changed(stat: &Stat) -> Time {
    time(stat.st_ctime, stat.st_ctime_nsec)
}

/// The fields of `stat` have other types on other architectures.
fn time(seconds: impl TryInto<i64>, nanoseconds: impl TryInto<u32>) -> Time {
    Time {
        seconds: seconds.try_into().unwrap_or(0),
        nanoseconds: nanoseconds.try_into().unwrap_or(0),
    }
}
