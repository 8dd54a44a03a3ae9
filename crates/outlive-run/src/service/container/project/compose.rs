//! Calls Compose as the project's user has called it.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config::Project;
use super::{is_same, paths_in};
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::service::container::engine::{Engine, NamedVolume};
use crate::service::container::hostnames;
use crate::service::container::inspected::Container;
use crate::service::container::volumes::{Storage, Volume};
use crate::service::managed::record::Record;

/// The files that Compose looks for by itself, in this order.
const USUAL_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The options with which a user calls Compose. Paths are relative to the folder of the file that
/// `--compose` names, if they lie in it. An empty one among the files is that file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    name: Option<String>,
    folder: PathBuf,
    files: Vec<PathBuf>,
    env_files: Vec<PathBuf>,
}

/// Compose, for the project of one file.
#[derive(Clone)]
pub(crate) struct Compose {
    pub(crate) file: PathBuf,
    pub(crate) options: Options,
}

/// The existing containers that Compose replaces when it creates the missing ones.
#[derive(Clone, Copy)]
pub(crate) enum Replaced<'a> {
    None,
    Outdated,
    /// The new ones get the host names in this record of another host.
    All(&'a Record),
}

impl Options {
    /// Those that have created this container.
    pub(crate) fn of(container: &Container, file: &Path) -> Self {
        let files = Vec::from_iter(paths_in(container.label("project.config_files")));
        let own = files.iter().copied().find(|it| is_same(it, file)).unwrap_or(file);
        let relative = |path: &Path| path.strip_prefix(folder_of(own)).unwrap_or(path).to_owned();
        let of_file = |path: &&Path| {
            if *path == own {
                PathBuf::new()
            } else {
                relative(path)
            }
        };
        Self {
            name: Some(container.label("project").to_owned()),
            folder: relative(container.label("project.working_dir").as_ref()),
            files: files.iter().map(of_file).collect(),
            env_files: paths_in(container.label("project.environment_file"))
                .map(relative)
                .collect(),
        }
    }

    /// Those of a user who has only this file. Compose adds an override file to one that it finds.
    pub(crate) fn usual(file: &Path) -> Self {
        let mut found = USUAL_FILES.iter().map(|name| file.with_file_name(name));
        Self {
            files: Vec::from_iter((found.find(|it| it.exists()).as_deref() != Some(file)).then(PathBuf::new)),
            ..Self::default()
        }
    }
}

impl Compose {
    pub(crate) fn folder(&self) -> PathBuf {
        folder_of(&self.file)
            .join(&self.options.folder)
            .components()
            .collect()
    }

    /// The files that the options name.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let named = self.options.files.iter().chain(&self.options.env_files);
        named.map(|it| self.path(it)).collect()
    }

    /// The same with `.env`, if that exists.
    pub(crate) fn files_to_copy(&self) -> Vec<PathBuf> {
        let (mut files, usual) = (self.files(), self.folder().join(".env"));
        files.extend((usual.exists() && !files.contains(&usual)).then_some(usual));
        files
    }

    /// The services that a plain `up` starts.
    pub(crate) fn usual_services(&self, deadline: Deadline<'_>) -> Result<BTreeSet<String>, ServiceError> {
        let listed = self.ask(&["config", "--services"], deadline)?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// Those of all profiles too.
    pub(crate) fn all_services(&self, deadline: Deadline<'_>) -> Result<BTreeSet<String>, ServiceError> {
        let listed = self.ask(&["--profile=*", "config", "--services"], deadline)?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// What the files say about these services. Without any, about those of a plain `up`.
    pub(crate) fn project(&self, services: &[&str], deadline: Deadline<'_>) -> Result<Project, ServiceError> {
        Project::read(&self.ask(&[&["config", "--format=json", "--"], services].concat(), deadline)?)
    }

    /// The values that these variables have in the project, unless they have none.
    pub(super) fn variables(
        &self,
        names: &BTreeSet<&str>,
        deadline: Deadline<'_>,
    ) -> Result<BTreeMap<String, Option<String>>, ServiceError> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        // Each version of Compose shows them in the environment of a service.
        let asking = json!({"services": {"ask": {"image": "none", "environment": names}}});
        let file =
            tempfile::NamedTempFile::new_in("/run").and_then(|mut it| write!(it, "{asking}").map(|()| it));
        let file = file.map_err(ServiceError::io(
            "Compose cannot be asked for the project's variables",
        ))?;
        let mut other = self.clone();
        (other.options.name, other.options.files) =
            (Some("outlive".to_owned()), vec![file.path().to_owned()]);
        let service = other.project(&[], deadline)?.services.remove("ask");
        Ok(service.unwrap_or_default().environment)
    }

    /// The project's own named volumes, also those of services that run only on demand. If it
    /// `creates` them, they all exist.
    pub(crate) fn named_volumes(
        &self,
        creates: bool,
        deadline: Deadline<'_>,
    ) -> Result<Vec<Volume>, ServiceError> {
        let project = Project::read(&self.ask(&["--profile=*", "config", "--format=json"], deadline)?)?;
        let mut named = project.named_volumes(deadline)?;
        let is_missing = |name: &String| creates && named.get(name) == Some(&Storage::Engine(None));
        let missing = Vec::from_iter(project.volumes.iter().filter(|(_, it)| is_missing(&it.name)));
        for (key, NamedVolume { name, .. }) in &missing {
            let [of, key] = [("project", &project.name), ("volume", key)]
                .map(|(label, it)| format!("--label=com.docker.compose.{label}={it}"));
            Engine::Docker.ask(&["volume", "create", &of, &key, "--", name], deadline)?;
        }
        if !missing.is_empty() {
            named = project.named_volumes(deadline)?;
        }
        let all = project
            .services
            .keys()
            .flat_map(|part| project.volumes_of(part, &named));
        let is_own = |name: &String| {
            project
                .volumes
                .values()
                .any(|it| it.name == *name && !it.external)
        };
        Ok(all.filter(|it| it.name.as_ref().is_some_and(is_own)).collect())
    }

    /// Fails if Docker has a volume that lies elsewhere than the files say. Compose uses such a
    /// volume as it is, but another host would create it anew.
    pub(crate) fn refuse_other_volumes(&self, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        let project = self.project(&[], deadline)?;
        let named = project.named_volumes(deadline)?;
        let differs = |it: &&NamedVolume| {
            matches!(it.storage(), Storage::Path(_)) && named.get(&it.name) != Some(&it.storage())
        };
        project.volumes.values().find(differs).map_or(Ok(()), |NamedVolume { name, .. }| {
            Err(ServiceError::Refused(format!(
                "Docker keeps the volume {name} as it was created, without the driver_opts of the project's file: remove those options, since `run` keeps a named volume as it is"
            )))
        })
    }

    /// Creates so many containers of each service. It neither pulls nor builds.
    pub(crate) fn create(
        &self,
        counts: &BTreeMap<String, usize>,
        replaced: Replaced<'_>,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let mut command = self.command(&["up", "--no-start", "--no-deps", "--no-build", "--pull=never"]);
        command.args(match replaced {
            Replaced::None => Some("--no-recreate"),
            Replaced::Outdated => None,
            Replaced::All(_) => Some("--force-recreate"),
        });
        let scaled = counts.iter().filter(|(_, count)| **count > 0);
        command.args(scaled.map(|(service, count)| format!("--scale={service}={count}")));
        command.arg("--").args(counts.keys());
        let Replaced::All(record) = replaced else {
            return call(command, deadline).map(drop);
        };
        hostnames::giving(record, deadline, |relay| {
            command.env_remove("DOCKER_CONTEXT").env("DOCKER_HOST", relay);
            call(command, deadline).map(drop)
        })
    }

    fn path(&self, relative: &Path) -> PathBuf {
        match relative.as_os_str().is_empty() {
            true => self.file.clone(),
            false => folder_of(&self.file).join(relative),
        }
    }

    pub(super) fn ask(&self, arguments: &[&str], deadline: Deadline<'_>) -> Result<String, ServiceError> {
        call(self.command(arguments), deadline)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = compose(&self.folder());
        if let Some(name) = &self.options.name {
            command
                .args(["--project-name", name, "--project-directory"])
                .arg(self.folder());
        }
        for (option, paths) in [
            ("--file", &self.options.files),
            ("--env-file", &self.options.env_files),
        ] {
            for path in paths {
                command.arg(option).arg(self.path(path));
            }
        }
        command.args(arguments);
        command
    }
}

/// Compose puts its variables into the project, so it gets only those that find Docker.
fn compose(folder: &Path) -> Command {
    let mut command = Command::new(Engine::Docker.program());
    let is_needed = |name: &str| matches!(name, "PATH" | "HOME") || name.starts_with("DOCKER_");
    let needed = env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_needed));
    command.env_clear().env("HOME", "/root").envs(needed);
    command.arg("compose").current_dir(folder).env("PWD", folder);
    command
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}
