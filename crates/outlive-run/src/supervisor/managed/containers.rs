//! What Docker and Podman say about containers, and which of their volumes are kept.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use outlive_directory::is_expendable;
use serde::{Deserialize, Serialize};

use super::Look;
use super::cgroups::Member;
use super::command::{Patience, call};
use crate::program::find_command;
use crate::supervisor::health::outside::{device_of, is_transient};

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
        let is_installed = |it: &Self| find_command(it.program().as_ref(), Path::new("/")).is_ok();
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
    let ids = call(compose(file, &["ps", "--all", "--quiet"]), patience)?;
    match &Vec::from_iter(ids.split_whitespace())[..] {
        [] => Ok(Look::default()),
        ids => Engine::Docker.inspect(ids, patience),
    }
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
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    #[serde(default)]
    source: PathBuf,
    destination: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

/// A folder or file of the host that a container may write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Volume {
    container: String,
    /// Its path on the host.
    source: PathBuf,
    /// Its path in the container.
    destination: PathBuf,
}

fn parse(text: &str) -> Result<Look, String> {
    let containers: Vec<Container> = serde_json::from_str(text)
        .map_err(|error| format!("the engine's description of a container cannot be read: {error}"))?;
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
        match (container.state.status.as_str(), container.state.exit_code) {
            ("running" | "paused" | "restarting" | "stopping", _) => look.running.push(member),
            // A step that the project runs once, such as a migration.
            (_, 0) => {}
            (_, code) => look.failure = Some(u8::try_from(code).unwrap_or(u8::MAX)),
        }
        let mounts = container.mounts.unwrap_or_default();
        look.destinations
            .extend(mounts.iter().map(|it| it.destination.clone()));
        let writable = mounts
            .into_iter()
            .filter(|it| it.is_writable && it.source.is_absolute());
        look.volumes.extend(writable.map(|mount| Volume {
            container: container.name.trim_start_matches('/').to_owned(),
            source: mount.source,
            destination: mount.destination,
        }));
    }
    Ok(look)
}

/// A warning that names each volume which is not in the mount at `directory`. The volume's file
/// system decides, since a named volume or a link may lead there by another path.
pub(super) fn warning(volumes: &[Volume], directory: &Path, accepted: &[PathBuf]) -> Option<String> {
    let device = device_of(directory)?;
    let (kept, others): (Vec<_>, Vec<_>) = volumes
        .iter()
        .partition(|it| device_of(&it.source) == Some(device));
    let lost = others.iter().filter(|it| {
        (it.source.is_dir() || it.source.is_file())
            && !is_transient(&it.source)
            && !is_expendable(&it.source)
            && !accepted.iter().any(|path| it.destination.starts_with(path))
    });
    let named = lost.map(|it| {
        format!(
            "{} of {} (from {})",
            it.destination.display(),
            it.container,
            it.source.display()
        )
    });
    let directory = directory.display();
    match named.reduce(|first, next| format!("{first}, {next}")) {
        Some(named) => Some(format!(
            "these writable volumes do not survive this host: {named}. Mount each from a folder in {directory}, make it read-only, or accept that with `--not-kept PATH_IN_CONTAINER`"
        )),
        None => kept.is_empty().then(|| {
            format!("no container has a writable volume in {directory}, so none of the service's data is kept: mount that folder into it")
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
            (look.members.len(), look.running.len(), look.failure),
            (2, 1, None)
        );
        assert_eq!(look_with(137).failure, Some(137));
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
        let warning = |volumes, accepted: &str| warning(volumes, "/proc".as_ref(), &[accepted.into()]);
        let named = warning(&volumes, "/other").unwrap();
        assert!(named.contains(": /data/uploads of shop (from /usr). "), "{named}");
        assert_eq!(warning(&volumes, "/data/uploads"), None);
        assert!(
            warning(&volumes[1..], "/data")
                .unwrap()
                .contains("no container has")
        );
    }
}
