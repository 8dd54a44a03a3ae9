//! Remembers which threads or containers have written, so that each is asked about only once.

use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Mutex;

use outlive_directory::lock;

/// Writers that are remembered. Then all are asked about again.
const MOST: usize = 4096;

#[derive(Default)]
pub(crate) struct KnownWriters<T>(Mutex<HashSet<T>>);

impl<T: Eq + Hash> KnownWriters<T> {
    /// Calls `ask` if the writer is new. It counts as known only afterwards.
    pub(crate) fn introduce(&self, writer: T, ask: impl FnOnce()) {
        if lock(&self.0).contains(&writer) {
            return;
        }
        ask();
        let mut known = lock(&self.0);
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(writer);
    }
}
