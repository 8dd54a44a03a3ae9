//! Connects, and prepares a process that has no Rust runtime.
//!
//! # Safety
//! Exported names begin with `outlive_`, so they replace no other symbol.
#![allow(unsafe_code)]

use std::ffi::{c_char, c_int};
use std::io::Write;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::Once;

use outlive::layers::{Content, Declaration};
use outlive::{Context, Session};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::arguments::{Out, Text};
use crate::commits;
use crate::failure::{code_of, last_message};
use crate::handle::{self, Owned};

const DEFAULT_LOG: &str = "error,outlive::group=warn,outlive_heap=warn,outlive_c=warn";

#[unsafe(no_mangle)]
extern "C" fn outlive_error() -> *const c_char {
    last_message()
}

#[unsafe(no_mangle)]
extern "C" fn outlive_connect(context: Text, session: Out<'_, Owned<Session>>) -> c_int {
    code_of(|| {
        let session = session.required("session")?;
        *session = handle::new(connect(context.optional("context")?)?);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn outlive_session_close(session: Owned<Session>) -> c_int {
    handle::close(session, |_| Ok(()))
}

pub(crate) fn connect(context: Option<&str>) -> outlive::Result<Session> {
    static PREPARED: Once = Once::new();
    PREPARED.call_once(prepare);
    let context = Context::discover(context.map(Path::new))?.with_rdma_from_environment()?;
    let connected = without_sigpipe(|| Session::connect(&context))?;
    Ok(connected.declaring(Declaration::of(Content::Checkpoints)))
}

fn prepare() {
    // SAFETY: the handler takes no lock, and allocates nothing.
    unsafe { libc::pthread_atfork(None, None, Some(after_fork)) };
    // SAFETY: the handler does not unwind, and is unregistered if the library is unloaded.
    unsafe { libc::atexit(before_exit) };
    let wanted = std::env::var("OUTLIVE_LOG")
        .ok()
        .and_then(|text| text.parse::<Targets>().ok());
    let log = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(false);
    let filter = wanted.or_else(|| DEFAULT_LOG.parse().ok());
    // This fails only if Rust code in the same program has its own log.
    let _ = tracing_subscriber::registry().with(filter).with(log).try_init();
}

/// Runs in each forked child. The parent's connections must end with the parent.
extern "C" fn after_fork() {
    handle::count_fork();
    outlive::layers::each_inherited_connection(|descriptor| {
        // SAFETY: it belongs to a handle of the parent, which is neither used nor dropped here.
        unsafe { libc::close(descriptor) };
    });
}

/// A program that has lost a commit without knowing it must not end as if all were well.
extern "C" fn before_exit() {
    if let Err(failure) = commits::await_all() {
        let why = failure.message;
        let _ = writeln!(
            std::io::stderr(),
            "outlive: a commit that the program has not waited for may be lost ({why}), so the exit \
             code is 1: wait for it, or close its handle, to handle the error"
        );
        // SAFETY: a handler of `exit` may call both. Only `_exit` can still change the code.
        unsafe {
            libc::fflush(std::ptr::null_mut());
            libc::_exit(1);
        }
    }
}

/// The session's thread inherits the mask. Its write to a manager that has died would otherwise end
/// a C program, which does not ignore the signal.
fn without_sigpipe<T>(start_threads: impl FnOnce() -> T) -> T {
    let (mut pipe, mut before) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    // SAFETY: `sigemptyset` fills `pipe` before it is read.
    unsafe {
        libc::sigemptyset(pipe.as_mut_ptr());
        libc::sigaddset(pipe.as_mut_ptr(), libc::SIGPIPE);
        libc::pthread_sigmask(libc::SIG_BLOCK, pipe.as_ptr(), before.as_mut_ptr());
    }
    let started = start_threads();
    // SAFETY: the first `pthread_sigmask` has filled `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), std::ptr::null_mut()) };
    started
}
