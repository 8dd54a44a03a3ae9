//! The handle through which threads write the log.

use std::io;
use std::mem::take;
use std::path::Path;
use std::slice;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use crate::bounded::{Allowances, Due};
use crate::file::LineFile;
use crate::line::{self, LeftOut};
use crate::{Entry, Outcome, RefusalBounds};

/// Size limits of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// The file is rotated before it grows beyond this many bytes.
    pub max_bytes: u64,
    /// Rotated files to keep. `.1` is the newest.
    pub keep: usize,
    /// Rate limits for refusals.
    pub refusals: RefusalBounds,
}

impl Default for AuditOptions {
    /// Room for about a million lines in all files together.
    fn default() -> Self {
        Self {
            max_bytes: 64 << 20,
            keep: 4,
            refusals: RefusalBounds::default(),
        }
    }
}

/// A handle to a log, or to none. It is cheap to clone and may be used from any thread. Dropping
/// the last clone writes the suppressed refusals that were not reported yet.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    log: Option<Arc<Log>>,
}

#[derive(Debug)]
struct Log {
    written: Mutex<Written>,
    lost: AtomicU64,
    /// Goes up before and after each write, so it is odd during one.
    steps: AtomicU64,
}

#[derive(Debug)]
struct Written {
    file: LineFile,
    allowances: Allowances,
    /// Lines lost since the last successful write.
    lost: u64,
}

impl Audit {
    /// A handle that writes nothing.
    #[must_use]
    pub fn off() -> Self {
        Self::default()
    }

    /// Appends to the file at `path`, which only its owner can read.
    ///
    /// # Errors
    /// The system's error if the file cannot be opened for appending, or if it is not a regular
    /// file.
    pub fn open(path: &Path, options: AuditOptions) -> io::Result<Self> {
        let written = Written {
            file: LineFile::open(path, options.max_bytes, options.keep)?,
            allowances: Allowances::new(options.refusals, Instant::now()),
            lost: 0,
        };
        let log = Log {
            written: Mutex::new(written),
            lost: AtomicU64::new(0),
            steps: AtomicU64::new(0),
        };
        Ok(Self {
            log: Some(Arc::new(log)),
        })
    }

    /// Writes one line. A refusal may be suppressed if its source had too many. Blocks for one
    /// short write.
    pub fn record(&self, entry: &Entry) {
        self.record_all(slice::from_ref(entry));
    }

    /// Like [`record`](Self::record) for several entries, with a single write.
    pub fn record_all(&self, entries: &[Entry]) {
        let Some(log) = &self.log else { return };
        log.record(entries, SystemTime::now(), Instant::now());
    }

    /// Opens the file at the path again, for log rotation by another program (SIGHUP). Without this
    /// call the next line notices a renamed or removed file.
    ///
    /// # Errors
    /// The system's error. The log then continues in the old file.
    pub fn reopen(&self) -> io::Result<()> {
        match &self.log {
            Some(log) => log.written().file.reopen(),
            None => Ok(()),
        }
    }

    /// A number for the write that is under way, if there is one. The same number for seconds means
    /// that the disk hangs.
    #[must_use]
    pub fn write_under_way(&self) -> Option<u64> {
        let steps = self.log.as_ref()?.steps.load(Ordering::Relaxed);
        (!steps.is_multiple_of(2)).then_some(steps)
    }

    /// Lines that could not be written.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.log
            .as_ref()
            .map_or(0, |log| log.lost.load(Ordering::Relaxed))
    }
}

impl Log {
    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, entries: &[Entry], at: SystemTime, now: Instant) {
        let mut written = self.written();
        let mut due = written.allowances.sweep(now);
        for entry in entries.iter().map(line::clipped) {
            if entry.outcome == Outcome::Refused {
                due.extend(written.allowances.take(entry, at, now));
            } else {
                due.push(Due {
                    entry,
                    at,
                    suppressed: 0,
                });
            }
        }
        self.write(&mut written, &due);
    }

    /// Writes one line per refusal or event: all of them, or none.
    fn write(&self, written: &mut Written, all: &[Due]) {
        let mut lines = Vec::new();
        // The first line reports the lines lost before it.
        let mut lost = written.lost;
        for due in all {
            let left_out = LeftOut {
                suppressed: due.suppressed,
                lost: take(&mut lost),
            };
            lines.extend(line::encode(&due.entry, due.at, left_out));
        }
        if lines.is_empty() {
            return;
        }
        self.steps.fetch_add(1, Ordering::Relaxed);
        let appended = written.file.append(&lines);
        self.steps.fetch_add(1, Ordering::Relaxed);
        match appended {
            Ok(()) => written.lost = 0,
            Err(error) => {
                // Logged once per series of losses, so that a full disk does not flood another log.
                if written.lost == 0 {
                    let path = written.file.path().display();
                    tracing::error!(%path, %error, "audit lines are being lost");
                }
                // The refusals suppressed before them are lost, too.
                let lost = all.iter().map(|due| 1 + due.suppressed).sum::<u64>();
                written.lost += lost;
                self.lost.fetch_add(lost, Ordering::Relaxed);
            }
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let mut written = self.written();
        let due = written.allowances.finish();
        self.write(&mut written, &due);
    }
}
