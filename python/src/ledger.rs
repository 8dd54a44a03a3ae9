//! The keys, timers and events of a typed state, in bytes. `outlive.Pair` gives them their types.

use std::future::Future;

use outlive::status::TimerView;
use outlive_pair::CallError;
use outlive_pair::ledger::{Handle, Page};
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::arguments::duration;
use crate::call::{Answer, Call};
use crate::callback::Callbacks;
use crate::errors::{raise, refused};
use crate::local::Local;
use crate::member::unpack;

/// The id behind which the next page begins, and the events with their ids.
type Listed = (u64, Vec<(u64, Vec<u8>)>);

/// Its methods are those of `outlive_pair::ledger::Handle`.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Ledger {
    handle: Local<Handle>,
    callbacks: Callbacks,
}

impl Ledger {
    pub(crate) fn new(handle: Handle, callbacks: Callbacks) -> Self {
        let handle = Local::new(handle);
        Self { handle, callbacks }
    }

    fn call<T, F>(&self, call: impl FnOnce(Handle) -> F) -> PyResult<Call>
    where
        F: Future<Output = Result<T, CallError>> + Send + 'static,
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        Ok(Call::of(call(self.handle.get()?.clone())).outside(self.callbacks))
    }
}

#[pymethods]
impl Ledger {
    /// Also takes a query, without a key and not as from a consumer. `decode` gets the reply.
    fn submit(
        &self,
        request: Vec<u8>,
        key: Option<String>,
        is_from_consumer: bool,
        decode: Py<PyAny>,
        timeout: Option<f64>,
    ) -> PyResult<Call> {
        let handle = self.handle.get()?.clone();
        let call = Call::new(async move {
            let reply = handle.submit(request, key.as_deref(), is_from_consumer).await;
            Box::new(move |py: Python<'_>| decode.call1(py, (unpack(py, &reply.map_err(failed)?)?,)))
                as Answer
        });
        call.outside(self.callbacks).within(timeout)
    }

    fn first_page(&self, after: Option<u64>) -> PyResult<Call> {
        self.call(|handle| async move { handle.first_page(after).await.map(list) })
    }

    fn next_page(&self, after: u64) -> PyResult<Call> {
        self.call(|handle| async move { Ok(handle.next_page(after).await?.map(list)) })
    }

    fn unhandled(&self, consumer: String) -> PyResult<Call> {
        self.call(|handle| async move { handle.unhandled(&consumer).await.map(list) })
    }

    fn note_handled(&self, consumer: String, last: u64) -> PyResult<Call> {
        self.call(|handle| async move { handle.note_handled(&consumer, last).await.map(none) })
    }

    fn note_failed(&self, consumer: &str, why: &Bound<'_, PyString>) -> PyResult<()> {
        self.handle.get()?.note_failed(consumer, &why.to_string_lossy());
        Ok(())
    }

    fn last_event(&self) -> PyResult<Call> {
        self.call(|handle| async move { handle.last_event().await })
    }

    fn timers(&self) -> PyResult<Call> {
        let fields = |it: TimerView| (it.name, it.next_unix_ms, it.due_unix_ms, it.failures, it.error);
        self.call(|handle| async move { Ok(Vec::from_iter(handle.timers().await?.into_iter().map(fields))) })
    }

    fn forget_consumer(&self, consumer: String) -> PyResult<Call> {
        self.call(|handle| async move { handle.forget_consumer(&consumer).await.map(none) })
    }

    fn advance(&self, seconds: f64) -> PyResult<Call> {
        let by = duration(seconds)?;
        self.call(|handle| async move { handle.advance(by).await.map(none) })
    }
}

/// A command that was undone shows its exception as one that was not.
fn failed(error: CallError) -> PyErr {
    match error {
        CallError::Failed { why } => raise("ServiceError", &why, |_| Ok(())),
        other => refused(other),
    }
}

fn list(page: Page) -> Listed {
    (
        page.end(),
        page.events().map(|(id, event)| (id, event.to_vec())).collect(),
    )
}

/// Python would get an empty tuple for `()`.
fn none((): ()) -> Option<bool> {
    None
}
