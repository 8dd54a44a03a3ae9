//! The kernel's requests.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite,
    ReplyXattr, Request, SecurityContext, SetAttr, StatxAttr, StatxMask, Whence, WriteFlags, XattrFlags,
};
use outlive_directory::{
    BLOCK_BYTES, Change, Content, Entry, FileId, Kind, NAME_BYTES, Refusal, Time, is_followed_attribute,
};
use rustix::fs::{FallocateFlags, fstatvfs};

use super::changes::Settings;
use super::{Files, Lease, READ_BYTES, Replies, attributes, empty};

/// The kernel keeps names and attributes for so long. It is told of every change, since it makes
/// them all.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// Requests that the kernel has under way without a program waiting for them, such as readahead.
const MOST_IN_BACKGROUND: u16 = 64;
/// Numbers are not used again, so there is only one generation of each.
const ONLY: Generation = Generation(0);

/// Flags of a write. `O_SYNC` and `RWF_DSYNC` have the second one, too.
const DURABLE_DIRECT: i32 = nix::libc::O_DIRECT | nix::libc::O_DSYNC;
/// About so many bytes of a snapshot are for one more file.
const SNAPSHOT_BYTES_OF_FILE: u64 = 300;

impl Files {
    fn id(&self, number: INodeNo) -> FileId {
        self.numbers.file(number)
    }

    fn entry<'a>(&self, folder: INodeNo, name: &'a OsStr) -> Entry<'a> {
        Entry {
            folder: self.id(folder),
            name: name.as_bytes(),
        }
    }
}

/// For how long the kernel may keep these attributes; see [`Lease`].
fn kept_for(lease: &Lease, attributes: &FileAttr) -> Duration {
    match attributes.kind {
        FileType::Directory => lease.cached_for().min(KEPT_FOR),
        _ => KEPT_FOR,
    }
}

fn with_entry(lease: &Lease, reply: ReplyEntry) -> impl FnOnce(io::Result<FileAttr>) + Send + use<> {
    let lease = lease.clone();
    move |result| match result {
        Ok(attributes) => reply.entry_with_ttls(&kept_for(&lease, &attributes), &KEPT_FOR, &attributes, ONLY),
        Err(error) => reply.error(error.into()),
    }
}

fn with_attributes(lease: &Lease, reply: ReplyAttr) -> impl FnOnce(io::Result<FileAttr>) + Send + use<> {
    let lease = lease.clone();
    move |result| match result {
        Ok(attributes) => reply.attr(&kept_for(&lease, &attributes), &attributes),
        Err(error) => reply.error(error.into()),
    }
}

fn reply_xattr(reply: ReplyXattr, size: u32, result: io::Result<Vec<u8>>) {
    match result {
        Ok(value) if size == 0 => reply.size(u32::try_from(value.len()).unwrap_or(u32::MAX)),
        Ok(value) if value.len() > size as usize => reply.error(Errno::ERANGE),
        Ok(value) => reply.data(&value),
        Err(error) => reply.error(error.into()),
    }
}

impl Filesystem for Files {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Refused values are replaced by the nearest one, which is good, too.
        let _ = config.set_max_write(READ_BYTES);
        let _ = config.set_max_background(MOST_IN_BACKGROUND);
        let mut wanted = InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_ASYNC_DIO
            // Else the kernel looks up each name that it has just read.
            | InitFlags::FUSE_DO_READDIRPLUS
            // Else the kernel asks for an attribute before each write.
            | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        if self.options.writeback_cache {
            wanted |= InitFlags::FUSE_WRITEBACK_CACHE;
        }
        self.opens_folders_alone = config.capabilities().contains(InitFlags::FUSE_NO_OPENDIR_SUPPORT);
        let missing = |flags| io::Error::other(format!("the kernel's FUSE lacks {flags:?}"));
        config
            .add_capabilities(wanted & config.capabilities())
            .map_err(missing)
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.usage.note();
        // The kernel takes longer names than a directory does.
        if name.len() > NAME_BYTES {
            return reply.error(Errno::ENAMETOOLONG);
        }
        let find = || match self.tree()?.entry(self.entry(parent, name)) {
            Err(Refusal::Missing) => Ok(None),
            found => io::Result::Ok(Some(found?)),
        };
        let found = find().and_then(|file| match file {
            Some(file) => self.enter(file),
            None => Ok(attributes::of_nothing()),
        });
        with_entry(&self.lease, reply)(found);
    }

    fn forget(&self, _: &Request, file: INodeNo, count: u64) {
        Self::forget(self, self.id(file), count);
    }

    fn getattr(&self, request: &Request, file: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.when_leased(request.pid(), self.id(file), with_attributes(&self.lease, reply));
    }

    fn statx(
        &self,
        request: &Request,
        file: INodeNo,
        _: Option<FileHandle>,
        _: StatxMask,
        reply: ReplyStatx,
    ) {
        let lease = self.lease.clone();
        self.when_leased(request.pid(), self.id(file), move |result| match result {
            Ok(attributes) => {
                let mut with_birth = StatxAttr::from(attributes);
                with_birth.btime = Some(attributes.crtime);
                reply.statx(&kept_for(&lease, &attributes), &with_birth);
            }
            Err(error) => reply.error(error.into()),
        });
    }

    fn setattr(
        &self,
        request: &Request,
        file: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        drops_privileges: bool,
        reply: ReplyAttr,
    ) {
        let file = self.id(file);
        self.usage.note();
        let settings = Settings {
            mode: changes.mode.map(|mode| mode.bits().into()),
            uid: changes.uid,
            gid: changes.gid,
            size: changes.size,
            accessed: changes.atime,
            modified: changes.mtime,
            drops_privileges,
        };
        let set = || self.set(file, settings).and_then(|()| self.attributes(file));
        self.answer_change(request, set, with_attributes(&self.lease, reply));
    }

    fn readlink(&self, _: &Request, file: INodeNo, reply: ReplyData) {
        self.recorder.note_access(self.id(file));
        let target = || match &self.tree()?.node(self.id(file))?.content {
            Content::Symlink(target) => Ok(target.clone()),
            _ => Err(io::Error::from(rustix::io::Errno::INVAL)),
        };
        match target() {
            Ok(target) => reply.data(&target),
            Err(error) => reply.error(error.into()),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match kind {
            FileType::RegularFile => {
                self.writers.note(request.pid());
                Kind::File
            }
            FileType::NamedPipe => Kind::Fifo,
            FileType::Socket => Kind::Socket,
            // A device of this host means something else on another one.
            _ => return reply.error(Errno::EPERM),
        };
        let make = || self.create(self.entry(parent, name), kind, mode.bits().into(), owner);
        self.answer_change(request, make, with_entry(&self.lease, reply));
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let make = || self.create(self.entry(parent, name), Kind::Folder, mode.bits().into(), owner);
        self.answer_change(request, make, with_entry(&self.lease, reply));
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = Kind::Symlink {
            target: target.as_os_str().as_bytes(),
        };
        let make = || self.create(self.entry(parent, name), kind, 0o777, owner);
        self.answer_change(request, make, with_entry(&self.lease, reply));
    }

    fn link(&self, request: &Request, file: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let linked = Change::Link {
            at: self.entry(parent, name),
            file: self.id(file),
            time: Time::now(),
        };
        let make = || {
            self.recorder.change(&linked)?;
            self.end_interim(self.id(file))?;
            self.enter(self.id(file))
        };
        self.answer_change(request, make, with_entry(&self.lease, reply));
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = Change::Remove {
            at: self.entry(parent, name),
            time: Time::now(),
        };
        self.answer_name_change(request, &removed, reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = Change::Remove {
            at: self.entry(parent, name),
            time: Time::now(),
        };
        self.answer_change(request, || self.recorder.change(&removed), empty(reply));
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let (from, to) = (self.entry(parent, name), self.entry(new_parent, new_name));
        let exchange = flags == RenameFlags::RENAME_EXCHANGE;
        if flags == RenameFlags::RENAME_NOREPLACE {
            if self.recorder.replica.tree().entry(to).is_ok() {
                return reply.error(Errno::EEXIST);
            }
        } else if !exchange && !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let renamed = Change::Rename {
            from,
            to,
            exchange,
            time: Time::now(),
        };
        self.answer_name_change(request, &renamed, reply);
    }

    /// The kernel then opens and closes files without asking, and keeps what it has read.
    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    /// The kernel then creates files with `mknod`, and does not report their close.
    fn create(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply.error(Errno::ENOSYS);
    }

    fn tmpfile(
        &self,
        _: &Request,
        parent: INodeNo,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.usage.note();
        match self.create_unnamed(self.id(parent), mode.bits().into(), owner) {
            Ok(made) => reply.created(
                &KEPT_FOR,
                &made,
                ONLY,
                FileHandle(0),
                FopenFlags::FOPEN_KEEP_CACHE,
            ),
            Err(error) => reply.error(error.into()),
        }
    }

    fn read(
        &self,
        request: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        opened: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.writers.note_read(request.pid());
        let file = self.id(file);
        match self.unless_damaged(self.recorder.read(file, offset, size as usize)) {
            Ok(bytes) => {
                self.holes.note_cached(file, offset, &bytes);
                if opened.0 & nix::libc::O_NOATIME == 0 {
                    self.recorder.note_access(file);
                }
                reply.data(&bytes);
            }
            Err(error) => reply.error(error.into()),
        }
    }

    fn write(
        &self,
        request: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        flags: WriteFlags,
        opened: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.writers.note(request.pid());
        let is_gathered = flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let write = || {
            if flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) {
                self.drop_privileges(self.id(file))?;
            }
            Self::write(self, self.id(file), offset, bytes, is_gathered)
        };
        // No thread waits for pages that the kernel writes back.
        let (written, replies) = match is_gathered {
            true => (write(), Replies::Held),
            false => self.change(request, write),
        };
        // The kernel follows other durable writes with an `fsync`, but not asynchronous direct
        // ones.
        let is_durable = opened.0 & DURABLE_DIRECT == DURABLE_DIRECT;
        let whole = offset..offset + bytes.len() as u64;
        match written {
            Ok(written) => {
                let (cache, is_whole) = (self.cache.clone(), written == bytes.len());
                let answer = move |result: io::Result<u32>| match result {
                    Ok(written) if is_whole => reply.written(written),
                    Ok(written) => cache.refuse(file, whole, move || reply.written(written)),
                    Err(error) => reply.error(error.into()),
                };
                let written = Ok(u32::try_from(written).unwrap_or(u32::MAX));
                match replies {
                    _ if is_durable => self.answer_durable(self.id(file), written, answer),
                    Replies::Unheld => self.answer_committed(written, answer),
                    Replies::Held | Replies::Trusted => answer(written),
                }
            }
            Err(error) if is_gathered => {
                self.report_lost_pages(self.id(file), &error);
                reply.error(error.into());
                self.cache.give_up(file, whole);
            }
            Err(error) => self.cache.refuse(file, whole, || reply.error(error.into())),
        }
    }

    /// Nothing happens at a close, and the kernel need not ask again.
    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn fsync(&self, request: &Request, file: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer_sync(request, self.id(file), reply);
    }

    fn fsyncdir(&self, _: &Request, folder: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer_durable(self.id(folder), Ok(()), empty(reply));
    }

    fn fallocate(
        &self,
        request: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = FallocateFlags::from_bits_retain(mode.bits().cast_unsigned());
        self.answer_change(
            request,
            || self.allocate(self.id(file), mode, offset, length),
            empty(reply),
        );
    }

    fn lseek(
        &self,
        _: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        // The kernel then takes all for data. It has not asked for the pages that it has gathered.
        if self.options.writeback_cache {
            return reply.error(Errno::ENOSYS);
        }
        let file = self.id(file);
        let find = || {
            let size = self.tree()?.node(file)?.size();
            let local = self.recorder.replica.handle(file)?;
            match whence {
                Whence::Data => self.holes.next_data(file, &local, size, offset),
                Whence::Hole => self.holes.next_hole(file, &local, size, offset),
            }
        };
        match find() {
            Ok(found) => reply.offset(found),
            Err(error) => reply.error(error.into()),
        }
    }

    /// The kernel then opens and closes folders without asking, and keeps their names.
    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        match self.opens_folders_alone {
            true => reply.error(Errno::ENOSYS),
            false => reply.opened(FileHandle(0), FopenFlags::empty()),
        }
    }

    fn readdirplus(
        &self,
        _: &Request,
        folder: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let listed = self.list(self.id(folder), offset, |position, name, attributes| {
            let kept_for = kept_for(&self.lease, attributes);
            let is_full = reply.add(position, name, &kept_for, attributes, ONLY);
            // The kernel counts each name as a lookup, except these two.
            if !is_full && name != "." && name != ".." {
                self.known.add(self.id(attributes.ino));
            }
            is_full
        });
        match listed {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error.into()),
        }
    }

    /// The file system is as large as the region can grow, or as the disk below if that is smaller.
    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let below = match fstatvfs(self.recorder.replica.root()) {
            Ok(below) => below,
            Err(error) => return reply.error(io::Error::from(error).into()),
        };
        let (size, most) = self.recorder.room();
        let chunk_bytes = self.recorder.replica.tree().chunk_bytes();
        let left = most.chunks.saturating_sub(size.chunks) * chunk_bytes;
        let free = left.min(below.f_bavail * below.f_frsize) / BLOCK_BYTES;
        let (total, block) = (size.chunks * chunk_bytes / BLOCK_BYTES + free, 4096);
        // Some file systems have no limit on files, and say zero.
        let more_below = if below.f_files == 0 {
            u64::MAX
        } else {
            below.f_ffree
        };
        let more_files =
            (most.snapshot.saturating_sub(size.snapshot) / SNAPSHOT_BYTES_OF_FILE).min(more_below);
        let files = self.recorder.replica.tree().file_count() as u64 + more_files;
        reply.statfs(total, free, free, files, more_files, block, 255, block);
    }

    fn setxattr(
        &self,
        request: &Request,
        file: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let (file, name) = (self.id(file), name.as_bytes());
        if !is_followed_attribute(name) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        self.usage.note();
        let exists = self.has_attribute(file, name);
        match (flags, exists) {
            (XattrFlags::XATTR_CREATE, true) => reply.error(Errno::EEXIST),
            (XattrFlags::XATTR_REPLACE, false) => reply.error(Errno::ENODATA),
            _ => self.answer_change(
                request,
                || self.set_attribute(file, name, Some(value)),
                empty(reply),
            ),
        }
    }

    fn getxattr(&self, _: &Request, file: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        // The kernel asks for security labels by itself.
        if name.as_bytes().starts_with(b"user.") {
            self.usage.note();
        }
        let value = || {
            let tree = self.tree()?;
            let value = tree.node(self.id(file))?.attributes.get(name.as_bytes());
            Ok(value.ok_or(rustix::io::Errno::NODATA)?.to_vec())
        };
        reply_xattr(reply, size, value());
    }

    fn listxattr(&self, request: &Request, file: INodeNo, size: u32, reply: ReplyXattr) {
        // Other users cannot read these, and `cp -a` would fail for them.
        let is_shown = |name: &[u8]| request.uid() == Some(0) || !name.starts_with(b"trusted.");
        let names = || {
            let tree = self.tree()?;
            let names = tree
                .node(self.id(file))?
                .attributes
                .keys()
                .filter(|name| is_followed_attribute(name) && is_shown(name));
            Ok(names.flat_map(|name| [name, &b"\0"[..]].concat()).collect())
        };
        reply_xattr(reply, size, names());
    }

    fn removexattr(&self, request: &Request, file: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (file, name) = (self.id(file), name.as_bytes());
        if !is_followed_attribute(name) || !self.has_attribute(file, name) {
            return reply.error(Errno::ENODATA);
        }
        self.answer_change(request, || self.set_attribute(file, name, None), empty(reply));
    }
}
