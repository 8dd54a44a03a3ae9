//! What Docker and Podman say about containers and projects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cgroups::Member;
use super::command::{Patience, call};
use super::volumes::Volume;
use super::{Failure, Look};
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

impl Engine {
    /// The engine that has a container of this name.
    pub(super) fn with_container(name: &str) -> Result<Self, String> {
        let is_installed =
            |it: &Self| find_command(it.program().as_ref(), Path::new("/"), &Path::to_owned).is_ok();
        let installed = [Self::Docker, Self::Podman].into_iter().filter(is_installed);
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for engine in installed {
            match engine.inspect(&[name], Patience::QUESTION) {
                Ok(look) => found.push((engine, look.members)),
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

    pub(super) fn command(self, verb: &str, containers: &[&str]) -> Command {
        let mut command = Command::new(self.program());
        command.args(["container", verb, "--"]).args(containers);
        command
    }

    pub(super) fn inspect(self, containers: &[&str], patience: Patience<'_>) -> Result<Look, String> {
        parse(&call(self.command("inspect", containers), patience)?)
    }

    /// The host's folder that a named volume is bound to. `None` if the engine keeps the files.
    pub(super) fn bound_folder(
        self,
        volume: &str,
        patience: Patience<'_>,
    ) -> Result<Option<PathBuf>, String> {
        let mut command = Command::new(self.program());
        command.args(["volume", "inspect", "--", volume]);
        let found: Vec<NamedVolume> = decode(&call(command, patience)?)?;
        Ok(found.first().and_then(NamedVolume::bound_folder))
    }

    fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }
}

pub(super) fn compose(file: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(Engine::Docker.program());
    command.args(["compose", "--file"]).arg(file).args(arguments);
    command
}

pub(super) fn look_at_project(file: &Path, patience: Patience<'_>) -> Result<Look, String> {
    let described = for_project(file, "inspect", patience)?;
    described.map_or_else(|| Ok(Look::default()), |text| parse(&text))
}

pub(super) fn stop_project(file: &Path, patience: Patience<'_>) -> Result<(), String> {
    call(compose(file, &["stop"]), patience)?;
    // Compose leaves out the containers of services that the file does not have any more.
    for_project(file, "stop", patience).map(drop)
}

/// Runs a command of Docker on all containers of a project, unless it has none.
fn for_project(file: &Path, verb: &str, patience: Patience<'_>) -> Result<Option<String>, String> {
    let ids = call(compose(file, &["ps", "--all", "--quiet"]), patience)?;
    match &Vec::from_iter(ids.split_whitespace())[..] {
        [] => Ok(None),
        ids => call(Engine::Docker.command(verb, ids), patience).map(Some),
    }
}

/// The writable volumes in a project's file. A backup host may have no containers, or old ones.
pub(super) fn volumes_of_project(file: &Path, patience: Patience<'_>) -> Result<Vec<Volume>, String> {
    let project: Project = decode(&call(compose(file, &["config", "--format", "json"]), patience)?)?;
    project.volumes(|name| Engine::Docker.bound_folder(name, patience))
}

/// Names an image that this host lacks. A takeover must not depend on a registry or a build.
pub(super) fn find_images(file: &Path) -> Result<(), String> {
    let images = call(compose(file, &["config", "--images"]), Patience::QUESTION)?;
    images.split_whitespace().try_for_each(|image| {
        let mut command = Command::new(Engine::Docker.program());
        command.args(["image", "inspect", "--", image]);
        let found = call(command, Patience::QUESTION).map(drop);
        found.map_err(|failure| format!("the image {image} is missing, so pull or build it: {failure}"))
    })
}

/// The fields that both engines have.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    name: String,
    state: State,
    config: Config,
    mounts: Option<Vec<Mount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    status: String,
    exit_code: i32,
    #[serde(default)]
    finished_at: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    name: Option<String>,
    #[serde(default)]
    source: PathBuf,
    destination: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

/// As `volume inspect` describes it, or a project's file.
#[derive(Deserialize)]
struct NamedVolume {
    #[serde(alias = "Name")]
    name: String,
    #[serde(alias = "Options")]
    driver_opts: Option<BTreeMap<String, String>>,
    #[serde(default)]
    external: bool,
}

impl NamedVolume {
    fn bound_folder(&self) -> Option<PathBuf> {
        self.driver_opts.as_ref()?.get("device").map(PathBuf::from)
    }
}

#[derive(Deserialize)]
struct Project {
    services: BTreeMap<String, ProjectService>,
    #[serde(default)]
    volumes: BTreeMap<String, NamedVolume>,
}

#[derive(Deserialize)]
struct ProjectService {
    #[serde(default)]
    volumes: Vec<ProjectMount>,
}

#[derive(Deserialize)]
struct ProjectMount {
    /// A path, or a key of the project's volumes. Memory and anonymous volumes have none.
    source: Option<String>,
    target: PathBuf,
    #[serde(default)]
    read_only: bool,
}

impl Project {
    fn volumes(
        &self,
        bound_folder: impl Fn(&str) -> Result<Option<PathBuf>, String>,
    ) -> Result<Vec<Volume>, String> {
        let mut volumes = Vec::new();
        for (name, service) in &self.services {
            for mount in service.volumes.iter().filter(|it| !it.read_only) {
                let Some(source) = &mount.source else { continue };
                let folder = match self.volumes.get(source) {
                    Some(named) if named.external => bound_folder(&named.name)?,
                    named => named.and_then(NamedVolume::bound_folder),
                };
                volumes.push(Volume {
                    container: name.clone(),
                    name: None,
                    source: folder.unwrap_or_else(|| source.into()),
                    destination: mount.target.clone(),
                });
            }
        }
        Ok(volumes)
    }
}

fn decode<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("the engine's answer cannot be read: {error}"))
}

fn parse(text: &str) -> Result<Look, String> {
    let containers: Vec<Container> = decode(text)?;
    let mut look = Look::default();
    for container in containers {
        let member = Member::Container(container.id);
        look.members.push(member.clone());
        // A command under `docker compose run` is frozen with the project, but may end as it likes.
        let labels = container.config.labels.unwrap_or_default();
        if labels
            .get("com.docker.compose.oneoff")
            .is_some_and(|it| it == "True")
        {
            continue;
        }
        let name = container.name.trim_start_matches('/');
        let mounts = container.mounts.unwrap_or_default();
        // Many a stateless container ignores its stop signal, and has nothing to save.
        let could_save = mounts.iter().any(|it| it.is_writable);
        match (container.state.status.as_str(), container.state.exit_code) {
            ("running" | "paused" | "restarting" | "stopping", _) => look.running.push(member),
            // A step that the project runs once, such as a migration.
            (_, 0) => {}
            (_, code) => look.failures.push(Failure {
                part: format!("the container {name}"),
                code: u8::try_from(code).unwrap_or(u8::MAX),
                was_killed: could_save && code == 128 + nix::libc::SIGKILL,
                at: container.state.finished_at,
            }),
        }
        look.destinations
            .extend(mounts.iter().map(|it| it.destination.clone()));
        let writable = mounts
            .into_iter()
            .filter(|it| it.is_writable && it.source.is_absolute());
        look.volumes.extend(writable.map(|mount| Volume {
            container: name.to_owned(),
            name: mount.name.filter(|it| !it.is_empty()),
            source: mount.source,
            destination: mount.destination,
        }));
    }
    Ok(look)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::volumes;
    use super::*;

    fn container(id: &str, status: &str, code: i32, mounts: &Value) -> Value {
        let state = json!({"Status": status, "ExitCode": code});
        json!({"Id": id, "Name": "/shop", "State": state, "Config": {"Labels": null}, "Mounts": mounts})
    }

    #[test]
    fn a_step_that_has_succeeded_is_no_failure_of_its_project() {
        let look_with = |code| {
            let all = [("a", "running", 0), ("b", "exited", code)];
            let all = all.map(|(id, status, code)| container(id, status, code, &Value::Null));
            parse(&json!(all).to_string()).unwrap()
        };
        let look = look_with(0);
        assert_eq!(
            (look.members.len(), look.running.len(), look.failures.len()),
            (2, 1, 0)
        );
        assert_eq!(look_with(137).failures[0].code, 137);
    }

    #[test]
    fn a_kill_counts_only_for_a_container_that_could_have_saved_something() {
        for (is_writable, code, counts) in [(true, 137, true), (true, 143, false), (false, 137, false)] {
            let mounts = json!([{"Source": "/srv", "Destination": "/data", "RW": is_writable}]);
            let look = parse(&json!([container("a", "exited", code, &mounts)]).to_string());
            assert_eq!(look.unwrap().failures[0].was_killed, counts);
        }
    }

    #[test]
    fn only_writable_volumes_on_other_file_systems_are_named() {
        let mount = |from, to, is_writable| json!({"Source": from, "Destination": to, "RW": is_writable});
        let mounts = json!([
            mount("/proc/sys", "/data", true),
            mount("/usr", "/data/uploads", true),
            mount("/etc", "/settings", false),
            mount("/dev", "/dev", true),
            mount("", "/tmp", true),
        ]);
        let text = json!([container("a", "running", 0, &mounts)]).to_string();
        let volumes = parse(&text).unwrap().volumes;
        // Here /proc plays the kept directory.
        let warning = |all, accepted: &str| volumes::judge_mounted(all, "/proc".as_ref(), &[accepted.into()]);
        let named = warning(&volumes, "/other").unwrap();
        assert!(named.contains(": /data/uploads of shop (from /usr). "), "{named}");
        assert_eq!(warning(&volumes, "/data/uploads"), None);
        assert!(
            warning(&volumes[1..], "/data")
                .unwrap()
                .contains("no container has")
        );
    }

    #[test]
    fn a_projects_named_volumes_lead_to_the_folders_that_they_are_bound_to() {
        let mount = |from, to| json!({"source": from, "target": to});
        let project = json!({
            "services": {"app": {}, "db": {"volumes": [
                mount("/srv/wiki/db", "/data"),
                mount("plain", "/plain"),
                mount("bound", "/bound"),
                mount("other", "/other"),
                {"source": "/etc", "target": "/settings", "read_only": true},
                {"type": "tmpfs", "target": "/tmp"},
            ]}},
            "volumes": {
                "plain": {"name": "wiki_plain"},
                "bound": {"name": "wiki_bound", "driver_opts": {"o": "bind", "device": "/srv/wiki/b"}},
                "other": {"name": "made", "external": true},
            },
        });
        let project: Project = decode(&project.to_string()).unwrap();
        let volumes = project.volumes(|name| Ok(Some(Path::new("/srv").join(name))));
        let sources = Vec::from_iter(volumes.unwrap().into_iter().map(|it| it.source));
        assert_eq!(
            sources,
            ["/srv/wiki/db", "plain", "/srv/wiki/b", "/srv/made"].map(PathBuf::from)
        );
    }
}
