//! What to tell an operator when the disk has no room for a write to the medium.
//!
//! A medium is allocated whole, so it needs no free space on a file system that writes in place. On
//! others, writes to the medium fail when other files fill the disk.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::direct::free_bytes;
use super::unshare;

/// A copy-on-write file system frees replaced blocks some seconds later. What commits write until
/// then must fit.
const ROOM_FOR_COPIES: u64 = 256 << 20;
/// How long advice is cached, since it has to read the file's extents.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// Whether writes find free space, and what helps if they do not.
pub(super) struct Room {
    copies_on_write: bool,
    is_missing: AtomicBool,
    advice: Mutex<Option<(Instant, String)>>,
}

impl Room {
    pub(super) fn new(copies_on_write: bool) -> Self {
        Self {
            copies_on_write,
            is_missing: AtomicBool::new(false),
            advice: Mutex::default(),
        }
    }

    /// Call after a successful write. It may have needed no free space, so this checks how much
    /// there is.
    pub(super) fn was_written(&self, medium: &Path, file: &File) {
        let is_there = || free_bytes(file).is_none_or(|free| free >= unshare::LEFT_FREE);
        if self.is_missing.load(Ordering::Relaxed)
            && is_there()
            && self.is_missing.swap(false, Ordering::Relaxed)
        {
            tracing::info!(medium = %medium.display(), "its disk has room again, and the medium takes writes");
        }
    }

    /// Call after a write that found no space. Returns what helps.
    pub(super) fn is_needed(&self, medium: &Path, file: &File, len: u64) -> String {
        let mut advice = self.advice.lock().unwrap_or_else(PoisonError::into_inner);
        let known = advice.take_if(|(since, _)| since.elapsed() < KNOWN_FOR);
        let (since, text) = known.unwrap_or_else(|| (Instant::now(), self.advice(file, len)));
        *advice = Some((since, text.clone()));
        drop(advice);
        if !self.is_missing.swap(true, Ordering::Relaxed) {
            tracing::error!(
                medium = %medium.display(),
                "its disk is full, and writes to the medium that need space there are refused: {text}"
            );
        }
        text
    }

    fn advice(&self, file: &File, len: u64) -> String {
        if self.copies_on_write {
            return format!(
                "free at least {} there; its file system copies on write, and `outlive doctor` says how to end that",
                mebibytes(ROOM_FOR_COPIES)
            );
        }
        let free = free_bytes(file).unwrap_or(0);
        let missing = unshare::missing(file, len, free);
        format!("free at least {} there", mebibytes(missing))
    }
}

/// Warns that writes to the medium will fail once other files fill the disk, and says what helps.
pub(super) fn warning(why: &str, missing: u64, free: Option<u64>) -> String {
    let free = free.map_or_else(|| "too little".to_owned(), mebibytes);
    format!(
        "{} of the medium {why}, and {free} are free: commits there are refused when the disk is full. Free that much, or delete the copy; no restart is needed",
        mebibytes(missing)
    )
}

fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}
