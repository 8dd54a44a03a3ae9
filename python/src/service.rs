//! A Python object as the service of a pair.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::resume_unwind;

use outlive_pair::ledger::{Effect, Fit, Program, Retention};
use outlive_pair::{Journalled, Led, Moment, RestoreError, Trials, Turn};
use pyo3::exceptions::{PyException, PyMemoryError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::arguments::duration;
use crate::callback::Callbacks;
use crate::values;

/// First byte of a reply: what follows is the service's reply, the text of its exception, or that
/// of an `outlive.Refused`, which needs no undoing.
pub(crate) const REPLY: u8 = 0;
const EXCEPTION: u8 = 1;
pub(crate) const REFUSAL: u8 = 2;
/// First byte of a snapshot, because no bytes stand for the state before the first request.
const SNAPSHOT: u8 = 0;

/// A service whose state is a Python object.
pub(crate) struct Service {
    pair: String,
    /// An `outlive._snapshots.Snapshots`.
    snapshots: Py<PyAny>,
    state: Py<PyAny>,
    /// It is an `outlive._typed.program.Program`.
    is_typed: bool,
    compares: bool,
    is_alike: bool,
    undoes: bool,
    is_stable: bool,
    /// The service's `try_snapshots`.
    has_trials: Option<bool>,
    queries_use_time: bool,
    /// The warning of the last trial, which the pair can read without the interpreter.
    omission: RefCell<Option<String>>,
    /// Why a typed state has stayed in JSON, although the site allows exact values.
    inexact: RefCell<Option<String>>,
    /// The request for which `is_read_only` has just raised, and the reply that says so.
    refused: RefCell<Option<(Vec<u8>, Vec<u8>)>>,
    edition: u32,
    callbacks: Callbacks,
}

impl Service {
    /// `make` makes the state before the first request.
    pub(crate) fn new(make: &Bound<'_, PyAny>, pair: &str, callbacks: Callbacks) -> PyResult<Self> {
        let (py, state) = (make.py(), make.call0()?);
        let flag = |name, default| {
            state
                .getattr_opt(name)?
                .map_or(Ok(default), |flag| flag.is_truthy())
        };
        let edition = py
            .import("outlive._edition")?
            .call_method1("of", (&state, make))?;
        let snapshots = py
            .import("outlive._snapshots")?
            .call_method1("Snapshots", (make, &state))?;
        Ok(Self {
            pair: pair.to_owned(),
            edition: edition.extract()?,
            is_typed: state.hasattr("outlive_retention")?,
            compares: flag("compare_replies", true)?,
            is_alike: flag("replays_alike", false)?,
            is_stable: flag("stable_snapshots", true)?,
            undoes: flag("undo_exceptions", false)?,
            has_trials: snapshots.getattr("has_trials")?.extract()?,
            queries_use_time: flag("queries_use_time", true)?,
            omission: RefCell::default(),
            inexact: RefCell::default(),
            refused: RefCell::default(),
            snapshots: snapshots.unbind(),
            state: state.unbind(),
            callbacks,
        })
    }

    /// `Some` if the object is an `outlive._typed.program.Program`, and so needs a ledger.
    pub(crate) fn retention(&self, py: Python<'_>) -> PyResult<Option<Retention>> {
        let Some(retention) = self.state.bind(py).getattr_opt("outlive_retention")? else {
            return Ok(None);
        };
        let (seconds, key_bytes, event_bytes): (Option<f64>, Option<usize>, Option<usize>) =
            retention.extract()?;
        let mut kept = Retention::DEFAULT;
        kept.keys_kept_for = seconds.map_or(Ok(kept.keys_kept_for), duration)?;
        kept.key_bytes = key_bytes.unwrap_or(kept.key_bytes);
        kept.event_bytes = event_bytes.unwrap_or(kept.event_bytes);
        Ok(Some(kept))
    }

    /// Whether it belongs to an `outlive.testing.Rehearsal`.
    pub(crate) fn is_rehearsed(&self, py: Python<'_>) -> PyResult<bool> {
        let flag = self.state.bind(py).getattr_opt("outlive_is_rehearsed")?;
        flag.map_or(Ok(false), |flag| flag.is_truthy())
    }

    /// What counts of a value when members or keys compare it.
    fn essence<'a>(&self, value: &'a [u8]) -> &'a [u8] {
        values::hash_in(value).filter(|_| self.is_typed).unwrap_or(value)
    }

    /// Calls a method of the state. What it raises becomes the reply, since the other member meets
    /// the same exception at the same place.
    fn carry_out(&self, method: &str, request: &[u8], at: Moment) -> Vec<u8> {
        #[allow(clippy::cast_precision_loss, reason = "exact for the next 200,000 years")]
        let at = at.unix_ms as f64 / 1000.0;
        Python::attach(|py| {
            let arguments = (PyBytes::new(py, request), at);
            let reply = self
                .callbacks
                .run(|| self.state.call_method1(py, method, arguments));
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
        match reply.first() {
            Some(&EXCEPTION) if self.undoes => undo(&reply),
            _ => reply,
        }
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        Some(match self.is_read_only(request) {
            true if self.queries_use_time => Led::new(self.query(request, turn.at), Journalled::Read),
            true => Led::timeless_read(self.query(request, turn.at)),
            false => Led::new(self.apply(request, turn.at), Journalled::Request),
        })
    }

    /// The journal has requests that raised, if they were not undone at their time.
    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        Ok(self.carry_out("apply", request, at))
    }

    fn has_stable_snapshots(&self) -> bool {
        self.is_stable
    }

    fn comparable_state(&self) -> Option<Vec<u8>> {
        let state = Python::attach(|py| -> PyResult<_> {
            let method = self.state.bind(py).getattr_opt("comparable_state")?;
            method.map_or(Ok(None), |method| method.call0()?.extract())
        });
        state.unwrap_or_else(|error| fail(&format!("`comparable_state` fails: {error}")))
    }

    fn adopt_level(&self, level: u32) -> bool {
        let adopt = |py: Python<'_>| {
            self.state
                .bind(py)
                .call_method1("adopt_level", (level,))?
                .is_truthy()
        };
        let adopted = Python::attach(adopt)
            .map_err(|why| format!("its state stays in JSON, which changes some values ({why})"))
            .inspect_err(|warning| self.log(warning));
        self.inexact.replace(adopted.clone().err());
        adopted.unwrap_or(false)
    }

    fn status_warning(&self, _: Moment) -> Option<String> {
        self.inexact.borrow().clone()
    }

    fn state_hashes(&self) -> Option<(u64, u64, usize)> {
        let hash = |py: Python<'_>| self.state.bind(py).call_method0("state_hashes")?.extract();
        let hashes = self.is_typed.then(|| Python::attach(hash))?;
        hashes.unwrap_or_else(|error: PyErr| fail(&error))
    }

    fn trials(&self) -> Option<&dyn Trials> {
        (self.has_trials == Some(true)).then_some(self)
    }

    fn is_strict(&self) -> bool {
        self.has_trials.is_none()
    }

    fn payload<'a>(&self, snapshot: &'a [u8]) -> &'a [u8] {
        self.essence(snapshot.get(1..).unwrap_or_default())
    }

    fn omission(&self) -> Option<String> {
        self.omission.borrow().clone()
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
            [REFUSAL, ..] => Some(&[REFUSAL]),
            _ if !self.compares => None,
            [REPLY, value @ ..] if self.is_typed => values::hash_in(value).or(Some(reply)),
            _ => Some(reply),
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
        let take = |py: Python<'_>| as_snapshot(&self.state.bind(py).call_method0("snapshot")?);
        let snapshot = self.callbacks.run(|| Python::attach(take));
        snapshot.unwrap_or_else(|error| fail(&error))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.omission.take();
        Python::attach(|py| {
            let snapshots = self.snapshots.bind(py);
            let state = snapshots
                .call_method1("load", (snapshot.get(1..),))
                .map_err(|error| {
                    let why = snapshots.call_method1("describe", (error.into_value(py),));
                    why.map_or_else(RestoreError::new, RestoreError::new)
                })?;
            self.state = state.unbind();
            Ok(())
        })
    }
}

impl Program for Service {
    fn take_effects(&mut self) -> Vec<Effect> {
        let taken = Python::attach(|py| self.state.bind(py).call_method0("take_effects")?.extract());
        let taken: Vec<(Option<String>, u64, Option<Vec<u8>>)> =
            taken.unwrap_or_else(|error: PyErr| fail(&error));
        let effect = |(timer, after_ms, bytes): (_, _, Option<_>)| match (timer, bytes) {
            (None, event) => Effect::Emit(event.unwrap_or_default()),
            (Some(name), None) => Effect::Cancel(name),
            (Some(name), Some(command)) => Effect::Schedule {
                name,
                after_ms,
                command,
            },
        };
        taken.into_iter().map(effect).collect()
    }

    fn fire(&mut self, command: &[u8], at: Moment) -> Vec<u8> {
        let reply = self.carry_out("apply", command, at);
        match reply.first() {
            Some(&REPLY) => reply,
            _ => undo(&reply),
        }
    }

    fn can_read(&self, command: &[u8]) -> bool {
        let answer = Python::attach(|py| {
            self.state
                .bind(py)
                .call_method1("can_read", (command,))?
                .is_truthy()
        });
        answer.unwrap_or(false)
    }

    /// The edition does not cover all types, so each load is watched.
    fn load(&mut self, snapshot: &[u8], _is_foreign: bool) -> Result<Fit, RestoreError> {
        outlive_pair::Service::restore(self, snapshot)?;
        let changes = Python::attach(|py| self.state.bind(py).getattr("changes")?.extract::<Changes>());
        changes.map(Fit::from).map_err(RestoreError::new)
    }

    fn refit(&self, command: &[u8], _is_foreign: bool) -> Option<(Vec<u8>, Fit)> {
        let refit = |py: Python<'_>| self.state.bind(py).call_method1("refit", (command,))?.extract();
        let refitted: PyResult<Option<(_, Changes)>> = Python::attach(refit);
        // A timer that this code cannot read waits for other code.
        let (command, changes) = refitted.ok()??;
        Some((command, changes.into()))
    }

    fn shape(&self) -> u32 {
        Python::attach(|py| self.state.bind(py).call_method0("shape")?.extract()).unwrap_or(0)
    }

    /// A typed state checks each snapshot while it writes that.
    fn blank(&self) -> Option<Self> {
        None
    }

    fn compared_event<'a>(&self, event: &'a [u8]) -> &'a [u8] {
        self.essence(event)
    }

    fn earlier_encoding(&self, command: &[u8]) -> Option<Vec<u8>> {
        // A command that the earlier encoding refuses has no key from that time.
        Python::attach(|py| self.state.bind(py).call_method1("as_json", (command,))?.extract()).ok()
    }
}

/// An `outlive._typed.changes.Changes`.
#[derive(FromPyObject)]
struct Changes {
    has_added: bool,
    dropped: BTreeSet<String>,
    is_converted: bool,
}

impl From<Changes> for Fit {
    fn from(changes: Changes) -> Self {
        Self {
            is_changed: changes.has_added || !changes.dropped.is_empty(),
            dropped: changes.dropped,
            may_drop: changes.is_converted,
            ..Self::default()
        }
    }
}

/// An exception in this process says nothing about a snapshot, so it counts as no result.
impl Trials for Service {
    fn try_snapshot(&self, snapshot: &[u8]) -> Result<bool, String> {
        let tried = Python::attach(|py| -> PyResult<_> {
            let snapshots = self.snapshots.bind(py);
            let result = snapshots.call_method1("try_snapshot", (&self.state, snapshot.get(1..)))?;
            self.omission
                .replace(snapshots.call_method0("omission")?.extract()?);
            Ok(result.extract().map_err(|_| result.to_string()))
        });
        tried.unwrap_or(Ok(false))
    }

    fn rewrite(&self, snapshot: &[u8]) -> Option<Vec<u8>> {
        Python::attach(|py| {
            as_snapshot(
                &self
                    .snapshots
                    .bind(py)
                    .call_method1("rewrite", (snapshot.get(1..),))?,
            )
        })
        .ok()
    }

    fn omitted(&self) -> Vec<String> {
        Python::attach(|py| self.snapshots.bind(py).getattr("omitted")?.extract()).unwrap_or_default()
    }

    fn saves_any(&self, names: &[String]) -> bool {
        let saves = Python::attach(|py| {
            self.snapshots
                .bind(py)
                .call_method1("saves_any", (&self.state, names))?
                .is_truthy()
        });
        saves.unwrap_or(false)
    }

    fn rescue(&self, names: &[String]) -> Option<Vec<u8>> {
        Python::attach(|py| {
            self.snapshots
                .bind(py)
                .call_method1("rescue", (&self.state, names))?
                .extract()
        })
        .ok()
    }

    fn inherit(&self, omitted: &[String]) {
        let omission = Python::attach(|py| {
            let snapshots = self.snapshots.bind(py);
            snapshots.setattr("omitted", omitted)?;
            snapshots.call_method0("omission")?.extract()
        });
        self.omission.replace(omission.ok());
    }
}

fn as_snapshot(bytes: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    Ok([&[SNAPSHOT], bytes.cast::<PyBytes>()?.as_bytes()].concat())
}

/// The reply for an exception, unless that says something about this process and not the request.
fn as_reply(py: Python<'_>, error: &PyErr) -> Vec<u8> {
    if !error.is_instance_of::<PyException>(py) || error.is_instance_of::<PyMemoryError>(py) {
        error.display(py);
        fail(error);
    }
    let refused = py
        .import("outlive.errors")
        .and_then(|errors| errors.getattr("Refused"));
    if refused.is_ok_and(|refused| error.is_instance(py, &refused)) {
        return [&[REFUSAL], error.value(py).to_string().as_bytes()].concat();
    }
    [&[EXCEPTION], error.to_string().as_bytes()].concat()
}

/// Has the pair undo the request that has raised this.
fn undo(reply: &[u8]) -> ! {
    fail(&String::from_utf8_lossy(reply.get(1..).unwrap_or_default()))
}

/// Has the pair treat the exception like a panic of a service in Rust.
fn fail(error: &impl ToString) -> ! {
    resume_unwind(Box::new(error.to_string()))
}
