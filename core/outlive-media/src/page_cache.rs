//! Makes a scrub read the device, and not the page cache in front of it.
//!
//! A scrub marks its region. The first read in each marked window then has the kernel drop the
//! window and load it again. So the device works at the scrub's pace, and the free part of a
//! journal stays cached: a commit into an uncached page would first have to read it. Pages that
//! are not flushed yet, or that a process has mapped, stay as they are.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{Advice, fadvise};

/// The largest unit of the page cache. The kernel drops only whole ones.
const WINDOW_BYTES: u64 = 2 << 20;

/// The windows of a medium whose next read goes to the device.
#[derive(Debug, Default)]
pub(crate) struct Distrusted {
    /// At most one entry for each window of the medium.
    windows: Mutex<BTreeSet<u64>>,
    /// Spares reads the lock on a medium that has no page cache.
    is_used: AtomicBool,
}

impl Distrusted {
    pub(crate) fn add(&self, range: Range<u64>) {
        self.lock().extend(windows_of(range));
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Call it before `range` is read. `file` returns the medium's file.
    pub(crate) fn reload<'a>(&self, range: Range<u64>, file: impl Fn() -> Option<BorrowedFd<'a>>) {
        if !self.is_used.load(Ordering::Relaxed) {
            return;
        }
        for window in windows_of(range).filter(|window| self.lock().remove(window)) {
            let Some(file) = file() else { return };
            for advice in [Advice::DontNeed, Advice::WillNeed] {
                if let Err(error) =
                    fadvise(file, window * WINDOW_BYTES, NonZeroU64::new(WINDOW_BYTES), advice)
                {
                    tracing::debug!(%error, "a scrub reads the page cache");
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.windows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn windows_of(range: Range<u64>) -> Range<u64> {
    range.start / WINDOW_BYTES..range.end.div_ceil(WINDOW_BYTES)
}
