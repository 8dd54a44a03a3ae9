//! Heaps, whose roots are numpy arrays. `outlive/_arrays.py` has the part that knows numpy.

use std::ptr::NonNull;
use std::sync::Mutex;
use std::time::Duration;

use outlive_heap::{Finder, KeepMapped, Options, RootType};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::commit::{Commit, Receipt};
use crate::errors::{after_block, of_heap, of_heap_with, warn};
use crate::local::Local;
use crate::lock;
use crate::unawaited::{Guard, Kind};
use crate::waiting::{SIGNALS_EVERY, wait};

/// A heap's commits outlast any outage, and the end of the program must not. `close` waits as long.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// Each call watches the owner from the beginning.
const SHORT_TIMEOUT: &str = "with this timeout a frozen owner is never replaced, however often the call is repeated: \
                             a standby needs none, or one above suspect_after";

/// As when a notebook's cell is run twice.
const OWNED_HERE: &str = "this process owns that heap already, so this call waits until it is closed: \
                          interrupt it, and use the earlier Heap or close() that first";

/// Arrays whose committed values outlive this process; see `Session.heap`.
///
/// No thread may write to them during a commit, rollback or trim. A forked child lacks their
/// memory, and crashes if it uses one: give it a copy.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Heap {
    unawaited: Guard,
    /// `None` once it is closed.
    heap: Local<Mutex<Option<outlive_heap::Heap>>>,
}

impl Heap {
    pub(crate) fn own(
        py: Python<'_>,
        session: &outlive::Session,
        name: &str,
        options: &Options,
        timeout: Duration,
    ) -> PyResult<Self> {
        if let (None, Err(error)) = (options.finder, Finder::fastest()) {
            warn(py, &format!("each commit compares the whole heap: {error}"))?;
        }
        let mut standby = py
            .detach(|| outlive_heap::Heap::open(session, name, options))
            .map_err(of_heap)?;
        if standby.follows_own_process() {
            warn(py, OWNED_HERE)?;
        }
        let mut obstacle = outlive::Error::Closed.into();
        let heap = wait(py, timeout, |time| match py.detach(|| standby.own_within(time)) {
            Err(error) if error.is_transient() => {
                obstacle = error;
                Ok(None)
            }
            owned => owned.map(Some).map_err(of_heap),
        })?;
        if heap.is_none() && timeout <= options.suspect_after {
            warn(py, SHORT_TIMEOUT)?;
        }
        let heap = heap.ok_or_else(|| of_heap(obstacle))?;
        if let Some(doubt) = heap.doubt() {
            warn(py, doubt)?;
        }
        Ok(Self {
            unawaited: Guard::new(py, name, ENDS_WITHIN, None)?,
            heap: Local::new(Mutex::new(Some(heap))),
        })
    }

    /// Uses the heap, detached from the interpreter.
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&mut outlive_heap::Heap) -> outlive_heap::Result<T> + Send,
    ) -> PyResult<T> {
        let heap = self.heap.get()?;
        let mut message = String::new();
        let done = py.detach(|| {
            let mut heap = lock(heap);
            let heap = heap.as_mut().ok_or(outlive::Error::Closed)?;
            act(heap).inspect_err(|error| {
                message = heap.explain(error);
                if heap.status().is_err() {
                    self.unawaited.commits.forget();
                }
            })
        });
        done.map_err(|error| of_heap_with(error, &message))
    }

    fn begun(&self, commit: outlive::Commit) -> Commit {
        Commit::new(commit, None).among(&self.unawaited.commits, Kind::Update)
    }

    /// An array that shares the bytes of the root which `find` returns.
    fn view<'py>(
        &self,
        shape: &Bound<'py, PyAny>,
        dtype: Option<&Bound<'py, PyAny>>,
        find: impl FnOnce(&mut outlive_heap::Heap, &RootType) -> outlive_heap::Result<NonNull<u8>> + Send,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (form, wanted) = form(shape, dtype)?;
        let root = self.with(shape.py(), |heap| {
            Ok(Root {
                address: find(heap, &wanted)?.as_ptr().expose_provenance(),
                bytes: wanted.bytes,
                _mapping: heap.keep_mapped(),
            })
        })?;
        form.call_method1("view", (root,))
    }

    /// Closes the heap, and returns whether that has discarded changes.
    fn end(&self, py: Python<'_>, has_failed: bool) -> PyResult<bool> {
        let close = |mut heap: outlive_heap::Heap| {
            self.unawaited.commits.forget();
            let had_changes = heap.has_changes()?;
            let closed = if has_failed { heap.abandon() } else { heap.close() };
            closed.map(|()| had_changes)
        };
        let heap = self.heap.here();
        py.detach(|| heap.and_then(|heap| lock(heap).take()).map_or(Ok(false), close))
            .map_err(of_heap)
    }
}

#[pymethods]
impl Heap {
    /// The numpy array with this name, without a copy. A new one is filled with zeroes. Raises
    /// `Invalid` if it was made with another shape or dtype.
    #[pyo3(signature = (name, shape, dtype=None))]
    fn array<'py>(
        &self,
        name: &str,
        shape: &Bound<'py, PyAny>,
        dtype: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.view(shape, dtype, |heap, wanted| {
            Ok(heap.typed_root(name, wanted)?.start)
        })
    }

    /// If the heap has a layout of `migrates_from`, calls `convert(heap, layout)`. The next
    /// commit stores the result. Until then the old build can return. An exception ends the heap.
    fn migrate(slf: &Bound<'_, Self>, convert: &Bound<'_, PyAny>) -> PyResult<()> {
        let (py, this) = (slf.py(), slf.get());
        let Some(layout) = this.with(py, outlive_heap::Heap::begin_migration)? else {
            return Ok(());
        };
        let Err(error) = convert.call1((slf, layout)) else {
            return this.with(py, outlive_heap::Heap::finish_migration);
        };
        let cause = error.to_string();
        this.with(py, |heap| {
            heap.fail_migration(&cause);
            Ok(())
        })?;
        Err(error)
    }

    /// During a migration, removes an array from the heap, and returns a copy of it.
    #[pyo3(signature = (name, shape, dtype=None))]
    fn take_array<'py>(
        &self,
        name: &str,
        shape: &Bound<'py, PyAny>,
        dtype: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.view(shape, dtype, |heap, wanted| heap.take_root(name, wanted))?
            .call_method0("copy")
    }

    /// Commits the changes to all arrays atomically, and waits. Returns a receipt.
    fn commit(&self, py: Python<'_>) -> PyResult<Option<Receipt>> {
        // A large commit would wait for the end of an outage where Ctrl-C cannot interrupt it.
        loop {
            if let Some(commit) = self.with(py, outlive_heap::Heap::try_commit)? {
                return self.begun(commit).wait(py, None);
            }
            py.detach(|| std::thread::sleep(SIGNALS_EVERY));
            py.check_signals()?;
        }
    }

    /// As `commit`, but returns a `Commit` as soon as the arrays may change again.
    fn begin_commit(&self, py: Python<'_>) -> PyResult<Commit> {
        Ok(self.begun(self.with(py, outlive_heap::Heap::commit)?))
    }

    /// Undoes all changes since the last commit. Raises `Invalid` if an array was made since.
    fn rollback(&self, py: Python<'_>) -> PyResult<()> {
        self.with(py, outlive_heap::Heap::rollback)
    }

    /// Tells the next commit that this array or slice may have changed. The finder "touch" needs
    /// that for every write, and "userfaultfd" for those of a GPU or another process. A program
    /// that names that finder also needs it for writes by RDMA or to io_uring's registered buffers.
    fn touch(&self, py: Python<'_>, array: &Bound<'_, PyAny>) -> PyResult<()> {
        let (address, bytes) = py
            .import("outlive._arrays")?
            .call_method1("span", (array,))?
            .extract()?;
        self.with(py, |heap| {
            heap.touch(std::ptr::without_provenance(address), bytes)
        })
    }

    /// Frees the second copy that this process holds of each page that it has written.
    fn trim(&self, py: Python<'_>) -> PyResult<()> {
        self.with(py, outlive_heap::Heap::trim)
    }

    /// Gives the heap another layout number, atomically with the next commit.
    fn set_layout(&self, py: Python<'_>, layout: u64) -> PyResult<()> {
        self.with(py, |heap| {
            heap.set_layout(layout);
            Ok(())
        })
    }

    /// How full the heap is, and how many standbys it has. Asks no server. Raises `Fenced` or
    /// `Stopped` once this process has lost the heap, so an idle owner can poll it.
    fn status(&self, py: Python<'_>) -> PyResult<HeapStatus> {
        let status = self.with(py, outlive_heap::Heap::status)?;
        Ok(HeapStatus {
            size: status.size,
            used: status.used,
            standbys: status.standbys,
            is_full: status.is_full,
            is_paused: status.is_paused,
            is_connected: status.is_connected,
        })
    }

    /// How commits find changes.
    #[getter]
    fn finder(&self, py: Python<'_>) -> PyResult<String> {
        self.with(py, |heap| Ok(heap.finder().to_string()))
    }

    /// Waits for all commits, and lets a standby take over. Warns of uncommitted changes. Arrays
    /// stay usable, as ordinary memory.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        match self.end(py, false)? {
            true => warn(py, "the heap was closed without a commit of its last changes"),
            false => Ok(()),
        }
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (kind, error, _traceback, /))]
    fn __exit__(
        &self,
        kind: &Bound<'_, PyAny>,
        error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        if kind.is_none() {
            return self.close(kind.py());
        }
        let closing = kind.py().import("outlive._closing")?;
        let has_failed = !closing.call_method1("is_normal_end", (error,))?.is_truthy()?;
        after_block(self.end(kind.py(), has_failed).map(drop), error)
    }
}

/// An array's `Form`, and its type as a root.
pub(crate) fn form<'py>(
    shape: &Bound<'py, PyAny>,
    dtype: Option<&Bound<'py, PyAny>>,
) -> PyResult<(Bound<'py, PyAny>, RootType)> {
    let form = shape
        .py()
        .import("outlive._arrays")?
        .call_method1("Form", (shape, dtype))?;
    let wanted = RootType::new(
        form.getattr("bytes")?.extract()?,
        form.getattr("fingerprint")?.extract()?,
    );
    Ok((form, wanted))
}

/// How full a heap is, and what protects it; see `Heap.status`.
#[pyclass(frozen, get_all, module = "outlive")]
pub(crate) struct HeapStatus {
    /// Bytes of the heap now.
    size: usize,
    /// Bytes of its arrays, with the heap's own data.
    used: usize,
    /// How many processes follow it. `None` while no manager says.
    standbys: Option<u32>,
    /// Whether it had no room for an array, and has not grown since.
    is_full: bool,
    /// Whether an operator has turned takeovers off.
    is_paused: bool,
    /// Whether it has a connection to its region. Commits wait while it has none.
    is_connected: bool,
}

#[pymethods]
impl HeapStatus {
    fn __repr__(&self) -> String {
        let standbys = self
            .standbys
            .map_or_else(|| "None".to_owned(), |count| count.to_string());
        format!(
            "HeapStatus(size={}, used={}, standbys={standbys})",
            self.size, self.used
        )
    }
}

/// The bytes of a root. An array holds this as its base, and so keeps them mapped.
#[pyclass(frozen, module = "outlive")]
struct Root {
    address: usize,
    bytes: usize,
    _mapping: KeepMapped,
}

#[pymethods]
impl Root {
    #[getter]
    fn __array_interface__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let (interface, is_read_only) = (PyDict::new(py), false);
        interface.set_item("version", 3)?;
        interface.set_item("typestr", "|u1")?;
        interface.set_item("shape", (self.bytes,))?;
        interface.set_item("data", (self.address, is_read_only))?;
        Ok(interface)
    }
}

/// A finder, by its name.
pub(crate) struct FinderName(pub(crate) Finder);

impl<'py> FromPyObject<'_, 'py> for FinderName {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        let name = object.extract::<String>()?;
        let mut finders = [
            Finder::Userfaultfd,
            Finder::Pagemap,
            Finder::Touch,
            Finder::Compare,
        ]
        .into_iter();
        finders
            .find(|finder| finder.to_string() == name)
            .map(Self)
            .ok_or_else(|| {
                PyValueError::new_err(format!(
                    "{name:?} is no finder: \"userfaultfd\", \"pagemap\", \"touch\" or \"compare\""
                ))
            })
    }
}
