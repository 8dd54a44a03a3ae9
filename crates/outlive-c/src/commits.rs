//! Lets C wait for a commit by its sequence, so that it has nothing to free. The end of the
//! program waits for the commits that the program has not waited for.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread;
use std::time::Duration;

use outlive::{Commit, Level};

use crate::arguments::{Out, timeout};
use crate::failure::{Failure, Result, TIMED_OUT, USAGE};
use crate::handle::{forks, lock};

/// More than a primary has in flight. The oldest one that is kept answers for all before it.
const COMMITS_KEPT: usize = 2048;
/// The end of the program waits this long for a commit that makes no progress, as a close does.
const EXIT_WAITS: Duration = Duration::from_secs(10);

/// The commits of all handles. An exit does not wait for its lock, which a fork may have left held.
static HANDLES: Mutex<Vec<Weak<Commits>>> = Mutex::new(Vec::new());

/// `outlive_receipt`
#[repr(C)]
pub(crate) struct Receipt {
    sequence: u64,
    generation: u64,
    bytes: u64,
    level: u32,
    copies: u32,
}

impl From<outlive::Receipt> for Receipt {
    fn from(receipt: outlive::Receipt) -> Self {
        Self {
            sequence: receipt.sequence,
            generation: receipt.generation,
            bytes: receipt.bytes,
            level: match receipt.level {
                Level::Placed => 1,
                Level::Persistent => 2,
            },
            copies: receipt.copies,
        }
    }
}

/// The commits of one handle.
#[derive(Default)]
pub(crate) struct Commits {
    kept: Mutex<BTreeMap<u64, Arc<Commit>>>,
    forks: u32,
    last: AtomicU64,
    /// The program has asked for the outcome up to this sequence, or has learnt of a failure.
    known: AtomicU64,
}

impl Commits {
    pub(crate) fn new() -> Arc<Self> {
        let commits = Arc::new(Self {
            forks: forks(),
            ..Self::default()
        });
        if let Ok(mut handles) = HANDLES.lock() {
            handles.retain(|handle| handle.strong_count() > 0);
            handles.push(Arc::downgrade(&commits));
        }
        commits
    }

    /// Passes on the result of a call. An error that ends the owner stands for its commits, too.
    pub(crate) fn noting<T>(&self, result: std::result::Result<T, impl Into<Failure>>) -> Result<T> {
        let failed = |failure: &Failure| {
            if failure.ends_owner() {
                self.known.fetch_max(self.last.load(Relaxed), Relaxed);
            }
        };
        result.map_err(Into::into).inspect_err(failed)
    }

    pub(crate) fn add(&self, commit: Commit, sequence: Out<'_, u64>) -> Result<()> {
        sequence.offer(commit.sequence());
        let mut kept = lock(&self.kept)?;
        self.last.fetch_max(commit.sequence(), Relaxed);
        kept.insert(commit.sequence(), Arc::new(commit));
        if kept.len() > COMMITS_KEPT {
            kept.pop_first();
        }
        Ok(())
    }

    pub(crate) fn wait(&self, sequence: u64, timeout_ms: c_int, receipt: Out<'_, Receipt>) -> Result<()> {
        let commit = lock(&self.kept)?
            .range(sequence..)
            .next()
            .map(|(_, commit)| Arc::clone(commit));
        // No set has the sequence 0. A caller that passes it has not stored the real one.
        let commit = commit.filter(|_| sequence > 0);
        let commit = commit
            .ok_or_else(|| Failure::new(USAGE, format!("this handle has returned no sequence {sequence}")))?;
        let late = || Failure::new(TIMED_OUT, format!("set {sequence} is not committed yet"));
        self.known.fetch_max(sequence, Relaxed);
        let outcome = self.noting(commit.wait_for(timeout(timeout_ms)))?;
        receipt.offer(outcome.ok_or_else(late)?.into());
        Ok(())
    }

    /// Waits for the last commit on another thread, since this one may have lost its thread-local
    /// storage, or hold a lock below a signal handler.
    fn await_last(self: Arc<Self>) -> Result<()> {
        let (news, heard) = mpsc::channel();
        let wait = move || -> Option<()> {
            let commit = Arc::clone(self.kept.lock().ok()?.last_key_value()?.1);
            let mut written = 0;
            loop {
                let outcome = commit.wait_for(EXIT_WAITS / 10).transpose();
                let before = std::mem::replace(&mut written, commit.progress().written);
                if outcome.is_some() {
                    return news.send(outcome).ok();
                } else if written > before {
                    news.send(None).ok()?;
                }
            }
        };
        let unconfirmed = || Failure::new(TIMED_OUT, "it is still not confirmed");
        thread::Builder::new().spawn(wait).map_err(|_| unconfirmed())?;
        loop {
            if let Some(outcome) = heard.recv_timeout(EXIT_WAITS).map_err(|_| unconfirmed())? {
                return Ok(outcome.map(drop)?);
            }
        }
    }
}

/// Waits for the commits that the program has not asked about. Returns the first failure.
pub(crate) fn await_all() -> Result<()> {
    let handles = HANDLES.try_lock().map(|it| it.clone()).unwrap_or_default();
    let is_unawaited =
        |it: &Arc<Commits>| it.forks == forks() && it.last.load(Relaxed) > it.known.load(Relaxed);
    let unawaited = handles.iter().filter_map(Weak::upgrade).filter(is_unawaited);
    unawaited.map(Commits::await_last).fold(Ok(()), Result::and)
}
