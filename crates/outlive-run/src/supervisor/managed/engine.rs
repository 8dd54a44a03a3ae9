//! Asks Docker or Podman about its containers, images and volumes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::command::{Patience, call};
use super::containers::Container;
use super::volumes::Storage;
use crate::program::find_command;

/// A manager of containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Engine {
    /// The command `docker`.
    Docker,
    /// The command `podman`, with root's containers.
    Podman,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Image {
    pub(super) id: String,
    #[serde(default)]
    pub(super) config: ImageConfig,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ImageConfig {
    pub(super) env: Option<Vec<String>>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) cmd: Option<Vec<String>>,
    pub(super) user: Option<String>,
    pub(super) volumes: Option<BTreeMap<PathBuf, IgnoredAny>>,
}

/// As `volume inspect` describes it, or as Compose would create it.
#[derive(Deserialize)]
pub(super) struct NamedVolume {
    #[serde(alias = "Name")]
    pub(super) name: String,
    #[serde(alias = "Driver")]
    driver: Option<String>,
    #[serde(alias = "Options")]
    driver_opts: Option<BTreeMap<String, String>>,
    #[serde(rename = "Mountpoint")]
    folder: Option<PathBuf>,
    #[serde(default)]
    pub(super) external: bool,
}

impl NamedVolume {
    pub(super) fn storage(&self) -> Storage {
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
    pub(super) fn with_container(name: &str) -> Result<Self, String> {
        let is_installed =
            |it: &Self| find_command(it.program().as_ref(), Path::new("/"), &Path::to_owned).is_ok();
        let installed = [Self::Docker, Self::Podman].into_iter().filter(is_installed);
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for engine in installed {
            match engine.containers(&[name], Patience::QUESTION) {
                Ok(containers) => found.extend(containers.into_iter().map(|it| (engine, it.id))),
                Err(failure) => failures.push(failure),
            }
        }
        match &found[..] {
            // Podman can stand in for the command `docker`.
            [(_, one), (_, other)] if one != other => Err(format!(
                "both Docker and Podman have a container {name}: choose one with --engine"
            )),
            [.., (engine, _)] => Ok(*engine),
            [] if failures.is_empty() => Err("neither docker nor podman is installed".to_owned()),
            [] => Err(format!(
                "the container {name} was not found: {}",
                failures.join("; ")
            )),
        }
    }

    pub(super) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    pub(super) fn ask(self, arguments: &[&str], patience: Patience<'_>) -> Result<String, String> {
        let mut command = Command::new(self.program());
        command.args(arguments);
        call(command, patience)
    }

    pub(super) fn on_containers(self, verb: &str, containers: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(self.program());
        command.args(["container", verb, "--"]);
        command.args(containers.iter().map(AsRef::as_ref));
        command
    }

    /// Lists the containers that pass a filter of `ps`, with one line in this format for each.
    pub(super) fn list(self, filter: &str, format: &str, patience: Patience<'_>) -> Result<String, String> {
        let arguments = [
            "ps",
            "--all",
            "--no-trunc",
            "--filter",
            filter,
            "--format",
            format,
        ];
        self.ask(&arguments, patience)
    }

    /// The oldest first.
    pub(super) fn containers(self, names: &[&str], patience: Patience<'_>) -> Result<Vec<Container>, String> {
        let mut found: Vec<Container> = self.inspect("container", names, patience)?;
        found.sort_by(|one, other| one.created.cmp(&other.created));
        Ok(found)
    }

    /// A takeover must depend on neither a registry nor a build.
    pub(super) fn image(self, name: &str, patience: Patience<'_>) -> Result<Image, String> {
        let missing = |why: String| format!("the image {name} is missing, so pull or build it: {why}");
        let found = self.inspect("image", &[name], patience).map_err(missing)?;
        found.into_iter().next().ok_or_else(|| missing(String::new()))
    }

    /// Those of these volumes that exist, by their names.
    pub(super) fn volumes(
        self,
        names: &[&str],
        patience: Patience<'_>,
    ) -> Result<BTreeMap<String, Storage>, String> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let all = self.ask(&["volume", "ls", "--quiet"], patience)?;
        let existing = Vec::from_iter(all.lines().filter(|it| names.contains(it)));
        let found: Vec<NamedVolume> = self.inspect("volume", &existing, patience)?;
        Ok(found.iter().map(|it| (it.name.clone(), it.storage())).collect())
    }

    pub(super) fn inspect<T: DeserializeOwned>(
        self,
        kind: &str,
        names: &[&str],
        patience: Patience<'_>,
    ) -> Result<Vec<T>, String> {
        match names {
            [] => Ok(Vec::new()),
            _ => decode(&self.ask(&[&[kind, "inspect", "--"], names].concat(), patience)?),
        }
    }
}

pub(super) fn decode<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("the engine's answer cannot be read: {error}"))
}
