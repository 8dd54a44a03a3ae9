//! The handle through which threads write the log.

use std::io;
use std::mem::take;
use std::path::Path;
use std::slice;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use crate::bounded::{Allowances, Due};
use crate::file::{LineFile, OpenFile};
use crate::line::{self, LeftOut};
use crate::{Entry, Outcome, RefusalBounds};

/// Space that only the lines of administrative acts may use: about a thousand of them.
const RESERVE_BYTES: u64 = 256 << 10;
/// The room with which an administrative act begins. Other acts may be under way, too.
const ACT_BYTES: u64 = 16 << 10;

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

/// An administrative act whose line is not known to be durable yet.
#[derive(Debug)]
#[must_use]
pub struct PendingAct {
    log: Arc<Log>,
    /// The file when the act began. It may be rotated before the flush.
    file: Arc<OpenFile>,
    failed_acts: u64,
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
    /// Failed writes with the line of an administrative act.
    failed_acts: u64,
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
        let mut file = LineFile::open(path, options.max_bytes, options.keep)?;
        // A server must start on a full disk, too. Each line tries this again.
        let _ = file.allocate(RESERVE_BYTES);
        let written = Written {
            file,
            allowances: Allowances::new(options.refusals, Instant::now()),
            lost: 0,
            failed_acts: 0,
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

    /// Call it before an [administrative](crate::Act::is_administrative) act. Returns `None` if
    /// there is no log.
    ///
    /// # Errors
    /// The system's error if the log has no room for the act's line. The act must not happen then.
    pub fn begin_act(&self) -> io::Result<Option<PendingAct>> {
        let Some(log) = &self.log else { return Ok(None) };
        let mut written = log.written();
        log.watched(|| written.file.allocate(ACT_BYTES))?;
        Ok(Some(PendingAct {
            log: Arc::clone(log),
            file: written.file.current(),
            failed_acts: written.failed_acts,
        }))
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

impl PendingAct {
    /// Waits until the lines that were recorded so far are durable. Other threads can record
    /// meanwhile.
    ///
    /// # Errors
    /// If the act's line may be missing.
    pub fn flush(self) -> io::Result<()> {
        let (current, failed_acts) = {
            let written = self.log.written();
            (written.file.current(), written.failed_acts)
        };
        if failed_acts != self.failed_acts {
            return Err(io::Error::other("a line could not be written"));
        }
        if !Arc::ptr_eq(&self.file, &current) {
            self.file.flush()?;
        }
        current.flush()
    }
}

impl Log {
    /// Runs a write so that [`Audit::write_under_way`] shows it. The caller holds the lock.
    fn watched<T>(&self, write: impl FnOnce() -> T) -> T {
        self.steps.fetch_add(1, Ordering::Relaxed);
        let outcome = write();
        self.steps.fetch_add(1, Ordering::Relaxed);
        outcome
    }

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
        let is_act = |due: &Due| due.entry.outcome == Outcome::Done && due.entry.act.is_administrative();
        let has_act = all.iter().any(is_act);
        let reserve = if has_act { 0 } else { RESERVE_BYTES };
        match self.watched(|| written.file.append(&lines, reserve)) {
            Ok(()) => written.lost = 0,
            Err(error) => {
                written.failed_acts += u64::from(has_act);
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
