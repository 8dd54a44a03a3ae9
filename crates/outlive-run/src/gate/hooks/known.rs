//! The system calls, devices and peers that are known to be harmless. Each entry only spares a
//! check or a wait, so a missing one costs no safety.

use std::fs;

use nix::libc::{self, c_long};

/// Frequent calls whose result is no descriptor.
pub(super) const QUIET_CALLS: [c_long; 22] = [
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_readv,
    libc::SYS_writev,
    libc::SYS_pread64,
    libc::SYS_pwrite64,
    libc::SYS_sendto,
    libc::SYS_sendmsg,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_close,
    libc::SYS_lseek,
    libc::SYS_fstat,
    libc::SYS_newfstatat,
    libc::SYS_statx,
    libc::SYS_mmap,
    libc::SYS_futex,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    libc::SYS_ppoll,
    libc::SYS_rt_sigprocmask,
    libc::SYS_sched_yield,
];

/// The beginnings of the paths of Unix sockets that take logs, or look names up. No client is
/// answered there.
pub(super) const HARMLESS_PEERS: [&str; 9] = [
    "/dev/log",
    "/run/systemd/journal/",
    "/run/systemd/notify",
    "/run/systemd/resolve/",
    "/run/systemd/userdb/",
    "/run/systemd/io.systemd.DynamicUser",
    "/run/nscd/socket",
    "/var/run/nscd/socket",
    "/var/lib/sss/pipes/",
];

/// Drivers of `/dev/null` and its like, of terminals without a wire, and of accelerators.
const HARMLESS_DRIVERS: [&str; 11] = [
    "mem",
    "/dev/tty",
    "pts",
    "drm",
    "accel",
    "kfd",
    "nvidia",
    "nvidiactl",
    "nvidia-caps",
    "nvidia-frontend",
    "nvidia-uvm",
];

/// The major numbers that those drivers have on this host.
pub(super) fn harmless_majors() -> Vec<u64> {
    let list = fs::read_to_string("/proc/devices").unwrap_or_default();
    // Block devices follow after an empty line.
    let lines = list.lines().take_while(|line| !line.is_empty());
    let drivers = lines.filter_map(|line| line.trim().split_once(' '));
    let harmless = drivers.filter(|(_, name)| HARMLESS_DRIVERS.contains(name));
    harmless.filter_map(|(major, _)| major.parse().ok()).collect()
}
