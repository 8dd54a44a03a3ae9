//! Services that another manager starts: a unit of systemd, a container, or a Compose project.
//!
//! ```text
//! supervisor ── start, stop ──► manager ──► the service's cgroups
//!     └── lease ──► guard ── freeze, kill ────────┘
//! ```
//!
//! The [`Manager`] starts and stops the service, which so keeps its user, sandbox and limits.
//! Safety never waits for the manager: the [guard] freezes and kills the service through its
//! [cgroups]. They are found by their names each time, since a restart makes new ones.
//!
//! - The manager's own records say what runs. The owner keeps a [record] of that in the region, and
//!   another host starts the service only if it would run the same.
//! - The volumes of containers [move](moving) into the directory, and leave links behind.
//! - [Conditions](conditions) and an [admission] keep the manager from starting the service on
//!   another host.

pub(crate) mod admission;
pub(crate) mod cgroups;
mod conditions;
mod first_start;
pub(crate) mod guard;
mod idle;
mod kept_mount;
mod moving;
mod plan;
pub(crate) mod record;
mod recording;
mod run;
mod sharers;
mod state;

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub(crate) use self::cgroups::container_of;
pub use self::first_start::put_back;
pub(crate) use self::idle::Idle;
pub(crate) use self::state::{ManagedService, Settings};

use self::cgroups::Scope;
use self::record::Record;
use super::ServiceError;
use super::command::Deadline;
use super::container::Single;
use super::container::engine::Engine;
use super::container::inspected::Container;
use super::container::project::ComposeFile;
use super::unit::{Unit, UnitName};
use crate::machine::doubt::Newcomer;

/// A service that another manager starts and stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Managed {
    /// The unit of systemd with this name, and the units that stop with it.
    Unit(String),
    /// A container that exists already.
    Container {
        /// Its name.
        name: String,
        /// `None`: the engine that has a container of this name.
        engine: Option<Engine>,
    },
    /// The project of Docker Compose that uses the file with this absolute path.
    Compose(PathBuf),
}

/// The commands of systemd or of an engine for one service. The record names the parts that should
/// run.
pub(crate) trait Manager {
    fn inspect(&self, record: &Record, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError>;

    /// Starts the parts that do not run. They must exist.
    fn start(
        &self,
        state: &ServiceState,
        record: &Record,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError>;

    /// Sends the signal of this name to the main process of the unit, or of each container.
    fn signal(&self, state: &ServiceState, signal: &str, deadline: Deadline<'_>) -> Result<(), ServiceError>;

    fn stop(&self, record: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError>;

    /// Says what the container with this id is to the service. It takes no lock of that container,
    /// which may be waiting for the caller.
    fn classify(&self, container: &str, deadline: Deadline<'_>) -> Result<Newcomer, ServiceError>;

    /// Whether it is a part of the service, or a job that uses the service's volumes.
    fn has(&self, container: &str, deadline: Deadline<'_>) -> Result<bool, ServiceError> {
        Ok(self.classify(container, deadline)? == Newcomer::Part)
    }
}

/// What a manager says about its service.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceState {
    /// All parts, also those that do not run now.
    pub(crate) scopes: Vec<Scope>,
    /// The parts that must have processes now.
    pub(crate) running: Vec<Scope>,
    pub(crate) failures: Vec<PartFailure>,
    /// A part is being replaced, or is awaited until it is ready.
    pub(crate) is_changing: bool,
    /// The oldest first, without those of `docker compose run`.
    pub(crate) containers: Vec<Container>,
    pub(crate) unit: Option<Unit>,
}

/// A part of a service that should run, and does not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartFailure {
    /// What has happened, as a sentence.
    pub(crate) what: String,
    pub(crate) code: u8,
    /// Its engine will start it again.
    pub(crate) is_restarting: bool,
    /// Its name in a sentence, if it had files to save and has ended by SIGKILL, as after its
    /// manager's time for a stop.
    pub(crate) killed: Option<String>,
}

impl ServiceState {
    /// Whether a part runs, or is about to.
    fn is_active(&self) -> bool {
        !self.running.is_empty() || self.failures.iter().any(|it| it.is_restarting)
    }
}

impl Managed {
    fn manager(&self) -> Result<Box<dyn Manager>, ServiceError> {
        Ok(match self.clone() {
            Self::Unit(name) => Box::new(UnitName(name)),
            Self::Container { name, .. } => Box::new(Single {
                name,
                engine: self.engine()?,
            }),
            Self::Compose(file) => Box::new(ComposeFile(file)),
        })
    }

    /// Returns the container engine. Among units, only Quadlets have one, and it is Podman.
    fn engine(&self) -> Result<Engine, ServiceError> {
        match self {
            Self::Unit(_) => Ok(Engine::Podman),
            Self::Container { name, engine } => engine.map_or_else(|| Engine::with_container(name), Ok),
            Self::Compose(_) => Ok(Engine::Docker),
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
