//! Makes random calls, and describes their results. `unsafe` is needed to map a file.
#![allow(unsafe_code)]

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use fastrand::Rng;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, FlockOperation, Gid, Mode, OFlags, RenameFlags, SeekFrom, Statx,
    StatxFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;
use rustix::mm::{MapFlags, MsyncFlags, ProtFlags};
use rustix::time::{ClockId, clock_gettime};

use super::inventory::{CHOSEN_BEFORE, attributes, contents, moment, names, status, summary};

const MOST_OPEN: usize = 6;
/// Where files end, more or less.
const FILE_BYTES: u64 = 200_000;

/// A program in one directory. Two of them make the same call for the same seed.
pub(super) struct Caller<'a> {
    top: &'a Path,
    open: Vec<File>,
    random: Rng,
    /// The last call in words.
    said: String,
}

/// Notes a call with its arguments, and returns its result in words.
macro_rules! call {
    ($caller:ident, $call:expr $(, $argument:expr)*) => {{
        $caller.said = format!("{} with {:?}", stringify!($call), ($(&$argument,)*));
        Ok(format!("{:?}", $call?))
    }};
}

impl<'a> Caller<'a> {
    pub(super) fn new(top: &'a Path) -> Self {
        await_tick();
        Self {
            top,
            open: Vec::new(),
            random: Rng::new(),
            said: String::new(),
        }
    }

    /// Describes the call, its result, and what has become of the files that it may concern.
    pub(super) fn call(&mut self, seed: u64) -> String {
        self.random.seed(seed);
        let (path, other) = (self.path(), self.path());
        let before = self.statuses([&path, &other]);
        let user = self.pick([0, 0, 0, 1]);
        act_as(user);
        let result = match self.open.is_empty() || self.random.bool() {
            true => self.by_name(&path, &other),
            false => self.by_descriptor(&other),
        };
        act_as(0);
        let after = self.statuses([&path, &other]);
        let effects = Vec::from_iter(
            after
                .iter()
                .enumerate()
                .map(|(at, after)| effect(before.get(at), after)),
        );
        // The next change must get another time than this one.
        if effects
            .iter()
            .any(|it| it.contains("renewed") || it.contains("new file"))
        {
            await_tick();
        }
        let result = result.map_err(|error| error.raw_os_error());
        let paths = [&path, &other].map(|it| it.strip_prefix(self.top).expect("it is inside"));
        format!(
            "user {user} calls {} on {paths:?}: {result:?}, {effects:?}",
            self.said
        )
    }

    fn by_name(&mut self, path: &Path, other: &Path) -> io::Result<String> {
        let mode = self.pick([0o777, 0o777, 0o755, 0o644, 0o600, 0o1777, 0o2777, 0o4777]);
        let name = self.pick(["user.a", "user.b", "trusted.a"]);
        match self.random.u8(..24) {
            0..=2 => call!(self, rustix::fs::mkdir(path, Mode::from_raw_mode(mode)), mode),
            3..=7 => {
                let flags = self.pick([
                    OFlags::CREATE,
                    OFlags::CREATE | OFlags::EXCL,
                    OFlags::TMPFILE,
                    OFlags::empty(),
                ]) | self.pick([OFlags::RDWR, OFlags::RDWR, OFlags::RDWR, OFlags::WRONLY])
                    | self.pick([OFlags::empty(), OFlags::NOFOLLOW, OFlags::APPEND, OFlags::TRUNC]);
                call!(self, self.open(path, flags, mode), flags, mode)
            }
            8..=9 => {
                let flags = self.pick([
                    RenameFlags::empty(),
                    RenameFlags::NOREPLACE,
                    RenameFlags::EXCHANGE,
                ]);
                call!(
                    self,
                    rustix::fs::renameat_with(CWD, path, CWD, other, flags),
                    flags
                )
            }
            10 => call!(self, fs::hard_link(path, other)),
            11 => call!(self, fs::remove_file(path)),
            12 => call!(self, fs::remove_dir(path)),
            13 if self.random.bool() => call!(self, symlink("b", path)),
            13 => call!(
                self,
                rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RWXU, 0)
            ),
            14..=15 => call!(
                self,
                fs::set_permissions(path, Permissions::from_mode(mode)),
                mode
            ),
            16 => {
                let [user, group] = [(); 2].map(|()| self.pick([None, Some(0), Some(1)]));
                call!(self, lchown(path, user, group), user, group)
            }
            17 => {
                let times = Timestamps {
                    last_access: self.time(),
                    last_modification: self.time(),
                };
                call!(
                    self,
                    rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW),
                    times
                )
            }
            18..=19 => {
                let flags = self.pick([XattrFlags::empty(), XattrFlags::CREATE, XattrFlags::REPLACE]);
                let value = self.bytes(300);
                call!(
                    self,
                    rustix::fs::lsetxattr(path, name, &value, flags),
                    name,
                    flags
                )
            }
            20 => call!(self, rustix::fs::lremovexattr(path, name), name),
            21 => call!(self, attributes(path)),
            22 => call!(self, names(path)),
            _ => call!(self, fs::read_link(path)),
        }
    }

    fn by_descriptor(&mut self, path: &Path) -> io::Result<String> {
        let [at, to] = [(); 2].map(|()| self.random.usize(..self.open.len()));
        let [file, other] = [at, to].map(|at| self.open[at].try_clone().expect("a descriptor"));
        let (offset, bytes) = (self.random.u64(..FILE_BYTES), self.bytes(20_000));
        let length = bytes.len();
        match self.random.u8(..16) {
            0..=2 => call!(self, file.write_at(&bytes, offset), at, offset, length),
            3 => call!(self, file.set_len(offset), at, offset),
            4 => call!(self, read(&file, offset, length), at, offset, length),
            5..=7 => {
                let kind = [
                    FallocateFlags::empty(),
                    FallocateFlags::PUNCH_HOLE,
                    FallocateFlags::ZERO_RANGE,
                ];
                let mode = self.pick(kind) | self.pick([FallocateFlags::empty(), FallocateFlags::KEEP_SIZE]);
                call!(
                    self,
                    rustix::fs::fallocate(&file, mode, offset, length as u64),
                    at,
                    mode,
                    offset,
                    length
                )
            }
            8 => {
                let from = self.random.u64(..FILE_BYTES / 2);
                call!(
                    self,
                    copy(&other, from, &file, offset, length),
                    to,
                    from,
                    at,
                    offset,
                    length
                )
            }
            9..=10 => call!(self, store(&file, offset, &bytes), at, offset, length),
            11 => call!(
                self,
                rustix::fs::seek(&file, SeekFrom::Hole(offset)).map(drop),
                at,
                offset
            ),
            12 => {
                use FlockOperation::{NonBlockingLockExclusive, NonBlockingLockShared, Unlock};
                let lock = self.pick([NonBlockingLockExclusive, NonBlockingLockShared, Unlock]);
                call!(self, rustix::fs::flock(&file, lock), at, lock)
            }
            13 => {
                let lock = libc::flock {
                    l_type: self
                        .pick([libc::F_RDLCK, libc::F_WRLCK, libc::F_UNLCK])
                        .try_into()
                        .expect("a kind"),
                    l_whence: 0,
                    l_start: self.random.i64(0..4),
                    l_len: self.random.i64(0..4),
                    l_pid: 0,
                };
                call!(self, fcntl(&file, FcntlArg::F_OFD_SETLK(&lock)), at, lock)
            }
            14 => {
                let own = format!("/proc/self/fd/{}", file.as_raw_fd());
                call!(
                    self,
                    rustix::fs::linkat(CWD, &own, CWD, path, AtFlags::SYMLINK_FOLLOW),
                    at
                )
            }
            _ => call!(self, file.sync_data(), at),
        }
    }

    /// Keeps a regular file open.
    fn open(&mut self, path: &Path, flags: OFlags, mode: u32) -> io::Result<()> {
        let file = File::from(rustix::fs::open(
            path,
            flags | OFlags::NONBLOCK,
            Mode::from_raw_mode(mode),
        )?);
        if file.metadata()?.is_file() {
            self.open.push(file);
            self.open.drain(..self.open.len().saturating_sub(MOST_OPEN));
        }
        Ok(())
    }

    /// Those of these paths, of their folders, and of the open files.
    fn statuses(&self, paths: [&Path; 2]) -> Vec<Result<Statx, Errno>> {
        let named = paths.into_iter().flat_map(|path| path.ancestors().take(2));
        let wanted = StatxFlags::BASIC_STATS | StatxFlags::BTIME;
        let open = self
            .open
            .iter()
            .map(|file| rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, wanted));
        named.map(status).chain(open).collect()
    }

    fn path(&mut self) -> PathBuf {
        let depth = self.pick([1, 1, 2, 2, 3]);
        (0..depth).fold(self.top.to_owned(), |path, _| {
            path.join(self.pick(["a", "b", "c", "d"]))
        })
    }

    /// At least one byte. Sometimes all are zero.
    fn bytes(&mut self, most: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.random.usize(1..most)];
        if self.random.u8(..5) > 0 {
            self.random.fill(&mut bytes);
        }
        bytes
    }

    fn time(&mut self) -> Timespec {
        let chosen = self.random.i64(0..1_000_000_000);
        Timespec {
            tv_sec: self.random.i64(-CHOSEN_BEFORE..CHOSEN_BEFORE),
            tv_nsec: self.pick([chosen, chosen, rustix::fs::UTIME_NOW, rustix::fs::UTIME_OMIT]),
        }
    }

    fn pick<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        self.random.choice(choices).expect("there are some")
    }
}

/// A file's status, and which of its times a call has renewed.
fn effect(before: Option<&Result<Statx, Errno>>, after: &Result<Statx, Errno>) -> String {
    let after = match after {
        Ok(after) => after,
        Err(error) => return format!("{error:?}"),
    };
    let identity = |it: &Statx| (it.stx_ino, moment(it.stx_btime));
    let Some(before) = before
        .and_then(|it| it.as_ref().ok())
        .filter(|it| identity(it) == identity(after))
    else {
        return format!("new file, {}", summary(after));
    };
    let renewed = |name, before, after| if moment(before) == moment(after) { "" } else { name };
    let modified = renewed("renewed mtime, ", before.stx_mtime, after.stx_mtime);
    let changed = renewed("renewed ctime, ", before.stx_ctime, after.stx_ctime);
    format!("{modified}{changed}{}", summary(after))
}

/// Returns once the clock of ext4, which advances in ticks, has passed the present.
pub(super) fn await_tick() {
    let now = clock_gettime(ClockId::Realtime);
    while clock_gettime(ClockId::RealtimeCoarse) <= now {
        std::thread::sleep(std::time::Duration::from_micros(500));
    }
}

/// Changes the user and group of this thread only.
fn act_as(id: u32) {
    rustix::thread::set_thread_res_gid(None, Gid::from_raw(id), None).expect("the right to");
    rustix::thread::set_thread_res_uid(None, Uid::from_raw(id), None).expect("the right to");
}

fn read(file: &File, offset: u64, length: usize) -> io::Result<(usize, u32)> {
    let mut bytes = vec![0; length];
    Ok((file.read_at(&mut bytes, offset)?, crc32c::crc32c(&bytes)))
}

fn copy(from: &File, mut start: u64, to: &File, mut offset: u64, length: usize) -> Result<usize, Errno> {
    rustix::fs::copy_file_range(from, Some(&mut start), to, Some(&mut offset), length)
}

/// Changes bytes through a shared mapping, and describes the file while they are not written back.
fn store(file: &File, offset: u64, bytes: &[u8]) -> io::Result<String> {
    let size = usize::try_from(file.metadata()?.len()).expect("a small file");
    let both = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses an address that nothing uses.
    let address = unsafe { rustix::mm::mmap(std::ptr::null_mut(), size, both, MapFlags::SHARED, file, 0) }?;
    // SAFETY: the mapping has so many bytes, and no other thread changes the file meanwhile.
    let mapped = unsafe { std::slice::from_raw_parts_mut(address.cast::<u8>(), size) };
    let start = usize::try_from(offset).expect("a small file") % size;
    mapped[start..]
        .iter_mut()
        .zip(bytes)
        .for_each(|(old, new)| *old = *new);
    let described = contents(file);
    // SAFETY: this is the whole mapping, and `mapped` is not used again.
    unsafe {
        // The mount renews a file's times only when the kernel writes its pages back.
        rustix::mm::msync(address, size, MsyncFlags::SYNC)?;
        rustix::mm::munmap(address, size)?;
    }
    described
}
