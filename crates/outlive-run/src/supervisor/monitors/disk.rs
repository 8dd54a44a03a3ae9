//! Finds out whether the disk below the directory still works. Files that are only looked at come
//! from the cache, and a thread that waits for the disk can say nothing.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive_directory::{Instructions, lock};

use crate::supervisor::SupervisorError;
use crate::threads::spawn;

/// Pause between two writes.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// A disk that takes longer for one hangs. A mirror's disk has as long.
pub(super) const HANGS_AFTER: Duration = Duration::from_secs(10);

/// What the writes have shown.
#[derive(Default)]
pub(crate) struct Disk {
    dir: PathBuf,
    /// When the write began that is under way.
    began: Mutex<Option<Instant>>,
    /// Why the last one failed.
    failure: Mutex<Option<String>>,
    /// Since when each one has failed, other than for want of room.
    broken_since: Mutex<Option<Instant>>,
}

impl Disk {
    /// Keeps writing the directory's marker, until the result is dropped.
    pub(crate) fn watch(dir: &Path, instructions: &Arc<Instructions>) -> Result<Arc<Self>, SupervisorError> {
        let disk = Arc::new(Self {
            dir: dir.to_owned(),
            ..Self::default()
        });
        let (watched, instructions) = (Arc::downgrade(&disk), Arc::clone(instructions));
        spawn("run-disk", move || {
            while let Some(disk) = watched.upgrade() {
                disk.probe(|| instructions.rewrite_marker());
                drop(disk);
                thread::sleep(PROBE_EVERY);
            }
        })?;
        Ok(disk)
    }

    fn probe(&self, write: impl FnOnce() -> io::Result<()>) {
        *lock(&self.began) = Some(Instant::now());
        let failure = write().err();
        let began = lock(&self.began).take();
        *lock(&self.failure) = failure.as_ref().map(ToString::to_string);
        let broken =
            failure.filter(|it| !matches!(it.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
        let mut since = lock(&self.broken_since);
        *since = broken.and(since.or(began));
    }

    /// Whether it has refused all writes for as long as it may hang.
    pub(super) fn is_broken(&self, now: Instant) -> bool {
        lock(&self.broken_since).is_some_and(|since| now >= since + HANGS_AFTER)
    }

    /// Whether a write is under way.
    pub(super) fn is_probed(&self) -> bool {
        lock(&self.began).is_some()
    }

    /// Why this host cannot rely on its disk.
    pub(crate) fn problem(&self, now: Instant) -> Option<String> {
        let hangs = lock(&self.began).is_some_and(|began| now.duration_since(began) >= HANGS_AFTER);
        let how = match hangs {
            true => "hangs".to_owned(),
            false => format!("cannot be written ({})", lock(&self.failure).as_ref()?),
        };
        Some(format!(
            "the disk below {} {how}: repair it, or start another host",
            self.dir.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_a_problem_while_it_hangs_or_fails() {
        let disk = Disk::default();
        let later = || disk.problem(Instant::now() + HANGS_AFTER);
        disk.probe(|| {
            assert!(later().is_some_and(|problem| problem.contains("hangs")));
            Err(io::Error::other("it is gone"))
        });
        assert!(later().is_some_and(|problem| problem.contains("it is gone")));
        assert!(disk.is_broken(Instant::now() + HANGS_AFTER));
        disk.probe(|| Err(ErrorKind::StorageFull.into()));
        assert!(!disk.is_broken(Instant::now() + HANGS_AFTER));
        disk.probe(|| Ok(()));
        assert_eq!(later(), None);
    }
}
