//! Python code for which the library waits, and which must therefore not wait for the library.
//!
//! In the middle of a save, that is a source, a veto, and the signal handlers and finalizers that
//! run inside them. In a member of a pair, it is the service.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

use pyo3::prelude::*;

use crate::errors::raise;

thread_local! {
    /// The regions and members that wait for this thread.
    static AWAITED_BY: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

/// The callbacks of one region's saves, or of one member.
#[derive(Clone, Copy)]
pub(crate) struct Callbacks {
    id: u64,
    refusal: &'static str,
}

impl Callbacks {
    pub(crate) fn of_saves() -> Self {
        Self::new(
            "a save of this region waits for the callback that this call is made in, perhaps by a signal \
             handler: raise an exception there, and make the call afterwards",
        )
    }

    pub(crate) fn of_member() -> Self {
        Self::new(
            "a service cannot wait for its own member, which carries out one request at a time: call the \
             state's method directly, or schedule a timer",
        )
    }

    fn new(refusal: &'static str) -> Self {
        static IDS: AtomicU64 = AtomicU64::new(0);
        let id = IDS.fetch_add(1, Ordering::Relaxed);
        Self { id, refusal }
    }

    /// Runs one of them, which must not panic.
    pub(crate) fn run<T>(self, callback: impl FnOnce() -> T) -> T {
        AWAITED_BY.with_borrow_mut(|ids| ids.push(self.id));
        let result = callback();
        AWAITED_BY.with_borrow_mut(Vec::pop);
        result
    }

    /// Raises inside one of them, for a call that would wait for it.
    pub(crate) fn refuse_inside(self) -> PyResult<()> {
        match self.is_inside() {
            true => Err(raise("Invalid", self.refusal, |_| Ok(()))),
            false => Ok(()),
        }
    }

    /// Whether this thread runs one of them.
    pub(crate) fn is_inside(self) -> bool {
        AWAITED_BY.with_borrow(|ids| ids.contains(&self.id))
    }
}
