//! Remembers which threads or containers have written, so that each is asked about only once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, Once};

use outlive_directory::lock;

/// Writers that are remembered. Then all are asked about again.
const MOST: usize = 4096;

#[derive(Default)]
pub(crate) struct KnownWriters<T>(Mutex<HashMap<T, Arc<Once>>>);

impl<T: Eq + Hash> KnownWriters<T> {
    /// Calls `ask` if the writer is new. Other calls for that writer wait until it has returned.
    pub(crate) fn introduce(&self, writer: T, ask: impl FnOnce()) {
        let mut known = lock(&self.0);
        if known.len() >= MOST {
            known.clear();
        }
        let asked = Arc::clone(known.entry(writer).or_insert_with(|| Arc::new(Once::new())));
        drop(known);
        asked.call_once(ask);
    }
}
