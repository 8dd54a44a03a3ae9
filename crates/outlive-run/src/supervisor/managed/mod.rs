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
//!
//! - The manager's own records say what runs. The owner keeps a [record] of that in the region, and
//!   another host starts the service only if it would run the same.
//! - The [volumes] of containers move into the directory, and leave [links] behind.
//! - [Conditions](conditions) keep the manager from starting the service on another host.

mod cgroups;
mod command;
mod conditions;
mod containers;
mod engine;
mod first_start;
pub(crate) mod guard;
mod hostnames;
mod idle;
mod kept_mount;
mod links;
mod project;
mod record;
mod run;
mod service;
mod unit;
mod volumes;

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub(super) use self::cgroups::{container_of, move_to_guards};
pub use self::engine::Engine;
pub use self::first_start::put_back;
pub(super) use self::idle::Idle;
pub(super) use self::run::Run;
pub(super) use self::service::{Recorder, Service};

use self::cgroups::Member;
use self::command::{Patience, call};
use self::containers::Container;
use self::record::Record;
use self::unit::Unit;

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

/// What a manager says about its service.
#[derive(Clone, Debug, Default)]
struct Look {
    /// All parts, also those that do not run now.
    members: Vec<Member>,
    /// The parts that must have processes now.
    running: Vec<Member>,
    failures: Vec<Failure>,
    /// Somebody is replacing a part, or waits for one to get ready.
    is_changing: bool,
    /// The oldest first, without those of `docker compose run`.
    containers: Vec<Container>,
    unit: Option<Unit>,
}

/// A part of a service that should run, and does not.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failure {
    /// What has happened, as a sentence.
    what: String,
    code: u8,
    /// Its name in a sentence, if it had files to save and has ended by SIGKILL, as after its
    /// manager's time for a stop.
    killed: Option<String>,
}

impl Managed {
    /// The record names the parts that should run.
    fn look(&self, record: &Record, patience: Patience<'_>) -> Result<Look, String> {
        match self {
            Self::Unit(name) => unit::look(name, record, patience),
            Self::Container { name, .. } => containers::look_at_one(self.engine()?, name, patience),
            Self::Compose(file) => Ok(containers::judge(project::containers(file, patience)?, record)),
        }
    }

    /// Starts the parts that the record names. They must exist.
    fn start(&self, look: &Look, record: &Record, patience: Patience<'_>) -> Result<(), String> {
        match self {
            Self::Unit(name) => unit::start(name, look, patience),
            Self::Container { name, .. } => {
                call(self.engine()?.on_containers("start", &[name]), patience).map(drop)
            }
            Self::Compose(_) => project::order("start", &look.containers, |it| record.has(it), patience),
        }
    }

    fn stop(&self, record: &Record, patience: Patience<'_>) -> Result<(), String> {
        match self {
            Self::Unit(name) => unit::stop(name, record, patience),
            Self::Container { name, .. } => {
                call(self.engine()?.on_containers("stop", &[name]), patience).map(drop)
            }
            Self::Compose(file) => project::stop(file, patience),
        }
    }

    /// A unit's is that of Quadlet, and is asked only for such a unit.
    fn engine(&self) -> Result<Engine, String> {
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
