//! The way to the manager, which knows all regions.

use std::path::{self, PathBuf};
use std::sync::Mutex;

use outlive::connecting::SessionOptions;
use outlive::layers::{Content, Declaration};
use outlive::status::RegionView;
use outlive::{BackupOptions, Context, Error, OpenOptions, RegionSpec, TakeoverOptions};
use outlive_pair::PairConfig;
use pyo3::prelude::*;
use pyo3::types::PyType;

use crate::arguments::{LevelName, Size, duration};
use crate::errors::{to_py, warn};
use crate::group::Group;
use crate::heap::{FinderName, Heap};
use crate::local::Local;
use crate::lock;
use crate::member::Member;
use crate::reader::Reader;
use crate::region::Region;
use crate::set::State;

/// Connects to the manager that a context file names. Without one, takes the file that
/// `outlive serve` has written, or the one in the environment variable OUTLIVE_CONTEXT. If manager
/// or unit cannot be reached, calls try again for `retry_for` seconds. By default that is 10, and
/// a heap's owner waits for any time. Without `shared_memory`, all data crosses the network, also
/// to a unit on this host.
#[pyfunction]
#[pyo3(signature = (context=None, *, retry_for=None, shared_memory=true))]
pub(crate) fn connect(
    py: Python<'_>,
    context: Option<PathBuf>,
    retry_for: Option<f64>,
    shared_memory: bool,
) -> PyResult<Session> {
    let context = match context {
        Some(context) => context,
        None => py.detach(default_context).map_err(to_py)?,
    };
    let mut session = Session::new((context, retry_for, shared_memory));
    session.connected(py)?;
    // Another process may have another working directory.
    session.arguments.0 = path::absolute(&session.arguments.0)?;
    Ok(session)
}

/// The path of a context file that can be used.
fn default_context() -> outlive::Result<PathBuf> {
    let found = Context::default_path().and_then(|path| Context::load(&path).map(|_| path));
    found.map_err(|error| match error {
        Error::Context { path, problem } => {
            let problem = format!(
                "{problem}; start `outlive serve`, or let outlive.embedded(\"state.outlive\") start a server"
            );
            Error::Context { path, problem }
        }
        error => error,
    })
}

/// The arguments of `connect`. They hold no secret.
type Arguments = (PathBuf, Option<f64>, bool);

/// Creates, lists, opens and deletes regions. Threads may share it. In a forked child, or after it
/// was pickled, it reads its context file again and connects at its first use.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct Session {
    arguments: Arguments,
    /// Locked only while attached to the interpreter, so never during a fork.
    connection: Mutex<Option<Local<outlive::Session>>>,
}

impl Session {
    fn new(arguments: Arguments) -> Self {
        let connection = Mutex::default();
        Self {
            arguments,
            connection,
        }
    }

    /// The connection of this process.
    pub(crate) fn connected(&self, py: Python<'_>) -> PyResult<outlive::Session> {
        if let Some(session) = lock(&self.connection).as_ref().and_then(Local::here) {
            return Ok(session.clone());
        }
        let (context, retry_for, shared_memory) = &self.arguments;
        let options = SessionOptions {
            retry_for: retry_for.map_or(Ok(SessionOptions::default().retry_for), duration)?,
        };
        let connected = py.detach(|| {
            let context = Context::load(context)?.with_shared_memory(*shared_memory);
            outlive::Session::connect_with(&context.with_rdma_from_environment()?, options)
        });
        let session = connected.map_err(to_py)?;
        *lock(&self.connection) = Some(Local::new(session.clone()));
        Ok(session)
    }

    /// Uses the session, detached from the interpreter.
    fn with<T: Send>(
        &self,
        py: Python<'_>,
        act: impl FnOnce(&outlive::Session) -> outlive::Result<T> + Send,
    ) -> PyResult<T> {
        let session = self.connected(py)?;
        py.detach(|| act(&session)).map_err(to_py)
    }

    /// Warns if the region exists and has another number of copies than the caller asks for.
    fn warn_of_other_copies(&self, py: Python<'_>, name: &str, copies: u32, min_copies: u32) -> PyResult<()> {
        let asked = RegionSpec::checkpoint(0).copies(copies).min_copies(min_copies);
        if let Some(warning) = self.with(py, |session| Ok(session.other_copies(name, &asked)))? {
            warn(py, &warning)?;
        }
        Ok(())
    }
}

#[pymethods]
impl Session {
    /// Opens a region for writing. This process owns it until it is closed. With a `size`, makes
    /// the region if there is none; see `create` for what else to say then.
    ///
    /// `take_over=True` takes it from an owner that is alive, and stops that one. `owner` names
    /// this owner to others, for example an address. `level` is "placed" or "persistent"; by
    /// default the strongest that the unit offers.
    ///
    /// With `since`, a result of `describe`, it raises `Fenced` and stops no owner if another
    /// process has opened or replaced the region since then.
    ///
    /// A region that holds another `content`, such as a pair or a heap, raises `Invalid`. That of a
    /// training run or a group opens, for example to pin, and only a write to it raises `Invalid`.
    /// "any" allows everything. `parent` names the region that it is a part of.
    #[pyo3(signature = (
        name, *, size=None, slots=0, max_snapshot=None, copies=0, min_copies=0, take_over=false, owner="",
        level=None, since=None, content="checkpoints", parent=""
    ))]
    #[allow(clippy::too_many_arguments, reason = "they have names in Python")]
    fn open(
        &self,
        py: Python<'_>,
        name: &str,
        size: Option<Size>,
        slots: u32,
        max_snapshot: Option<Size>,
        copies: u32,
        min_copies: u32,
        take_over: bool,
        owner: &str,
        level: Option<LevelName>,
        since: Option<&RegionInfo>,
        content: &str,
        parent: &str,
    ) -> PyResult<Region> {
        let options = OpenOptions {
            take_over,
            owner: owner.to_owned(),
            level: level.map(|level| level.0),
            ..OpenOptions::default()
        };
        self.warn_of_other_copies(py, name, copies, min_copies)?;
        let spec = size.map(|size| spec(&size, slots, max_snapshot, copies).min_copies(min_copies));
        let primary = self.with(py, |session| {
            let session = session.declaring(declaration(content, parent)?);
            if let Some(RegionInfo(seen)) = since {
                if seen.name != name {
                    let reason = format!("`since` describes region {}, not {name}", seen.name);
                    return Err(Error::Invalid { reason });
                }
                return session.primary_since(seen, &options);
            }
            match (session.primary(name, &options), &spec) {
                (Err(Error::NoSuchRegion { .. }), Some(spec)) => match session.create_and_wait(name, spec) {
                    // Another process may have been faster.
                    Ok(_) | Err(Error::RegionExists { .. }) => session.primary(name, &options),
                    Err(error) => Err(error),
                },
                (opened, _) => opened,
            }
        })?;
        Region::new(py, &self.connected(py)?, primary)
    }

    /// Makes a region of `size` bytes. It keeps `slots` snapshots (at least 2), each of at most
    /// `max_snapshot` bytes (by default a quarter of the size), and updates in the rest. It has
    /// `copies` on different hosts: by default 2 if the manager has units on three hosts, else 1.
    /// Commits wait while fewer than `min_copies` are in sync: by default 2 of three, else 1.
    #[pyo3(signature = (name, size, *, slots=0, max_snapshot=None, copies=0, min_copies=0))]
    #[allow(clippy::too_many_arguments, reason = "they have names in Python")]
    fn create(
        &self,
        py: Python<'_>,
        name: &str,
        size: Size,
        slots: u32,
        max_snapshot: Option<Size>,
        copies: u32,
        min_copies: u32,
    ) -> PyResult<RegionInfo> {
        let spec = spec(&size, slots, max_snapshot, copies).min_copies(min_copies);
        self.with(py, |session| session.create_and_wait(name, &spec))
            .map(RegionInfo)
    }

    /// Reads a region, without its owner noticing.
    fn read(&self, py: Python<'_>, name: &str) -> PyResult<Reader> {
        let backup = self.with(py, |session| session.backup(name))?;
        Ok(Reader::new(&self.connected(py)?, name, backup, None))
    }

    /// Reads a region, ready to take it over within milliseconds, also while no manager is there.
    /// An owner that has been silent for `suspect_after` seconds counts as failed. The rest is as
    /// for `open`.
    #[pyo3(signature = (name, *, owner="", level=None, suspect_after=None, content="checkpoints", parent=""))]
    #[allow(clippy::too_many_arguments, reason = "they have names in Python")]
    fn stand_by(
        &self,
        py: Python<'_>,
        name: &str,
        owner: &str,
        level: Option<LevelName>,
        suspect_after: Option<f64>,
        content: &str,
        parent: &str,
    ) -> PyResult<Reader> {
        let mut takeover = TakeoverOptions::owner(owner);
        takeover.open.level = level.map(|level| level.0);
        let mut options = BackupOptions {
            stand_by: Some(takeover.open.clone()),
            ..BackupOptions::default()
        };
        if let Some(time) = suspect_after {
            options.suspect_after = duration(time)?;
        }

        let backup = self.with(py, |session| {
            session
                .declaring(declaration(content, parent)?)
                .backup_with(name, &options)
        })?;
        Ok(Reader::new(&self.connected(py)?, name, backup, Some(takeover)))
    }

    /// Joins a process pair, whose state lies in the region of this name. `service` makes an
    /// `outlive.Service` in the state before the first request. `address` is where clients reach
    /// this member. With a `size`, makes the region if there is none. As backup, it replaces a
    /// primary that has been silent for `suspect_after` seconds, by default 0.2. With
    /// `leased_reads`, it answers reads as primary from memory during a short lease.
    #[pyo3(signature = (
        name, service, *, address, size=None, copies=0, min_copies=0, level=None, suspect_after=None,
        leased_reads=false
    ))]
    #[allow(clippy::too_many_arguments, reason = "they have names in Python")]
    fn join(
        &self,
        py: Python<'_>,
        name: &str,
        service: Py<PyAny>,
        address: &str,
        size: Option<Size>,
        copies: u32,
        min_copies: u32,
        level: Option<LevelName>,
        suspect_after: Option<f64>,
        leased_reads: bool,
    ) -> PyResult<Member> {
        self.warn_of_other_copies(py, name, copies, min_copies)?;
        let region = size.map(|size| spec(&size, 0, None, copies).min_copies(min_copies));
        let mut config = PairConfig::new(name, address, region);
        config.level = level.map(|level| level.0);
        config.leased_reads = leased_reads;
        if let Some(time) = suspect_after {
            config.suspect_after = duration(time)?;
        }
        Member::start(py, self.connected(py)?, config, service)
    }

    /// Returns a `Heap` that this process owns. While another process owns it, follows that one
    /// until it fails or closes the heap, or raises `Owned` after `timeout` seconds.
    ///
    /// `size` makes a missing heap, in a region 2.5 times as large, or grows a smaller one. A heap
    /// with another `layout` number is refused. `finder` is "userfaultfd", "pagemap", "compare" or
    /// "touch"; by default the first of them that works. `check=True` compares everything at
    /// each commit, and raises if the finder has missed a change. An owner that has been silent for
    /// `suspect_after` seconds within one call is replaced, so a standby needs a longer `timeout`.
    /// The heap grows for new arrays, up to `max_size`. Without that, it grows only for an array
    /// that is at most four times as large as the heap, and not if release 0.1.0 created it.
    /// `migrates_from` lists other layout numbers that `Heap.migrate` converts. `arrays` maps names
    /// to `(shape, dtype)`, so that a heap with other arrays is refused before it is taken over.
    /// The rest is as for `open`.
    #[pyo3(signature = (
        name, *, size=None, layout=0, timeout=None, finder=None, check=false, suspect_after=3.0, copies=0,
        owner="", level=None, max_size=None, migrates_from=None, arrays=None
    ))]
    #[allow(clippy::too_many_arguments, reason = "they have names in Python")]
    fn heap(
        &self,
        py: Python<'_>,
        name: &str,
        size: Option<Size>,
        layout: u64,
        timeout: Option<f64>,
        finder: Option<FinderName>,
        check: bool,
        suspect_after: f64,
        copies: u32,
        owner: &str,
        level: Option<LevelName>,
        max_size: Option<Size>,
        migrates_from: Option<Vec<u64>>,
        arrays: Option<&Bound<'_, pyo3::types::PyMapping>>,
    ) -> PyResult<Heap> {
        self.warn_of_other_copies(py, name, copies, 0)?;
        let mut options = outlive_heap::Options::new(size.map_or(0, |size| size.0).try_into()?);
        options.max_size = max_size.map(|size| size.0.try_into()).transpose()?;
        options.retry_for = self.arguments.1.map(duration).transpose()?;
        options.layout = layout;
        options.migrates_from = migrates_from.unwrap_or_default();
        for array in arrays.map(|it| it.items()).transpose()?.into_iter().flatten() {
            let (name, (shape, dtype)): (String, (Bound<'_, PyAny>, Bound<'_, PyAny>)) = array.extract()?;
            options
                .roots
                .push((Some(name), crate::heap::form(&shape, Some(&dtype))?.1));
        }
        options.finder = finder.map(|finder| finder.0);
        options.checks |= check;
        options.suspect_after = duration(suspect_after)?;
        options.copies = copies;
        options.owner = owner.to_owned();
        options.level = level.map(|level| level.0);
        let timeout = duration(timeout.unwrap_or(f64::INFINITY))?;
        Heap::own(py, &self.connected(py)?, name, &options, timeout)
    }

    /// Several processes that save one state together, each in a region of its own.
    #[pyo3(signature = (name, *, copies=0, min_copies=0))]
    fn group(slf: Bound<'_, Self>, name: &str, copies: u32, min_copies: u32) -> PyResult<Group> {
        slf.get()
            .warn_of_other_copies(slf.py(), name, copies, min_copies)?;
        Ok(Group((slf.unbind(), name.to_owned(), copies, min_copies)))
    }

    /// The state in a region.
    fn load(&self, py: Python<'_>, name: &str) -> PyResult<State> {
        let sets = self.with(py, |session| session.backup(name)?.read_all())?;
        State::new(py, sets)
    }

    /// All regions that this identity may see.
    fn regions(&self, py: Python<'_>) -> PyResult<Vec<RegionInfo>> {
        let regions = self.with(py, outlive::Session::regions)?;
        Ok(regions.into_iter().map(RegionInfo).collect())
    }

    /// The site's format level, which says which formats may be written. It only rises.
    fn format_level(&self, py: Python<'_>) -> PyResult<u32> {
        self.with(py, outlive::Session::format_level)
    }

    /// What is known of one region.
    fn describe(&self, py: Python<'_>, name: &str) -> PyResult<RegionInfo> {
        self.with(py, |session| session.describe(name)).map(RegionInfo)
    }

    /// Deletes a region and all that it holds. Refused while its owner is alive.
    fn delete(&self, py: Python<'_>, name: &str) -> PyResult<()> {
        self.with(py, |session| session.delete(name))
    }

    /// Gives a region two or three `copies`, which its owner resyncs meanwhile. A mirrored region
    /// cannot go back to one. `min_copies` is as for `create`.
    #[pyo3(signature = (name, copies, min_copies=0))]
    fn mirror(&self, py: Python<'_>, name: &str, copies: u32, min_copies: u32) -> PyResult<RegionInfo> {
        self.with(py, |session| session.mirror_with(name, copies, min_copies))
            .map(RegionInfo)
    }

    #[classmethod]
    fn _restore(_class: &Bound<'_, PyType>, arguments: Arguments) -> Self {
        Self::new(arguments)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (Arguments,))> {
        Ok((
            py.get_type::<Self>().getattr("_restore")?,
            (self.arguments.clone(),),
        ))
    }
}

fn declaration(content: &str, parent: &str) -> outlive::Result<Declaration> {
    match Content::from_name(content) {
        Some(content) => Ok(Declaration::of(content).part_of(parent)),
        None if content == "any" => Ok(Declaration::maintenance()),
        None => Err(Error::Invalid {
            reason: format!(
                "{content:?} is no content: use \"checkpoints\", \"any\", or what `Reader.content` returns"
            ),
        }),
    }
}

fn spec(size: &Size, slots: u32, max_snapshot: Option<Size>, copies: u32) -> RegionSpec {
    let spec = RegionSpec::checkpoint(size.0).slots(slots);
    spec.max_snapshot(max_snapshot.map_or(0, |size| size.0))
        .copies(copies)
}

/// What the manager knows of a region.
#[pyclass(frozen, module = "outlive")]
pub(crate) struct RegionInfo(RegionView);

#[pymethods]
impl RegionInfo {
    /// Tells it from an earlier region of the same name.
    #[getter]
    fn id(&self) -> String {
        self.0.id.to_string()
    }

    #[getter]
    fn name(&self) -> &str {
        &self.0.name
    }

    /// Its bytes.
    #[getter]
    fn size(&self) -> u64 {
        self.0.size
    }

    /// How many snapshots it keeps.
    #[getter]
    fn slots(&self) -> u32 {
        self.0.slots
    }

    /// Largest snapshot in bytes.
    #[getter]
    fn max_snapshot(&self) -> u64 {
        self.0.max_snapshot
    }

    /// Full copies that it should have, on different hosts.
    #[getter]
    fn copies(&self) -> u32 {
        self.0.copies
    }

    /// Commits wait while fewer copies are in sync.
    #[getter]
    fn min_copies(&self) -> u32 {
        self.0.min_copies
    }

    /// Rises with each owner.
    #[getter]
    fn generation(&self) -> u64 {
        self.0.generation
    }

    /// What the owner calls itself; empty if the region has no owner.
    #[getter]
    fn owner(&self) -> &str {
        &self.0.owner
    }

    /// Whether the owner is connected.
    #[getter]
    fn owner_alive(&self) -> bool {
        self.0.owner_alive
    }

    fn __repr__(&self) -> String {
        let RegionView {
            name, size, owner, ..
        } = &self.0;
        format!("<RegionInfo: {name:?}, {size} bytes, owner {owner:?}>")
    }
}
