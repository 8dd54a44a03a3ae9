//! Commits that a program has begun, and whose outcome it has not seen.
//!
//! They would end with their handle or with the interpreter. So both wait for them first, and a
//! failure there sets the exit code, because no caller is left to raise it to.

use std::process;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::callback::Callbacks;
use crate::commit::State;
use crate::lock;
use crate::waiting::wait;

/// Those of all handles. It is locked only while attached, so that no fork finds it locked.
static HANDLES: Mutex<Vec<Weak<Unawaited>>> = Mutex::new(Vec::new());

/// The last commit of each kind stands for the earlier ones. An update is committed only with all
/// before it, and a save replaces an earlier one that has failed.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Update,
    Save,
}

/// The unawaited commits of one region or heap.
pub(crate) struct Unawaited {
    name: String,
    process: u32,
    /// For how long a commit may make no progress.
    patience: Duration,
    last: Mutex<[Option<Arc<Mutex<State>>>; 2]>,
}

/// Waits for a handle's commits when it is dropped. It must be a field before the handle's owner.
pub(crate) struct Guard {
    pub(crate) commits: Arc<Unawaited>,
    callbacks: Option<Callbacks>,
}

impl Guard {
    /// `callbacks` are those for which the commits may wait.
    pub(crate) fn new(
        py: Python<'_>,
        name: &str,
        patience: Duration,
        callbacks: Option<Callbacks>,
    ) -> PyResult<Self> {
        py.import("outlive._exit")?.call_method0("expect_commits")?;
        let commits = Arc::new(Unawaited {
            name: name.to_owned(),
            process: process::id(),
            patience,
            last: Mutex::default(),
        });
        let mut handles = lock(&HANDLES);
        handles.retain(|handle| handle.strong_count() > 0);
        handles.push(Arc::downgrade(&commits));
        Ok(Self { commits, callbacks })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let is_awaited = self.callbacks.is_some_and(Callbacks::is_inside);
        let patience = if is_awaited {
            Duration::ZERO
        } else {
            self.commits.patience
        };
        Python::try_attach(|py| {
            // An exception may be unwinding the frame that held the handle.
            let raised = PyErr::take(py);
            if let Err(error) = self.commits.finish(py, patience) {
                error.write_unraisable(py, None);
            }
            if let Some(raised) = raised {
                raised.restore(py);
            }
        });
        if self.commits.process != process::id() {
            // A forked child must not drop its parent's commits.
            std::mem::forget(Arc::clone(&self.commits));
        }
    }
}

impl Unawaited {
    /// Makes this the last commit of its kind.
    pub(crate) fn set(&self, kind: Kind, commit: Option<Arc<Mutex<State>>>) {
        let earlier = std::mem::replace(&mut lock(&self.last)[kind as usize], commit);
        drop(earlier);
    }

    /// A commit has raised this error. Unless only that save was given up, the later commits fail
    /// for the same reason, which the program knows now.
    pub(crate) fn note_raised(&self, error: &outlive::Error) {
        if !matches!(error, outlive::Error::Withdrawn { .. }) {
            self.forget();
        }
    }

    /// The program has closed the handle, or got the error that has ended it.
    pub(crate) fn forget(&self) {
        drop(self.take());
    }

    fn take(&self) -> [Option<Arc<Mutex<State>>>; 2] {
        std::mem::take(&mut lock(&self.last))
    }

    fn finish(&self, py: Python<'_>, patience: Duration) -> PyResult<()> {
        if self.process != process::id() {
            return Ok(());
        }
        let mut commits = self.take().into_iter().flatten();
        let Some(why) = commits.find_map(|commit| failure(py, &commit, patience)) else {
            return Ok(());
        };
        let name = &self.name;
        let text = format!(
            "a commit to {name} that the program has not waited for may be lost ({why}), so the exit \
             code is 1: wait for it, or call `close()`, to handle the error"
        );
        py.import("outlive._exit")?
            .call_method1("fail", (name, text))
            .map(drop)
    }
}

/// Waits for the commits of all handles. `outlive/_exit.py` calls it when the process ends.
#[pyfunction(name = "_finish_commits")]
pub(crate) fn finish_commits(py: Python<'_>) -> PyResult<()> {
    let handles: Vec<_> = lock(&HANDLES).iter().filter_map(Weak::upgrade).collect();
    handles.iter().try_for_each(|it| it.finish(py, it.patience))
}

/// Why a commit is not known to have succeeded, unless the program has seen its outcome.
fn failure(py: Python<'_>, commit: &Mutex<State>, patience: Duration) -> Option<String> {
    let (mut written, mut since) = (0, Instant::now());
    let mut look = |time: Duration| {
        let State::Begun {
            commit,
            is_cancelled: false,
        } = &*lock(commit)
        else {
            return Some(Ok(()));
        };
        if let Some(outcome) = commit.wait_for(time).transpose() {
            return Some(outcome.map(drop).map_err(|error| error.to_string()));
        }
        let now_written = commit.progress().written;
        if now_written > written {
            (written, since) = (now_written, Instant::now());
        }
        (since.elapsed() >= patience).then(|| Err("it is still not confirmed".to_owned()))
    };
    let outcome = wait(py, Duration::MAX, |time| Ok(py.detach(|| look(time))));
    outcome.map_or_else(
        |_| Some("the wait for it was interrupted".to_owned()),
        |it| it?.err(),
    )
}
