//! The opaque objects of `outlive.h`.
//!
//! A forked child has the parent's sockets and locks, but none of its threads. Using a handle there
//! would wait forever or write into the parent's connection, and so would dropping it.

use std::ffi::c_int;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};

use crate::failure::{FAILURE, Failure, Result, USAGE, code_of};

/// The forks that have led to this process. `getpid` would cost more than an allocation does.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// Runs in each forked child.
pub(crate) fn count_fork() {
    FORKS.fetch_add(1, Relaxed);
}

/// Differs between a process and its forked children.
pub(crate) fn forks() -> u32 {
    FORKS.load(Relaxed)
}

pub(crate) struct Handle<T: Send + Sync> {
    forks: u32,
    value: T,
}

/// `T *`, as a call gets it.
pub(crate) type Borrowed<'a, T> = Option<&'a Handle<T>>;
/// `T *`, as an open returns it and a close gets it.
pub(crate) type Owned<T> = Option<Box<Handle<T>>>;

pub(crate) fn new<T: Send + Sync>(value: T) -> Owned<T> {
    Some(Box::new(Handle {
        forks: FORKS.load(Relaxed),
        value,
    }))
}

pub(crate) fn value<T: Send + Sync>(handle: Borrowed<'_, T>) -> Result<&T> {
    match handle {
        Some(handle) if handle.forks == FORKS.load(Relaxed) => Ok(&handle.value),
        Some(_) => Err(Failure::new(
            USAGE,
            "this handle belongs to the parent process: connect after the fork",
        )),
        None => Err(Failure::new(USAGE, "the handle is NULL")),
    }
}

pub(crate) fn close<T: Send + Sync>(handle: Owned<T>, close: impl FnOnce(T) -> Result<()>) -> c_int {
    code_of(|| match handle {
        Some(handle) if handle.forks == FORKS.load(Relaxed) => close(handle.value),
        inherited => {
            std::mem::forget(inherited);
            Ok(())
        }
    })
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> Result<MutexGuard<'_, T>> {
    mutex.lock().map_err(poisoned)
}

pub(crate) fn poisoned<T>(_: T) -> Failure {
    Failure::new(FAILURE, "an earlier call on this handle met a bug in Outlive")
}
