//! What was read from a region.

// For Python's buffer protocol.
#![allow(unsafe_code)]

use std::ffi::c_int;

use outlive::reading::Finding;
use pyo3::exceptions::PyBufferError;
use pyo3::ffi;
use pyo3::prelude::*;

/// A set that was read. It is a buffer, so `memoryview`, `numpy.frombuffer` and `torch.frombuffer`
/// use its bytes without a copy, and may change them. `bytes(set)` copies them.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Set {
    kind: outlive::SetKind,
    /// Generation of the owner that wrote it.
    #[pyo3(get)]
    generation: u64,
    /// Its place in the region's order.
    #[pyo3(get)]
    sequence: u64,
    unix_ms: u64,
    /// Only Python reads and writes them, once the set was made.
    bytes: Vec<u8>,
}

impl From<outlive::Set> for Set {
    fn from(set: outlive::Set) -> Self {
        Self {
            kind: set.kind,
            generation: set.generation,
            sequence: set.sequence,
            unix_ms: set.unix_ms,
            bytes: set.bytes,
        }
    }
}

impl Set {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// A clear that no region holds, for a follower that begins again.
    pub(crate) fn clear() -> Self {
        Self {
            kind: outlive::SetKind::Clear,
            generation: 0,
            sequence: 0,
            unix_ms: 0,
            bytes: Vec::new(),
        }
    }
}

#[pymethods]
impl Set {
    /// "snapshot" replaces the state, "update" changes it, "clear" empties it.
    #[getter]
    fn kind(&self) -> String {
        self.kind.to_string()
    }

    /// When it was written, in seconds since 1970.
    #[getter]
    fn time(&self) -> f64 {
        seconds(self.unix_ms)
    }

    fn __len__(&self) -> usize {
        self.bytes.len()
    }

    fn __bool__(&self) -> bool {
        true
    }

    fn __repr__(&self) -> String {
        let (kind, sequence, len) = (self.kind, self.sequence, self.bytes.len());
        format!(
            "<Set: {kind} {sequence} of generation {}, {len} bytes>",
            self.generation
        )
    }

    /// # Safety
    /// As Python's buffer protocol asks: `view` can be written.
    unsafe fn __getbuffer__(slf: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        if view.is_null() {
            return Err(PyBufferError::new_err("no view"));
        }
        let bytes = &slf.get().bytes;
        let len = ffi::Py_ssize_t::try_from(bytes.len())?;
        let start = bytes.as_ptr().cast_mut().cast();
        // SAFETY: the memory belongs to this object alone, does not move, and lives as long as the
        // view, which holds the object. No Rust code reads or writes it again.
        let filled = unsafe { ffi::PyBuffer_FillInfo(view, slf.as_ptr(), start, len, 0, flags) };
        if filled == 0 {
            Ok(())
        } else {
            Err(PyErr::fetch(slf.py()))
        }
    }
}

/// The contents of a region: the newest snapshot and the updates after it. Iterating yields them in
/// order.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct State {
    /// None if nothing was saved since the region was made or cleared.
    #[pyo3(get)]
    snapshot: Option<Py<Set>>,
    updates: Vec<Py<Set>>,
}

impl State {
    pub(crate) fn new(py: Python<'_>, sets: outlive::reading::Sets) -> PyResult<Self> {
        let set = |set: outlive::Set| Py::new(py, Set::from(set));
        Ok(Self {
            snapshot: sets.snapshot.map(set).transpose()?,
            updates: sets.updates.into_iter().map(set).collect::<PyResult<_>>()?,
        })
    }
}

#[pymethods]
impl State {
    /// The updates after the snapshot, in order.
    #[getter]
    fn updates(&self, py: Python<'_>) -> Vec<Py<Set>> {
        self.updates.iter().map(|set| set.clone_ref(py)).collect()
    }

    fn __len__(&self) -> usize {
        self.updates.len() + usize::from(self.snapshot.is_some())
    }

    fn __iter__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let all: Vec<_> = self.snapshot.iter().chain(&self.updates).collect();
        all.into_pyobject(py)?.call_method0("__iter__")
    }

    fn __repr__(&self) -> String {
        let snapshot = if self.snapshot.is_some() {
            "a snapshot"
        } else {
            "no snapshot"
        };
        format!("<State: {snapshot} and {} updates>", self.updates.len())
    }
}

/// A set that a region keeps, without its bytes.
#[pyclass(frozen, get_all, module = "outlive")]
pub(crate) struct SetInfo {
    /// "snapshot", "update" or "clear".
    kind: String,
    generation: u64,
    sequence: u64,
    /// When it was written, in seconds since 1970.
    time: f64,
    /// Its length.
    bytes: u64,
    /// Whether its seal and its checksums are right.
    verified: bool,
}

impl From<outlive::reading::SetInfo> for SetInfo {
    fn from(set: outlive::reading::SetInfo) -> Self {
        Self {
            kind: set.kind.to_string(),
            generation: set.generation,
            sequence: set.sequence,
            time: seconds(set.unix_ms),
            bytes: set.bytes,
            verified: set.finding == Finding::Verified,
        }
    }
}

#[pymethods]
impl SetInfo {
    fn __repr__(&self) -> String {
        let verified = if self.verified { "" } else { ", not verified" };
        let (kind, sequence, bytes) = (&self.kind, self.sequence, self.bytes);
        format!("<SetInfo: {kind} {sequence}, {bytes} bytes{verified}>")
    }
}

/// A snapshot that a region keeps, as its seal describes it.
#[pyclass(frozen, get_all, module = "outlive")]
pub(crate) struct SnapshotInfo {
    generation: u64,
    /// For `load(sequence=...)`.
    sequence: u64,
    /// When it was written, in seconds since 1970.
    time: f64,
    /// Its length.
    bytes: u64,
    /// The label that it was saved with; empty if it has none.
    label: String,
    /// Whether no save overwrites it; see `Region.pin`.
    pinned: bool,
}

impl From<outlive::reading::SnapshotInfo> for SnapshotInfo {
    fn from(snapshot: outlive::reading::SnapshotInfo) -> Self {
        Self {
            generation: snapshot.generation,
            sequence: snapshot.sequence,
            time: seconds(snapshot.unix_ms),
            bytes: snapshot.bytes,
            label: snapshot.label,
            pinned: snapshot.pinned,
        }
    }
}

#[pymethods]
impl SnapshotInfo {
    fn __repr__(&self) -> String {
        let pinned = if self.pinned { ", pinned" } else { "" };
        format!(
            "<SnapshotInfo: {} {:?}, {} bytes{pinned}>",
            self.sequence, self.label, self.bytes
        )
    }
}

#[allow(clippy::cast_precision_loss, reason = "exact for the next 200,000 years")]
fn seconds(unix_ms: u64) -> f64 {
    unix_ms as f64 / 1000.0
}
