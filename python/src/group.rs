//! Groups of processes that commit as one.

use std::sync::Mutex;

use outlive::Error;
use outlive::group::{self, Shard};
use pyo3::prelude::*;
use pyo3::types::PyType;

use crate::commit::Receipt;
use crate::errors::{raise, to_py};
use crate::local::Local;
use crate::lock;
use crate::parts::{Parts, Spare};
use crate::session::Session;

/// A shard as a tuple, which any transport between processes can carry.
type Plain = (String, u64, u64);
/// A session, and the arguments of its `group`: name, copies and their minimum.
type Arguments = (Py<Session>, String, u32, u32);
/// A handle of this process. `None` once it is closed.
type Handle<H> = Local<Mutex<Option<H>>>;

/// Several processes that save one state together. Each rank saves a shard, and the coordinator
/// commits all of them atomically. A shard is a tuple: its region, the sequence of its snapshot,
/// and the generation of the coordinator that may commit it.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Group(pub(crate) Arguments);

impl Group {
    fn connected(&self, py: Python<'_>) -> PyResult<group::Group> {
        let (session, name, copies, min_copies) = &self.0;
        let group = group::Group::new(&session.get().connected(py)?, name);
        Ok(group.copies(*copies).min_copies(*min_copies))
    }
}

#[pymethods]
impl Group {
    /// Makes this process the coordinator, and stops the present one. Ranks save after this.
    fn coordinator(&self, py: Python<'_>) -> PyResult<Coordinator> {
        let group = self.connected(py)?;
        let coordinator = py.detach(|| group.coordinator()).map_err(to_py)?;
        Ok(Coordinator(Local::new(Mutex::new(Some(coordinator)))))
    }

    /// The rank of this number. Its first save stops an earlier process of the same rank.
    fn rank(&self, py: Python<'_>, number: u32) -> PyResult<Rank> {
        let member = self.connected(py)?.member(number);
        Ok(Rank(Local::new(Mutex::new(Some(member))), Spare::default()))
    }

    /// The shards and the note of the last commit; None if there was none.
    fn manifest(&self, py: Python<'_>) -> PyResult<Option<(Vec<Plain>, Vec<u8>)>> {
        let group = self.connected(py)?;
        let manifest = py.detach(|| group.manifest()).map_err(to_py)?;
        Ok(manifest.map(|manifest| (manifest.shards.into_iter().map(plain).collect(), manifest.note)))
    }

    #[classmethod]
    fn _restore(_class: &Bound<'_, PyType>, arguments: Arguments) -> Self {
        Self(arguments)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (Arguments,))> {
        let (session, name, copies, min_copies) = &self.0;
        let arguments = (session.clone_ref(py), name.clone(), *copies, *min_copies);
        Ok((py.get_type::<Self>().getattr("_restore")?, (arguments,)))
    }
}

/// Commits the shards of a group as one.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Coordinator(Handle<group::Coordinator>);

#[pymethods]
impl Coordinator {
    /// Makes these shards the group's state, with a note such as the step.
    fn commit(&self, py: Python<'_>, shards: Vec<Plain>, note: &[u8]) -> PyResult<Receipt> {
        let shard = |(region, sequence, coordinator)| Shard {
            region,
            sequence,
            coordinator,
        };
        let shards = shards.into_iter().map(shard).collect();
        with(py, &self.0, |coordinator| coordinator.commit(shards, note)).map(Receipt)
    }

    /// Gives up the shards that were saved and not committed, after a step has failed.
    fn abandon(&self, py: Python<'_>) -> PyResult<()> {
        with(py, &self.0, group::Coordinator::abandon)
    }

    /// Gives up the group's region.
    fn close(&self, py: Python<'_>) {
        close(py, &self.0);
    }
}

/// Saves the shards of one process of a group.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Rank(Handle<group::Member>, Spare);

#[pymethods]
impl Rank {
    /// Saves buffers as `Region.save` does. Returns the shard, for the coordinator.
    #[pyo3(signature = (*buffers, copy=true))]
    fn save(&self, py: Python<'_>, buffers: Vec<Bound<'_, PyAny>>, copy: bool) -> PyResult<Plain> {
        let Parts { bytes, loan, samples } = Parts::of(&buffers, copy, &self.1)?;
        let shard = with(py, &self.0, |member| match samples {
            Some(_) => member.save_lent(bytes),
            None => member.save(bytes),
        })?;
        // A shard that the coordinator does not get is never committed.
        if samples.is_some_and(|samples| samples.have_changed()) {
            let text = "a buffer changed while the shard was saved: save a copy";
            return Err(raise("Changed", text, |_| Ok(())));
        }
        py.detach(|| loan.end());
        Ok(plain(shard))
    }

    /// Gives up this rank's region.
    fn close(&self, py: Python<'_>) {
        self.1.free();
        close(py, &self.0);
    }
}

/// Uses a handle that may be closed, detached from the interpreter.
fn with<H: Send, T: Send>(
    py: Python<'_>,
    handle: &Handle<H>,
    act: impl FnOnce(&mut H) -> outlive::Result<T> + Send,
) -> PyResult<T> {
    let handle = handle.get()?;
    py.detach(|| lock(handle).as_mut().map_or(Err(Error::Closed), act))
        .map_err(to_py)
}

/// Does nothing in a forked child.
fn close<H: Send>(py: Python<'_>, handle: &Handle<H>) {
    if let Some(handle) = handle.here() {
        py.detach(|| *lock(handle) = None);
    }
}

fn plain(shard: Shard) -> Plain {
    (shard.region, shard.sequence, shard.coordinator)
}
