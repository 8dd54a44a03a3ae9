//! Asks Docker or Podman about its containers, images and volumes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::image::Image;
use super::inspected::Container;
use super::volumes::Storage;
use crate::machine::parts::is_listed_wrongly;
use crate::program::find_command;
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};

/// A manager of containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Engine {
    /// The command `docker`.
    Docker,
    /// The command `podman`, with root's containers.
    Podman,
}

/// As `volume inspect` describes it, or as Compose would create it.
#[derive(Deserialize)]
pub(crate) struct NamedVolume {
    #[serde(alias = "Name")]
    pub(crate) name: String,
    #[serde(alias = "Driver")]
    driver: Option<String>,
    #[serde(alias = "Options")]
    driver_opts: Option<BTreeMap<String, String>>,
    #[serde(rename = "Mountpoint")]
    folder: Option<PathBuf>,
    #[serde(default)]
    pub(crate) external: bool,
}

impl NamedVolume {
    pub(crate) fn storage(&self) -> Storage {
        let option = |name| self.driver_opts.as_ref()?.get(name).map(String::as_str);
        let is_bound = option("o").is_some_and(|it| it.split(',').any(|it| it.ends_with("bind")));
        match option("device") {
            _ if self.driver.as_ref().is_some_and(|it| it != "local") => Storage::Foreign,
            _ if option("type") == Some("tmpfs") => Storage::Memory,
            Some(device) if is_bound => Storage::Path(device.into()),
            Some(_) => Storage::Foreign,
            None => Storage::Engine(self.folder.clone()),
        }
    }
}

impl Engine {
    /// The engine that has a container of this name.
    pub(crate) fn with_container(name: &str) -> Result<Self, ServiceError> {
        let is_installed =
            |it: &Self| find_command(it.program().as_ref(), Path::new("/"), &Path::to_owned).is_ok();
        let installed = [Self::Docker, Self::Podman].into_iter().filter(is_installed);
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for engine in installed {
            match engine.containers(&[name], Deadline::QUESTION) {
                Ok(containers) => found.extend(containers.into_iter().map(|it| (engine, it.id))),
                Err(failure) => failures.push(failure.to_string()),
            }
        }
        match &found[..] {
            // Podman can stand in for the command `docker`.
            [(_, one), (_, other)] if one != other => Err(ServiceError::Refused(format!(
                "both Docker and Podman have a container {name}: choose one with --engine"
            ))),
            [.., (engine, _)] => Ok(*engine),
            [] if failures.is_empty() => Err(ServiceError::Refused(
                "neither docker nor podman is installed".to_owned(),
            )),
            [] => Err(ServiceError::Failed(format!(
                "the container {name} was not found: {}",
                failures.join("; ")
            ))),
        }
    }

    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    pub(crate) fn ask(self, arguments: &[&str], deadline: Deadline<'_>) -> Result<String, ServiceError> {
        let mut command = Command::new(self.program());
        command.args(arguments);
        call(command, deadline)
    }

    pub(crate) fn on_containers(self, verb: &str, containers: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(self.program());
        command.args(["container", verb, "--"]);
        command.args(containers.iter().map(AsRef::as_ref));
        command
    }

    /// Sends the signal of this name to those of these containers that run.
    pub(crate) fn signal(
        self,
        containers: &[Container],
        signal: &str,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let running = containers.iter().filter(|it| it.is_up()).map(|it| &*it.id);
        let arguments = ["container", "kill", "--signal", signal, "--"]
            .into_iter()
            .chain(running);
        self.ask(&Vec::from_iter(arguments), deadline).map(drop)
    }

    /// Has Docker store the state of those containers again that it [lists
    /// wrongly](is_listed_wrongly). An update that changes nothing does that.
    pub(crate) fn correct_list(
        self,
        containers: &[Container],
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let listed = self.ask(&["ps", "--quiet", "--no-trunc"], deadline)?;
        let is_wrong = |it: &&Container| is_listed_wrongly(listed.contains(&it.id), it.runs());
        containers.iter().filter(is_wrong).try_for_each(|it| {
            self.ask(&["container", "update", "--cpu-shares=0", "--", &it.id], deadline)
                .map(drop)
        })
    }

    /// Lists the containers that pass a filter of `ps`, with one line in this format for each.
    pub(crate) fn list(
        self,
        filter: &str,
        format: &str,
        deadline: Deadline<'_>,
    ) -> Result<String, ServiceError> {
        let arguments = [
            "ps",
            "--all",
            "--no-trunc",
            "--filter",
            filter,
            "--format",
            format,
        ];
        self.ask(&arguments, deadline)
    }

    /// The oldest first.
    pub(crate) fn containers(
        self,
        names: &[&str],
        deadline: Deadline<'_>,
    ) -> Result<Vec<Container>, ServiceError> {
        let mut found: Vec<Container> = self.inspect("container", names, deadline)?;
        found.sort_by(|one, other| one.created.cmp(&other.created));
        Ok(found)
    }

    /// A takeover must depend on neither a registry nor a build.
    pub(crate) fn image(self, name: &str, deadline: Deadline<'_>) -> Result<Image, ServiceError> {
        let missing =
            |why| ServiceError::Refused(format!("the image {name} is missing, so pull or build it: {why}"));
        match self.inspect("image", &[name], deadline) {
            Err(ServiceError::Failed(why)) => Err(missing(why)),
            found => found?.into_iter().next().ok_or_else(|| missing(String::new())),
        }
    }

    /// Those of these volumes that exist, by their names.
    pub(crate) fn volumes(
        self,
        names: &[&str],
        deadline: Deadline<'_>,
    ) -> Result<BTreeMap<String, Storage>, ServiceError> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let all = self.ask(&["volume", "ls", "--quiet"], deadline)?;
        let existing = Vec::from_iter(all.lines().filter(|it| names.contains(it)));
        let found: Vec<NamedVolume> = self.inspect("volume", &existing, deadline)?;
        Ok(found.iter().map(|it| (it.name.clone(), it.storage())).collect())
    }

    /// As [`inspect`](Self::inspect), but leaves out what has been removed.
    pub(crate) fn inspect_existing<T: DeserializeOwned>(
        self,
        kind: &str,
        names: &[&str],
        deadline: Deadline<'_>,
    ) -> Result<Vec<T>, ServiceError> {
        match self.inspect(kind, names, deadline) {
            Err(ServiceError::Failed(_)) if names.len() == 1 => Ok(Vec::new()),
            Err(ServiceError::Failed(_)) => {
                let each = names
                    .chunks(1)
                    .map(|it| self.inspect_existing(kind, it, deadline));
                Ok(each
                    .collect::<Result<Vec<_>, _>>()?
                    .into_iter()
                    .flatten()
                    .collect())
            }
            found => found,
        }
    }

    pub(crate) fn inspect<T: DeserializeOwned>(
        self,
        kind: &str,
        names: &[&str],
        deadline: Deadline<'_>,
    ) -> Result<Vec<T>, ServiceError> {
        match names {
            [] => Ok(Vec::new()),
            _ => decode(&self.ask(&[&[kind, "inspect", "--"], names].concat(), deadline)?),
        }
    }
}

pub(crate) fn decode<T: DeserializeOwned>(text: &str) -> Result<T, ServiceError> {
    serde_json::from_str(text)
        .map_err(|error| ServiceError::Failed(format!("the engine's answer cannot be read: {error}")))
}
