//! Finds out whether anything but the calling thread could write to this process's memory.
//!
//! Linux cannot free a private page on the condition that it is unchanged. A write between the
//! comparison and that call would be lost, and so would every later write through a pin. So a
//! commit frees pages only if no such writer exists. None can appear meanwhile, because only a
//! thread of the program could start it.

use std::path::PathBuf;
use std::{fs, io};

use outlive_procfs::{MMapPath, MemoryMaps, Status};

/// The library's lasting threads, which write to no heap. Any other counts as the program's.
const LIBRARY_THREADS: [&str; 9] = [
    "outlive-control",
    "outlive-damage",
    "outlive-extend",
    "outlive-fold",
    "outlive-member",
    "outlive-members",
    "outlive-mirrors",
    "outlive-owner",
    "outlive-primary",
];
/// Signals that a thread causes itself, that end the program, or that the C library reserves.
const USUAL_SIGNALS: [i32; 13] = {
    use libc::{
        SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGINT, SIGPIPE, SIGSEGV, SIGSYS, SIGTERM, SIGTRAP, SIGXFSZ,
    };
    [
        SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGINT, SIGPIPE, SIGSEGV, SIGSYS, SIGTERM, SIGTRAP, SIGXFSZ, 32, 33,
    ]
};
/// How the names of those devices and kernel objects begin that are known to pin nothing.
const PIN_NOTHING: [&str; 15] = [
    "/dev/console",
    "/dev/null",
    "/dev/ptmx",
    "/dev/pts/",
    "/dev/random",
    "/dev/shm/",
    "/dev/tty",
    "/dev/urandom",
    "/dev/zero",
    "anon_inode:[eventfd]",
    "anon_inode:[eventpoll]",
    "anon_inode:[pidfd]",
    "anon_inode:[signalfd]",
    "anon_inode:[timerfd]",
    "anon_inode:inotify",
];

/// Fails if there may be another writer, or if /proc cannot tell. The error says which.
pub(crate) fn ensure_none() -> io::Result<()> {
    // A listing can miss threads while others end. The count cannot, and each known thread was
    // alive both before and after it.
    let known = known_threads()?;
    let status: Status = outlive_procfs::read("self", "status")?;
    if status.threads != known.len() as u64 || !known.iter().all(|thread| thread.exists()) {
        return refuse("other threads");
    }
    if has_unusual_signal(status.sigcgt) {
        return refuse("signal handlers");
    }
    if status.vmpin != Some(0) {
        return refuse("pinned memory");
    }
    // That count lacks the pins of GPUs and of asynchronous reads.
    for map in outlive_procfs::read::<MemoryMaps>("self", "maps")? {
        if let MMapPath::Path(name) = map.pathname
            && let name = name.to_string_lossy()
            && (may_pin(&name) || name.starts_with("socket:"))
        {
            return refuse(&format!("mapped {name}"));
        }
    }
    for descriptor in fs::read_dir("/proc/self/fd")? {
        match fs::read_link(descriptor?.path()) {
            Ok(name) if may_pin(&name.to_string_lossy()) => {
                return refuse(&format!("opened {}", name.display()));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// The folders of the calling thread and of the library's threads.
fn known_threads() -> io::Result<Vec<PathBuf>> {
    let caller = fs::read_link("/proc/thread-self")?;
    let mut known = Vec::new();
    for thread in fs::read_dir("/proc/self/task")? {
        let thread = thread?.path();
        let name = String::from_utf8_lossy(&fs::read(thread.join("comm"))?).into_owned();
        if thread.file_name() != caller.file_name() && !LIBRARY_THREADS.contains(&name.trim_end()) {
            return refuse(&format!("another thread, named {:?}", name.trim_end()));
        }
        known.push(thread);
    }
    Ok(known)
}

fn has_unusual_signal(mask: u64) -> bool {
    (1..=64).any(|signal| mask >> (signal - 1) & 1 == 1 && !USUAL_SIGNALS.contains(&signal))
}

fn may_pin(name: &str) -> bool {
    let is_among = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    is_among(&["/dev/", "anon_inode:", "/[aio]"]) && !is_among(&PIN_NOTHING)
}

fn refuse<T>(what: &str) -> io::Result<T> {
    Err(io::Error::other(format!("this process has {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_and_asynchronous_reads_may_pin() {
        let pinning = [
            "/dev/nvidiactl",
            "/dev/infiniband/uverbs0",
            "anon_inode:[io_uring]",
            "/[aio]",
        ];
        assert!(pinning.into_iter().all(may_pin));
        assert!(
            !["/dev/pts/3", "/srv/data", "pipe:[7]", "[heap]", ""]
                .into_iter()
                .any(may_pin)
        );
    }

    #[test]
    fn the_handler_of_a_timer_may_write() {
        assert!(has_unusual_signal(1 << (libc::SIGALRM - 1)) && has_unusual_signal(1 << 63));
        assert!(!has_unusual_signal(1 << (libc::SIGINT - 1)));
    }
}
