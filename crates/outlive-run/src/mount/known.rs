//! The files that the kernel knows, and may answer for from its cache.

use std::collections::HashMap;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use fuser::INodeNo;
use outlive_directory::{Content, FileId, Recorder, Time, lock};

use super::cache::Cache;
use super::numbers::Numbers;

/// Interval between two calls of [`Known::reveal_reads`].
const REVEAL_EVERY: Duration = Duration::from_secs(6 * 3600);

pub(super) struct Known {
    /// How often the kernel was told of each file. It forgets them by the same number.
    lookups: Mutex<HashMap<FileId, u64>>,
    /// It is weak, because the directory stays locked for as long as its recorder exists.
    recorder: Weak<Recorder>,
    numbers: Arc<Numbers>,
    cache: Cache,
    /// Dropping it ends the thread.
    _alive: Sender<()>,
}

impl Known {
    pub(super) fn start(
        recorder: &Arc<Recorder>,
        numbers: &Arc<Numbers>,
        cache: &Cache,
    ) -> io::Result<Arc<Self>> {
        let (alive, ended) = channel();
        let known = Arc::new(Self {
            lookups: Mutex::default(),
            recorder: Arc::downgrade(recorder),
            numbers: Arc::clone(numbers),
            cache: cache.clone(),
            _alive: alive,
        });
        let weak = Arc::downgrade(&known);
        let keep_revealing = move || {
            while ended.recv_timeout(REVEAL_EVERY) == Err(RecvTimeoutError::Timeout) {
                weak.upgrade().inspect(|known| known.reveal_reads());
            }
        };
        thread::Builder::new()
            .name("outlive-reads".to_owned())
            .spawn(keep_revealing)?;
        Ok(known)
    }

    pub(super) fn add(&self, file: FileId) {
        *lock(&self.lookups).entry(file).or_default() += 1;
    }

    /// Returns whether the kernel has forgotten the file with that.
    pub(super) fn remove(&self, file: FileId, count: u64) -> bool {
        let mut lookups = lock(&self.lookups);
        let Some(left) = lookups.get_mut(&file) else {
            return false;
        };
        *left = left.saturating_sub(count);
        *left == 0 && lookups.remove(&file).is_some()
    }

    /// The numbers of the regular files among them.
    pub(super) fn inodes(&self) -> Vec<u64> {
        let Some(recorder) = self.recorder.upgrade() else {
            return Vec::new();
        };
        let (mut files, tree) = (
            Vec::from_iter(lock(&self.lookups).keys().copied()),
            recorder.replica.tree(),
        );
        files.retain(|file| {
            tree.node(*file)
                .is_ok_and(|it| matches!(it.content, Content::File { .. }))
        });
        files.into_iter().map(|file| self.numbers.of(file).0).collect()
    }

    /// The paths of those of these inodes that have a name.
    pub(super) fn paths(&self, inodes: &[u64]) -> Vec<String> {
        let Some(recorder) = self.recorder.upgrade() else {
            return Vec::new();
        };
        let tree = recorder.replica.tree();
        let paths = inodes.iter().map(|it| tree.path(self.numbers.file(INodeNo(*it))));
        paths
            .filter(|it| !it.is_empty())
            .map(|it| String::from_utf8_lossy(&it).into_owned())
            .collect()
    }

    /// Has the kernel drop the first page of each file whose time of access the next read would
    /// renew. A clean-up would otherwise take a file that is always cached for unused.
    pub(super) fn reveal_reads(&self) {
        let (files, now) = (Vec::from_iter(lock(&self.lookups).keys().copied()), Time::now());
        for file in files.into_iter().chain([FileId::ROOT]) {
            let is_due =
                |it: Arc<Recorder>| it.replica.tree().node(file).is_ok_and(|it| it.is_access_due(now));
            if self.recorder.upgrade().is_some_and(is_due) {
                self.cache.drop_pages(self.numbers.of(file), 0..1);
            }
        }
    }
}
