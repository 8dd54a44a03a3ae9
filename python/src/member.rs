//! Members of process pairs, whose service is written in Python.

use std::ops::Deref;
use std::sync::Arc;

use outlive_pair::{CallError, PairConfig, Request, Role, RoleView, SessionId};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::call::{Answer, Call};
use crate::errors::raise;
use crate::local::Local;
use crate::service::{REPLY, Service};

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
        let service = Service::new(make.bind(py), &config.pair)?;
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
