//! Python code that runs in the middle of a save: a source, a veto, and the signal handlers and
//! finalizers that run inside them. It must not wait for that save.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

use pyo3::prelude::*;

use crate::errors::raise;

thread_local! {
    /// The regions whose saves wait for this thread.
    static AWAITED_BY: RefCell<Vec<Callbacks>> = const { RefCell::new(Vec::new()) };
}

/// The callbacks of one region's saves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Callbacks(u64);

impl Callbacks {
    pub(crate) fn new() -> Self {
        static REGIONS: AtomicU64 = AtomicU64::new(0);
        Self(REGIONS.fetch_add(1, Ordering::Relaxed))
    }

    /// Runs one of them.
    pub(crate) fn run<T>(self, callback: impl FnOnce() -> T) -> T {
        AWAITED_BY.with_borrow_mut(|regions| regions.push(self));
        let result = callback();
        AWAITED_BY.with_borrow_mut(Vec::pop);
        result
    }

    /// Raises inside one of them, for a call that would wait for the save.
    pub(crate) fn refuse_inside(self) -> PyResult<()> {
        if !AWAITED_BY.with_borrow(|regions| regions.contains(&self)) {
            return Ok(());
        }
        let text = "a save of this region waits for the callback that this call is made in, perhaps by \
                    a signal handler: raise an exception there, and make the call afterwards";
        Err(raise("Invalid", text, |_| Ok(())))
    }
}
