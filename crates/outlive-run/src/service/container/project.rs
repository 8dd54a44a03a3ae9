//! A project of Docker Compose.
//!
//! The labels of its containers say which they are, and how the user has called Compose. They also
//! suffice to start and stop it. The files are read only by Compose, where containers are missing
//! or outdated.

mod config;

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use self::config::Project;
use super::engine::{Engine, NamedVolume, decode};
use super::inspected::{self, Container};
use super::volumes::{Storage, Volume};
use crate::machine::doubt::Newcomer;
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::service::managed::record::{Record, Setup};
use crate::service::managed::{Manager, ServiceState};

/// The files that Compose looks for by itself, in this order.
const USUAL_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// Has `docker ps` print the files from which a container was created.
const FILES_LABEL: &str = r#"{{.Label "com.docker.compose.project.config_files"}}"#;

/// The project that uses this file.
pub(crate) struct ComposeFile(pub(crate) PathBuf);

impl Manager for ComposeFile {
    fn inspect(&self, record: &Record, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError> {
        Ok(inspected::judge_project(containers(&self.0, deadline)?, record))
    }

    fn start(
        &self,
        state: &ServiceState,
        record: &Record,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        Engine::Docker.correct_list(&state.containers, deadline)?;
        order("start", &state.containers, |it| record.has(it), deadline)
    }

    fn signal(&self, state: &ServiceState, signal: &str, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        Engine::Docker.signal(&state.containers, signal, deadline)
    }

    fn stop(&self, _: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        let all = containers(&self.0, deadline)?.into_iter();
        let (once, services): (Vec<_>, Vec<_>) = all.partition(|it| it.label("oneoff") == "True");
        let once = Vec::from_iter(once.iter().filter(|it| it.runs()).map(|it| &it.id));
        if !once.is_empty() {
            call(Engine::Docker.on_containers("stop", &once), deadline)?;
        }
        order("stop", &services, |_| true, deadline)
    }

    fn classify(&self, container: &str, deadline: Deadline<'_>) -> Result<Newcomer, ServiceError> {
        let format = format!(r#"{{{{.Label "com.docker.compose.oneoff"}}}} {FILES_LABEL}"#);
        let listed = Engine::Docker.list(&format!("id={container}"), &format, deadline)?;
        let (is_once, files) = listed.trim_end_matches('\n').split_once(' ').unwrap_or_default();
        let is_part = is_once != "True" && paths_in(files).any(|it| is_same(it, &self.0));
        Ok(if is_part {
            Newcomer::Part
        } else {
            Newcomer::Visitor
        })
    }
}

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

    /// How the containers of these services would be set up if Compose created them now.
    pub(crate) fn plan(&self, services: &[&str], deadline: Deadline<'_>) -> Result<Vec<Setup>, ServiceError> {
        let text = self.ask(&[&["config", "--format=json", "--"], services].concat(), deadline)?;
        // Compose doubles each dollar sign, so that it could read the text again.
        let project: Project = decode(&text.replace("$$", "$"))?;
        let named = project.named_volumes(deadline)?;
        let wanted = project
            .services
            .iter()
            .filter(|(name, _)| services.contains(&name.as_str()));
        wanted
            .map(|(name, _)| project.setup(name, &named, deadline))
            .collect()
    }

    /// The project's own named volumes, also those of services that run only on demand. If it
    /// `creates` them, they all exist.
    pub(crate) fn named_volumes(
        &self,
        creates: bool,
        deadline: Deadline<'_>,
    ) -> Result<Vec<Volume>, ServiceError> {
        let project: Project = decode(&self.ask(&["--profile=*", "config", "--format=json"], deadline)?)?;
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
        let project: Project = decode(&self.ask(&["config", "--format=json"], deadline)?)?;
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
        may_replace: bool,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let mut command = self.command(&["up", "--no-start", "--no-deps", "--no-build", "--pull=never"]);
        command.args((!may_replace).then_some("--no-recreate"));
        let scaled = counts.iter().filter(|(_, count)| **count > 0);
        command.args(scaled.map(|(service, count)| format!("--scale={service}={count}")));
        command.arg("--").args(counts.keys());
        call(command, deadline).map(drop)
    }

    fn path(&self, relative: &Path) -> PathBuf {
        match relative.as_os_str().is_empty() {
            true => self.file.clone(),
            false => folder_of(&self.file).join(relative),
        }
    }

    fn ask(&self, arguments: &[&str], deadline: Deadline<'_>) -> Result<String, ServiceError> {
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

/// The containers that were created from this file. Those of other files can have the same project.
fn containers(file: &Path, deadline: Deadline<'_>) -> Result<Vec<Container>, ServiceError> {
    let format = format!("{{{{.ID}}}} {FILES_LABEL}");
    let listed = Engine::Docker.list("label=com.docker.compose.project", &format, deadline)?;
    let all = listed.lines().filter_map(|line| line.split_once(' '));
    let own = all.filter(|(_, files)| paths_in(files).any(|it| is_same(it, file)));
    let mut found = Engine::Docker.containers(&Vec::from_iter(own.map(|(id, _)| id)), deadline)?;
    let projects = BTreeSet::from_iter(found.iter().map(|it| it.label("project").to_owned()));
    if projects.len() > 1 {
        let (file, options) = (file.to_owned(), Options::usual(file));
        let usual: Project = decode(&Compose { file, options }.ask(&["config", "--format=json"], deadline)?)?;
        found.retain(|it| it.label("project") == usual.name);
        if found.is_empty() {
            let projects = Vec::from_iter(projects).join(" and ");
            return Err(ServiceError::Refused(format!(
                "the projects {projects} share their file: give each a file of its own"
            )));
        }
    }
    Ok(found)
}

/// Has Compose `start` or `stop` the chosen services, in the order of their dependencies.
fn order(
    verb: &str,
    containers: &[Container],
    is_chosen: impl Fn(&str) -> bool,
    deadline: Deadline<'_>,
) -> Result<(), ServiceError> {
    let chosen = || containers.iter().filter(|it| is_chosen(it.label("service")));
    let Some(first) = chosen().next() else {
        return Ok(());
    };
    let mut command = compose(Path::new("/"));
    command.args(["--project-name", first.label("project"), verb, "--"]);
    command.args(BTreeSet::from_iter(chosen().map(|it| it.label("service"))));
    call(command, deadline).map(drop)
}

fn paths_in(label: &str) -> impl Iterator<Item = &Path> {
    label.split(',').filter(|it| !it.is_empty()).map(Path::new)
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// It resolves only paths of the same name, since those of other projects may be on any disk.
fn is_same(path: &Path, file: &Path) -> bool {
    let is_linked = || {
        path.canonicalize()
            .is_ok_and(|it| file.canonicalize().ok() == Some(it))
    };
    path == file || path.file_name() == file.file_name() && is_linked()
}
