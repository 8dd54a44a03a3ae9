//! The options of `outlive run` for a service that systemd, Docker or Podman starts.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, ValueEnum};
use outlive_run::local_copy;
use outlive_run::program::remove_dead_mount;
use outlive_run::supervisor::{self, Engine, Managed};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;

/// The options of a command that `run` starts itself. A manager has its own settings for these.
const OWN: [&str; 8] = [
    "command",
    "enter",
    "workdir",
    "user",
    "hostname",
    "own_hostname",
    "stop_command",
    "stop_signal",
];

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("manager").args(["unit", "container", "compose"]).conflicts_with_all(OWN))]
pub(super) struct ManagedArguments {
    /// In place of a command: have systemd start and stop this service, which keeps its own user,
    /// sandbox and logs. Needs root
    #[arg(long, value_name = "UNIT")]
    unit: Option<String>,
    /// In place of a command: have Docker or Podman start and stop this container, which you have
    /// created on each host. Needs root
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// The engine of --container; default: the one that has the container
    #[arg(long, value_enum, requires = "container", conflicts_with_all = ["unit", "compose", "command"])]
    engine: Option<EngineName>,
    /// In place of a command: have `docker compose` start and stop the project that uses this file,
    /// with its other files and profiles. Its volumes move into the directory. Needs root
    #[arg(long, value_name = "FILE")]
    compose: Option<PathBuf>,
    /// A variable of the containers, a key of a Compose project's services, or the path of an
    /// executable, that may differ from host to host; may be repeated
    #[arg(long, value_name = "VARIABLE|KEY|PATH", conflicts_with = "enter")]
    pub(super) may_differ: Vec<String>,
    /// For one start: let this host run the service although its executable, user, images or
    /// settings differ from those of the last owner, or a volume has not arrived from there
    #[arg(long, conflicts_with = "enter")]
    pub(super) accept_changes: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum EngineName {
    Docker,
    Podman,
}

impl ManagedArguments {
    pub(super) fn managed(&self) -> Result<Option<Managed>, Failure> {
        let engine = self.engine.map(|name| match name {
            EngineName::Docker => Engine::Docker,
            EngineName::Podman => Engine::Podman,
        });
        let container = self
            .container
            .clone()
            .map(|name| Managed::Container { name, engine });
        let whole = |file| std::path::absolute(file).map_err(|error| Failure::file("find", file, &error));
        let compose = self
            .compose
            .as_deref()
            .map(whole)
            .transpose()?
            .map(Managed::Compose);
        Ok(self.unit.clone().map(Managed::Unit).or(container).or(compose))
    }
}

/// `outlive run --put-back`.
pub(super) fn put_back(name: &str, dir: &Path, invocation: &Invocation) -> Result<(), Failure> {
    let found = remove_dead_mount(dir).and_then(|_| dir.canonicalize().map(|it| local_copy::as_seen(&it)));
    let dir = found.map_err(|error| Failure::file("open", dir, &error))?;
    let was_sealed =
        supervisor::put_back(&dir).map_err(|error| Failure::from_error(Exit::Failure, &error))?;
    let shown = json!({"directory": dir.to_string_lossy(), "put_back": was_sealed});
    if was_sealed && let Some(doubt) = doubt_of(name, &dir, invocation) {
        invocation.output.warn(&doubt);
    }
    invocation.output.result(&shown, || match was_sealed {
        true => format!(
            "{} is an ordinary directory again, with the files that this host had when its `run` ended",
            dir.display()
        ),
        false => format!("{} is an ordinary directory already", dir.display()),
    })
}

/// Why the files in `dir` may not be the service's newest. The site may be lost, so it is
/// only asked.
fn doubt_of(name: &str, dir: &Path, invocation: &Invocation) -> Option<String> {
    let compare = || -> Result<bool, Failure> {
        let session = invocation.session()?;
        let runs_elsewhere = session.describe(name)?.owner_alive;
        Ok(!runs_elsewhere && local_copy::is_current(dir, &mut session.backup(name)?)?)
    };
    match compare() {
        Ok(true) => None,
        Ok(false) => Some(format!(
            "another host runs {name}, or has later changes: do not start the service on these files, but on those of the host that ran it last"
        )),
        Err(failure) => Some(format!(
            "whether another host has later changes of {name} is not known: {}",
            failure.message
        )),
    }
}
