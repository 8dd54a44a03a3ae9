//! Commits all that the service has changed so far, also through mappings, and tells the kernel how
//! far that has got.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use outlive::{Commit, Error};
use outlive_directory::{Recorder, clock, lock};

use super::exposure::Exposure;
use super::hooks::{Hooks, Words};
use crate::mount::WriteBack;

/// Packets skip the queue for at most this time after the owner was last seen to live.
const OPEN_FOR: Duration = Duration::from_millis(50);
/// Pause before pages are written back again, as while the host has no lease.
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(super) struct Commits {
    /// It is weak, because the directory stays locked for as long as its recorder exists.
    recorder: Weak<Recorder>,
    hooks: Arc<Hooks>,
    /// Locked while pages are written back. A mount that has ended has none left, because the
    /// kernel writes them back when a mapping ends.
    mount: Mutex<Weak<WriteBack>>,
    /// So many of the dirty pages that the kernel has counted are in the journal.
    written: AtomicU64,
    pub(super) exposure: Exposure,
}

/// The changes before some moment, on their way to the region.
#[derive(Clone)]
pub(super) struct Sent {
    changes: u64,
    /// `None` if they are committed already.
    commit: Option<Arc<Commit>>,
}

impl Sent {
    pub(super) fn is_committed(&self) -> bool {
        self.commit
            .as_ref()
            .is_none_or(|it| matches!(it.wait_for(Duration::ZERO), Ok(Some(_))))
    }
}

impl Commits {
    pub(super) fn new(recorder: &Arc<Recorder>, hooks: &Arc<Hooks>) -> Self {
        Self {
            recorder: Arc::downgrade(recorder),
            hooks: Arc::clone(hooks),
            mount: Mutex::default(),
            written: AtomicU64::default(),
            exposure: Exposure::default(),
        }
    }

    pub(super) fn watch_mount(&self, device: u64, mount: &Arc<WriteBack>) {
        *lock(&self.mount) = Arc::downgrade(mount);
        self.hooks.watch_mount(device);
    }

    pub(super) fn words(&self) -> &Words {
        self.hooks.words()
    }

    /// Whether a change is not known to be committed.
    pub(super) fn are_behind(&self) -> bool {
        let words = self.words();
        words.committed.get() != words.changes.get()
    }

    pub(super) fn have_dirty_pages(&self) -> bool {
        self.written.load(Ordering::Relaxed) != self.words().dirtied.get()
    }

    /// Sends all changes so far, and waits for their commit with this patience.
    pub(super) fn send(&self, patience: Duration) -> Result<Sent, Error> {
        let recorder = self.recorder()?;
        let changes = self.words().changes.get();
        self.write_pages_back(&recorder)?;
        let commit = recorder.journal.sync_within(patience)?;
        Ok(Sent { changes, commit })
    }

    /// Waits for their commit, and lets packets skip the queue until the next change.
    pub(super) fn wait(&self, sent: &Sent) -> Result<(), Error> {
        let (recorder, words) = (self.recorder()?, self.words());
        if let Some(commit) = &sent.commit {
            recorder.journal.wait(commit)?;
        }
        recorder.acknowledge();
        words.committed.raise_to(sent.changes);
        words
            .open_until
            .set(u64::try_from((clock::now() + OPEN_FOR).as_nanos()).unwrap_or(0));
        Ok(())
    }

    /// Commits all changes so far, and returns whether that has happened within this time.
    pub(super) fn settle_within(&self, patience: Duration) -> bool {
        self.send(patience)
            .is_ok_and(|it| it.is_committed() && self.wait(&it).is_ok())
    }

    /// Fails once the owner has ended.
    fn recorder(&self) -> Result<Arc<Recorder>, Error> {
        self.recorder
            .upgrade()
            .filter(|it| it.journal.check().is_ok())
            .ok_or(Error::Closed)
    }

    fn write_pages_back(&self, recorder: &Recorder) -> Result<(), Error> {
        let mount = lock(&self.mount);
        let dirtied = self.words().dirtied.get();
        if self.written.load(Ordering::Relaxed) == dirtied {
            return Ok(());
        }
        let files = self.hooks.take_dirty_files();
        let paths = || {
            mount
                .upgrade()
                .map(|it| it.paths(files.as_deref()))
                .unwrap_or_default()
        };
        self.exposure.note(self.words(), paths);
        while let Some(Err(error)) = mount.upgrade().map(|it| it.write(files.as_deref())) {
            tracing::warn!(%error, "mapped pages cannot be written back, so packets wait");
            if !recorder.journal.rest(RETRY_AFTER) {
                return Err(Error::Closed);
            }
        }
        self.written.store(dirtied, Ordering::Relaxed);
        Ok(())
    }
}
