//! Takes refused writes out of the kernel's cache.
//!
//! The kernel puts a write's bytes there before it asks the file system, and recent kernels keep
//! them after an error. A program that recovers from the error would then read bytes that no other
//! host has, and build on them.

use std::ops::Range;
use std::sync::{Arc, OnceLock, mpsc};

use fuser::{INodeNo, Notifier};

use super::{PATIENCE, aside};

/// The kernel's cache of one mount.
#[derive(Clone, Default)]
pub(super) struct Cache(Arc<OnceLock<Notifier>>);

impl Cache {
    /// Call this before the first request is served.
    pub(super) fn connect(&self, notifier: Notifier) {
        self.0.get_or_init(|| notifier);
    }

    /// Drops these bytes of a program's write, and answers it. The writer may keep a partly written
    /// last page locked until it has the answer, so that page is dropped afterwards.
    pub(super) fn refuse(&self, file: INodeNo, bytes: Range<u64>, answer: impl FnOnce() + Send + 'static) {
        let cache = self.clone();
        let unlocked = bytes.start..bytes.end - bytes.end % rustix::param::page_size() as u64;
        aside(move || {
            let ((dropping, dropped), early) = (mpsc::channel::<()>(), cache.clone());
            aside(move || {
                early.drop_pages(file, unlocked);
                drop(dropping);
            });
            // A kernel with larger folios may have locked more.
            let _ = dropped.recv_timeout(PATIENCE);
            answer();
            cache.drop_pages(file, bytes);
        });
    }

    /// Drops pages that the kernel could not write back. Call it after the answer.
    pub(super) fn give_up(&self, file: INodeNo, bytes: Range<u64>) {
        let cache = self.clone();
        aside(move || cache.drop_pages(file, bytes));
    }

    /// Waits for locked pages, and so for other requests. No thread that serves those may call it.
    pub(super) fn drop_pages(&self, file: INodeNo, bytes: Range<u64>) {
        // To the kernel, a length of zero means the rest of the file.
        let Some(notifier) = self.0.get().filter(|_| !bytes.is_empty()) else {
            return;
        };
        let (offset, length) = (bytes.start.cast_signed(), (bytes.end - bytes.start).cast_signed());
        if let Err(error) = notifier.inval_inode(file, offset, length) {
            tracing::warn!(%error, "the kernel keeps pages that it was to drop");
        }
    }
}
