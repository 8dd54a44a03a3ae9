//! Describes files without renewing their times of access.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirEntryExt, FileExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, SeekFrom, Statx, StatxFlags, StatxTimestamp};
use rustix::io::Errno;

/// The calls set only times before this one. Later ones come from the clock, and so differ.
pub(super) const CHOSEN_BEFORE: i64 = 1_000_000_000;

/// A description of each file, by its path.
pub(super) struct Inventory(BTreeMap<PathBuf, String>);

impl Inventory {
    /// What two directories have in common after the same calls.
    pub(super) fn of(top: &Path) -> Self {
        let mut first_paths = BTreeMap::new();
        Self::with(top, |inside, found| {
            format!(
                "{:?}",
                first_paths
                    .entry(found.stx_ino)
                    .or_insert_with(|| inside.to_owned())
            )
        })
    }

    /// What one directory has in every mount.
    pub(super) fn exact(top: &Path) -> Self {
        Self::with(top, |_, found| {
            let times = [found.stx_btime, found.stx_atime, found.stx_mtime, found.stx_ctime];
            format!("inode {}, times {:?}", found.stx_ino, times.map(moment))
        })
    }

    fn with(top: &Path, mut more: impl FnMut(&Path, &Statx) -> String) -> Self {
        let (mut files, mut waiting) = (BTreeMap::new(), vec![top.to_owned()]);
        while let Some(path) = waiting.pop() {
            let contents = match FileType::from_raw_mode(status(&path).expect("it is listed").stx_mode.into())
            {
                FileType::Directory => {
                    let names = names(&path).expect("a folder");
                    waiting.extend(names.iter().map(|name| path.join(name)));
                    format!("{names:?}")
                }
                FileType::RegularFile => {
                    let file = rustix::fs::open(&path, OFlags::RDONLY | OFlags::NOATIME, Mode::empty());
                    contents(&file.expect("a file").into()).expect("it can be read")
                }
                FileType::Symlink => format!("{:?}", fs::read_link(&path)),
                _ => String::new(),
            };
            // Listing a folder and reading a link renew the time of access, if it is due.
            let (found, inside) = (
                status(&path).expect("it is listed"),
                path.strip_prefix(top).expect("inside"),
            );
            let (attributes, more) = (attributes(&path), more(inside, &found));
            files.insert(
                inside.to_owned(),
                format!("{}, {attributes:?}, {contents}, {more}", summary(&found)),
            );
        }
        Self(files)
    }
}

#[track_caller]
pub(super) fn assert_same(left: &Inventory, right: &Inventory) {
    for path in left.0.keys().chain(right.0.keys()) {
        assert_eq!(left.0.get(path), right.0.get(path), "{}", path.display());
    }
}

pub(super) fn status(path: &Path) -> Result<Statx, Errno> {
    rustix::fs::statx(
        CWD,
        path,
        AtFlags::SYMLINK_NOFOLLOW,
        StatxFlags::BASIC_STATS | StatxFlags::BTIME,
    )
}

pub(super) fn moment(time: StatxTimestamp) -> (i64, u32) {
    (time.tv_sec, time.tv_nsec)
}

/// All of a file's status that does not depend on a clock, or on where its blocks are.
pub(super) fn summary(found: &Statx) -> String {
    let is_folder = FileType::from_raw_mode(found.stx_mode.into()) == FileType::Directory;
    format!(
        "mode {:o}, owner {}:{}, links {}, size {:?}, modified {:?}, was born {}",
        found.stx_mode,
        found.stx_uid,
        found.stx_gid,
        found.stx_nlink,
        (!is_folder).then_some(found.stx_size),
        Some(moment(found.stx_mtime)).filter(|time| time.0 < CHOSEN_BEFORE),
        found.stx_btime.tv_sec > CHOSEN_BEFORE,
    )
}

/// The sorted names in a folder. Each must have the inode and kind that its listing gives.
pub(super) fn names(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        assert_eq!(entry.file_type()?, found.file_type());
        assert_eq!(entry.ino(), std::os::unix::fs::MetadataExt::ino(&found));
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

pub(super) fn attributes(path: &Path) -> Result<BTreeMap<String, Result<u32, Errno>>, Errno> {
    let (mut list, mut value) = ([0; 1000], [0; 1000]);
    let length = rustix::fs::llistxattr(path, &mut list)?;
    let names = String::from_utf8_lossy(&list[..length]);
    let with_sum = |name: &str| {
        let length = rustix::fs::lgetxattr(path, name, &mut value);
        (
            name.to_owned(),
            length.map(|length| crc32c::crc32c(&value[..length])),
        )
    };
    Ok(names.split_terminator('\0').map(with_sum).collect())
}

/// A checksum of a file, which is read as `cp` does: only where it has no holes.
pub(super) fn contents(file: &File) -> io::Result<String> {
    let index = |offset| usize::try_from(offset).expect("a small file");
    let (mut bytes, mut end) = (vec![0; index(file.metadata()?.len())], 0);
    loop {
        let start = match rustix::fs::seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(format!("sum {:x}", crc32c::crc32c(&bytes))),
            start => start?,
        };
        end = rustix::fs::seek(file, SeekFrom::Hole(start))?;
        assert!(start < end, "no data at {start}");
        file.read_exact_at(&mut bytes[index(start)..index(end)], start)?;
    }
}
