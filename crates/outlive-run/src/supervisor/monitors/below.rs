//! Keeps a host from counting as ready while another process writes below the mount. That may be a
//! stale copy of the program, which passes the check in its place and loses what it acknowledges.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive_directory::{Owned, lock};

use crate::supervisor::SupervisorError;
use crate::threads::spawn;

/// Pause between two searches while there is such a process.
const SEARCH_EVERY: Duration = Duration::from_millis(500);
/// A first search that takes longer hangs, and must not keep the program from serving.
const SEARCH_WITHIN: Duration = Duration::from_secs(5);

/// Searches from a start of the program until it finds no such process, or is dropped.
pub(crate) struct Below {
    began: Instant,
    /// `None` until the first search has ended.
    found: Arc<Mutex<Option<Option<String>>>>,
}

impl Below {
    pub(crate) fn search(directory: &Owned) -> Result<Self, SupervisorError> {
        let (found, search) = (Arc::<Mutex<_>>::default(), directory.writer_search());
        let shown = Arc::downgrade(&found);
        spawn("run-below", move || {
            while let Some(shown) = shown.upgrade() {
                // One finding may be of another file, whose inode has just been used again.
                let writer = search().and_then(|_| search());
                *lock(&shown) = Some(writer.clone());
                if writer.is_none() {
                    return;
                }
                thread::sleep(SEARCH_EVERY);
            }
        })?;
        let began = Instant::now();
        Ok(Self { began, found })
    }

    /// Whether the first result is still worth waiting for.
    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.found).is_none() && self.began.elapsed() < SEARCH_WITHIN
    }

    /// The process and its file, in words.
    pub(crate) fn writer(&self) -> Option<String> {
        lock(&self.found).clone().flatten()
    }
}
