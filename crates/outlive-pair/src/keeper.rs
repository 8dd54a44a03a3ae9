//! A second process that holds this one's memory for a moment after its death.
//!
//! Linux frees a killed process's memory before it closes its sockets, which takes about 100 ms for
//! each gibibyte. Only then do the unit and the backup learn of the death. Memory that another
//! process shares is not freed, so the sockets close immediately.
//!
//! # Safety
//! This module needs `unsafe` because no library wraps `clone(CLONE_VM)`. The keeper
//! shares all memory with threads that go on running, and the thread-local storage with one of
//! them. So it uses only a stack of its own, calls no signal handler, and makes only system calls
//! that do not fail, because a failure would set that thread's `errno`.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint, c_void};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{PidfdFlags, getpid, pidfd_open, setpgid};

/// The keeper's stack, in words that have a stack's alignment: 64 KiB.
const STACK_WORDS: usize = 4096;
/// How long the keeper waits after the death, so that freeing the memory does not slow the
/// takeover.
const LINGERS: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 200_000_000,
};

/// Starts a keeper, so that a backup notices immediately when this process is killed, however much
/// memory it has. Call it once, in a process that will not call `exec`.
///
/// The keeper is a child process named `outlive-keeper`, in a process group of its own. It sleeps,
/// holds no file or connection, and ends 200 ms after this process. Tools such as `ps` show this
/// process's memory for it, too, but it takes none of its own. It does not help if it is killed as
/// well, as by the kernel when memory runs out.
///
/// # Errors
/// If the system refuses, as Linux before 5.9 does. Nothing has changed then.
pub fn start_keeper() -> io::Result<()> {
    // The keeper relies on this call, so try it here. No descriptor has this number.
    if close_range(c_uint::MAX, c_uint::MAX) != 0 {
        return Err(io::Error::last_os_error());
    }
    let ended = pidfd_open(getpid(), PidfdFlags::empty())?;
    let argument = ptr::without_provenance_mut(ended.as_raw_fd().cast_unsigned() as usize);
    let stack = vec![0_u128; STACK_WORDS].leak().as_mut_ptr_range().end;
    let (mut all, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: `sigfillset` fills `all`, and the first `pthread_sigmask` fills `before`, before they
    // are read. The child inherits the mask, so no handler runs in it (clone(2), signal(7)). Its
    // stack grows down from the end of memory that is never freed. Without `CLONE_FILES` it has its
    // own copy of the descriptors, and without an exit signal `wait` never returns it.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
        let started = match libc::clone(keep, stack.cast(), libc::CLONE_VM, argument) {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        };
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
        started
    }
}

/// All that the keeper does. `ended` is the number of a descriptor that becomes readable when the
/// process has ended.
extern "C" fn keep(ended: *mut c_void) -> c_int {
    let Ok(ended) = c_uint::try_from(ended.addr()) else {
        return 1;
    };
    // A connection stays open as long as any process has its descriptor.
    if let Some(below) = ended.checked_sub(1) {
        close_range(0, below);
    }
    close_range(ended + 1, c_uint::MAX);
    // The name only helps people, and the waits end early only if this process is traced.
    let _ = rustix::thread::set_name(c"outlive-keeper");
    // Shells and supervisors kill a whole process group. A new child can always leave its group.
    let _ = setpgid(None, None);
    // SAFETY: the descriptor was open when this process got its copy, and was not closed above.
    let ended = unsafe { BorrowedFd::borrow_raw(ended.cast_signed()) };
    let _ = poll(&mut [PollFd::new(&ended, PollFlags::IN)], None);
    let _ = rustix::thread::nanosleep(&LINGERS);
    0
}

/// Only for the keeper's own descriptors, or for a range without any.
fn close_range(first: c_uint, last: c_uint) -> libc::c_long {
    // SAFETY: close_range(2) takes no pointer. No caller closes a descriptor that has an owner.
    unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) }
}
