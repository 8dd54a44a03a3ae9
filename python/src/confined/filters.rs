//! The system calls that a [confined](super) copy may make. They guard against accidents, not
//! against attacks: the copy runs the program's own code.

use std::collections::BTreeMap;
use std::ffi::{c_int, c_long};
use std::os::fd::RawFd;

use seccompiler::SeccompCmpOp::{self, Eq, Gt, Le, MaskedEq};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCondition, SeccompFilter, SeccompRule,
};

/// These change only the calling process. It has no descriptor that leads a write to anything but
/// `/dev/null` or its result.
const HARMLESS: &[c_long] = &[
    libc::SYS_brk,
    libc::SYS_clock_getres,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_close,
    libc::SYS_exit_group,
    libc::SYS_faccessat,
    libc::SYS_futex,
    libc::SYS_getcwd,
    libc::SYS_getegid,
    libc::SYS_geteuid,
    libc::SYS_getgid,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_gettimeofday,
    libc::SYS_getuid,
    libc::SYS_madvise,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_nanosleep,
    libc::SYS_newfstatat,
    libc::SYS_prctl,
    libc::SYS_readlinkat,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_sched_getaffinity,
    libc::SYS_seccomp,
    libc::SYS_statx,
    libc::SYS_sysinfo,
    libc::SYS_uname,
    libc::SYS_write,
    libc::SYS_writev,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lstat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_readlink,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_stat,
];

/// These would give a wrong answer for an inherited descriptor.
const FOR_OWN_FILES: [c_long; 6] = [
    libc::SYS_fstat,
    libc::SYS_getdents64,
    libc::SYS_ioctl,
    libc::SYS_lseek,
    libc::SYS_pread64,
    libc::SYS_read,
];

/// Ends the copy when it waits for a lock, since it has no other thread that could release one.
pub(super) fn without_waits() -> Result<BpfProgram, BackendError> {
    let operation = masked(!(libc::FUTEX_PRIVATE_FLAG | libc::FUTEX_CLOCK_REALTIME));
    let waits = vec![
        rule(1, operation.clone(), libc::FUTEX_WAIT)?,
        rule(1, operation, libc::FUTEX_WAIT_BITSET)?,
    ];
    compile(
        [(libc::SYS_futex, waits)].into(),
        SeccompAction::Trap,
        SeccompAction::Allow,
    )
}

/// Makes closing an inherited descriptor succeed without effect, so that no file gets its number.
pub(super) fn keeping_open(last_inherited: RawFd) -> Result<BpfProgram, BackendError> {
    let closes = [(libc::SYS_close, vec![rule(0, Le, last_inherited)?])];
    compile(closes.into(), SeccompAction::Errno(0), SeccompAction::Allow)
}

/// Lets the copy compute, and read files that it opens itself.
pub(super) fn harmless(last_inherited: RawFd, otherwise: SeccompAction) -> Result<BpfProgram, BackendError> {
    let mut calls: BTreeMap<_, _> = HARMLESS.iter().map(|call| (*call, vec![])).collect();
    let is_own = rule(0, Gt, last_inherited)?;
    calls.extend(FOR_OWN_FILES.map(|call| (call, vec![is_own.clone()])));
    let writes = libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC;
    calls.insert(libc::SYS_openat, vec![rule(2, masked(writes), libc::O_RDONLY)?]);
    calls.insert(libc::SYS_mmap, vec![rule(3, masked(libc::MAP_SHARED), 0)?]);
    calls.insert(libc::SYS_fcntl, vec![rule(1, Eq, libc::F_GETFD)?]);
    compile(calls, SeccompAction::Allow, otherwise)
}

fn masked(mask: c_int) -> SeccompCmpOp {
    MaskedEq(mask.cast_unsigned().into())
}

fn rule(argument: u8, comparison: SeccompCmpOp, value: c_int) -> Result<SeccompRule, BackendError> {
    let value = value.cast_unsigned().into();
    SeccompRule::new(vec![SeccompCondition::new(
        argument,
        SeccompCmpArgLen::Dword,
        comparison,
        value,
    )?])
}

fn compile(
    calls: BTreeMap<c_long, Vec<SeccompRule>>,
    then: SeccompAction,
    otherwise: SeccompAction,
) -> Result<BpfProgram, BackendError> {
    SeccompFilter::new(calls, otherwise, then, std::env::consts::ARCH.try_into()?)?.try_into()
}
