//! Keeps a forked child from using the addresses of its parent's heap for something else.
//!
//! The child lacks the heap. Its next large allocation would fill that gap, and an inherited array
//! would then read and write that allocation instead of crashing.
//!
//! # Safety
//! The handler takes no lock, allocates nothing, and replaces no mapping.
#![allow(unsafe_code)]

use std::ptr;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

/// Mappings beyond so many get no placeholder. A heap has two.
const MAPPINGS: usize = 4096;

/// Start and length of each mapping. A free entry starts at 0.
static RANGES: [[AtomicUsize; 2]; MAPPINGS] = [const { [const { AtomicUsize::new(0) }; 2] }; MAPPINGS];

/// While this exists, forked children get inaccessible memory in the place of a mapping.
#[derive(Debug)]
pub(super) struct Placeholder(&'static [AtomicUsize; 2]);

impl Placeholder {
    pub(super) fn new(start: usize, len: usize) -> Option<Self> {
        static REGISTERED: Once = Once::new();
        // SAFETY: see the module.
        REGISTERED.call_once(|| _ = unsafe { libc::pthread_atfork(None, None, Some(place_all)) });
        let is_taken =
            |range: &&[AtomicUsize; 2]| range[0].compare_exchange(0, start, SeqCst, SeqCst).is_ok();
        let range = RANGES.iter().find(is_taken)?;
        range[1].store(len, SeqCst);
        Some(Self(range))
    }

    pub(super) fn extend(&self, len: usize) {
        self.0[1].store(len, SeqCst);
    }
}

impl Drop for Placeholder {
    fn drop(&mut self) {
        self.0[1].store(0, SeqCst);
        self.0[0].store(0, SeqCst);
    }
}

extern "C" fn place_all() {
    for [start, len] in &RANGES {
        let (start, len) = (ptr::without_provenance_mut(start.load(SeqCst)), len.load(SeqCst));
        if len > 0 {
            let flags = MapFlags::PRIVATE | MapFlags::NORESERVE | MapFlags::FIXED_NOREPLACE;
            // SAFETY: this fails where the child has a mapping, as that of a closed heap.
            let _ = unsafe { mmap_anonymous(start, len, ProtFlags::empty(), flags) };
        }
    }
}
