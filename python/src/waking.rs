//! Keeps the interpreter alive while a thread of the library wakes an event loop.
//!
//! That thread runs Python code, and lets the loop run before it has finished. If the program ended
//! meanwhile, the interpreter would abort.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;

/// A forked child inherits the count without the threads, so its wait needs an end.
const EXIT_WAITS: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(1);

static WAKING: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let hook = wrap_pyfunction!(await_wakers, module)?;
    module
        .py()
        .import("atexit")?
        .call_method1("register", (hook,))
        .map(drop)
}

/// Awaits a future of the library in a Python coroutine.
pub(crate) async fn counted<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let waker = Waker::from(Arc::new(Counted(context.waker().clone())));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

struct Counted(Waker);

impl Wake for Counted {
    fn wake(self: Arc<Self>) {
        WAKING.fetch_add(1, Ordering::SeqCst);
        self.0.wake_by_ref();
        WAKING.fetch_sub(1, Ordering::SeqCst);
    }
}

#[pyfunction]
fn await_wakers(py: Python<'_>) {
    let began = Instant::now();
    while WAKING.load(Ordering::SeqCst) > 0 && began.elapsed() < EXIT_WAITS {
        py.detach(|| thread::sleep(LOOK_EVERY));
    }
}
