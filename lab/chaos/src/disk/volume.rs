//! A cloud disk: a loop device whose image is in memory, behind FUSE, which delays each request.
//!
//! The process that serves a volume must never use it, nor have it in its mount namespace. If that
//! process were killed, it would wait for its own answer forever.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use fuser::{
    Config, FileAttr, FileHandle, FileType, Filesystem, INodeNo, InitFlags, KernelConfig, LockOwner,
    OpenFlags, ReplyAttr, ReplyData, ReplyWrite, Request, Session, SessionACL, WriteFlags,
};
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
use serde::{Deserialize, Serialize};

use super::loop_device::LoopDevice;
use super::throttle::{Speed, Throttle};
use crate::lock;
use crate::tool::succeed;

/// The size of every volume. Only what is written takes memory, and zeros take none.
const VOLUME_BYTES: u64 = 32 << 30;
/// Both exceed the limits of the loop device's queue, so FUSE neither splits nor holds a request.
const LONGEST_REQUEST: u32 = 1 << 20;
const REQUESTS_IN_FLIGHT: u16 = 256;

/// The requests that a disk has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "their names say it")]
pub struct DiskCounters {
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written_bytes: u64,
}

/// A block device with an empty ext4. Its threads and its image end with the process.
pub(crate) struct Volume {
    device: LoopDevice,
    shared: Arc<Shared>,
}

struct Shared {
    memory: File,
    began: Instant,
    throttle: Mutex<Throttle>,
    counters: Mutex<DiskCounters>,
}

/// The file system, whose root is the image.
struct Image {
    shared: Arc<Shared>,
    zeros: Vec<u8>,
    pending: SyncSender<Pending>,
}

struct Pending {
    due: Duration,
    bytes: u32,
    reply: Reply,
}

enum Reply {
    Read { offset: u64, reply: ReplyData },
    Write(ReplyWrite),
}

impl Volume {
    /// Creates a volume of unlimited speed, and mounts its image at this new path.
    pub(crate) fn create(image: &Path) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            memory: memfd_create("volume", MemfdFlags::CLOEXEC)?.into(),
            began: Instant::now(),
            throttle: Throttle::new(Speed::UNLIMITED).into(),
            counters: Mutex::default(),
        });
        shared.memory.set_len(VOLUME_BYTES)?;
        let (pending, admitted) = sync_channel(REQUESTS_IN_FLIGHT.into());
        let served = Image {
            shared: shared.clone(),
            zeros: vec![0; LONGEST_REQUEST as usize],
            pending,
        };
        let mut config = Config::default();
        config.acl = SessionACL::All;
        File::create(image)?;
        let (session, completing) = (Session::new(served, image, &config)?, shared.clone());
        std::thread::spawn(move || session.run());
        std::thread::spawn(move || completing.complete_in_time(admitted));
        let device = LoopDevice::attach(image)?;
        let format = ["-q", "-E", "nodiscard,lazy_itable_init,lazy_journal_init"];
        succeed(Command::new("mkfs.ext4").args(format).arg(device.path()))?;
        Ok(Self { device, shared })
    }

    pub(crate) fn device(&self) -> PathBuf {
        self.device.path()
    }

    pub(crate) fn set_speed(&self, speed: Speed) {
        *lock(&self.shared.throttle) = Throttle::new(speed);
    }

    pub(crate) fn counters(&self) -> DiskCounters {
        *lock(&self.shared.counters)
    }
}

impl Shared {
    /// Requests become due in the order of their arrival.
    fn complete_in_time(&self, admitted: Receiver<Pending>) {
        let mut buffer = vec![0; LONGEST_REQUEST as usize];
        for Pending { due, bytes, reply } in admitted {
            std::thread::sleep(due.saturating_sub(self.began.elapsed()));
            match reply {
                Reply::Write(reply) => reply.written(bytes),
                Reply::Read { offset, reply } => {
                    match self.memory.read_at(&mut buffer[..bytes as usize], offset) {
                        Ok(read) => reply.data(&buffer[..read]),
                        Err(error) => reply.error(error.into()),
                    }
                }
            }
        }
    }
}

impl Image {
    fn admit(&self, arrived: Duration, bytes: u32, reply: Reply) {
        let mut counters = lock(&self.shared.counters);
        if let Reply::Read { .. } = reply {
            counters.reads += 1;
            counters.read_bytes += u64::from(bytes);
        } else {
            counters.writes += 1;
            counters.written_bytes += u64::from(bytes);
        }
        drop(counters);
        let due = lock(&self.shared.throttle).admit(arrived, bytes);
        // A reply that is dropped reports an I/O error.
        let _ = self.pending.send(Pending { due, bytes, reply });
    }

    fn store(&self, offset: u64, bytes: &[u8]) -> io::Result<u32> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        if self.zeros.starts_with(bytes) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&self.shared.memory, hole, offset, length.into())?;
        } else {
            self.shared.memory.write_all_at(bytes, offset)?;
        }
        Ok(length)
    }
}

impl Filesystem for Image {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let is_accepted = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok()
            && config.set_max_write(LONGEST_REQUEST).is_ok()
            && config.set_max_background(REQUESTS_IN_FLIGHT).is_ok();
        let refused = || io::Error::other("this kernel's FUSE cannot overlap direct requests");
        is_accepted.then_some(()).ok_or_else(refused)
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = FileAttr {
            ino,
            size: VOLUME_BYTES,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        };
        reply.attr(&Duration::from_hours(24), &attributes);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.admit(self.shared.began.elapsed(), bytes, Reply::Read { offset, reply });
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let arrived = self.shared.began.elapsed();
        match self.store(offset, bytes) {
            Ok(length) => self.admit(arrived, length, Reply::Write(reply)),
            Err(error) => reply.error(error.into()),
        }
    }
}
