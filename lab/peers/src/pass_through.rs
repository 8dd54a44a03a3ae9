//! A FUSE file system that only passes requests to the directory below it, with the caching of
//! `outlive run`. It has just the requests that the measured programs need.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{
    DirBuilderExt, DirEntryExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown,
};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, Mode, MountOption, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request,
    SecurityContext, Session, SessionACL, SetAttr, TimeOrNow, WriteFlags,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::raw_store;

const KEPT_FOR: Duration = Duration::from_secs(3600);
/// As many as `outlive run` has.
const THREADS: usize = 12;

/// Mounts over a directory, until the result is dropped. With a [`raw_store`], a sync commits the
/// written bytes there, and leaves the files below unflushed, as `outlive run` does.
pub(crate) fn mount(directory: &Path, store: Option<TcpStream>) -> io::Result<BackgroundSession> {
    if !rustix::process::geteuid().is_root() {
        return Err(io::Error::other("this group mounts file systems: run it as root"));
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?;
    let mut config = Config::default();
    config.mount_options = vec![MountOption::DefaultPermissions, MountOption::NoAtime];
    (config.acl, config.n_threads) = (SessionACL::All, Some(THREADS));
    let nodes = HashMap::from([(INodeNo::ROOT, Node::of(File::open(directory)?))]);
    let files = PassThrough {
        nodes: nodes.into(),
        store: store.map(|link| Mutex::new((link, Vec::new()))),
    };
    Session::new(files, directory, &config)?.spawn()
}

struct PassThrough {
    /// The files that the kernel knows, all of them open.
    nodes: Mutex<HashMap<INodeNo, Node>>,
    /// The connection to the store, and the bytes that were written since the last sync.
    store: Option<Mutex<(TcpStream, Vec<u8>)>>,
}

struct Node {
    file: Arc<File>,
    lookups: u64,
    /// A folder's entries when it was last read from its start.
    listed: Vec<(INodeNo, FileType, OsString)>,
}

impl Node {
    fn of(file: File) -> Self {
        Self {
            file: file.into(),
            lookups: 0,
            listed: Vec::new(),
        }
    }
}

/// Sends the error of a result, or else the given reply.
macro_rules! answer {
    ($reply:ident, $result:expr, $value:pat => $success:expr) => {
        match $result {
            Ok($value) => $success,
            Err(error) => $reply.error(io::Error::from(error).into()),
        }
    };
}

impl PassThrough {
    fn nodes(&self) -> MutexGuard<'_, HashMap<INodeNo, Node>> {
        self.nodes.lock().expect("no panic")
    }

    fn file(&self, number: INodeNo) -> Arc<File> {
        Arc::clone(&self.nodes()[&number].file)
    }

    fn path(&self, folder: INodeNo, name: &OsStr) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.file(folder).as_raw_fd())).join(name)
    }

    fn enter(&self, opened: io::Result<File>, new_owner: Option<Owner>) -> io::Result<FileAttr> {
        let file = opened?;
        if let Some(owner) = new_owner.filter(|owner| owner.uid != 0) {
            fchown(&file, Some(owner.uid), Some(owner.gid))?;
        }
        let found = attributes(&file)?;
        self.nodes()
            .entry(found.ino)
            .or_insert_with(|| Node::of(file))
            .lookups += 1;
        Ok(found)
    }

    fn list(&self, folder: INodeNo) -> io::Result<Vec<(INodeNo, FileType, OsString)>> {
        let listed =
            |entry: fs::DirEntry| Ok((INodeNo(entry.ino()), kind(entry.file_type()?), entry.file_name()));
        fs::read_dir(self.path(folder, "".as_ref()))?
            .map(|entry| listed(entry?))
            .collect()
    }
}

impl Filesystem for PassThrough {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted = InitFlags::FUSE_PARALLEL_DIROPS | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        let _ = config.add_capabilities(wanted & config.capabilities());
        Ok(())
    }

    fn lookup(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let path = self.path(folder, name);
        let opened = match File::options().read(true).write(true).open(&path) {
            Err(error) if error.kind() == ErrorKind::IsADirectory => File::open(path),
            opened => opened,
        };
        answer!(reply, self.enter(opened, None), found => reply.entry(&KEPT_FOR, &found, Generation(0)));
    }

    fn forget(&self, _: &Request, file: INodeNo, count: u64) {
        let mut nodes = self.nodes();
        match nodes.get_mut(&file) {
            Some(node) if node.lookups > count => node.lookups -= count,
            _ => {
                let forgotten = nodes.remove(&file);
                // Closing a deleted file takes long, so the lock goes first.
                drop((nodes, forgotten));
            }
        }
    }

    fn getattr(&self, _: &Request, file: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        answer!(reply, attributes(&self.file(file)), found => reply.attr(&KEPT_FOR, &found));
    }

    fn setattr(
        &self,
        _: &Request,
        file: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr {
            mode,
            uid,
            gid,
            size,
            mtime,
            ..
        } = changes;
        let file = self.file(file);
        let set = || {
            size.map(|size| file.set_len(size)).transpose()?;
            uid.or(gid).map(|_| fchown(&file, uid, gid)).transpose()?;
            mode.map(|mode| file.set_permissions(Permissions::from_mode(mode.bits().into())))
                .transpose()?;
            if let Some(TimeOrNow::SpecificTime(time)) = mtime {
                file.set_modified(time)?;
            }
            attributes(&file)
        };
        answer!(reply, set(), found => reply.attr(&KEPT_FOR, &found));
    }

    fn mkdir(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let path = self.path(folder, name);
        let made = DirBuilder::new()
            .mode(mode.bits().into())
            .create(&path)
            .and_then(|()| File::open(path));
        answer!(reply, self.enter(made, Some(owner)), made => reply.entry(&KEPT_FOR, &made, Generation(0)));
    }

    fn create(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let made = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(mode.bits().into())
            .open(self.path(folder, name));
        let (made, flags) = (self.enter(made, Some(owner)), FopenFlags::FOPEN_KEEP_CACHE);
        answer!(reply, made, made => reply.created(&KEPT_FOR, &made, Generation(0), FileHandle(0), flags));
    }

    fn unlink(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer!(reply, fs::remove_file(self.path(folder, name)), () => reply.ok());
    }

    fn rmdir(&self, _: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer!(reply, fs::remove_dir(self.path(folder, name)), () => reply.ok());
    }

    fn rename(
        &self,
        _: &Request,
        folder: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new_name: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        answer!(reply, fs::rename(self.path(folder, name), self.path(to, new_name)), () => reply.ok());
    }

    /// The kernel then opens and closes files without asking.
    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    fn read(
        &self,
        _: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut buffer = Vec::with_capacity(size as usize);
        let read = rustix::io::pread(
            self.file(file),
            rustix::buffer::spare_capacity(&mut buffer),
            offset,
        );
        answer!(reply, read, _ => reply.data(&buffer));
    }

    fn write(
        &self,
        _: &Request,
        file: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        if let Some(store) = &self.store {
            store.lock().expect("no panic").1.extend_from_slice(bytes);
        }
        let written = self.file(file).write_at(bytes, offset);
        answer!(reply, written, count => reply.written(count.try_into().unwrap_or(0)));
    }

    fn fsync(&self, _: &Request, file: INodeNo, _: FileHandle, only_data: bool, reply: ReplyEmpty) {
        if let Some(store) = &self.store {
            let (link, unsynced) = &mut *store.lock().expect("no panic");
            let committed = raw_store::exchange(std::slice::from_ref(link), unsynced);
            unsynced.clear();
            return answer!(reply, committed, () => reply.ok());
        }
        let sync = if only_data {
            File::sync_data
        } else {
            File::sync_all
        };
        answer!(reply, sync(&self.file(file)), () => reply.ok());
    }

    fn fsyncdir(
        &self,
        request: &Request,
        folder: INodeNo,
        handle: FileHandle,
        only_data: bool,
        reply: ReplyEmpty,
    ) {
        self.fsync(request, folder, handle, only_data, reply);
    }

    fn readdir(&self, _: &Request, folder: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let listed = match (offset == 0).then(|| self.list(folder)).transpose() {
            Ok(listed) => listed,
            Err(error) => return reply.error(error.into()),
        };
        let mut nodes = self.nodes();
        let node = nodes.get_mut(&folder).expect("the kernel knows it");
        if let Some(listed) = listed {
            node.listed = listed;
        }
        for (next, (number, kind, name)) in (1..).zip(&node.listed) {
            if next > offset && reply.add(*number, next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }
}

fn attributes(file: &File) -> io::Result<FileAttr> {
    let found = file.metadata()?;
    let time = found.modified()?;
    Ok(FileAttr {
        ino: INodeNo(found.ino()),
        size: found.len(),
        blocks: found.blocks(),
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: kind(found.file_type()),
        perm: (found.mode() & 0o7777) as u16,
        nlink: 1,
        uid: found.uid(),
        gid: found.gid(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    })
}

fn kind(found: fs::FileType) -> FileType {
    if found.is_dir() {
        FileType::Directory
    } else {
        FileType::RegularFile
    }
}
