//! Handles that belong to the process that made them.
//!
//! A forked child has the parent's sockets and locks, but none of its threads. Using a handle there
//! would wait forever or write into the parent's connection, and so would dropping it.

use std::process;

use pyo3::prelude::*;

use crate::errors::raise;

/// A value that a forked child neither uses nor drops.
pub(crate) struct Local<T> {
    process: u32,
    /// `None` only during drop.
    value: Option<T>,
}

impl<T> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            process: process::id(),
            value: Some(value),
        }
    }

    /// `None` in a forked child.
    pub(crate) fn here(&self) -> Option<&T> {
        self.value.as_ref().filter(|_| self.process == process::id())
    }

    /// Raises `Forked` in a forked child.
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.here().ok_or_else(|| {
            let text = format!(
                "this handle belongs to process {}, which has forked this one: open another one here, \
                 with the same session",
                self.process
            );
            raise("Forked", &text, |_| Ok(()))
        })
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.process != process::id() {
            std::mem::forget(self.value.take());
        }
    }
}
