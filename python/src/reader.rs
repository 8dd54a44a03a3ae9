//! Readers, which can follow a region and take it over.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use outlive::reading::Overrun;
use outlive::{Backup, LoadOptions, TakeoverOptions};
use pyo3::prelude::*;

use crate::arguments::duration;
use crate::errors::to_py;
use crate::following::Following;
use crate::lending::fill;
use crate::local::Local;
use crate::lock;
use crate::region::Region;
use crate::set::{Set, SetInfo, SnapshotInfo, State};
use crate::waiting::wait;

/// Reads a region without its owner noticing. One thread at a time uses it, others wait.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Reader {
    session: Local<outlive::Session>,
    following: Local<Mutex<Following>>,
    /// How this process is called if it takes the region over.
    takeover: TakeoverOptions,
}

impl Reader {
    /// A standby has the `takeover` options that it announced.
    pub(crate) fn new(
        session: &outlive::Session,
        name: &str,
        backup: Backup,
        takeover: Option<TakeoverOptions>,
    ) -> Self {
        Self {
            session: Local::new(session.clone()),
            following: Local::new(Mutex::new(Following::new(backup, name, takeover.is_some()))),
            takeover: takeover.unwrap_or_default(),
        }
    }

    /// Uses the reader, detached from the interpreter.
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&mut Backup) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        let following = self.following.get()?;
        py.detach(|| act(&mut lock(following).backup)).map_err(to_py)
    }
}

#[pymethods]
impl Reader {
    /// The newest snapshot and the updates after it. With `sequence`, an earlier snapshot that the
    /// region keeps.
    #[pyo3(signature = (*, sequence=None))]
    fn load(&self, py: Python<'_>, sequence: Option<u64>) -> PyResult<State> {
        let options = LoadOptions {
            sequence,
            ..LoadOptions::default()
        };
        let sets = self.with(py, |backup| backup.load(&options))?;
        State::new(py, sets)
    }

    /// The snapshot that the state begins with, or the newest one with this `label`, without its
    /// bytes. None if there is none.
    #[pyo3(signature = (*, label=None))]
    fn snapshot(&self, py: Python<'_>, label: Option<&str>) -> PyResult<Option<SnapshotInfo>> {
        let found = self.with(py, |backup| match label {
            None => Ok(backup.outline()?.snapshot),
            Some(label) => Ok(backup.snapshots()?.into_iter().rfind(|kept| kept.label == label)),
        })?;
        Ok(found.map(SnapshotInfo::from))
    }

    /// The state as `load` gives it, without the bytes of its snapshot.
    #[pyo3(name = "_outline")]
    fn outline(&self, py: Python<'_>) -> PyResult<(Option<SnapshotInfo>, Vec<Set>)> {
        let outline = self.with(py, Backup::outline)?;
        let updates = outline.updates.into_iter().map(Set::from).collect();
        Ok((outline.snapshot.map(SnapshotInfo::from), updates))
    }

    /// Fills buffers with the bytes of a snapshot, and verifies them. Each range is an offset in
    /// the snapshot and a buffer. Little else of the snapshot is transferred. After an exception
    /// the content of the buffers is not valid.
    #[pyo3(signature = (sequence, *ranges))]
    fn load_into(&self, py: Python<'_>, sequence: u64, ranges: Vec<(u64, Bound<'_, PyAny>)>) -> PyResult<()> {
        let (offsets, objects): (Vec<_>, Vec<_>) = ranges.into_iter().unzip();
        let following = self.following.get()?;
        let loaded = fill(py, &objects, |buffers| {
            lock(following)
                .backup
                .load_into(sequence, offsets.into_iter().zip(buffers))
        });
        loaded?.map_err(to_py)
    }

    /// The sets that this reader has not returned yet, in order; at first, the whole state. A
    /// caller that applies them in turn has the owner's state. If another region has the name now,
    /// or the unit has lost what was returned, they begin again with a snapshot or a clear.
    fn read_new(&self, py: Python<'_>) -> PyResult<Vec<Set>> {
        let (session, following) = (self.session.get()?, self.following.get()?);
        py.detach(|| lock(following).read_all_new(session)).map_err(to_py)
    }

    /// Yields each set as soon as it is there, without end: `for` and `async for` wait for the next
    /// one. Polls at the given interval in seconds; each poll reads some bytes from the unit's
    /// memory.
    #[pyo3(signature = (*, every=0.005))]
    fn follow(slf: Bound<'_, Self>, every: f64) -> PyResult<Updates> {
        Ok(Updates {
            reader: slf.unbind(),
            every: duration(every)?,
            ready: Local::new(Mutex::default()),
        })
    }

    /// The snapshots that the region keeps, oldest first. Fast, since it reads only their seals.
    fn snapshots(&self, py: Python<'_>) -> PyResult<Vec<SnapshotInfo>> {
        let kept = self.with(py, Backup::snapshots)?;
        Ok(kept.into_iter().map(SnapshotInfo::from).collect())
    }

    /// Every set that the region keeps, without its bytes. Reads and checks all of them.
    fn log(&self, py: Python<'_>) -> PyResult<Vec<SetInfo>> {
        let log = self.with(py, Backup::log)?;
        Ok(log.into_iter().map(SetInfo::from).collect())
    }

    /// Waits until the region's owner seems to have failed, or has closed the region. Returns why,
    /// or None if `timeout` seconds were too short.
    #[pyo3(signature = (timeout=None))]
    fn await_failure(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<String>> {
        let timeout = duration(timeout.unwrap_or(f64::INFINITY))?;
        let found = wait(py, timeout, |time| {
            self.with(py, |backup| backup.await_failure(time))
        })?;
        Ok(found.map(|suspicion| match suspicion {
            outlive::reading::Suspicion::OwnerLost => "its connection is lost".to_owned(),
            outlive::reading::Suspicion::Silent { since } => format!("it has been silent for {since:.1?}"),
            outlive::reading::Suspicion::Closed => "it has closed the region".to_owned(),
            other => format!("{other:?}"),
        }))
    }

    /// What the region holds: "checkpoints", "pair", "directory", "heap", "training_run" or
    /// "group". None if it is empty.
    fn content(&self, py: Python<'_>) -> PyResult<Option<&'static str>> {
        Ok(self
            .with(py, Backup::content)?
            .map(outlive::layers::Content::name))
    }

    /// Makes this process the region's owner. The former owner is stopped first, and not a byte
    /// that it still sends arrives. Then what this reader had not read is read.
    ///
    /// With `accept_loss=True`, damaged sets are given up.
    #[pyo3(signature = (*, accept_loss=false))]
    fn take_over(&self, py: Python<'_>, accept_loss: bool) -> PyResult<TakenOver> {
        let mut options = self.takeover.clone();
        options.accept_loss = accept_loss;
        let taken = self.with(py, |backup| backup.takeover(&options))?;
        let sets = taken.unread.into_iter().map(|set| Py::new(py, Set::from(set)));
        let missing = |overrun: Option<Overrun>| overrun.map(|overrun| (overrun.from, overrun.to));
        Ok(TakenOver {
            region: Py::new(py, Region::new(py, self.session.get()?, taken.primary)?)?,
            unread: sets.collect::<PyResult<_>>()?,
            overrun: missing(taken.overrun),
            diverged: missing(taken.diverged),
            certificate: Py::new(py, Certificate(taken.certificate))?,
        })
    }
}

/// The sets of a region as they come; see `Reader.follow`.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Updates {
    reader: Py<Reader>,
    every: Duration,
    ready: Local<Mutex<VecDeque<Set>>>,
}

#[pymethods]
impl Updates {
    fn __iter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Set> {
        loop {
            self.fetch(py)?;
            if let Some(set) = self.take()? {
                return Ok(set);
            }
            wait(py, self.every, |time| {
                py.detach(|| thread::sleep(time));
                Ok(None::<()>)
            })?;
        }
    }

    fn __aiter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __anext__<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let every = slf.get().every.as_secs_f64();
        slf.py()
            .import("outlive._aio")?
            .call_method1("following", (slf, every))
    }

    /// Reads new sets unless some are ready. They stay here, so a cancelled task loses none.
    #[pyo3(name = "_fetch")]
    fn fetch(&self, py: Python<'_>) -> PyResult<()> {
        let (reader, ready) = (self.reader.get(), self.ready.get()?);
        let (session, following) = (reader.session.get()?, reader.following.get()?);
        let fetched = py.detach(|| {
            // Held until the sets are queued, so that two threads keep their order.
            let mut following = lock(following);
            if lock(ready).is_empty() {
                let (sets, _) = following.read_batch(session)?;
                lock(ready).extend(sets);
            }
            Ok(())
        });
        fetched.map_err(to_py)
    }

    /// The next set if one is ready.
    #[pyo3(name = "_take")]
    fn take(&self) -> PyResult<Option<Set>> {
        Ok(lock(self.ready.get()?).pop_front())
    }
}

/// The result of a takeover.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct TakenOver {
    /// The region, which this process owns now.
    #[pyo3(get)]
    region: Py<Region>,
    /// The sets that the reader had not returned yet, in order.
    #[pyo3(get)]
    unread: Vec<Py<Set>>,
    /// The first and the last sequence that were overwritten before the reader got them. `unread`
    /// then begins with a snapshot.
    #[pyo3(get)]
    overrun: Option<(u64, u64)>,
    /// The first and the last sequence that the reader has returned and that the region does not
    /// have. `unread` then starts from the beginning.
    #[pyo3(get)]
    diverged: Option<(u64, u64)>,
    /// What the takeover found, and how long each step took.
    #[pyo3(get)]
    certificate: Py<Certificate>,
}

/// Proof of one takeover. `str()` of it is a readable summary.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Certificate(outlive::Certificate);

#[pymethods]
impl Certificate {
    /// The generation that was stopped.
    #[getter]
    fn fenced_generation(&self) -> u64 {
        self.0.fenced_generation
    }

    /// The new owner's generation.
    #[getter]
    fn generation(&self) -> u64 {
        self.0.generation
    }

    /// Sequence of the last set that the former owner had committed, or more.
    #[getter]
    fn last_sequence(&self) -> u64 {
        self.0.last_sequence
    }

    /// Sets that were begun and never committed.
    #[getter]
    fn torn_sets(&self) -> u64 {
        self.0.torn_sets
    }

    /// Seconds from the former owner's last heartbeat until the first commit was possible.
    #[getter]
    fn seconds(&self) -> f64 {
        self.0.total().as_secs_f64()
    }

    fn __str__(&self) -> String {
        self.0.to_string()
    }

    fn __repr__(&self) -> String {
        format!("<Certificate: {}>", self.0)
    }
}
