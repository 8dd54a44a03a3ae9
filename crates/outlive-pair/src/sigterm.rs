//! Does some work between a SIGTERM and the end of a process that does not handle that signal.
//!
//! A handler of the program wins, whether it is installed earlier or later. The libraries for
//! signals cannot tell whether there is one, so this module calls `sigaction` itself.
//!
//! # Safety
//! The handler uses only atomics and calls that signal-safety(7) lists. They do not fail, so they
//! leave `errno` alone.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io::{self, Read};
use std::os::fd::IntoRawFd;
use std::sync::atomic::{AtomicI32, AtomicU32, Ordering};
use std::{mem, process, ptr, thread};

use libc::{SIG_DFL, SIGTERM, sighandler_t};

/// The process whose thread reads the pipe. A forked child inherits only the handler.
static PROCESS: AtomicU32 = AtomicU32::new(0);
/// The writing end of that pipe. It is never closed.
static PIPE: AtomicI32 = AtomicI32::new(-1);

/// Has a SIGTERM run `work` on a thread before it ends the process. Calls must not overlap.
pub(crate) fn before_default(work: fn()) -> io::Result<()> {
    if ![SIG_DFL, own_handler()].contains(&installed()) {
        return Ok(());
    }
    if PROCESS.load(Ordering::SeqCst) != process::id() {
        let (mut signals, pipe) = io::pipe()?;
        thread::Builder::new()
            .name("pair-sigterm".into())
            .spawn(move || {
                if signals.read_exact(&mut [0]).is_ok() {
                    work();
                    terminate();
                }
            })?;
        PIPE.store(pipe.into_raw_fd(), Ordering::SeqCst);
        PROCESS.store(process::id(), Ordering::SeqCst);
    }
    install(own_handler());
    Ok(())
}

extern "C" fn handle(_signal: c_int) {
    // A later handler, such as tokio's, also calls the one that it has replaced.
    if installed() != own_handler() {
        return;
    }
    if PROCESS.load(Ordering::SeqCst) != process::id() {
        terminate();
    }
    // SAFETY: write(2) reads one byte of a static string.
    unsafe { libc::write(PIPE.load(Ordering::SeqCst), c"".as_ptr().cast(), 1) };
}

fn own_handler() -> sighandler_t {
    handle as *const () as sighandler_t
}

fn installed() -> sighandler_t {
    // SAFETY: zeroes are a valid `sigaction`, and without a new action sigaction(2) only fills it.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(SIGTERM, ptr::null(), &raw mut action);
        action.sa_sigaction
    }
}

fn install(handler: sighandler_t) {
    // SAFETY: zeroes are a valid `sigaction`. The handler is the default or `handle`, which has the
    // signature that sigaction(2) expects without `SA_SIGINFO`.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler;
        action.sa_flags = libc::SA_RESTART | libc::SA_NODEFER;
        libc::sigaction(SIGTERM, &raw const action, ptr::null_mut());
    }
}

fn terminate() -> ! {
    install(SIG_DFL);
    // SAFETY: neither raise(3) nor _exit(2) takes a pointer.
    unsafe {
        libc::raise(SIGTERM);
        // The first process of a container ignores a signal without a handler.
        libc::_exit(128 + SIGTERM)
    }
}
