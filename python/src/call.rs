//! Calls whose answer Python awaits, or waits for on a thread.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use outlive_pair::CallError;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyTuple;

use crate::arguments::duration;
use crate::callback::Callbacks;
use crate::errors::refused;
use crate::local::Local;
use crate::lock;
use crate::waiting::SIGNALS_EVERY;
use crate::waking::counted;

/// Makes the answer, attached to the interpreter.
pub(crate) type Answer = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Answering = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// A call that begins when it is awaited, or waited for. It is a coroutine for asyncio.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Call {
    answering: Local<Mutex<Option<Answering>>>,
    timeout: Option<Duration>,
    /// Those of the member that has to answer.
    callbacks: Option<Callbacks>,
    /// What `send`, `throw` and `close` drive.
    coroutine: PyOnceLock<Py<PyAny>>,
}

impl Call {
    pub(crate) fn new(answering: impl Future<Output = Answer> + Send + 'static) -> Self {
        Self {
            answering: Local::new(Mutex::new(Some(Box::pin(answering)))),
            timeout: None,
            callbacks: None,
            coroutine: PyOnceLock::new(),
        }
    }

    /// A call whose result Python takes as it is.
    pub(crate) fn of<T>(result: impl Future<Output = Result<T, CallError>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        Self::new(async move {
            let result = result.await;
            Box::new(move |py: Python<'_>| result.map_err(refused)?.into_py_any(py)) as Answer
        })
    }

    /// A call that returns `None`.
    pub(crate) fn done(result: impl Future<Output = Result<(), CallError>> + Send + 'static) -> Self {
        Self::of(async move { result.await.map(|()| None::<bool>) })
    }

    /// It raises `NoReply` after so many seconds.
    pub(crate) fn within(mut self, timeout: Option<f64>) -> PyResult<Self> {
        self.timeout = timeout.map(duration).transpose()?;
        Ok(self)
    }

    /// It raises instead of waiting inside one of these callbacks.
    pub(crate) fn outside(mut self, callbacks: Callbacks) -> Self {
        self.callbacks = Some(callbacks);
        self
    }

    fn take(&self) -> PyResult<Answering> {
        self.callbacks.map_or(Ok(()), Callbacks::refuse_inside)?;
        let answering = lock(self.answering.get()?).take();
        answering.ok_or_else(|| PyRuntimeError::new_err("this call was awaited before"))
    }

    /// A coroutine of Python for the answer. It does not refer to this call, which may keep it.
    fn begin<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let compiled = Bound::new(py, Self::new(self.take()?))?;
        let seconds = self.timeout.map(|time| time.as_secs_f64());
        py.import("outlive._aio")?
            .call_method1("answering", (compiled, seconds))
    }

    fn coroutine<'py>(&self, py: Python<'py>) -> PyResult<&Bound<'py, PyAny>> {
        let coroutine = self
            .coroutine
            .get_or_try_init(py, || self.begin(py).map(Bound::unbind))?;
        Ok(coroutine.bind(py))
    }
}

#[pymethods]
impl Call {
    /// Carries the call out, and waits for its answer on this thread.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (mut answering, began) = (self.take()?, Instant::now());
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let timeout = self.timeout.unwrap_or(Duration::MAX);
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            let answer = py.detach(
                || match answering.as_mut().poll(&mut Context::from_waker(&waker)) {
                    Poll::Ready(answer) => Some(answer),
                    Poll::Pending => {
                        thread::park_timeout(left.min(SIGNALS_EVERY));
                        None
                    }
                },
            );
            if let Some(answer) = answer {
                return answer(py);
            }
            py.check_signals()?;
            if left.is_zero() {
                let error = py
                    .import("outlive._aio")?
                    .call_method1("no_reply", (timeout.as_secs_f64(),))?;
                return Err(PyErr::from_value(error));
            }
        }
    }

    async fn _answer(&self) -> PyResult<Py<PyAny>> {
        let answer = counted(self.take()?).await;
        Python::attach(answer)
    }

    fn __await__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.begin(py)?.call_method0("__await__")
    }

    /// As for a coroutine.
    #[pyo3(signature = (value, /))]
    fn send<'py>(&self, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        self.coroutine(value.py())?.call_method1("send", (value,))
    }

    /// As for a coroutine.
    #[pyo3(signature = (*exception))]
    fn throw<'py>(&self, exception: &Bound<'py, PyTuple>) -> PyResult<Bound<'py, PyAny>> {
        self.coroutine(exception.py())?.call_method1("throw", exception)
    }

    /// Gives up the answer. A call that has not begun is never carried out.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        drop(self.take());
        let coroutine = self.coroutine.get(py);
        coroutine.map_or(Ok(()), |it| it.call_method0(py, "close").map(drop))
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
