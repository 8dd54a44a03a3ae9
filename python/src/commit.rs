//! Sets that are being committed.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use pyo3::prelude::*;

use crate::arguments::duration;
use crate::call::steps;
use crate::callback::Callbacks;
use crate::errors::to_py;
use crate::lending::Loan;
use crate::local::Local;
use crate::lock;
use crate::unawaited::{Kind, Unawaited};
use crate::waiting::wait;

type Outcome = Result<outlive::Receipt, outlive::Error>;

/// A set on its way. Wait for it, or await it. The set is committed without that, too: the end of
/// the program waits for it, and the exit code is 1 if it fails.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Commit {
    /// Its place in the region's order.
    #[pyo3(get)]
    sequence: u64,
    state: Local<Arc<Mutex<State>>>,
    loan: Local<Mutex<Option<Loan>>>,
    /// Those of its region, if it is a save from memory that can change.
    lent: Option<Callbacks>,
    /// The commits of its handle.
    unawaited: Option<Arc<Unawaited>>,
}

/// A commit has `Ended` once the program has seen its outcome.
pub(crate) enum State {
    Begun {
        commit: outlive::Commit,
        is_cancelled: bool,
    },
    Ended(Outcome),
}

impl Commit {
    pub(crate) fn new(commit: outlive::Commit, loan: Option<Loan>) -> Self {
        let is_cancelled = false;
        Self {
            sequence: commit.sequence(),
            state: Local::new(Arc::new(Mutex::new(State::Begun { commit, is_cancelled }))),
            loan: Local::new(Mutex::new(loan)),
            lent: None,
            unawaited: None,
        }
    }

    /// For a save that awaits its approval.
    pub(crate) fn lent(commit: outlive::Commit, loan: Loan, callbacks: Callbacks) -> Self {
        Self {
            lent: Some(callbacks),
            ..Self::new(commit, Some(loan))
        }
    }

    /// Lets the end of the handle or of the program wait for this commit, unless a caller has.
    pub(crate) fn among(mut self, unawaited: &Arc<Unawaited>, kind: Kind) -> Self {
        unawaited.set(kind, self.state.here().cloned());
        self.unawaited = Some(Arc::clone(unawaited));
        self
    }

    fn withdraw(&self, py: Python<'_>, reason: &str) -> PyResult<bool> {
        let state = self.state.get()?;
        Ok(py.detach(|| match &mut *lock(state) {
            State::Begun { commit, is_cancelled } => {
                let is_withdrawn = commit.withdraw(reason);
                *is_cancelled |= is_withdrawn;
                is_withdrawn
            }
            State::Ended(_) => false,
        }))
    }

    /// The outcome, if `look` finds one. Ends the loan, so that the caller may change the memory.
    fn look(
        &self,
        state: &Mutex<State>,
        look: impl FnOnce(&mut outlive::Commit) -> Option<Outcome>,
    ) -> Option<Outcome> {
        let mut state = lock(state);
        let outcome = match &mut *state {
            State::Ended(outcome) => return Some(outcome.clone()),
            State::Begun { commit, .. } => look(commit)?,
        };
        *state = State::Ended(outcome.clone());
        drop(state);
        let loan = self.loan.here().and_then(|loan| lock(loan).take());
        match &outcome {
            Ok(_) => loan.into_iter().for_each(Loan::end),
            // A region that has failed may keep the memory until it is closed.
            Err(error) => self.unawaited.iter().for_each(|it| it.note_raised(error)),
        }
        Some(outcome)
    }
}

#[pymethods]
impl Commit {
    /// Waits until the set and all sets before it are committed. With a timeout in seconds, returns
    /// None if that was too short. Ctrl-C cancels a save of buffers that were not copied.
    #[pyo3(signature = (timeout=None))]
    pub(crate) fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<Receipt>> {
        let timeout = duration(timeout.unwrap_or(f64::INFINITY))?;
        self.lent.map_or(Ok(()), Callbacks::refuse_inside)?;
        let receipt = wait(py, timeout, |time| {
            // Each time, since a signal handler may have forked.
            let state = self.state.get()?;
            let outcome = py.detach(|| self.look(state, |commit| commit.wait_for(time).transpose()));
            outcome.transpose().map_err(to_py)
        });
        if receipt.is_err() && self.lent.is_some() {
            // The program goes on, and may change the memory.
            self.withdraw(py, "the wait for it was interrupted while its buffers were lent")?;
        }
        Ok(receipt?.map(Receipt))
    }

    /// Gives up a save that is still being sent, so that `wait` raises `Changed`. Returns False if
    /// that is too late.
    fn cancel(&self, py: Python<'_>) -> PyResult<bool> {
        self.withdraw(py, "it was cancelled")
    }

    /// How many bytes of the set the unit has, and how many there are.
    #[getter]
    fn progress(&self, py: Python<'_>) -> PyResult<(u64, u64)> {
        let state = self.state.get()?;
        Ok(py.detach(|| match &*lock(state) {
            State::Begun { commit, .. } => {
                let progress = commit.progress();
                (progress.written, progress.total)
            }
            State::Ended(Ok(receipt)) => (receipt.bytes, receipt.bytes),
            State::Ended(Err(_)) => (0, 0),
        }))
    }

    async fn _finished(&self) -> PyResult<Receipt> {
        let state = self.state.get()?;
        let outcome = poll_fn(|context| {
            let decided = self.look(state, |commit| match Pin::new(commit).poll(context) {
                Poll::Ready(outcome) => Some(outcome),
                Poll::Pending => None,
            });
            decided.map_or(Poll::Pending, Poll::Ready)
        });
        crate::waking::counted(outcome).await.map(Receipt).map_err(to_py)
    }

    fn __await__<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        steps(&slf.call_method0("_finished")?)
    }
}

/// Proof of one commit.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Receipt(pub(crate) outlive::Receipt);

#[pymethods]
impl Receipt {
    /// This set and every earlier one are committed.
    #[getter]
    fn sequence(&self) -> u64 {
        self.0.sequence
    }

    /// The owner's generation.
    #[getter]
    fn generation(&self) -> u64 {
        self.0.generation
    }

    /// "placed" survives every process, "persistent" also a loss of power.
    #[getter]
    fn level(&self) -> String {
        self.0.level.to_string()
    }

    /// On how many units the set is.
    #[getter]
    fn copies(&self) -> u32 {
        self.0.copies
    }

    /// Bytes of the set.
    #[getter]
    fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// Time from the call that wrote the set until its confirmation was seen.
    #[getter]
    fn seconds(&self) -> f64 {
        self.0.took.as_secs_f64()
    }

    fn __repr__(&self) -> String {
        format!("<Receipt: {}>", self.0)
    }
}
