//! Detects that a medium's file was deleted or replaced.
//!
//! A deleted file still accepts writes and flushes, and all of them are lost when the process ends.
//! No operation fails by itself. So each flush checks the file's link count, and a periodic check
//! looks at its path.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, SeekFrom, Statx, StatxFlags, open, seek, statx};
use rustix::io::Errno;

/// Never ask for timestamps. Since Linux 6.13 the first write after a query of the modification
/// time has to store a precise new one, and the flush of a small set took a third longer for it.
const WITHOUT_TIMES: StatxFlags = StatxFlags::SIZE.union(StatxFlags::NLINK).union(StatxFlags::INO);

/// Watches the file of one medium. Holds neither the medium nor its lock.
#[derive(Debug)]
pub struct FileWatch {
    /// Opened with `O_PATH`, only to identify the file.
    file: OwnedFd,
    /// The medium's own descriptor, which stays open as long as the medium.
    medium: RawFd,
    path: PathBuf,
    len: Arc<AtomicU64>,
}

/// What a medium's path names now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AtPath {
    Itself,
    Another,
    Nothing,
    /// The system does not say.
    Unknown,
}

impl FileWatch {
    /// Watches `file`, which was opened at `path`. `None` if the file system does not report link
    /// count and inode number, or if the path no longer names this file.
    pub(crate) fn begin(file: &File, path: &Path, len: Arc<AtomicU64>) -> Option<Self> {
        // Made absolute, in case the process changes its working directory.
        let path = std::path::absolute(path).ok()?;
        let opened = open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let [found, own] = [look(&opened).ok()?, look(file).ok()?];
        let is_same = number(&found) == number(&own) && own.stx_nlink > 0;
        is_same.then_some(Self {
            file: opened,
            medium: file.as_raw_fd(),
            path,
            len,
        })
    }

    /// Fails if the file is shorter than the medium, was deleted, or was replaced at its path by
    /// another one. A file that was only moved is still good.
    ///
    /// # Errors
    /// What happened, and how the bytes can be saved.
    pub fn check(&self) -> io::Result<()> {
        // Read first: the file may grow meanwhile.
        let len = self.len.load(Ordering::Acquire);
        let Ok(found) = look(&self.file) else {
            // The next flushes will report a problem of the file system.
            return Ok(());
        };
        check_len(found.stx_size, len)?;
        let at_path = match statx(CWD, &self.path, AtFlags::empty(), WITHOUT_TIMES) {
            Ok(there) if number(&there) == number(&found) => AtPath::Itself,
            Ok(_) => AtPath::Another,
            Err(Errno::NOENT | Errno::NOTDIR) => AtPath::Nothing,
            Err(_) => AtPath::Unknown,
        };
        let name = fs::read_link(format!("/proc/self/fd/{}", self.file.as_raw_fd())).unwrap_or_default();
        let Some(what) = judge(found.stx_nlink, at_path, &name) else {
            return Ok(());
        };
        let (path, rescue) = (self.path.display(), rescue(self.medium));
        Err(io::Error::other(format!("{path} {what}; {rescue}")))
    }
}

/// What happened to a file with `links` names, which the system now calls `name`. `None` if nothing
/// is lost.
fn judge(links: u32, at_path: AtPath, name: &Path) -> Option<&'static str> {
    // An NFS client gives this name to a file that was deleted while open.
    let is_hidden = || {
        let name = name.file_name().map(|name| name.to_string_lossy().into_owned());
        name.is_some_and(|name| name.starts_with(".nfs"))
    };
    match at_path {
        AtPath::Another => Some("was replaced by another file, which the next start would serve"),
        _ if links == 0 => Some("was deleted"),
        AtPath::Nothing if is_hidden() => Some("was deleted"),
        AtPath::Itself | AtPath::Nothing | AtPath::Unknown => None,
    }
}

/// How to save the bytes of a deleted file.
fn rescue(descriptor: RawFd) -> String {
    let process = std::process::id();
    format!(
        "as long as this process runs, /proc/{process}/fd/{descriptor} still holds the medium: copy it from there"
    )
}

/// Fails if an open file was truncated below `len` bytes, or deleted. Cheap, since it runs after
/// every flush.
pub(super) fn check_open(file: &File, len: u64) -> io::Result<()> {
    let cached = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    let Ok(found) = statx(file, "", cached, WITHOUT_TIMES) else {
        return check_length(file, len);
    };
    check_len(found.stx_size, len)?;
    if found.stx_nlink == 0 {
        let rescue = rescue(file.as_raw_fd());
        return Err(io::Error::other(format!("its file was deleted; {rescue}")));
    }
    Ok(())
}

/// Fails if a file was truncated below `len` bytes. Moves the file's position, which no code relies
/// on.
pub(crate) fn check_length(file: &File, len: u64) -> io::Result<()> {
    check_len(seek(file, SeekFrom::End(0))?, len)
}

fn check_len(now: u64, len: u64) -> io::Result<()> {
    if now < len {
        let why = format!("another process truncated it from {len} to {now} bytes");
        return Err(io::Error::other(why));
    }
    Ok(())
}

fn look(file: impl AsFd) -> rustix::io::Result<Statx> {
    statx(file, "", AtFlags::EMPTY_PATH, WITHOUT_TIMES)
}

/// Identifies a file: device and inode.
fn number(found: &Statx) -> (u32, u32, u64) {
    (found.stx_dev_major, found.stx_dev_minor, found.stx_ino)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: u64 = 4096;

    fn watched(folder: &Path) -> (File, PathBuf, FileWatch) {
        let path = folder.join("m");
        let file = File::create_new(&path).unwrap();
        file.set_len(LEN).unwrap();
        let watch = FileWatch::begin(&file, &path, Arc::new(LEN.into())).unwrap();
        watch.check().unwrap();
        check_open(&file, LEN).unwrap();
        (file, path, watch)
    }

    fn failure(watch: &FileWatch) -> String {
        watch.check().unwrap_err().to_string()
    }

    #[test]
    fn a_deleted_file_is_noticed_and_its_bytes_can_be_saved() {
        let folder = tempfile::tempdir().unwrap();
        let (file, path, watch) = watched(folder.path());
        rustix::io::pwrite(&file, b"state", 0).unwrap();
        fs::remove_file(&path).unwrap();
        let said = failure(&watch);
        assert!(said.contains("was deleted"), "{said}");
        assert!(check_open(&file, LEN).is_err());
        let place = said.split(' ').find(|word| word.starts_with("/proc/")).unwrap();
        assert!(fs::read(place).unwrap().starts_with(b"state"));
    }

    #[test]
    fn a_replaced_file_is_noticed_however_it_was_done() {
        let folder = tempfile::tempdir().unwrap();
        let other = folder.path().join("other");
        let (_file, path, watch) = watched(folder.path());
        fs::write(&other, b"").unwrap();
        fs::rename(&other, &path).unwrap();
        assert!(failure(&watch).contains("replaced"));
        fs::remove_file(&path).unwrap();

        let (file, path, watch) = watched(folder.path());
        fs::rename(&path, folder.path().join("kept")).unwrap();
        watch.check().expect("moved away, and still there");
        fs::write(&path, b"").unwrap();
        assert!(failure(&watch).contains("replaced"));
        check_open(&file, LEN).expect("it has a name");
    }

    #[test]
    fn a_truncated_file_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let (file, _, watch) = watched(folder.path());
        file.set_len(LEN / 2).unwrap();
        assert!(failure(&watch).contains("truncated"));
        assert!(check_open(&file, LEN).is_err() && check_length(&file, LEN).is_err());
    }

    #[test]
    fn only_what_loses_the_medium_counts() {
        let name = Path::new("/srv/m");
        for at_path in [AtPath::Itself, AtPath::Nothing, AtPath::Unknown] {
            assert_eq!(judge(1, at_path, name), None);
            assert!(judge(0, at_path, name).is_some());
        }
        assert!(judge(1, AtPath::Another, name).is_some());
        assert!(judge(1, AtPath::Nothing, Path::new("/srv/.nfs0001")).is_some());
    }
}
