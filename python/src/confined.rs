//! Calls a function in a copy of this process that can change nothing outside itself.
//!
//! The copy has none of the parent's files, connections or shared memory. It may compute, and read
//! files by their names. Any other system call ends it, so that the function gives no result
//! instead of a wrong one.
//!
//! # Safety
//! This module needs `unsafe` because it calls clone(2) directly. fork(3) would run the handlers of
//! C libraries, some of which stop their threads in the parent, and the program would get a
//! `SIGCHLD`. Locks that other threads held therefore stay locked in the copy, also those of
//! `malloc`. It never uses what they guard, because its first step makes any wait for a lock fatal.
#![allow(unsafe_code)]

mod filters;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::time::Duration;

use outlive_procfs::{MMPermissions, MemoryMaps};
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use rustix::io::retry_on_intr;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use rustix::process::{self, DumpableBehavior, Pid, Signal, WaitOptions};
use seccompiler::{BpfProgram, SeccompAction, apply_filter};

/// Returns the bytes that `work` returns in the copy. Returns None if it raises, does what the copy
/// may not, or takes longer than `seconds`, and if the system makes no such copy.
#[pyfunction(name = "_confined")]
pub(crate) fn confined(work: &Bound<'_, PyAny>, seconds: u64) -> Option<Vec<u8>> {
    let without_waits = filters::without_waits().ok()?;
    let (ours, theirs) = UnixStream::pair().ok()?;
    ours.set_read_timeout(Some(Duration::from_secs(seconds))).ok()?;
    let child = start(work.py(), || {
        run(work, &without_waits, OwnedFd::from(theirs).into())
    })?;
    work.py().detach(|| collect(child, ours))
}

/// Starts a copy that runs `child` with all signals blocked. Its exit code is 0 if that succeeds.
fn start(_: Python<'_>, child: impl FnOnce() -> Option<()>) -> Option<Pid> {
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: this thread holds the interpreter, as the `PyOS_` functions require. `sigfillset`
    // fills `all`, and the first `pthread_sigmask` fills `before`, before they are read. Without
    // flags, clone(2) shares nothing and takes no pointer. The copy never returns from here.
    let pid = unsafe {
        ffi::PyOS_BeforeFork();
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let pid = libc::syscall(libc::SYS_clone, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize);
        if pid == 0 {
            let has_succeeded = matches!(catch_unwind(AssertUnwindSafe(child)), Ok(Some(())));
            libc::_exit((!has_succeeded).into());
        }
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        ffi::PyOS_AfterFork_Parent();
        pid
    };
    Pid::from_raw(pid.max(0).try_into().ok()?)
}

fn collect(child: Pid, mut from: UnixStream) -> Option<Vec<u8>> {
    let mut result = Vec::new();
    let read = from.read_to_end(&mut result);
    // It has ended by now, unless it has taken too long.
    let _ = process::kill_process(child, Signal::KILL);
    // A child without an exit signal is found only with this flag.
    let any_child = WaitOptions::from_bits_retain(libc::__WALL.cast_unsigned());
    let (_, status) = retry_on_intr(|| process::waitpid(Some(child), any_child)).ok()??;
    (read.is_ok() && status.exit_status() == Some(0)).then_some(result)
}

/// All that the copy does.
fn run(work: &Bound<'_, PyAny>, without_waits: &BpfProgram, to: File) -> Option<()> {
    // Only the exit closes it, so that the parent finds the exit code when the result ends.
    let mut to = std::mem::ManuallyDrop::new(to);
    apply_filter(without_waits).ok()?;
    process::set_parent_process_death_signal(Some(Signal::KILL)).ok()?;
    let last_inherited = disconnect_files(to.as_raw_fd())?;
    apply_filter(&filters::keeping_open(last_inherited).ok()?).ok()?;
    hide_shared_memory()?;
    // If memory runs out, the kernel then ends the copy first. It may run without that.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    process::set_dumpable_behavior(DumpableBehavior::NotDumpable).ok()?;
    let confine = |otherwise| apply_filter(&filters::harmless(last_inherited, otherwise).ok()?).ok();
    // The program's own hooks for forks may start threads. Python ignores their failures.
    confine(SeccompAction::Errno(libc::EPERM.cast_unsigned()))?;
    // SAFETY: this is the thread that called `PyOS_BeforeFork`, and no Python code has run since.
    unsafe { ffi::PyOS_AfterFork_Child() };
    confine(SeccompAction::Trap)?;
    to.write_all(work.call0().ok()?.cast::<PyBytes>().ok()?.as_bytes())
        .ok()
}

/// Leads all descriptors but `kept` to `/dev/null`, so that logging has no effect and connections
/// end with the parent. Returns the highest one, above which all later files are opened.
fn disconnect_files(kept: RawFd) -> Option<RawFd> {
    let null = std::mem::ManuallyDrop::new(File::options().write(true).open("/dev/null").ok()?);
    let mut last = kept;
    for entry in fs::read_dir("/proc/self/fd").ok()? {
        last = last.max(entry.ok()?.file_name().to_str()?.parse().ok()?);
    }
    let mut others = (0..=last).filter(|descriptor| *descriptor != kept);
    // SAFETY: dup2(2) takes no pointer, and leaves each descriptor open for its owner.
    let disconnect = |descriptor| unsafe { libc::dup2(null.as_raw_fd(), descriptor) } >= 0;
    others.all(disconnect).then_some(last)
}

/// Makes any use of memory fatal that the copy could change for the parent.
fn hide_shared_memory() -> Option<()> {
    for map in outlive_procfs::read::<MemoryMaps>("self", "maps").ok()? {
        if map.perms.contains(MMPermissions::WRITE | MMPermissions::SHARED) {
            let [start, end] = <[u64; 2]>::from(map.address).map(|it| usize::try_from(it).ok());
            let (at, flags) = (
                ptr::without_provenance_mut(start?),
                MapFlags::PRIVATE | MapFlags::FIXED,
            );
            // SAFETY: the range stays reserved, so a reference into it faults, which ends the copy.
            unsafe { mmap_anonymous(at, end? - start?, ProtFlags::empty(), flags) }.ok()?;
        }
    }
    Some(())
}
