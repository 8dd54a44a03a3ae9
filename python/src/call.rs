//! Calls whose answer Python awaits, or waits for on a thread.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::local::Local;
use crate::lock;
use crate::waiting::SIGNALS_EVERY;
use crate::waking::counted;

/// Makes the answer, attached to the interpreter.
pub(crate) type Answer = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Answering = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// A call that begins when it is awaited, or waited for.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Call(Local<Mutex<Option<Answering>>>);

impl Call {
    pub(crate) fn new(answering: impl Future<Output = Answer> + Send + 'static) -> Self {
        Self(Local::new(Mutex::new(Some(Box::pin(answering)))))
    }

    fn take(&self) -> PyResult<Answering> {
        let answering = lock(self.0.get()?).take();
        answering.ok_or_else(|| PyRuntimeError::new_err("this call was awaited before"))
    }
}

#[pymethods]
impl Call {
    /// Carries the call out, and waits for its answer on this thread.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut answering = self.take()?;
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            let answer = py.detach(
                || match answering.as_mut().poll(&mut Context::from_waker(&waker)) {
                    Poll::Ready(answer) => Some(answer),
                    Poll::Pending => {
                        thread::park_timeout(SIGNALS_EVERY);
                        None
                    }
                },
            );
            if let Some(answer) = answer {
                return answer(py);
            }
            py.check_signals()?;
        }
    }

    async fn _answer(&self) -> PyResult<Py<PyAny>> {
        let answer = counted(self.take()?).await;
        Python::attach(answer)
    }

    fn __await__<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        steps(&slf.call_method0("_answer")?)
    }
}

/// What `__await__` returns for a compiled coroutine.
pub(crate) fn steps<'py>(coroutine: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let module = coroutine.py().import("outlive._aio")?;
    module
        .call_method1("awaiting", (coroutine,))?
        .call_method0("__await__")
}

/// Wakes a thread that waits.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
