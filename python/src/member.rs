//! Members of process pairs, whose service is written in Python.

use std::cell::RefCell;
use std::ops::Deref;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex};

use outlive_pair::{CallError, Moment, PairConfig, Request, RestoreError, Role, RoleView, SessionId};
use pyo3::exceptions::{PyException, PyMemoryError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::call::{Answer, Call};
use crate::errors::raise;
use crate::local::Local;
use crate::lock;

/// First byte of a reply: what follows is the service's reply, or the text of its exception.
const REPLY: u8 = 0;
const EXCEPTION: u8 = 1;

const SPARE: &str = "outlive._spare";

/// One of the two processes of a pair. It becomes primary if the pair has none, and else follows
/// the primary, ready to take over.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Member(Local<Arc<Joined>>);

/// Leaves when it is dropped, as when `main` returns.
struct Joined(outlive_pair::Member);

impl Deref for Joined {
    type Target = outlive_pair::Member;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.0.leave_in_background();
    }
}

/// Lets the members leave while the interpreter can still write their final snapshots.
pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let hook = wrap_pyfunction!(leave_all, module)?;
    module
        .py()
        .import("atexit")?
        .call_method1("register", (hook,))
        .map(drop)
}

#[pyfunction]
fn leave_all(py: Python<'_>) {
    py.detach(outlive_pair::Member::leave_all);
}

impl Member {
    pub(crate) fn start(
        py: Python<'_>,
        session: outlive::Session,
        config: PairConfig,
        make: Py<PyAny>,
    ) -> PyResult<Self> {
        let state = make.call0(py)?;
        let flag = |name: &str, default: bool| -> PyResult<bool> {
            state
                .bind(py)
                .getattr_opt(name)?
                .map_or(Ok(default), |flag| flag.is_truthy())
        };
        let edition = py
            .import("outlive._edition")?
            .call_method1("of", (&state, &make))?;
        let service = Service {
            pair: config.pair.clone(),
            edition: edition.extract()?,
            compares: flag("compare_replies", true)?,
            is_alike: flag("replays_alike", false)?,
            is_stable: flag("stable_snapshots", true)?,
            undoes: flag("undo_exceptions", false)?,
            make_spare: spare_factory(py, &state)?,
            initial: snapshot_of(py, &state).ok(),
            original: None,
            omission: Arc::default(),
            refused: RefCell::default(),
            state,
            make,
        };
        let member = py.detach(|| outlive_pair::Member::start(session, config, service));
        member
            .map(|member| Self(Local::new(Arc::new(Joined(member)))))
            .map_err(|error| PyValueError::new_err(error.to_string()))
    }

    fn role_when(&self, wanted: fn(&RoleView) -> bool) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::new(async move {
            let view = member.wait_until(wanted).await;
            Box::new(move |py: Python<'_>| Ok(name_of(view.role).into_pyobject(py)?.unbind().into()))
                as Answer
        }))
    }
}

#[pymethods]
impl Member {
    /// Has the service carry out a request, and returns its reply. A reply comes only when what it
    /// says outlives this process.
    ///
    /// A request with a `session` and a `number`, counted from 1 in that session, is carried out
    /// once, however often it is sent and to which member.
    #[pyo3(signature = (request, *, session=None, number=None))]
    fn call(&self, request: Vec<u8>, session: Option<&str>, number: Option<u64>) -> PyResult<Call> {
        let request = match (session, number) {
            (None, None) => Request::plain(request),
            (Some(session), Some(number)) => {
                let session: SessionId =
                    session
                        .parse()
                        .map_err(|error: outlive_pair::ParseSessionIdError| {
                            PyValueError::new_err(error.to_string())
                        })?;
                Request::numbered(session, number, request)
            }
            _ => return Err(PyValueError::new_err("a session and a number go together")),
        };
        let member = self.0.get()?.clone();
        Ok(Call::new(async move {
            let reply = member.call(request).await;
            Box::new(move |py: Python<'_>| unpack(py, &reply.map_err(refused)?)) as Answer
        }))
    }

    /// Opens a session for numbered requests, and returns its id.
    fn open_session(&self) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::new(async move {
            let opened = member.open_session().await;
            Box::new(move |py: Python<'_>| {
                let id = opened.map_err(refused)?.to_string();
                Ok(id.into_pyobject(py)?.unbind().into())
            }) as Answer
        }))
    }

    /// "primary" serves, "backup" follows. Others: "starting", "suspecting", "taking over",
    /// "handing over", "holding", "stopped".
    #[getter]
    fn role(&self) -> PyResult<&'static str> {
        Ok(name_of(self.0.get()?.role().role))
    }

    /// The address of the primary, if it is known.
    #[getter]
    fn primary(&self) -> PyResult<Option<String>> {
        Ok(self.0.get()?.role().primary)
    }

    /// Why the member has stopped. None while it runs, and after `leave`.
    #[getter]
    fn stopped(&self) -> PyResult<Option<String>> {
        Ok(self.0.get()?.role().stopped)
    }

    /// Returns the role as soon as it is "primary", "backup" or "stopped". A member is a backup
    /// only when it has applied the journal.
    fn settled(&self) -> PyResult<Call> {
        self.role_when(|view| matches!(view.role, Role::Primary | Role::Backup))
    }

    /// Returns as soon as this member is primary, or has stopped.
    fn serving(&self) -> PyResult<Call> {
        self.role_when(|view| view.role == Role::Primary)
    }

    /// Returns when this member has stopped, as after `outlive stop`. `stopped` names a failure.
    fn ended(&self) -> PyResult<Call> {
        self.role_when(|view| view.role == Role::Stopped)
    }

    /// Ends this member. A primary first answers what it has accepted and saves a snapshot, and
    /// then its backup takes over. A member also leaves when the interpreter exits, and on a
    /// SIGTERM that the program does not handle.
    fn leave(&self) -> Call {
        // A forked child has no member to end.
        let member = self.0.here().cloned();
        Call::new(async move {
            if let Some(member) = member {
                member.leave().await;
            }
            Box::new(|py: Python<'_>| Ok(py.None())) as Answer
        })
    }

    fn __repr__(&self) -> String {
        format!("<Member: {}>", self.role().unwrap_or("of another process"))
    }
}

fn name_of(role: Role) -> &'static str {
    match role {
        Role::Starting => "starting",
        Role::Backup => "backup",
        Role::Suspecting => "suspecting",
        Role::TakingOver => "taking over",
        Role::Primary => "primary",
        Role::HandingOver => "handing over",
        Role::Stopped => "stopped",
        Role::Holding => "holding",
    }
}

/// The service's reply, or its exception.
fn unpack(py: Python<'_>, reply: &[u8]) -> PyResult<Py<PyAny>> {
    match reply {
        [REPLY, reply @ ..] => Ok(PyBytes::new(py, reply).unbind().into()),
        [_, text @ ..] => Err(raise("ServiceError", &String::from_utf8_lossy(text), |_| Ok(()))),
        [] => Err(raise(
            "ServiceError",
            "the other member has another kind of service",
            |_| Ok(()),
        )),
    }
}

fn refused(error: CallError) -> PyErr {
    let class = match &error {
        CallError::NotPrimary { .. } => "NotPrimary",
        CallError::OutcomeUnknown { .. } => "OutcomeUnknown",
        CallError::TooLarge { .. } => "TooLarge",
        CallError::Full { .. } => "Full",
        CallError::RegionMissing { .. } => "Unreachable",
        CallError::Stopped { .. } => "Closed",
        CallError::Failed { .. } => "ServiceError",
        _ => "Invalid",
    };
    raise(class, &error.to_string(), |raised| match &error {
        CallError::NotPrimary { primary } | CallError::OutcomeUnknown { primary } => {
            raised.setattr("primary", primary)
        }
        CallError::TooLarge { bytes, limit_bytes } => {
            raised.setattr("bytes", bytes)?;
            raised.setattr("limit", limit_bytes)
        }
        _ => Ok(()),
    })
}

/// A service whose state is a Python object.
struct Service {
    pair: String,
    /// Makes the state before the first request.
    make: Py<PyAny>,
    state: Py<PyAny>,
    compares: bool,
    is_alike: bool,
    undoes: bool,
    is_stable: bool,
    /// The snapshot of the first instance.
    initial: Option<Vec<u8>>,
    /// The `make` of a spare, if the service can have one.
    make_spare: Option<Py<PyAny>>,
    /// In a spare: the state whose snapshot it tries.
    original: Option<Py<PyAny>>,
    /// What the last spare has lacked.
    omission: Arc<Mutex<Option<String>>>,
    /// The request for which `is_read_only` has just raised, and the reply that says so.
    refused: RefCell<Option<(Vec<u8>, Vec<u8>)>>,
    edition: u32,
}

impl Service {
    /// Calls a method of the state. What it raises becomes the reply, since the other member meets
    /// the same exception at the same place.
    fn carry_out(&self, method: &str, request: &[u8], at: Moment) -> Vec<u8> {
        #[allow(clippy::cast_precision_loss, reason = "exact for the next 200,000 years")]
        let at = at.unix_ms as f64 / 1000.0;
        Python::attach(|py| {
            let reply = self
                .state
                .call_method1(py, method, (PyBytes::new(py, request), at));
            let reply = reply.and_then(|reply| Ok(reply.bind(py).cast::<PyBytes>()?.as_bytes().to_vec()));
            match reply {
                Ok(reply) => [&[REPLY], &reply[..]].concat(),
                Err(error) => as_reply(py, &error),
            }
        })
    }
}

impl outlive_pair::Service for Service {
    fn is_read_only(&self, request: &[u8]) -> bool {
        Python::attach(|py| {
            let answer = self
                .state
                .call_method1(py, "is_read_only", (PyBytes::new(py, request),));
            let answer = answer.and_then(|answer| answer.is_truthy(py));
            // As a read, the request gets the exception for its reply, and uses up its number.
            let refused = answer
                .as_ref()
                .err()
                .map(|error| (request.to_vec(), as_reply(py, error)));
            self.refused.replace(refused);
            answer.unwrap_or(true)
        })
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        let reply = self.carry_out("apply", request, at);
        if let (true, [EXCEPTION, text @ ..]) = (self.undoes, &reply[..]) {
            fail(&String::from_utf8_lossy(text));
        }
        reply
    }

    /// The journal has requests that raised, if they were not undone at their time.
    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        Ok(self.carry_out("apply", request, at))
    }

    fn has_stable_snapshots(&self) -> bool {
        self.is_stable
    }

    fn spare(&self) -> Option<Box<dyn outlive_pair::Service>> {
        let make = self.make_spare.as_ref()?;
        Some(Box::new(Python::attach(|py| Self {
            pair: self.pair.clone(),
            make: make.clone_ref(py),
            state: py.None(),
            make_spare: None,
            initial: None,
            original: Some(self.state.clone_ref(py)),
            omission: Arc::clone(&self.omission),
            refused: RefCell::default(),
            ..*self
        })))
    }

    fn payload<'a>(&self, snapshot: &'a [u8]) -> &'a [u8] {
        snapshot.get(1..).unwrap_or_default()
    }

    fn omission(&self) -> Option<String> {
        lock(&self.omission).clone()
    }

    fn log(&self, problem: &str) {
        // `outlive status` shows the problem too, if the interpreter cannot log it.
        let _ = Python::try_attach(|py| -> PyResult<()> {
            let logger = py.import("logging")?.call_method1("getLogger", ("outlive",))?;
            logger
                .call_method1("warning", ("pair %s: %s", &self.pair, problem))
                .map(drop)
        });
    }

    /// Of an exception only its class is compared: its text may hold an address, and differs
    /// between versions of Python.
    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        match reply {
            [EXCEPTION, ..] => reply.split(|byte| *byte == b':').next(),
            _ => self.compares.then_some(reply),
        }
    }

    fn replays_alike(&self) -> bool {
        self.is_alike
    }

    fn edition(&self) -> u32 {
        self.edition
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        match self.refused.take() {
            Some((refused, reply)) if refused == request => reply,
            _ => self.carry_out("query", request, at),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        Python::attach(|py| snapshot_of(py, &self.state).unwrap_or_else(|error| fail(&error)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        Python::attach(|py| {
            let state = self.make.call0(py)?;
            // A factory may return the same object again, or one whose state is in its class.
            if let Some(initial) = &self.initial
                && snapshot_of(py, &state).ok().as_ref() != Some(initial)
            {
                restore_into(py, &state, initial)?;
            }
            if self.make_spare.is_some() {
                self.make_spare = spare_factory(py, &state)?;
            }
            restore_into(py, &state, snapshot)?;
            if let Some(original) = &self.original {
                let omission = py.import(SPARE)?.call_method1("omission", (original, &state))?;
                *lock(&self.omission) = omission.extract()?;
            }
            self.state = state;
            Ok(())
        })
        .map_err(|error: PyErr| RestoreError::new(error))
    }
}

/// It begins with a byte of its own, because no bytes stand for the state before the first request.
fn snapshot_of(py: Python<'_>, state: &Py<PyAny>) -> PyResult<Vec<u8>> {
    let snapshot = state.call_method0(py, "snapshot")?;
    Ok([&[REPLY], snapshot.bind(py).cast::<PyBytes>()?.as_bytes()].concat())
}

fn restore_into(py: Python<'_>, state: &Py<PyAny>, snapshot: &[u8]) -> PyResult<()> {
    if let [_, snapshot @ ..] = snapshot {
        state.call_method1(py, "restore", (PyBytes::new(py, snapshot),))?;
    }
    Ok(())
}

fn spare_factory(py: Python<'_>, initial: &Py<PyAny>) -> PyResult<Option<Py<PyAny>>> {
    let factory = py.import(SPARE)?.call_method1("factory", (initial,))?;
    Ok((!factory.is_none()).then(|| factory.unbind()))
}

/// The reply for an exception, unless that says something about this process and not the request.
fn as_reply(py: Python<'_>, error: &PyErr) -> Vec<u8> {
    if !error.is_instance_of::<PyException>(py) || error.is_instance_of::<PyMemoryError>(py) {
        error.display(py);
        fail(error);
    }
    [&[EXCEPTION], error.to_string().as_bytes()].concat()
}

/// Has the pair treat the exception like a panic of a service in Rust.
fn fail(error: &impl ToString) -> ! {
    resume_unwind(Box::new(error.to_string()))
}
