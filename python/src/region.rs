//! A region that this process owns.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};

use outlive::{Bytes, LoadOptions, Primary, Reshape, SaveOptions};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::arguments::{Size, duration};
use crate::commit::{Commit, Receipt};
use crate::errors::{Raised, to_py};
use crate::lending::{Exported, lend};
use crate::lock;
use crate::reader::Reader;
use crate::set::{SetInfo, SnapshotInfo, State};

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
    session: outlive::Session,
    /// `None` once it is closed.
    primary: RwLock<Option<Primary>>,
    /// The last copy of a state, whose memory the next one uses. New memory takes longer to get
    /// than to fill.
    copied: Mutex<Option<Bytes>>,
}

impl Region {
    pub(crate) fn new(session: &outlive::Session, primary: Primary) -> Self {
        Self {
            name: primary.name().to_owned(),
            generation: primary.generation().into(),
            level: primary.level().to_string(),
            session: session.clone(),
            primary: RwLock::new(Some(primary)),
            copied: Mutex::default(),
        }
    }

    /// Uses the region, detached from the interpreter.
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&Primary) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        let done = py.detach(|| {
            let primary = self.primary.read().unwrap_or_else(PoisonError::into_inner);
            primary.as_ref().map_or(Err(outlive::Error::Closed), act)
        });
        done.map_err(to_py)
    }

    /// The objects' bytes, one behind the other, in memory of this region.
    fn copy(&self, py: Python<'_>, objects: &[Bound<'_, PyAny>]) -> PyResult<Bytes> {
        let exported = objects.iter().map(Exported::new).collect::<PyResult<Vec<_>>>()?;
        let spans: Vec<_> = exported.iter().map(Exported::span).collect();
        Ok(py.detach(|| {
            let used = lock(&self.copied).take();
            let mut memory = used.and_then(|used| used.try_into_mut().ok()).unwrap_or_default();
            memory.clear();
            memory.reserve(spans.iter().map(|span| span.as_slice().len()).sum());
            for span in &spans {
                memory.extend_from_slice(span.as_slice());
            }
            let copy = memory.freeze();
            *lock(&self.copied) = Some(copy.clone());
            copy
        }))
    }
}

#[pymethods]
impl Region {
    /// Replaces the state with these buffers, one behind the other, and waits until that is
    /// committed. They are sent from where they lie, and must not change meanwhile. Returns a
    /// receipt. `snapshots` lists the `label`, which has at most 256 bytes.
    #[pyo3(signature = (*buffers, label=""))]
    fn save(&self, py: Python<'_>, buffers: &Bound<'_, PyTuple>, label: &str) -> PyResult<Receipt> {
        self.with(py, Primary::await_min_copies)?;
        wait(py, &self.begin_save(py, buffers, false, label)?)
    }

    /// As `save`, but returns a `Commit` immediately. With `copy=True` the buffers are copied
    /// first, and may change as soon as this returns.
    #[pyo3(signature = (*buffers, copy=false, label=""))]
    fn begin_save(
        &self,
        py: Python<'_>,
        buffers: &Bound<'_, PyTuple>,
        copy: bool,
        label: &str,
    ) -> PyResult<Commit> {
        let options = SaveOptions::default().label(label);
        let buffers: Vec<_> = buffers.iter().collect();
        if copy {
            let copy = self.copy(py, &buffers)?;
            let commit = self.with(py, |primary| primary.save_with([copy], &options))?;
            return Ok(Commit::new(commit, None));
        }
        let (parts, loan) = lend(&buffers)?;
        let commit = self.with(py, |primary| primary.save_with(parts, &options))?;
        Ok(Commit::new(commit, Some(loan)))
    }

    /// As `save`, for a state of `length` bytes that is not in memory. `source(offset, size)`
    /// returns a buffer with that part of it, and may be asked for a part again.
    #[pyo3(signature = (length, source, *, label=""))]
    fn save_from(&self, py: Python<'_>, length: u64, source: Py<PyAny>, label: &str) -> PyResult<Receipt> {
        let options = SaveOptions::default().label(label);
        let source =
            |offset, into: &mut [u8]| Python::attach(|py| ask(source.bind(py), offset, into)).map_err(Raised);
        self.with(py, Primary::await_min_copies)?;
        let saved = self.with(py, |primary| Ok(primary.save_from(length, &options, source)))?;
        saved.map(Receipt).map_err(|Raised(error)| error)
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
        let commit = self.with(py, |primary| primary.append(span.as_slice()))?;
        Ok(Commit::new(commit, None))
    }

    /// Empties the region: what was saved and appended before does not count any more.
    fn clear(&self, py: Python<'_>) -> PyResult<Receipt> {
        let commit = self.with(py, Primary::clear)?;
        wait(py, &Commit::new(commit, None))
    }

    /// The state as the unit has it: what is committed, and perhaps more. With `sequence`, an
    /// earlier snapshot that the region keeps.
    #[pyo3(signature = (*, sequence=None))]
    fn load(&self, py: Python<'_>, sequence: Option<u64>) -> PyResult<State> {
        let options = LoadOptions {
            sequence,
            ..LoadOptions::default()
        };
        let sets = self.with(py, |_| self.session.backup(&self.name)?.load(&options))?;
        State::new(py, sets)
    }

    /// The snapshots that the region keeps, oldest first. Fast, since it reads only their seals.
    fn snapshots(&self, py: Python<'_>) -> PyResult<Vec<SnapshotInfo>> {
        let kept = self.with(py, |_| self.session.backup(&self.name)?.snapshots())?;
        Ok(kept.into_iter().map(SnapshotInfo::from).collect())
    }

    /// Every set that the region keeps, without its bytes. Reads and checks all of them.
    fn log(&self, py: Python<'_>) -> PyResult<Vec<SetInfo>> {
        let log = self.with(py, |_| self.session.backup(&self.name)?.log())?;
        Ok(log.into_iter().map(SetInfo::from).collect())
    }

    /// Another view of the region, which can follow it.
    fn reader(&self, py: Python<'_>) -> PyResult<Reader> {
        let backup = self.with(py, |_| self.session.backup(&self.name))?;
        Ok(Reader::new(&self.session, backup))
    }

    /// Overwrites none of these earlier snapshots, named by the sequences of their receipts, until
    /// the next call. The region needs a slot for each, and two more.
    #[pyo3(signature = (*sequences))]
    fn hold(&self, py: Python<'_>, sequences: Vec<u64>) -> PyResult<()> {
        self.with(py, |primary| primary.hold(&sequences))
    }

    /// Gives the region more room for updates.
    fn resize(&self, py: Python<'_>, size: Size) -> PyResult<()> {
        self.with(py, |primary| primary.resize(size.0))
    }

    /// Changes how many snapshots the region keeps, or how large they may be. Without a `size`, the
    /// room for updates stays. All that the region keeps is copied and gets new sequences, so the
    /// unit needs room for both layouts meanwhile. Readers must open the region again.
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
        let reshaped = py.detach(|| {
            let mut primary = self.primary.write().unwrap_or_else(PoisonError::into_inner);
            let primary = primary.as_mut().ok_or(outlive::Error::Closed)?;
            primary.reshape_while(&wanted, || {
                Python::attach(|py| py.check_signals()).map_err(Raised)
            })?;
            self.generation.store(primary.generation(), Ordering::Relaxed);
            Ok(())
        });
        reshaped.map_err(|Raised(error)| error)
    }

    /// Puts another region, which has no owner, in the place of this one: it gets this one's name,
    /// and this one is deleted, in one step. This region is closed then.
    fn replace_with(&self, py: Python<'_>, other: &str) -> PyResult<()> {
        let replaced = py.detach(|| {
            let primary = self
                .primary
                .write()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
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
    /// for calls of other threads. Does nothing the second time.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let closed = py.detach(|| {
            let primary = self
                .primary
                .write()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
            primary.map_or(Ok(()), Primary::close)
        });
        closed.map_err(to_py)
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (kind, _error, _traceback))]
    fn __exit__(
        &self,
        py: Python<'_>,
        kind: Option<&Bound<'_, PyAny>>,
        _error: Option<&Bound<'_, PyAny>>,
        _traceback: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        match self.close(py) {
            // The exception of the block says more.
            Err(_) if kind.is_some() => Ok(()),
            closed => closed,
        }
    }

    fn __repr__(&self) -> String {
        format!("<Region {:?}, generation {}>", self.name, self.generation())
    }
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
