//! A region that this process owns.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use outlive::layers::threads;
use outlive::writing::{Approval, SaveOptions};
use outlive::{LoadOptions, Primary, Reshape};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::arguments::{Size, duration};
use crate::callback::Callbacks;
use crate::commit::{Commit, Receipt};
use crate::errors::{Raised, after_block, to_py};
use crate::lending::Exported;
use crate::local::Local;
use crate::parts::{Parts, Samples, Spare, copy_if_mutable};
use crate::reader::Reader;
use crate::set::{SetInfo, SnapshotInfo, State};
use crate::unawaited::{Guard, Kind};
use crate::waiting::beside_signals;

/// A region that this process owns until it is closed. In a `with` statement, that is at its end.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Region {
    /// The region's name.
    #[pyo3(get)]
    name: String,
    generation: AtomicU64,
    /// The level of its commits: "placed" or "persistent".
    #[pyo3(get)]
    level: String,
    unawaited: Guard,
    session: Local<outlive::Session>,
    /// `None` once it is closed.
    primary: Local<RwLock<Option<Primary>>>,
    spare: Spare,
    callbacks: Callbacks,
}

impl Region {
    pub(crate) fn new(py: Python<'_>, session: &outlive::Session, primary: Primary) -> PyResult<Self> {
        let callbacks = Callbacks::of_saves();
        Ok(Self {
            // The primary ends its commits itself when an outage has lasted too long.
            unawaited: Guard::new(py, primary.name(), Duration::MAX, Some(callbacks))?,
            name: primary.name().to_owned(),
            generation: primary.generation().into(),
            level: primary.level().to_string(),
            session: Local::new(session.clone()),
            primary: Local::new(RwLock::new(Some(primary))),
            spare: Spare::default(),
            callbacks,
        })
    }

    /// Uses the region, detached from the interpreter.
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&Primary) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        let primary = self.primary.get()?;
        let done = py.detach(|| {
            let primary = primary.read().unwrap_or_else(PoisonError::into_inner);
            let primary = primary.as_ref().ok_or(outlive::Error::Closed)?;
            act(primary).inspect_err(|_| {
                if primary.ended().is_some() {
                    self.unawaited.commits.forget();
                }
            })
        });
        done.map_err(to_py)
    }

    /// As `with`, for a call that waits for the save under way.
    fn after_save<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&Primary) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        self.callbacks.refuse_inside()?;
        self.with(py, act)
    }

    /// Returns a function that waits for all other calls. Call it detached from the interpreter.
    fn exclusive<'a>(&'a self) -> PyResult<impl FnOnce() -> RwLockWriteGuard<'a, Option<Primary>> + Send> {
        self.callbacks.refuse_inside()?;
        let primary = self.primary.get()?;
        Ok(|| primary.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the region over another connection.
    fn read<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(outlive::Backup) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        let session = self.session.get()?;
        self.with(py, |_| act(session.backup(&self.name)?))
    }
}

#[pymethods]
impl Region {
    /// Replaces the state with these buffers, one behind the other, and waits until that is
    /// committed. Returns a receipt. `snapshots` lists the `label`, which has at most 256 bytes.
    /// With `pin=True` the snapshot is pinned from its commit on.
    ///
    /// Buffers that can change are copied first, into memory that the next save uses again. With
    /// `copy=False` they are sent from where they lie, and must not change until the commit. They
    /// are compared after they were sent, and then `unchanged()` is asked, on another thread. If
    /// they differ or it returns False, the save raises `Changed`.
    #[pyo3(signature = (*buffers, copy=true, label="", pin=false, unchanged=None))]
    fn save(
        &self,
        py: Python<'_>,
        buffers: Vec<Bound<'_, PyAny>>,
        copy: bool,
        label: &str,
        pin: bool,
        unchanged: Option<Py<PyAny>>,
    ) -> PyResult<Receipt> {
        // The bytes are those of this moment, however long the wait for the copies takes.
        let parts = Parts::of(&buffers, copy, &self.spare)?;
        self.with(py, Primary::await_min_copies)?;
        let options = SaveOptions::default().label(label).pinned(pin);
        let commit = begin(py, self, parts, &options, unchanged)?;
        wait(py, &commit.among(&self.unawaited.commits, Kind::Save))
    }

    /// As `save`, but returns a `Commit` as soon as the save before it has ended. Buffers that were
    /// copied may change then.
    #[pyo3(signature = (*buffers, copy=true, label="", pin=false, unchanged=None))]
    fn begin_save(
        &self,
        py: Python<'_>,
        buffers: Vec<Bound<'_, PyAny>>,
        copy: bool,
        label: &str,
        pin: bool,
        unchanged: Option<Py<PyAny>>,
    ) -> PyResult<Commit> {
        let parts = Parts::of(&buffers, copy, &self.spare)?;
        let options = SaveOptions::default().label(label).pinned(pin);
        Ok(begin(py, self, parts, &options, unchanged)?.among(&self.unawaited.commits, Kind::Save))
    }

    /// As `save`, for a state of `length` bytes that is not in memory. `source(offset, size)`
    /// returns a buffer with that part of it, and may be asked for a part again.
    #[pyo3(signature = (length, source, *, label=""))]
    fn save_from(&self, py: Python<'_>, length: u64, source: Py<PyAny>, label: &str) -> PyResult<Receipt> {
        let options = SaveOptions::default().label(label);
        let source = |offset, into: &mut [u8]| {
            let asked = || Python::attach(|py| ask(source.bind(py), offset, into));
            self.callbacks.run(asked).map_err(Raised)
        };
        self.with(py, Primary::await_min_copies)?;
        let saved = self.after_save(py, |primary| Ok(primary.save_from(length, &options, source)))?;
        let receipt = saved.map_err(|Raised(error)| error)?;
        self.unawaited.commits.forget();
        Ok(Receipt(receipt))
    }

    /// Adds an update to the state, and waits until it is committed. Returns a receipt.
    fn append(&self, py: Python<'_>, buffer: &Bound<'_, PyAny>) -> PyResult<Receipt> {
        self.with(py, Primary::await_min_copies)?;
        wait(py, &self.begin_append(py, buffer)?)
    }

    /// As `append`, but returns a `Commit` immediately. The buffer was copied and may change.
    fn begin_append(&self, py: Python<'_>, buffer: &Bound<'_, PyAny>) -> PyResult<Commit> {
        let exported = Exported::new(buffer)?;
        let span = exported.span();
        let copy = copy_if_mutable(buffer, span)?;
        let commit = self.with(py, |primary| {
            primary.append(copy.as_deref().unwrap_or(span.as_slice()))
        })?;
        Ok(Commit::new(commit, None).among(&self.unawaited.commits, Kind::Update))
    }

    /// Empties the region: what was saved and appended before does not count any more.
    fn clear(&self, py: Python<'_>) -> PyResult<Receipt> {
        let commit = self.with(py, Primary::clear)?;
        wait(
            py,
            &Commit::new(commit, None).among(&self.unawaited.commits, Kind::Save),
        )
    }

    /// The state as the unit has it: what is committed, and perhaps more. With `sequence`, an
    /// earlier snapshot that the region keeps.
    #[pyo3(signature = (*, sequence=None))]
    fn load(&self, py: Python<'_>, sequence: Option<u64>) -> PyResult<State> {
        let options = LoadOptions {
            sequence,
            ..LoadOptions::default()
        };
        let sets = self.read(py, |mut backup| backup.load(&options))?;
        State::new(py, sets)
    }

    /// The snapshots that the region keeps, oldest first. Fast, since it reads only their seals.
    fn snapshots(&self, py: Python<'_>) -> PyResult<Vec<SnapshotInfo>> {
        let kept = self.read(py, |mut backup| backup.snapshots())?;
        Ok(kept.into_iter().map(SnapshotInfo::from).collect())
    }

    /// Every set that the region keeps, without its bytes. Reads and checks all of them.
    fn log(&self, py: Python<'_>) -> PyResult<Vec<SetInfo>> {
        let log = self.read(py, |mut backup| backup.log())?;
        Ok(log.into_iter().map(SetInfo::from).collect())
    }

    /// Another view of the region, which can follow it.
    fn reader(&self, py: Python<'_>) -> PyResult<Reader> {
        Ok(Reader::new(
            self.session.get()?,
            &self.name,
            self.read(py, Ok)?,
            None,
        ))
    }

    /// Overwrites none of these earlier snapshots, named by the sequences of their receipts, until
    /// the next call. Only this owner knows of it; see `pin`. The region needs a slot for each, and
    /// two more.
    #[pyo3(signature = (*sequences))]
    fn hold(&self, py: Python<'_>, sequences: Vec<u64>) -> PyResult<()> {
        self.with(py, |primary| primary.hold(&sequences))
    }

    /// Pins these snapshots: no owner overwrites them until one calls `unpin`. `snapshots` lists
    /// them as `pinned`. The region needs a slot for each, and two more.
    #[pyo3(signature = (*sequences))]
    fn pin(&self, py: Python<'_>, sequences: Vec<u64>) -> PyResult<()> {
        self.after_save(py, |primary| primary.pin(&sequences))
    }

    /// Lets later saves overwrite these snapshots.
    #[pyo3(signature = (*sequences))]
    fn unpin(&self, py: Python<'_>, sequences: Vec<u64>) -> PyResult<()> {
        self.after_save(py, |primary| primary.unpin(&sequences))
    }

    /// Spreads the snapshots over so many seconds, with larger gaps between older ones. With 0 the
    /// region keeps the newest. It needs three slots.
    fn keep_for(&self, py: Python<'_>, seconds: f64) -> PyResult<()> {
        let time = duration(seconds)?;
        self.after_save(py, |primary| primary.keep_for(time))
    }

    /// Goes on after `Unreachable`, in a new generation. Raises `Fenced` if another process has
    /// opened the region meanwhile, and leaves that one alone. Sets whose commit has failed may be
    /// missing, so save before appending. Does nothing if the region works.
    fn reopen(&self, py: Python<'_>) -> PyResult<()> {
        let exclusive = self.exclusive()?;
        let reopened = py.detach(|| {
            let mut primary = exclusive();
            let primary = primary.as_mut().ok_or(outlive::Error::Closed)?;
            primary.reopen()?;
            self.generation.store(primary.generation(), Ordering::Relaxed);
            Ok(())
        });
        reopened.map_err(to_py)
    }

    /// Gives the region more room for updates.
    fn resize(&self, py: Python<'_>, size: Size) -> PyResult<()> {
        self.after_save(py, |primary| primary.resize(size.0))
    }

    /// Changes how many snapshots the region keeps, or how large they may be. Without a `size`, the
    /// room for updates stays. All that the region keeps is copied and gets new sequences, so the
    /// unit needs room for both layouts meanwhile. Readers that follow begin again, and others
    /// must open the region again.
    #[pyo3(signature = (*, slots=None, max_snapshot=None, size=None))]
    fn reshape(
        &self,
        py: Python<'_>,
        slots: Option<u32>,
        max_snapshot: Option<Size>,
        size: Option<Size>,
    ) -> PyResult<()> {
        let wanted = Reshape {
            slots,
            max_snapshot: max_snapshot.map(|size| size.0),
            size: size.map(|size| size.0),
            keep_for: None,
            discard_leftover: true,
        };
        let exclusive = self.exclusive()?;
        beside_signals(py, |go_on| {
            let mut primary = exclusive();
            let primary = primary.as_mut().ok_or(outlive::Error::Closed)?;
            primary.reshape_while(&wanted, go_on)?;
            self.generation.store(primary.generation(), Ordering::Relaxed);
            Ok(())
        })
    }

    /// Puts another region, which has no owner, in the place of this one: it gets this one's name,
    /// and this one is deleted, in one step. This region is closed then.
    fn replace_with(&self, py: Python<'_>, other: &str) -> PyResult<()> {
        let exclusive = self.exclusive()?;
        let replaced = py.detach(|| {
            let primary = exclusive().take();
            self.unawaited.commits.forget();
            primary.ok_or(outlive::Error::Closed)?.replace_with(other)
        });
        replaced.map(drop).map_err(to_py)
    }

    /// Waits until every committed set is on this many units. Returns False if `timeout` seconds
    /// were too short.
    fn await_copies(&self, py: Python<'_>, copies: u32, timeout: f64) -> PyResult<bool> {
        let timeout = duration(timeout)?;
        self.with(py, |primary| primary.await_copies(copies, timeout))
    }

    /// Rises with each owner.
    #[getter]
    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// The last sequence up to which all sets are committed.
    #[getter]
    fn committed(&self, py: Python<'_>) -> PyResult<u64> {
        self.with(py, |primary| Ok(primary.committed()))
    }

    /// The largest state that `save` takes, in bytes.
    #[getter]
    fn max_snapshot(&self, py: Python<'_>) -> PyResult<u64> {
        self.with(py, |primary| Ok(primary.max_snapshot()))
    }

    /// The largest update that `append` takes, in bytes.
    #[getter]
    fn max_update(&self, py: Python<'_>) -> PyResult<u64> {
        self.with(py, |primary| Ok(primary.max_update()))
    }

    /// Bytes for updates that are used, and how many there are. A save frees them.
    #[getter]
    fn journal(&self, py: Python<'_>) -> PyResult<(u64, u64)> {
        let usage = self.with(py, |primary| Ok(primary.usage()))?;
        Ok((usage.used, usage.capacity))
    }

    /// Commits what is outstanding, and gives the region up: any process can open it then. Waits
    /// for calls of other threads. Does nothing the second time, or in a forked child.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        if self.primary.here().is_none() {
            return Ok(());
        }
        let exclusive = self.exclusive()?;
        self.spare.free();
        let closed = py.detach(|| {
            let primary = exclusive().take();
            self.unawaited.commits.forget();
            primary.map_or(Ok(()), Primary::close)
        });
        closed.map_err(to_py)
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (_kind, error, _traceback, /))]
    fn __exit__(
        &self,
        _kind: &Bound<'_, PyAny>,
        error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        after_block(self.close(error.py()), error)
    }

    fn __repr__(&self) -> String {
        format!("<Region {:?}, generation {}>", self.name, self.generation())
    }
}

/// Begins a save. If its parts can change, or the caller has a veto, a thread decides on it.
fn begin(
    py: Python<'_>,
    region: &Region,
    parts: Parts,
    options: &SaveOptions,
    unchanged: Option<Py<PyAny>>,
) -> PyResult<Commit> {
    let Parts { bytes, loan, samples } = parts;
    if samples.is_none() && unchanged.is_none() {
        let commit = region.after_save(py, |primary| primary.save_with(bytes, options))?;
        return Ok(Commit::new(commit, Some(loan)));
    }
    let callbacks = region.callbacks;
    let commit = region.after_save(py, |primary| {
        let (commit, approval) = primary.save_lent(bytes, options)?;
        let thread = threads::for_callbacks("outlive-lent");
        let started = thread.spawn(move || decide(approval, samples, unchanged, callbacks));
        started.map(|_| commit).map_err(|error| outlive::Error::Limit {
            reason: format!("cannot start a thread for the save: {error}"),
        })
    })?;
    Ok(Commit::lent(commit, loan, callbacks))
}

fn decide(approval: Approval, samples: Option<Samples>, unchanged: Option<Py<PyAny>>, callbacks: Callbacks) {
    const CHANGED: &str =
        "a buffer changed after the save had begun; save a copy, or wait for the commit first";
    approval.decide(|| {
        if samples.is_some_and(|samples| samples.have_changed()) {
            return Some(CHANGED.to_owned());
        }
        let unchanged = unchanged?;
        let ask = |py: Python<'_>| {
            let answer = unchanged
                .into_bound(py)
                .call0()
                .and_then(|answer| answer.is_truthy());
            match answer {
                Ok(is_unchanged) => (!is_unchanged).then(|| CHANGED.to_owned()),
                Err(error) => Some(error.to_string()),
            }
        };
        let answer = callbacks.run(|| Python::try_attach(ask));
        answer.unwrap_or_else(|| Some("the interpreter has ended".to_owned()))
    });
}

/// Waits for a commit that was just begun.
fn wait(py: Python<'_>, commit: &Commit) -> PyResult<Receipt> {
    // Without a timeout there is always a receipt, or an error.
    let receipt = commit.wait(py, None)?;
    receipt.ok_or_else(|| to_py(outlive::Error::Closed))
}

/// Fills `into` with what `source` returns for this offset.
fn ask(source: &Bound<'_, PyAny>, offset: u64, into: &mut [u8]) -> PyResult<()> {
    let exported = Exported::new(&source.call1((offset, into.len()))?)?;
    let span = exported.span();
    let (found, wanted) = (span.as_slice().len(), into.len());
    if found != wanted {
        let message =
            format!("the source returned {found} bytes at offset {offset}, and {wanted} were asked for");
        return Err(PyValueError::new_err(message));
    }
    into.copy_from_slice(span.as_slice());
    Ok(())
}
