//! Files that are kept open, so that not every read and write opens one.

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;

use indexmap::IndexMap;
use rustix::process::{Resource, getrlimit};

use crate::change::FileId;

/// Files that are kept open, if that is at most half of what the process may open.
const MOST_OPEN: u64 = 512;
/// One in so many closed folders on the way to a file becomes a landmark.
pub(super) const LANDMARK_EVERY: u64 = 32;

/// Open files by number.
pub(crate) struct Handles {
    /// Can be opened again by their names.
    named: IndexMap<FileId, Arc<File>>,
    /// Deep folders that other files do not displace. The next way to a file below begins there.
    landmarks: IndexMap<FileId, Arc<File>>,
    /// Have no name any more, and must stay open until they are forgotten.
    nameless: HashMap<FileId, Arc<File>>,
    most: u64,
}

impl Default for Handles {
    fn default() -> Self {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self {
            named: IndexMap::new(),
            landmarks: IndexMap::new(),
            nameless: HashMap::new(),
            most: (limit / 2).clamp(1, MOST_OPEN),
        }
    }
}

impl Handles {
    pub(crate) fn find(&self, file: FileId) -> Option<Arc<File>> {
        self.named
            .get(&file)
            .or_else(|| self.landmarks.get(&file))
            .or_else(|| self.nameless.get(&file))
            .cloned()
    }

    /// Keeps a file open.
    pub(crate) fn insert(&mut self, file: FileId, open: Arc<File>) {
        self.named.insert(file, open);
        self.close_surplus();
    }

    pub(crate) fn insert_landmark(&mut self, file: FileId, open: Arc<File>) {
        self.landmarks.insert(file, open);
        self.close_surplus();
    }

    /// Closes any file but the newest, if there are too many: a random choice needs no bookkeeping
    /// at each use. Landmarks get at most half of the places.
    fn close_surplus(&mut self) {
        let landmarks = self.landmarks.len() as u64;
        let is_full = self.named.len() as u64 + landmarks > self.most;
        let files = match landmarks > self.most / 2 {
            true => &mut self.landmarks,
            false if is_full => &mut self.named,
            false => return,
        };
        files.swap_remove_index(fastrand::usize(..(files.len() - 1).max(1)));
    }

    /// Keeps a file open until it is [removed](Self::remove).
    pub(crate) fn keep(&mut self, file: FileId, open: Arc<File>) {
        self.nameless.insert(file, open);
    }

    pub(crate) fn remove(&mut self, file: FileId) {
        self.named.swap_remove(&file);
        self.landmarks.swap_remove(&file);
        self.nameless.remove(&file);
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
