//! One system call, and whether and how it counts.

use std::fs;

use libc::pid_t;
use syscalls::Sysno;

/// Calls that wait, yield or read the clock. They are not counted, since their number depends on
/// timing.
const WAITS: &[&str] = &[
    "clock_gettime",
    "clock_nanosleep",
    "epoll_pwait",
    "epoll_pwait2",
    "epoll_wait",
    "futex",
    "nanosleep",
    "poll",
    "ppoll",
    "restart_syscall",
    "sched_yield",
];
/// Calls of the allocator. They are not counted, since allocations are counted instead.
const MEMORY: &[&str] = &["brk", "madvise", "mmap", "mprotect", "mremap", "munmap"];
const RECEIVES: &[&str] = &["read", "readv", "recvfrom", "recvmmsg", "recvmsg"];
const SENDS: &[&str] = &["sendfile", "sendmmsg", "sendmsg", "sendto"];
const STORES: &[&str] = &["pwrite64", "pwritev", "pwritev2"];
const FLUSHES: &[&str] = &["fdatasync", "fsync", "msync", "sync_file_range", "syncfs"];

/// Name prefix of the unit's threads that serve data connections.
const UNIT_THREADS: &str = "outlive-data-";

/// A completed system call.
pub(crate) struct Call {
    pub(crate) name: &'static str,
    /// The return value, or the error number.
    pub(crate) result: Result<u64, i32>,
}

/// The side whose thread made a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Client,
    Unit,
}

/// The name of a system call, as in its manual page.
pub(crate) fn name(number: u64) -> &'static str {
    let number = usize::try_from(number).ok().and_then(Sysno::new);
    number.map_or("unknown", |number| number.name())
}

impl Call {
    /// Whether the call counts. Calls that wait, find no data yet, or belong to the allocator do
    /// not.
    pub(crate) fn counts(&self) -> bool {
        let found_nothing = matches!(self.result, Err(libc::EAGAIN | libc::EINTR));
        !found_nothing && !WAITS.contains(&self.name) && !MEMORY.contains(&self.name)
    }

    pub(crate) fn receives(&self) -> bool {
        RECEIVES.contains(&self.name)
    }

    /// Number of bytes that it sent.
    pub(crate) fn sent(&self) -> u64 {
        self.bytes_if(SENDS)
    }

    /// Number of bytes that it wrote to a file.
    pub(crate) fn stored(&self) -> u64 {
        self.bytes_if(STORES)
    }

    pub(crate) fn flushes(&self) -> bool {
        FLUSHES.contains(&self.name)
    }

    fn bytes_if(&self, kinds: &[&str]) -> u64 {
        match self.result {
            Ok(bytes) if kinds.contains(&self.name) => bytes,
            _ => 0,
        }
    }
}

impl Side {
    pub(crate) fn of(process: pid_t, thread: pid_t) -> Self {
        let name = fs::read_to_string(format!("/proc/{process}/task/{thread}/comm"));
        if name.is_ok_and(|name| name.starts_with(UNIT_THREADS)) {
            Self::Unit
        } else {
            Self::Client
        }
    }
}
