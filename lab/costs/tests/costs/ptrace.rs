//! Stops another process at each system call. This is the tests' only unsafe code. It relies on
//! what `ptrace(2)` and `waitpid(2)` say about a child process.
//!
//! The `nix` crate has safe functions for this, but it enables other features of `libc` for the
//! whole workspace. Builds of a single package and of the workspace would then compile most
//! dependencies twice. Nothing that is released contains this code.

#![allow(unsafe_code)]

use std::io;
use std::mem::MaybeUninit;
use std::ptr;

use libc::{c_int, c_void, pid_t};

/// Why a thread has stopped, or how it ended.
pub(crate) enum Event {
    /// It begins or has completed a system call.
    Call,
    /// It has just started, or is about to receive this signal.
    Other(Option<c_int>),
    /// It has ended, with this exit code or because of a signal.
    Ended(Option<c_int>),
}

/// The beginning or the end of a system call.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Begins { number: u64, first_argument: u64 },
    Ended { result: Result<u64, i32> },
}

/// Traces a child process and every thread that it will start, and stops it. The child is killed
/// when the tracing thread ends.
pub(crate) fn trace(process: pid_t) -> io::Result<()> {
    let options = libc::PTRACE_O_TRACESYSGOOD | libc::PTRACE_O_TRACECLONE | libc::PTRACE_O_EXITKILL;
    request(libc::PTRACE_SEIZE, process, options)?;
    request(libc::PTRACE_INTERRUPT, process, 0)
}

/// Waits until a thread that the calling thread traces stops or ends.
pub(crate) fn wait() -> io::Result<(pid_t, Event)> {
    let mut status = 0;
    // SAFETY: waitpid(2) writes one integer, which outlives the call.
    let thread = unsafe { libc::waitpid(-1, &raw mut status, libc::__WALL | libc::__WNOTHREAD) };
    if thread < 0 {
        return Err(io::Error::last_os_error());
    }
    let event = if libc::WIFEXITED(status) {
        Event::Ended(Some(libc::WEXITSTATUS(status)))
    } else if libc::WIFSIGNALED(status) {
        Event::Ended(None)
    } else if libc::WSTOPSIG(status) == libc::SIGTRAP | 0x80 {
        Event::Call
    } else {
        // The third byte is the event number of a stop of ptrace itself. It is 0 if a signal is
        // about to be delivered.
        Event::Other((status >> 16 == 0).then(|| libc::WSTOPSIG(status)))
    };
    Ok((thread, event))
}

/// Continues a thread until its next system call begins or ends, and delivers the signal that it
/// was about to receive.
pub(crate) fn go_on(thread: pid_t, signal: Option<c_int>) -> io::Result<()> {
    match request(libc::PTRACE_SYSCALL, thread, signal.unwrap_or(0)) {
        // The thread has ended meanwhile, as all threads do when one of them ends the process.
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        outcome => outcome,
    }
}

/// Whether a stopped thread is at the beginning or the end of a system call, and of which one.
pub(crate) fn end(thread: pid_t) -> io::Result<End> {
    let mut info = MaybeUninit::<libc::ptrace_syscall_info>::zeroed();
    let bytes = size_of_val(&info);
    // SAFETY: ptrace(2) writes at most `bytes` bytes of this structure, which outlives the call.
    let written = unsafe { libc::ptrace(libc::PTRACE_GET_SYSCALL_INFO, thread, bytes, info.as_mut_ptr()) };
    if written < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: it consists of integers, which were zero before.
    let info = unsafe { info.assume_init() };
    if info.op == libc::PTRACE_SYSCALL_INFO_ENTRY {
        // SAFETY: as `op` says. Integers all the same.
        let entry = unsafe { info.u.entry };
        return Ok(End::Begins {
            number: entry.nr,
            first_argument: entry.args[0],
        });
    }
    // SAFETY: as above.
    let exit = unsafe { info.u.exit };
    let result = match i32::try_from(exit.sval) {
        Ok(code) if exit.is_error != 0 => Err(-code),
        _ => Ok(exit.sval.cast_unsigned()),
    };
    Ok(End::Ended { result })
}

fn request(request: libc::c_uint, thread: pid_t, data: c_int) -> io::Result<()> {
    let data = ptr::without_provenance_mut::<c_void>(usize::try_from(data).expect("options and signals"));
    // SAFETY: none of the requests that this module makes reads or writes memory of this process.
    let outcome = unsafe { libc::ptrace(request, thread, ptr::null_mut::<c_void>(), data) };
    if outcome < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
