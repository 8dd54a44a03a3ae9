//! Reads what is in a directory.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::fs::{
    FileType, FlockOperation, SeekFrom, Stat, fgetxattr, fgetxattr_query, flistxattr, flistxattr_query,
    flock, fstat, readlinkat, seek,
};
use rustix::io::Errno;

use super::create::{born, look_closer, look_up, refuse_immutable};
use super::stamps::stamp;
use super::{Replica, mounts, permissions};
use crate::change::{Change, Entry, FileId, Kind, Time, Touch, is_followed_attribute};
use crate::error::RunError;
use crate::files::{accessed, changed, modified, names_in, reaching};
use crate::locks::write;
use crate::reserved::{MARKER, is_reserved_name};

/// Bytes of the blocks that `stat` counts.
const STAT_BLOCK_BYTES: u64 = 512;

/// Files with several names, by the system's own number.
type Linked = HashMap<u64, FileId>;

impl Replica {
    /// Gives every file in the directory a number.
    pub(crate) fn scan(&self) -> Result<(), RunError> {
        self.scan_first(u64::MAX)
    }

    /// The same for at most so many files.
    pub(crate) fn scan_first(&self, files: u64) -> Result<(), RunError> {
        let root = fstat(self.root()).map_err(|error| RunError::at(self.dir(), error.into()))?;
        let mut linked = Linked::new();
        let mut times = vec![times(FileId::ROOT, &root)];
        let mut folders = vec![FileId::ROOT];
        self.find_attributes(FileId::ROOT)
            .map_err(|error| self.failed(FileId::ROOT, b"", error))?;
        'all: while let Some(folder) = folders.pop() {
            let handle = self
                .handle(folder)
                .map_err(|error| self.failed(folder, b"", error))?;
            for name in names_in(&handle).map_err(|error| self.failed(folder, b"", error))? {
                if times.len() as u64 >= files {
                    break 'all;
                }
                if folder == FileId::ROOT && is_reserved_name(&name) {
                    continue;
                }
                if name == MARKER.as_bytes() && is_locked(&handle) {
                    let dir = self.dir().join(self.inside(folder, b""));
                    return Err(RunError::InUse { dir });
                }
                let at = Entry { folder, name: &name };
                let failed = |error| self.failed(folder, &name, error);
                self.check_stop().map_err(failed)?;
                let found = look_up(&handle, &name).map_err(failed)?;
                let Some((stat, more)) = found.zip(look_closer(&handle, &name).map_err(failed)?) else {
                    continue;
                };
                if stat.st_dev != root.st_dev || mounts::begins_mount(&more) {
                    return Err(failed(mounts::refusal()));
                }
                refuse_immutable(&more).map_err(failed)?;
                if let Some(file) = self
                    .found(at, &handle, (&stat, born(&more)), &mut linked)
                    .map_err(failed)?
                {
                    write(&self.tree).stamp(file, |known| *known = stamp(&stat));
                    times.push(self::times(file, &stat));
                    let kind = FileType::from_raw_mode(stat.st_mode);
                    if matches!(kind, FileType::RegularFile | FileType::Directory) {
                        self.find_attributes(file).map_err(failed)?;
                    }
                    if kind == FileType::Directory {
                        folders.push(file);
                    }
                }
            }
        }
        // After all names, since each of them changes the time of its folder.
        for (file, [accessed, modified, changed]) in times {
            let times = Change::Times {
                file,
                accessed,
                modified,
            };
            self.note(&times)
                .and_then(|_| self.note(&Touch::record(file, &Touch::Changed(changed).name())))
                .map_err(|refusal| RunError::at(self.dir(), refusal.into()))?;
        }
        write(&self.tree).take_stale_times();
        Ok(())
    }

    /// Adds what was found. Returns its number if it is new.
    fn found(
        &self,
        at: Entry<'_>,
        folder: &File,
        (stat, born): (&Stat, Option<Time>),
        linked: &mut Linked,
    ) -> io::Result<Option<FileId>> {
        let time = modified(stat);
        if let Some(file) = linked.get(&stat.st_ino) {
            self.note_portable(&Change::Link {
                at,
                file: *file,
                time,
            })?;
            return Ok(None);
        }
        let target;
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => Kind::File,
            FileType::Directory => Kind::Folder,
            FileType::Symlink => {
                target = reaching(folder, || Ok(readlinkat(folder, at.name, Vec::new())?))?;
                Kind::Symlink {
                    target: target.to_bytes(),
                }
            }
            FileType::Fifo => Kind::Fifo,
            FileType::Socket => Kind::Socket,
            _ => return Err(io::Error::other("a device cannot be kept in a region")),
        };
        let file = FileId(self.tree().last_file() + 1);
        self.note(&Change::Create {
            at,
            file,
            kind,
            permissions: permissions(stat),
            time: born.unwrap_or(time),
        })?;
        if kind == Kind::File {
            let (size, blocks) = (stat.st_size.unsigned_abs(), stat.st_blocks.unsigned_abs());
            self.note_portable(&Change::Size { file, size, time })?;
            let data = match blocks * STAT_BLOCK_BYTES >= size {
                true => Vec::from_iter(Some(0..size)),
                false => data_in(&*self.handle(file)?, size)?,
            };
            let mut tree = write(&self.tree);
            let chunk_bytes = tree.chunk_bytes();
            tree.found_data(
                file,
                data.into_iter()
                    .map(|bytes| bytes.start / chunk_bytes..bytes.end.div_ceil(chunk_bytes)),
            );
            tree.distrust_sums(file);
            drop(tree);
            if stat.st_nlink > 1 {
                linked.insert(stat.st_ino, file);
            }
        }
        Ok(Some(file))
    }

    /// Adds a change, unless another host's disk might refuse it.
    fn note_portable(&self, change: &Change<'_>) -> io::Result<()> {
        let checked = self.tree().check_portable(change);
        checked.map_err(|refusal| {
            io::Error::other(format!(
                "{refusal}, so another host might not take it: move it out of the directory"
            ))
        })?;
        Ok(self.note(change).map(drop)?)
    }

    /// Fails for an access control list. Without it, the group would get the rights of its mask.
    /// Also fails for capabilities, which the kernel ignores in the mount.
    fn find_attributes(&self, file: FileId) -> io::Result<()> {
        let handle = self.handle(file)?;
        let names = reaching(&handle, || attribute_names(&handle))?;
        if names.iter().any(|name| name.starts_with(b"system.posix_acl_")) {
            return Err(io::Error::other(format!(
                "a region cannot keep its access control list, and nothing was touched: grant those rights by owner, group and mode, and remove the lists with `setfacl -R -b {}`",
                self.dir().display()
            )));
        }
        if names.iter().any(|name| name == b"security.capability") {
            return Err(io::Error::other(
                "a region cannot keep its capabilities, and nothing was touched: move the file out of the directory, or remove them with `setcap -r`",
            ));
        }
        for (name, value) in reaching(&handle, || kept_attributes(&handle, &names))? {
            self.note(&Change::Attribute {
                file,
                name: &name,
                value: Some(&value),
            })?;
        }
        Ok(())
    }

    /// An error of a name in a folder, or of the file itself if the name is empty.
    pub(super) fn failed(&self, file: FileId, name: &[u8], source: io::Error) -> RunError {
        RunError::at(self.dir().join(self.inside(file, name)), source)
    }

    /// See [`Tree::inside`](crate::tree::Tree::inside).
    pub(crate) fn inside(&self, file: FileId, name: &[u8]) -> std::path::PathBuf {
        self.tree().inside(file, name)
    }
}

/// Whether another [replica](Replica::open) has this folder.
fn is_locked(folder: &File) -> bool {
    let locked = flock(folder, FlockOperation::NonBlockingLockShared);
    locked.and_then(|()| flock(folder, FlockOperation::Unlock)) == Err(Errno::WOULDBLOCK)
}

/// The bytes of a sparse file that are not in a hole.
fn data_in(file: &File, size: u64) -> io::Result<Vec<Range<u64>>> {
    let (mut data, mut at) = (Vec::new(), 0);
    while at < size {
        let start = match seek(file, SeekFrom::Data(at)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        at = seek(file, SeekFrom::Hole(start))?;
        data.push(start..at.min(size));
    }
    Ok(data)
}

/// The extended attributes of a file that are kept, with their values.
pub(super) fn attributes(file: &File) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    reaching(file, || kept_attributes(file, &attribute_names(file)?))
}

fn attribute_names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let size = match flistxattr_query(file) {
        Err(Errno::OPNOTSUPP) => 0,
        size => size?,
    };
    let mut list = vec![0; size];
    let length = if size > 0 {
        flistxattr(file, &mut list[..])?
    } else {
        0
    };
    let names = list[..length].split(|byte| *byte == 0);
    Ok(names.map(<[u8]>::to_vec).collect())
}

fn kept_attributes(file: &File, names: &[Vec<u8>]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let names = names.iter().map(Vec::as_slice);
    let names = names.filter(|name| is_followed_attribute(name));
    let with_value = names.map(|name| {
        let mut value = vec![0; fgetxattr_query(file, name)?];
        let length = fgetxattr(file, name, &mut value[..])?;
        value.truncate(length);
        Ok((name.to_vec(), value))
    });
    with_value.collect()
}

fn times(file: FileId, stat: &Stat) -> (FileId, [Time; 3]) {
    (file, [accessed(stat), modified(stat), changed(stat)])
}
