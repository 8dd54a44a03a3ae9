//! Waits that Ctrl-C ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::errors::to_py;

/// How often a waiting thread looks for signals such as Ctrl-C.
pub(crate) const SIGNALS_EVERY: Duration = Duration::from_millis(100);

/// Calls `look` with a time to wait until it finds something. Returns `None` after `timeout`.
pub(crate) fn wait<T>(
    py: Python<'_>,
    timeout: Duration,
    mut look: impl FnMut(Duration) -> PyResult<Option<T>>,
) -> PyResult<Option<T>> {
    let began = Instant::now();
    loop {
        let left = timeout.saturating_sub(began.elapsed());
        if let Some(found) = look(left.min(SIGNALS_EVERY))? {
            return Ok(Some(found));
        }
        py.check_signals()?;
        if left.is_zero() {
            return Ok(None);
        }
    }
}

/// Runs `work` on another thread, and signal handlers on this one, which holds no lock meanwhile.
/// So a handler can wait for the work. If one raises, the function that `work` is given fails.
pub(crate) fn beside_signals(
    py: Python<'_>,
    work: impl FnOnce(&dyn Fn() -> outlive::Result<()>) -> outlive::Result<()> + Send,
) -> PyResult<()> {
    let (is_stopped, is_done) = (AtomicBool::new(false), AtomicBool::new(false));
    let caller = thread::current();
    thread::scope(|scope| {
        let worker = thread::Builder::new().spawn_scoped(scope, || {
            let done = work(&|| match is_stopped.load(Ordering::Relaxed) {
                true => Err(outlive::Error::Closed),
                false => Ok(()),
            });
            is_done.store(true, Ordering::Release);
            caller.unpark();
            done
        })?;
        let waited = wait(py, Duration::MAX, |time| {
            py.detach(|| thread::park_timeout(time));
            Ok((is_done.load(Ordering::Acquire) || worker.is_finished()).then_some(()))
        });
        is_stopped.store(true, Ordering::Relaxed);
        let done = py.detach(|| worker.join());
        let done = done.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        waited.and_then(|_| done.map_err(to_py))
    })
}
