//! Members of process pairs, whose service is written in Python.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use outlive_pair::ledger::Handle;
use outlive_pair::{PairConfig, Request, Role, RoleView, SessionId};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::call::{Answer, Call};
use crate::callback::Callbacks;
use crate::errors::{raise, refused};
use crate::ledger::Ledger;
use crate::local::Local;
use crate::service::{REFUSAL, REPLY, Service};

/// One of the two processes of a pair. It becomes primary if the pair has none, and else follows
/// the primary, ready to take over.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Member(Local<Arc<Joined>>);

/// Leaves when it is dropped, as when `main` returns.
struct Joined {
    member: outlive_pair::Member,
    /// Only a typed state has one.
    ledger: Option<Handle>,
    callbacks: Callbacks,
}

impl Deref for Joined {
    type Target = outlive_pair::Member;

    fn deref(&self) -> &Self::Target {
        &self.member
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.member.leave_in_background();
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
        mut config: PairConfig,
        make: Py<PyAny>,
    ) -> PyResult<Self> {
        let callbacks = Callbacks::of_member();
        let service = Service::new(make.bind(py), &config.pair, callbacks)?;
        if service.is_rehearsed(py)? {
            // A test may kill as often as it likes.
            config.crash_loop.window = Duration::ZERO;
        }
        let started = match service.retention(py)? {
            None => py.detach(|| outlive_pair::Member::start(session, config, service).map(|it| (it, None))),
            Some(retention) => py
                .detach(|| Handle::start(session, config, service, retention))
                .map(|handle| (handle.member().clone(), Some(handle))),
        };
        let (member, ledger) = started.map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(Self(Local::new(Arc::new(Joined {
            member,
            ledger,
            callbacks,
        }))))
    }

    fn role_when(&self, wanted: fn(&RoleView) -> bool) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::of(async move {
            Ok(name_of(member.wait_until(wanted).await.role))
        }))
    }
}

#[pymethods]
impl Member {
    /// Has the service carry out a request, and returns its reply. A reply comes only when what it
    /// says outlives this process.
    ///
    /// A request with a `session` and a `number`, counted from 1 in that session, is carried out
    /// once, however often it is sent and to which member. After `timeout` seconds, the call
    /// raises `NoReply`.
    #[pyo3(signature = (request, *, session=None, number=None, timeout=None))]
    fn call(
        &self,
        request: Vec<u8>,
        session: Option<&str>,
        number: Option<u64>,
        timeout: Option<f64>,
    ) -> PyResult<Call> {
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
        let callbacks = member.callbacks;
        let call = Call::new(async move {
            let reply = member.call(request).await;
            Box::new(move |py: Python<'_>| unpack(py, &reply.map_err(refused)?)) as Answer
        });
        call.outside(callbacks).within(timeout)
    }

    /// Opens a session for numbered requests, and returns its id.
    fn open_session(&self) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        let callbacks = member.callbacks;
        Ok(Call::of(async move { Ok(member.open_session().await?.to_string()) }).outside(callbacks))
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
        let call = self.role_when(|view| view.role == Role::Stopped)?;
        Ok(call.outside(self.0.get()?.callbacks))
    }

    /// Ends this member. A primary first answers what it has accepted and saves a snapshot, and
    /// then its backup takes over. A member also leaves when the interpreter exits, and on a
    /// SIGTERM that the program does not handle.
    fn leave(&self) -> Call {
        // A forked child has no member to end.
        let Some(member) = self.0.here().cloned() else {
            return Call::done(async { Ok(()) });
        };
        let callbacks = member.callbacks;
        let leave = async move {
            member.leave().await;
            Ok(())
        };
        Call::done(leave).outside(callbacks)
    }

    fn _crash(&self) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::done(async move {
            member.crash().await;
            Ok(())
        }))
    }

    fn _tenure(&self) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::of(async move { Ok(member.tenure().await) }))
    }

    fn _end_of_tenure(&self, generation: u64) -> PyResult<Call> {
        let member = self.0.get()?.clone();
        Ok(Call::done(async move {
            member.end_of_tenure(generation).await;
            Ok(())
        }))
    }

    fn _ledger(&self) -> PyResult<Ledger> {
        let member = self.0.get()?;
        let handle = member.ledger.clone().ok_or_else(|| {
            let text = "this needs a typed state: an `outlive.Service` takes its requests from `Member.call`";
            raise("Invalid", text, |_| Ok(()))
        })?;
        Ok(Ledger::new(handle, member.callbacks))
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
pub(crate) fn unpack(py: Python<'_>, reply: &[u8]) -> PyResult<Py<PyAny>> {
    match reply {
        [REPLY, reply @ ..] => Ok(PyBytes::new(py, reply).unbind().into()),
        [REFUSAL, text @ ..] => Err(raise("Refused", &String::from_utf8_lossy(text), |_| Ok(()))),
        [_, text @ ..] => Err(raise("ServiceError", &String::from_utf8_lossy(text), |_| Ok(()))),
        [] => Err(raise(
            "ServiceError",
            "the other member has another kind of service",
            |_| Ok(()),
        )),
    }
}
