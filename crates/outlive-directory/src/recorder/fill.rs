//! Gives an empty region a large directory while the program runs.
//!
//! The region cannot use a change before it has its first snapshot, so none is recorded meanwhile.
//! The local files are the only copy, and a sync goes to their disk. They are copied in passes,
//! each of which takes what has changed during the one before. Changes wait during the last one.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use outlive::writing::Saving;
use outlive::{Commit, Error};

use super::Recorder;
use crate::change::FileId;
use crate::chunks::Table;
use crate::locks::{lock, read, write};
use crate::snapshot::Outline;

/// A pass with no more bytes is the last one. So is one that has not shrunk by a quarter.
const LAST_PASS_BYTES: u64 = 8 << 20;

pub(crate) struct Fill {
    is_under_way: AtomicBool,
    /// Each change holds it for reading meanwhile.
    changes: RwLock<()>,
    /// Since when changes wait for the last pass.
    last_pass: Mutex<Option<Instant>>,
    /// Bytes that the region has got.
    copied: AtomicU64,
}

impl Fill {
    pub(super) fn new(is_under_way: bool) -> Self {
        Self {
            is_under_way: is_under_way.into(),
            changes: RwLock::default(),
            last_pass: Mutex::default(),
            copied: AtomicU64::default(),
        }
    }

    /// `None` once the region has the files.
    pub(crate) fn copied(&self) -> Option<u64> {
        self.is_under_way().then(|| self.copied.load(Ordering::Relaxed))
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.is_under_way.load(Ordering::Acquire)
    }

    /// For how long changes have been waiting.
    pub(crate) fn waiting(&self) -> Option<Duration> {
        lock(&self.last_pass).map(|since| since.elapsed())
    }

    /// Permits one change that is not recorded. `None` if it has to be.
    pub(super) fn admit(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let permit = self.is_under_way().then(|| read(&self.changes));
        permit.filter(|_| self.is_under_way())
    }
}

impl Recorder {
    /// Whether the local files are still the only copy.
    pub fn is_filling(&self) -> bool {
        self.fill.is_under_way()
    }

    /// Makes a file or folder survive a power cut of this host. The top folder stands for all.
    pub fn sync_locally(&self, file: FileId) -> io::Result<()> {
        let has_name = self.replica.tree().place(file).is_ok();
        match has_name {
            _ if file == FileId::ROOT => Ok(rustix::fs::syncfs(self.replica.root())?),
            true => self.replica.handle(file)?.sync_all(),
            false => Ok(()),
        }
    }

    /// Tries until the region has the files, and then calls `claim` before any further change.
    /// Returns false if the owner has ended, or is about to.
    pub(crate) fn fill(&self, claim: impl Fn() -> io::Result<()>) -> bool {
        while let Err(error) = self.copy_in_passes(&claim) {
            *lock(&self.fill.last_pass) = None;
            let is_over = self.replica.damage().is_some() || self.replica.check_stop().is_err();
            if is_over || self.journal.pause(&error).is_err() {
                return false;
            }
        }
        true
    }

    fn copy_in_passes(&self, claim: impl Fn() -> io::Result<()>) -> Result<(), Error> {
        let mut newest = lock(&self.table);
        let (mut saving, sequence) = self.journal.begin_save(|sequence| sequence)?;
        self.fill.copied.store(0, Ordering::Relaxed);
        let (mut table, mut last_bytes) = (Table::default(), None);
        let _changes = loop {
            let changes = write(&self.fill.changes);
            let tree = self.replica.tree();
            let (outline, mark) = (Outline::of(&tree, Some(&table)), tree.marking().after + 1);
            let bytes = last_bytes.map_or(tree.contents_bytes(), |_| tree.written() * tree.chunk_bytes());
            drop(tree);
            self.replica.mark_from(mark, 0);
            let is_last = last_bytes
                .replace(bytes)
                .is_some_and(|before| bytes <= LAST_PASS_BYTES || bytes > before / 4 * 3);
            let changes = is_last.then_some(changes);
            *lock(&self.fill.last_pass) = is_last.then(Instant::now);
            table = self
                .pass(&mut saving, &outline, &table)
                .map_err(|it| self.failed_to_save(it))?;
            table.sequence = mark;
            self.replica.saved(&table);
            if let Some(changes) = changes {
                outline
                    .write(&table, &mut saving)
                    .map_err(|it| self.failed_to_save(it))?;
                break changes;
            }
        };
        // Other hosts may take over from here on, so no further change may go unrecorded.
        let end = |error| self.journal.end(error);
        saving.commit().and_then(Commit::wait).map_err(end)?;
        self.replica.mark_from(sequence, 0);
        *newest = Some(Table { sequence, ..table });
        let claimed = self.replica.settle().and_then(|()| claim());
        claimed.map_err(|error| end(self.failed_to_save(error)))?;
        self.fill.is_under_way.store(false, Ordering::Release);
        *lock(&self.fill.last_pass) = None;
        self.journal.refresh().map_err(end)
    }

    /// No reader knows the chunks of an earlier pass, so the places of changed ones are free.
    fn pass(&self, saving: &mut Saving, outline: &Outline, before: &Table) -> io::Result<Table> {
        let places = self.limits().places;
        let files = outline.files.iter().filter_map(|changes| {
            let old = before.files.get(&changes.file)?;
            let kept = match changes.chunks.is_empty() {
                true => Arc::clone(old),
                false => changes.unchanged(old, places.chunk_bytes).into(),
            };
            Some((changes.file, kept))
        });
        let kept = Table {
            sequence: before.sequence,
            files: files.collect(),
        };
        self.copy(saving, places.free(&kept), outline, &kept, &self.fill.copied)
    }
}
