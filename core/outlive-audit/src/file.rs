//! An append-only file of whole lines. Its size stays bounded, and it survives being renamed,
//! removed or torn.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// Only the owner may read the log.
const MODE: u32 = 0o600;
/// Space is allocated this far ahead, so that few lines cost a second system call.
const ALLOCATION_STEP: u64 = 64 << 10;
/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

/// An open file of the log, which can be flushed while lines are appended.
#[derive(Debug)]
pub(crate) struct OpenFile {
    file: File,
    folder: PathBuf,
    /// Whether its entry in the folder was flushed.
    is_listed: AtomicBool,
}

impl OpenFile {
    /// Makes the lines that were written so far durable.
    pub(crate) fn flush(&self) -> io::Result<()> {
        self.file.sync_data()?;
        if !self.is_listed.load(Ordering::Acquire) {
            File::open(&self.folder)?.sync_all()?;
            self.is_listed.store(true, Ordering::Release);
        }
        Ok(())
    }
}

/// The file that lines are appended to.
#[derive(Debug)]
pub(crate) struct LineFile {
    path: PathBuf,
    max_bytes: u64,
    keep: usize,
    open: Arc<OpenFile>,
    /// Length in bytes of the whole lines.
    len: u64,
    /// A torn line may follow them.
    torn: bool,
}

impl LineFile {
    pub(crate) fn open(path: &Path, max_bytes: u64, keep: usize) -> io::Result<Self> {
        let (open, len, torn) = open(path)?;
        Ok(Self {
            path: path.to_owned(),
            max_bytes,
            keep,
            open,
            len,
            torn,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn current(&self) -> Arc<OpenFile> {
        Arc::clone(&self.open)
    }

    /// Makes sure that the disk has space for so many more bytes. If the file was renamed or
    /// removed, a new one is created.
    pub(crate) fn allocate(&mut self, bytes: u64) -> io::Result<()> {
        let found = self.follow_path()?;
        self.allocate_behind(&found, bytes)
    }

    /// Appends lines, all of them or none, if that leaves space for `reserve` more bytes.
    pub(crate) fn append(&mut self, line: &[u8], reserve: u64) -> io::Result<()> {
        let mut found = self.follow_path()?;
        if self.len > 0 && self.len + line.len() as u64 > self.max_bytes {
            self.rotate()?;
            found = self.open.file.metadata()?;
        }
        if self.torn {
            self.cut()?;
            found = self.open.file.metadata()?;
        }
        self.allocate_behind(&found, line.len() as u64 + reserve)?;
        self.torn = true;
        if let Err(error) = (&self.open.file).write_all(line) {
            // If this fails too, the next append tries again.
            let _ = self.cut();
            return Err(error);
        }
        self.len += line.len() as u64;
        self.torn = false;
        Ok(())
    }

    /// Opens the path again, since it may name another file now.
    pub(crate) fn reopen(&mut self) -> io::Result<()> {
        (self.open, self.len, self.torn) = open(&self.path)?;
        Ok(())
    }

    /// Opens the path again if it names another file now. Returns the state of the open file.
    fn follow_path(&mut self) -> io::Result<fs::Metadata> {
        match (self.open.file.metadata(), fs::metadata(&self.path)) {
            (Ok(here), Ok(there)) if (here.dev(), here.ino()) == (there.dev(), there.ino()) => Ok(here),
            _ => {
                self.reopen()?;
                self.open.file.metadata()
            }
        }
    }

    /// The space lies behind the end of the file, so readers see only whole lines.
    fn allocate_behind(&self, found: &fs::Metadata, bytes: u64) -> io::Result<()> {
        if found.blocks() * SECTOR_BYTES >= found.len() + bytes {
            return Ok(());
        }
        let (from, len) = (found.len(), bytes + ALLOCATION_STEP);
        match fallocate(&self.open.file, FallocateFlags::KEEP_SIZE, from, len) {
            Err(full @ (Errno::NOSPC | Errno::DQUOT)) => Err(full.into()),
            // Some file systems cannot allocate ahead. Then only the write shows a full disk.
            _ => Ok(()),
        }
    }

    /// Rotates the files: deletes the oldest and renames the others.
    fn rotate(&mut self) -> io::Result<()> {
        // This frees the reserve for the next file. Another program may have truncated this one.
        self.len = self.len.min(self.open.file.metadata()?.len());
        self.cut()?;
        for number in (1..self.keep).rev() {
            let moved = fs::rename(self.numbered(number), self.numbered(number + 1));
            if let Err(error) = moved
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        if self.keep == 0 {
            fs::remove_file(&self.path)?;
        } else {
            fs::rename(&self.path, self.numbered(1))?;
        }
        self.reopen()
    }

    fn numbered(&self, number: usize) -> PathBuf {
        let mut name = OsString::from(&self.path);
        name.push(format!(".{number}"));
        PathBuf::from(name)
    }

    fn cut(&mut self) -> io::Result<()> {
        self.open.file.set_len(self.len)?;
        self.torn = false;
        Ok(())
    }
}

/// Opens the file. Returns it with the length of its whole lines, and whether a torn line follows
/// them.
fn open(path: &Path) -> io::Result<(Arc<OpenFile>, u64, bool)> {
    // Opening a pipe would block until it has a reader.
    if fs::metadata(path).is_ok_and(|there| !there.is_file()) {
        let why = "the audit log must be an ordinary file";
        return Err(io::Error::new(ErrorKind::InvalidInput, why));
    }
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(MODE)
        .open(path)?;
    let there = file.metadata()?;
    if there.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(MODE))?;
    }
    let whole = whole_lines(&mut file, there.len())?;
    let open = OpenFile {
        file,
        folder: std::path::absolute(path)?.with_file_name(""),
        is_listed: AtomicBool::new(false),
    };
    Ok((Arc::new(open), whole, whole < there.len()))
}

/// Where the last whole line ends. After a power loss a torn line may follow it.
fn whole_lines(file: &mut File, len: u64) -> io::Result<u64> {
    const STEP: u64 = 4096;
    let mut end = len;
    let mut piece = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(STEP);
        file.seek(SeekFrom::Start(start))?;
        piece.clear();
        Read::take(&mut *file, end - start).read_to_end(&mut piece)?;
        if let Some(at) = piece.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(path: &Path) -> String {
        fs::read_to_string(path).expect("readable")
    }

    #[test]
    fn full_files_are_renamed_and_only_the_newest_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        let mut file = LineFile::open(&path, 8, 2).expect("opened");
        for line in [
            b"one\n", b"two\n", b"thr\n", b"fou\n", b"fiv\n", b"six\n", b"sev\n",
        ] {
            file.append(line, 0).expect("written");
        }
        assert_eq!(text(&path), "sev\n");
        assert_eq!(text(&folder.path().join("log.1")), "fiv\nsix\n");
        assert_eq!(text(&folder.path().join("log.2")), "thr\nfou\n");
        assert!(!folder.path().join("log.3").exists());
        // A line longer than the limit is still written whole.
        file.append(b"a long line\n", 0).expect("written");
        assert_eq!(text(&path), "a long line\n");
        assert_eq!(fs::metadata(&path).expect("there").mode() & 0o777, 0o600);
    }

    #[test]
    fn nothing_is_kept_where_nothing_is_to_be_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        let mut file = LineFile::open(&path, 8, 0).expect("opened");
        for line in [b"one\n", b"two\n", b"thr\n"] {
            file.append(line, 0).expect("written");
        }
        assert_eq!(text(&path), "thr\n");
        assert_eq!(fs::read_dir(folder.path()).expect("readable").count(), 1);
    }

    #[test]
    fn a_file_that_was_moved_or_removed_is_made_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        let mut file = LineFile::open(&path, 1 << 20, 2).expect("opened");
        file.append(b"one\n", 0).expect("written");
        fs::rename(&path, folder.path().join("elsewhere")).expect("moved");
        file.append(b"two\n", 0).expect("written");
        fs::remove_file(&path).expect("removed");
        file.append(b"three\n", 0).expect("written");
        assert_eq!(text(&path), "three\n");
        assert_eq!(text(&folder.path().join("elsewhere")), "one\n");
    }

    #[test]
    fn a_line_that_a_crash_cut_off_is_not_continued() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        fs::write(&path, "whole\nhal").expect("written");
        let mut file = LineFile::open(&path, 1 << 20, 2).expect("opened");
        file.append(b"next\n", 0).expect("written");
        assert_eq!(text(&path), "whole\nnext\n");
        let long = "x".repeat(10_000);
        fs::write(&path, format!("whole\n{long}")).expect("written");
        LineFile::open(&path, 1 << 20, 2)
            .and_then(|mut file| file.append(b"next\n", 0))
            .expect("written");
        assert_eq!(text(&path), "whole\nnext\n");
    }

    #[test]
    fn others_cannot_read_a_file_that_was_there_before() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        fs::write(&path, "").expect("written");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("set");
        LineFile::open(&path, 8, 2).expect("opened");
        assert_eq!(fs::metadata(&path).expect("there").mode() & 0o777, 0o600);
    }

    #[test]
    fn what_is_no_ordinary_file_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let refused = LineFile::open(folder.path(), 8, 2).expect_err("a folder");
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
    }
}
