//! Turns the kernel's requests into changes of the directory.

use std::io;
use std::time::Duration;

use fuser::{FileAttr, Owner, TimeOrNow};
use outlive_directory::{
    Change, Entry, FileId, Kind, Permissions, RELEASE, RESERVE, Time, WRITE_BYTES, interim_name, lock,
    range_value,
};
use rustix::fs::{FallocateFlags, fallocate};

use super::Files;

/// Mode bit: the file runs with its owner's rights.
const SET_USER: u32 = 0o4000;
/// Mode bit: the file runs with its group's rights, or new files in the folder get its group.
const SET_GROUP: u32 = 0o2000;
/// Mode bit: the group may execute the file.
const GROUP_RUNS: u32 = 0o0010;

/// What a `setattr` asks for.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Settings {
    pub(super) mode: Option<u32>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) size: Option<u64>,
    pub(super) accessed: Option<TimeOrNow>,
    pub(super) modified: Option<TimeOrNow>,
    pub(super) drops_privileges: bool,
}

impl Files {
    /// Creates a file, and tells the kernel of it.
    pub(super) fn create(
        &self,
        at: Entry<'_>,
        kind: Kind<'_>,
        mode: u32,
        owner: Owner,
    ) -> io::Result<FileAttr> {
        self.create_as(self.recorder.new_file(), at.folder, at, kind, mode, owner)
    }

    /// Creates a file that has no name for the program, as if it were in this folder.
    pub(super) fn create_unnamed(&self, folder: FileId, mode: u32, owner: Owner) -> io::Result<FileAttr> {
        let file = self.recorder.new_file();
        let at = Entry {
            folder: FileId::ROOT,
            name: &interim_name(file),
        };
        self.create_as(file, folder, at, Kind::File, mode, owner)
    }

    /// Takes away the name that such a file has meanwhile, if this is one.
    pub(super) fn end_interim(&self, file: FileId) -> io::Result<()> {
        let at = Entry {
            folder: FileId::ROOT,
            name: &interim_name(file),
        };
        if self.recorder.replica.tree().entry(at) != Ok(file) {
            return Ok(());
        }
        self.recorder.change(&Change::Remove {
            at,
            time: Time::now(),
        })
    }

    /// The file gets its group from `parent`, if that says so.
    fn create_as(
        &self,
        file: FileId,
        parent: FileId,
        at: Entry<'_>,
        kind: Kind<'_>,
        mode: u32,
        owner: Owner,
    ) -> io::Result<FileAttr> {
        let parent = self.recorder.replica.tree().node(parent)?.permissions;
        let mut permissions = Permissions {
            mode: mode & 0o7777,
            uid: owner.uid,
            gid: owner.gid,
        };
        if parent.mode & SET_GROUP != 0 {
            permissions.gid = parent.gid;
            if kind == Kind::Folder {
                permissions.mode |= SET_GROUP;
            }
        }
        self.recorder.change(&Change::Create {
            at,
            file,
            kind,
            permissions,
            time: Time::now(),
        })?;
        self.recorder.replica.remark_on_link(file);
        self.enter(file)
    }

    /// Writes what a program writes, or what the kernel had gathered.
    pub(super) fn write(
        &self,
        file: FileId,
        offset: u64,
        bytes: &[u8],
        is_gathered: bool,
    ) -> io::Result<usize> {
        // A kernel that gathers writes also keeps the times, and sets them itself.
        let time = match is_gathered && self.options.writeback_cache {
            true => self.recorder.replica.tree().node(file)?.modified,
            false => Time::now(),
        };
        self.holes.note_cached(file, offset, bytes);
        let mut written = 0;
        for bytes in bytes.chunks(WRITE_BYTES) {
            let offset = offset + written as u64;
            match self.recorder.write(&Change::Write {
                file,
                offset,
                bytes,
                time,
            }) {
                Err(error) if written == 0 || is_gathered => return Err(error),
                Err(_) => break,
                Ok(count) => written += count,
            }
            if !written.is_multiple_of(WRITE_BYTES) {
                break;
            }
        }
        // The kernel ignores the count, and would take all of its pages for written.
        if is_gathered && written < bytes.len() {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        if lock(&self.forecast).note_write(file) {
            // An error has ended the owner, which the sync reports.
            drop(self.recorder.journal.sync_within(Duration::ZERO));
        }
        Ok(written)
    }

    /// Ends the program and tells a person, because pages that the kernel had gathered are lost.
    pub(super) fn report_lost_pages(&self, file: FileId, error: &io::Error) {
        // An owner that has ended says so itself.
        let Ok(path) = self.tree().map(|tree| tree.path(file)) else {
            return;
        };
        self.recorder.lost_pages.note(&path, error);
        (self.callbacks.on_lost_pages)();
    }

    pub(super) fn allocate(
        &self,
        file: FileId,
        mode: FallocateFlags,
        offset: u64,
        length: u64,
    ) -> io::Result<()> {
        let (time, end) = (Time::now(), offset + length);
        let size = self.recorder.replica.tree().node(file)?.size();
        let kind = mode - FallocateFlags::KEEP_SIZE;
        if ![
            FallocateFlags::empty(),
            FallocateFlags::PUNCH_HOLE,
            FallocateFlags::ZERO_RANGE,
        ]
        .contains(&kind)
        {
            return Err(rustix::io::Errno::OPNOTSUPP.into());
        }
        let value = range_value(&(offset..end));
        let on_range = |name| Change::Attribute {
            file,
            name,
            value: Some(&value),
        };
        if kind == FallocateFlags::PUNCH_HOLE {
            self.recorder.change(&on_range(RELEASE))?;
        } else {
            // In the region, and on the disk below. Followers need to know of the first only.
            let handle = self.recorder.replica.handle(file)?;
            self.recorder.change_by(&on_range(RESERVE), || {
                match fallocate(&*handle, FallocateFlags::KEEP_SIZE, offset, length) {
                    Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(on_range(RESERVE)),
                    Err(error) => Err(error.into()),
                }
            })?;
        }
        // The kernel lets no write change the size meanwhile.
        let new_size = match mode.contains(FallocateFlags::KEEP_SIZE) {
            true => size,
            false => size.max(end),
        };
        // A record of no bytes beyond the end would still enlarge the file.
        let length = end.min(new_size).saturating_sub(offset);
        if !kind.is_empty() && length > 0 {
            self.recorder.change(&Change::Zero {
                file,
                offset,
                length,
                time,
            })?;
            self.holes.note_dropped(file, offset..end);
            Ok(())
        } else if new_size > size {
            self.recorder.change(&Change::Size {
                file,
                size: new_size,
                time,
            })
        } else {
            self.set_times(file, None, Some(time))?;
            self.recorder.touch(file, time)
        }
    }

    /// A changed file no longer runs with the rights of its owner or group.
    pub(super) fn drop_privileges(&self, file: FileId) -> io::Result<()> {
        let (mut permissions, is_folder) = {
            let tree = self.recorder.replica.tree();
            let node = tree.node(file)?;
            (node.permissions, node.is_folder())
        };
        if is_folder {
            return Ok(());
        }
        let before = permissions.mode;
        permissions.mode &= !SET_USER;
        if before & GROUP_RUNS != 0 {
            permissions.mode &= !SET_GROUP;
        }
        if permissions.mode == before {
            return Ok(());
        }
        self.recorder.change(&Change::Permissions { file, permissions })
    }

    pub(super) fn set(&self, file: FileId, settings: Settings) -> io::Result<()> {
        let Settings {
            mode,
            uid,
            gid,
            size,
            accessed,
            modified,
            drops_privileges,
        } = settings;
        let time = Time::now();
        if let Some(size) = size {
            self.recorder.change(&Change::Size { file, size, time })?;
            self.holes.note_dropped(file, size..u64::MAX);
        }
        // A new owner gets no more than the file's contents. An empty request stands for a `chown`
        // without ids, or precedes an `fallocate` by a user who may not keep these rights.
        let has_new_owner = mode.is_none() && (uid.is_some() || gid.is_some());
        if drops_privileges || has_new_owner || settings == Settings::default() {
            self.drop_privileges(file)?;
        }
        if mode.is_some() || uid.is_some() || gid.is_some() {
            let before = self.recorder.replica.tree().node(file)?.permissions;
            let permissions = Permissions {
                mode: mode.unwrap_or(before.mode),
                uid: uid.unwrap_or(before.uid),
                gid: gid.unwrap_or(before.gid),
            };
            self.recorder.change(&Change::Permissions { file, permissions })?;
        }
        if accessed.is_some() || modified.is_some() {
            let at = |asked| match asked {
                TimeOrNow::SpecificTime(time) => time.into(),
                TimeOrNow::Now => time,
            };
            self.set_times(file, accessed.map(at), modified.map(at))?;
        }
        self.recorder.touch(file, time)
    }

    fn set_times(&self, file: FileId, accessed: Option<Time>, modified: Option<Time>) -> io::Result<()> {
        let (accessed, modified) = {
            let tree = self.recorder.replica.tree();
            let node = tree.node(file)?;
            (
                accessed.unwrap_or(node.accessed),
                modified.unwrap_or(node.modified),
            )
        };
        self.recorder.change(&Change::Times {
            file,
            accessed,
            modified,
        })
    }

    /// Sets or removes an extended attribute.
    pub(super) fn set_attribute(&self, file: FileId, name: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.recorder.change(&Change::Attribute { file, name, value })?;
        self.recorder.touch(file, Time::now())
    }
}
