//! A project of Docker Compose.
//!
//! The labels of its containers say which they are, and how the user has called Compose. Compose
//! then creates, starts and stops them from the user's files.

mod compose;
mod config;
mod declared;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) use self::compose::{Compose, Options, Replaced};
pub(crate) use self::declared::{Declarations, Declared};
use super::engine::Engine;
use super::inspected::{self, Container};
use crate::machine::doubt::Newcomer;
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::service::managed::record::Record;
use crate::service::managed::{Manager, ServiceState};

/// Has `docker ps` print the files from which a container was created.
const FILES_LABEL: &str = r#"{{.Label "com.docker.compose.project.config_files"}}"#;

/// The project that uses this file.
pub(crate) struct ComposeFile(pub(crate) PathBuf);

impl ComposeFile {
    /// Compose as it was called for the youngest of these containers.
    fn as_called_for(&self, containers: &[Container]) -> Option<Compose> {
        let (file, options) = (self.0.clone(), Options::of(containers.last()?, &self.0));
        Some(Compose { file, options })
    }

    /// If the container with this id is of the project: whether `docker compose run` has made it.
    fn is_job(&self, container: &str, deadline: Deadline<'_>) -> Result<Option<bool>, ServiceError> {
        let format = format!(r#"{{{{.Label "com.docker.compose.oneoff"}}}} {FILES_LABEL}"#);
        let listed = Engine::Docker.list(&format!("id={container}"), &format, deadline)?;
        let (is_once, files) = listed.trim_end_matches('\n').split_once(' ').unwrap_or_default();
        Ok(paths_in(files)
            .any(|it| is_same(it, &self.0))
            .then_some(is_once == "True"))
    }
}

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
        let Some(compose) = self.as_called_for(&state.containers) else {
            return Ok(());
        };
        let wanted = state.containers.iter().filter(|it| record.has(&it.part));
        order_docker("start", order(&compose, "start", wanted, deadline)?, deadline)
    }

    fn signal(&self, state: &ServiceState, signal: &str, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        Engine::Docker.signal(&state.containers, signal, deadline)
    }

    fn stop(&self, _: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        let all = containers(&self.0, deadline)?.into_iter();
        let (jobs, services): (Vec<_>, Vec<_>) = all.partition(|it| it.label("oneoff") == "True");
        order_docker("stop", jobs.iter().filter(|it| it.runs()), deadline)?;
        let running = || services.iter().filter(|it| it.runs());
        let Some(compose) = running().next().and(self.as_called_for(&services)) else {
            return Ok(());
        };
        match order(&compose, "stop", running(), deadline) {
            // A broken file or a failed hook must not leave the project running.
            Err(ServiceError::Failed(why)) => {
                tracing::warn!(%why, "Compose cannot stop the project, so Docker does, without its hooks");
                order_docker(
                    "stop",
                    containers(&self.0, deadline)?.iter().filter(|it| it.runs()),
                    deadline,
                )
            }
            orphans => order_docker("stop", orphans?, deadline),
        }
    }

    fn classify(&self, container: &str, deadline: Deadline<'_>) -> Result<Newcomer, ServiceError> {
        Ok(match self.is_job(container, deadline)? {
            Some(false) => Newcomer::Part,
            Some(true) | None => Newcomer::Visitor,
        })
    }

    fn has(&self, container: &str, deadline: Deadline<'_>) -> Result<bool, ServiceError> {
        Ok(self.is_job(container, deadline)?.is_some())
    }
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
        let usual = Compose { file, options }.project(&[], deadline)?;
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

/// Has Compose `start` or `stop` these containers from the project's files, with their hooks and in
/// the order of their dependencies. Returns those of services that the files no longer have.
fn order<'a>(
    compose: &Compose,
    verb: &str,
    containers: impl Iterator<Item = &'a Container>,
    deadline: Deadline<'_>,
) -> Result<Vec<&'a Container>, ServiceError> {
    let declared = compose.all_services(deadline)?;
    let (known, orphans): (Vec<_>, Vec<_>) =
        containers.partition(|it| declared.contains(it.label("service")));
    let services = BTreeSet::from_iter(known.iter().map(|it| it.label("service")));
    if !services.is_empty() {
        compose.ask(
            &Vec::from_iter([verb, "--"].into_iter().chain(services)),
            deadline,
        )?;
    }
    Ok(orphans)
}

/// Has Docker `start` or `stop` these containers.
fn order_docker<'a>(
    verb: &str,
    containers: impl IntoIterator<Item = &'a Container>,
    deadline: Deadline<'_>,
) -> Result<(), ServiceError> {
    match &Vec::from_iter(containers.into_iter().map(|it| &it.id))[..] {
        [] => Ok(()),
        ids => call(Engine::Docker.on_containers(verb, ids), deadline).map(drop),
    }
}

fn paths_in(label: &str) -> impl Iterator<Item = &Path> {
    label.split(',').filter(|it| !it.is_empty()).map(Path::new)
}

/// It resolves only paths of the same name, since those of other projects may be on any disk.
fn is_same(path: &Path, file: &Path) -> bool {
    let is_linked = || {
        path.canonicalize()
            .is_ok_and(|it| file.canonicalize().ok() == Some(it))
    };
    path == file || path.file_name() == file.file_name() && is_linked()
}
