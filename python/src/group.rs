//! Groups of processes that commit as one.

use std::sync::Mutex;

use outlive::Error;
use outlive::group::{self, Shard};
use pyo3::prelude::*;

use crate::commit::Receipt;
use crate::errors::to_py;
use crate::lending::lend;
use crate::lock;

/// A shard as a tuple, which any transport between processes can carry.
type Plain = (String, u64, u64);

/// Several processes that save one state together. Each rank saves a shard, and the coordinator
/// commits all of them atomically. A shard is a tuple: its region, the sequence of its snapshot,
/// and the generation of the coordinator that may commit it.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Group(pub(crate) group::Group);

#[pymethods]
impl Group {
    /// Makes this process the coordinator, and stops the present one. Ranks save after this.
    fn coordinator(&self, py: Python<'_>) -> PyResult<Coordinator> {
        let coordinator = py.detach(|| self.0.coordinator()).map_err(to_py)?;
        Ok(Coordinator(Mutex::new(Some(coordinator))))
    }

    /// The rank of this number. Its first save stops an earlier process of the same rank.
    fn rank(&self, number: u32) -> Rank {
        Rank(Mutex::new(Some(self.0.member(number))))
    }

    /// The shards and the note of the last commit; None if there was none.
    fn manifest(&self, py: Python<'_>) -> PyResult<Option<(Vec<Plain>, Vec<u8>)>> {
        let manifest = py.detach(|| self.0.manifest()).map_err(to_py)?;
        Ok(manifest.map(|manifest| (manifest.shards.into_iter().map(plain).collect(), manifest.note)))
    }
}

/// Commits the shards of a group as one.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Coordinator(Mutex<Option<group::Coordinator>>);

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
        py.detach(|| *lock(&self.0) = None);
    }
}

/// Saves the shards of one process of a group.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Rank(Mutex<Option<group::Member>>);

#[pymethods]
impl Rank {
    /// Saves buffers as `Region.save` does. Returns the shard, for the coordinator.
    #[pyo3(signature = (*buffers))]
    fn save(&self, py: Python<'_>, buffers: Vec<Bound<'_, PyAny>>) -> PyResult<Plain> {
        let (parts, loan) = lend(&buffers)?;
        let shard = with(py, &self.0, |member| member.save(parts))?;
        py.detach(|| loan.end());
        Ok(plain(shard))
    }

    /// Gives up this rank's region.
    fn close(&self, py: Python<'_>) {
        py.detach(|| *lock(&self.0) = None);
    }
}

/// Uses a handle that may be closed, detached from the interpreter.
fn with<H: Send, T: Send>(
    py: Python<'_>,
    handle: &Mutex<Option<H>>,
    act: impl FnOnce(&mut H) -> outlive::Result<T> + Send,
) -> PyResult<T> {
    py.detach(|| lock(handle).as_mut().map_or(Err(Error::Closed), act))
        .map_err(to_py)
}

fn plain(shard: Shard) -> Plain {
    (shard.region, shard.sequence, shard.coordinator)
}
