//! Programs that another manager starts: a unit of systemd, a container, or a Compose project.
//!
//! ```text
//! supervisor ── start, stop ──► manager ──► the service's cgroups
//!     └── lease ──► guard ── freeze, kill ────────┘
//! ```
//!
//! The [manager](Managed) starts and stops the service, which so keeps its user, sandbox and
//! limits. Safety never waits for the manager: the [guard] freezes and kills the service through
//! its [cgroups]. They are found by their names each time, since a restart makes new ones.

mod cgroups;
mod command;
mod containers;
pub(crate) mod guard;
mod idle;
mod kept_mount;
mod run;
mod unit;
mod volumes;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use outlive_directory::lock;
use serde::{Deserialize, Serialize};

pub(super) use self::cgroups::move_to_guards;
pub use self::containers::Engine;
pub(super) use self::idle::Idle;
pub(super) use self::run::Run;

use self::cgroups::Member;
use self::command::{Patience, call};
use self::volumes::Volume;
use super::SupervisorError;
use crate::cgroup::Cgroup;

/// A service that another manager starts and stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Managed {
    /// The unit of systemd with this name.
    Unit(String),
    /// A container that exists already.
    Container {
        /// Its name.
        name: String,
        /// `None`: the engine that has a container of this name.
        engine: Option<Engine>,
    },
    /// The project of Docker Compose in the file with this absolute path.
    Compose(PathBuf),
}

/// What a manager says about its service.
#[derive(Clone, Debug, Default)]
struct Look {
    /// All parts, also those that do not run now.
    members: Vec<Member>,
    /// The parts that must have processes now.
    running: Vec<Member>,
    failures: Vec<Failure>,
    /// The writable ones.
    volumes: Vec<Volume>,
    /// The paths at which its containers have a folder or file of the host.
    destinations: Vec<PathBuf>,
    /// The manager passes sockets to the service, and those belong to another cgroup.
    inherits_sockets: bool,
}

/// A part of a service that has ended badly.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failure {
    /// Its name in a sentence.
    part: String,
    code: u8,
    /// It had files to save, and has ended by SIGKILL, as after its manager's time for a stop.
    was_killed: bool,
    /// The manager's words for the time, which tell one failure of a container from the next.
    at: String,
}

impl Managed {
    fn look(&self, patience: Patience<'_>) -> Result<Look, String> {
        match self {
            Self::Unit(name) => unit::look(name, patience),
            Self::Container { name, .. } => self.engine()?.inspect(&[name], patience),
            Self::Compose(file) => containers::look_at_project(file, patience),
        }
    }

    /// Makes the service's parts, so that they are known before they run.
    fn create(&self, patience: Patience<'_>) -> Result<(), String> {
        match self {
            Self::Unit(name) => {
                // Starts on the empty mount point may have used up the unit's limit. The command
                // fails for a unit that has never run.
                drop(call(unit::systemctl("reset-failed", name), patience));
                Ok(())
            }
            Self::Container { .. } => Ok(()),
            Self::Compose(file) => call(containers::compose(file, &["up", "--no-start"]), patience).map(drop),
        }
    }

    fn start(&self, patience: Patience<'_>) -> Result<(), String> {
        let command = match self {
            Self::Unit(name) => unit::systemctl("start", name),
            Self::Container { name, .. } => self.engine()?.command("start", &[name]),
            Self::Compose(file) => containers::compose(file, &["up", "--detach"]),
        };
        call(command, patience).map(drop)
    }

    fn stop(&self, patience: Patience<'_>) -> Result<(), String> {
        let command = match self {
            Self::Unit(name) => unit::systemctl("stop", name),
            Self::Container { name, .. } => self.engine()?.command("stop", &[name]),
            Self::Compose(file) => return containers::stop_project(file, patience),
        };
        call(command, patience).map(drop)
    }

    fn engine(&self) -> Result<Engine, String> {
        match self {
            Self::Container { name, engine } => engine.map_or_else(|| Engine::with_container(name), Ok),
            _ => Ok(Engine::Docker),
        }
    }
}

/// The same words on each host, and without a slash: they are the program's name in the region.
impl fmt::Display for Managed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit(name) => write!(f, "unit {}", name.trim_end_matches(".service")),
            Self::Container { name, .. } => write!(f, "container {}", name.trim_start_matches('/')),
            Self::Compose(file) => write!(
                f,
                "Compose file {}",
                file.file_name().unwrap_or_default().display()
            ),
        }
    }
}

/// A managed service on this host, whether or not it runs.
pub(super) struct Service {
    managed: Mutex<Managed>,
    /// The mount point.
    directory: PathBuf,
    /// Paths in a container whose loss the operator has accepted.
    not_kept: Vec<PathBuf>,
    /// What the manager has said last.
    known: Mutex<Look>,
    /// What the last [check](Self::check) has found: a warning, or why this host cannot start it.
    fitness: Mutex<Result<Option<String>, String>>,
}

impl Service {
    /// Fails if this host can never run a managed service, or not with this directory.
    pub(super) fn new(
        managed: &Managed,
        directory: &Path,
        not_kept: &[PathBuf],
    ) -> Result<Self, SupervisorError> {
        cgroups::require().map_err(SupervisorError::Managed)?;
        if let Managed::Compose(file) = managed
            && file
                .canonicalize()
                .as_ref()
                .unwrap_or(file)
                .starts_with(directory)
        {
            return Err(SupervisorError::Managed(format!(
                "{} is inside --dir, which is empty on a backup host: keep the file outside, or give --dir the subfolder with the data",
                file.display()
            )));
        }
        let service = Self {
            managed: Mutex::new(managed.clone()),
            directory: directory.to_owned(),
            not_kept: not_kept.to_vec(),
            known: Mutex::default(),
            fitness: Mutex::new(Ok(None)),
        };
        service.check();
        Ok(service)
    }

    /// Why this host cannot start the service, as far as is known.
    pub(super) fn lack(&self) -> Option<String> {
        lock(&self.fitness).clone().err()
    }

    /// Names the volumes that would not be kept if this host started the service.
    pub(super) fn warning(&self) -> Option<String> {
        lock(&self.fitness).clone().ok().flatten()
    }

    /// Stops the service in good order, before its directory is moved.
    pub(super) fn stop(&self, limit: Duration) -> Result<(), String> {
        match self.lack() {
            Some(lack) => Err(lack),
            None => self.managed().stop(Patience::of(limit)),
        }
    }

    /// The processes in its cgroups.
    pub(super) fn processes(&self) -> Vec<u32> {
        self.cgroups().iter().flat_map(Cgroup::processes).collect()
    }

    /// Whether this thread is in one of its cgroups. `None` if `/proc` does not tell.
    pub(super) fn has_thread(&self, thread: u32) -> Option<bool> {
        let cgroup = Cgroup::of_thread(thread)?;
        let known = lock(&self.known);
        Some(
            cgroup
                .path()
                .ancestors()
                .any(|it| known.members.iter().any(|member| member.has_cgroup(it))),
        )
    }

    /// Whether it sends through sockets that were not created in its cgroups.
    pub(super) fn inherits_sockets(&self) -> bool {
        lock(&self.known).inherits_sockets
    }

    /// Whether its files have the same paths as on the host.
    pub(super) fn is_unit(&self) -> bool {
        matches!(*lock(&self.managed), Managed::Unit(_))
    }

    /// Asks the manager whether this host has all that a start needs.
    fn check(&self) {
        let checked = self.look(Patience::QUESTION).and_then(|look| {
            if let Managed::Compose(file) = self.managed() {
                containers::find_images(&file)?;
            }
            self.judge_volumes(look.volumes, Patience::QUESTION)
        });
        *lock(&self.fitness) = checked;
    }

    /// [Judges](volumes::judge_planned) the volumes before a start. `listed` are those of the
    /// containers that exist.
    fn judge_volumes(
        &self,
        mut listed: Vec<Volume>,
        patience: Patience<'_>,
    ) -> Result<Option<String>, String> {
        match self.managed() {
            Managed::Unit(_) => return Ok(None),
            Managed::Compose(file) => listed = containers::volumes_of_project(&file, patience)?,
            container @ Managed::Container { .. } => {
                for volume in &mut listed {
                    if let Some(name) = &volume.name
                        && let Some(folder) = container.engine()?.bound_folder(name, patience)?
                    {
                        volume.source = folder;
                    }
                }
            }
        }
        volumes::judge_planned(&listed, &self.directory, &self.not_kept)
    }

    fn look(&self, patience: Patience<'_>) -> Result<Look, String> {
        let mut managed = self.managed();
        // Once it is known, a hung daemon of the other engine delays nothing.
        let found = managed.engine()?;
        if let Managed::Container { engine, .. } = &mut managed {
            *engine = Some(found);
        }
        lock(&self.managed).clone_from(&managed);
        let look = managed.look(patience)?;
        lock(&self.known).clone_from(&look);
        Ok(look)
    }

    fn managed(&self) -> Managed {
        lock(&self.managed).clone()
    }

    pub(super) fn cgroups(&self) -> Vec<Cgroup> {
        let members = lock(&self.known).members.clone();
        cgroups::of(&members)
    }

    fn has_processes(&self) -> bool {
        self.cgroups().iter().any(Cgroup::is_populated)
    }

    pub(super) fn kill(&self) {
        self.cgroups().iter().for_each(Cgroup::kill);
    }
}
