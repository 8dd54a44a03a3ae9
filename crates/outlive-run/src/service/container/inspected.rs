//! What the engine's record of a container says: how it is set up, and whether it has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::json;

use super::engine::Engine;
use super::hostnames::has_own_hostname;
use super::image::{Image, ImageIdentity};
use super::volumes::{Storage, Volume};
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::managed::cgroups::Scope;
use crate::service::managed::record::{Record, Setup, variables};
use crate::service::managed::{PartFailure, ServiceState};

/// The exit code after SIGKILL.
const KILLED: i32 = 128 + nix::libc::SIGKILL;

/// The fields that both engines have.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Container {
    pub(crate) id: String,
    name: String,
    pub(crate) created: String,
    image: String,
    path: String,
    args: Option<Vec<String>>,
    state: State,
    config: Config,
    host_config: HostConfig,
    mounts: Option<Vec<Mount>>,
    /// Its service in a project, or else its name.
    #[serde(skip)]
    pub(crate) part: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct State {
    status: String,
    exit_code: i32,
    /// Why the engine's last attempt to start it has failed.
    error: String,
    health: Option<Health>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Health {
    status: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    hostname: String,
    image: String,
    user: String,
    env: Option<Vec<String>>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HostConfig {
    auto_remove: bool,
    network_mode: String,
    #[serde(rename = "UTSMode")]
    uts_mode: String,
    restart_policy: Option<Policy>,
    port_bindings: Option<BTreeMap<String, Option<Vec<Binding>>>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Policy {
    name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Binding {
    host_port: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Mount {
    #[serde(rename = "Type")]
    kind: String,
    name: String,
    source: PathBuf,
    destination: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

impl Container {
    pub(crate) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The value of one of Compose's labels, such as `service`.
    pub(crate) fn label(&self, name: &str) -> &str {
        let labels = self.config.labels.as_ref();
        let value = labels.and_then(|it| it.get(&format!("com.docker.compose.{name}")));
        value.map_or("", String::as_str)
    }

    pub(crate) fn runs(&self) -> bool {
        matches!(
            &*self.state.status,
            "running" | "paused" | "restarting" | "stopping"
        )
    }

    /// Whether it has failed, and waits for its engine to start it again.
    fn is_restarting(&self) -> bool {
        self.state.status == "restarting"
    }

    pub(crate) fn is_up(&self) -> bool {
        self.runs() && !self.is_restarting()
    }

    /// Whether the engine deletes it when it stops.
    pub(crate) fn is_removed_at_stop(&self) -> bool {
        self.host_config.auto_remove
    }

    /// Empty if the engine never starts it by itself.
    pub(crate) fn restart_policy(&self) -> &str {
        let policy = self.host_config.restart_policy.as_ref();
        policy
            .map(|it| &*it.name)
            .filter(|it| *it != "no")
            .unwrap_or_default()
    }

    /// `None` if it shares the name of the host or of another container.
    pub(crate) fn hostname(&self) -> Option<&str> {
        let HostConfig {
            uts_mode,
            network_mode,
            ..
        } = &self.host_config;
        has_own_hostname(uts_mode, network_mode).then_some(&self.config.hostname)
    }

    /// The paths at which it has a folder or file of the host.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = &PathBuf> {
        self.mounts.iter().flatten().map(|it| &it.destination)
    }

    /// The paths of those folders and files on the host.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &PathBuf> {
        self.mounts.iter().flatten().map(|it| &it.source)
    }

    /// The conditions on which the other containers of its project wait for it.
    pub(crate) fn awaited<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = &'a str> {
        let dependencies = all.iter().flat_map(|it| it.label("depends_on").split(','));
        dependencies.filter_map(|it| it.strip_prefix(&self.part)?.strip_prefix(':')?.split(':').next())
    }

    /// Whether it has ended with success, and nothing declares that it is to keep running.
    pub(crate) fn is_done(&self, all: &[Self]) -> bool {
        let is_awaited = |condition| self.awaited(all).any(|it| it == condition);
        let is_server = matches!(self.restart_policy(), "always" | "unless-stopped")
            || is_awaited("service_healthy")
            || !self.ports().is_empty();
        let has_succeeded = self.state.status == "exited" && self.state.exit_code == 0;
        has_succeeded && (is_awaited("service_completed_successfully") || !is_server)
    }

    fn ports(&self) -> BTreeSet<String> {
        let all = self.host_config.port_bindings.iter().flatten();
        all.flat_map(|(port, bindings)| bindings.iter().flatten().map(move |it| (it, port)))
            .map(|(binding, port)| format!("{}:{port}", binding.host_port))
            .collect()
    }

    fn volumes(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.mounts.iter().flatten();
        mounts.filter(|it| matches!(&*it.kind, "bind" | "volume"))
    }

    fn failure(&self) -> PartFailure {
        let (part, code) = (format!("the container {}", self.name()), self.state.exit_code);
        // Many a stateless container ignores its stop signal, and has nothing to save.
        let was_killed = code == KILLED && self.volumes().any(|it| it.is_writable);
        PartFailure {
            what: match &*self.state.status {
                "created" if !self.state.error.is_empty() => {
                    format!("{part} could not be started: {}", self.state.error)
                }
                "created" => format!("{part} was created, but not started"),
                "restarting" => {
                    format!("{part} has ended with exit code {code}, and its engine starts it again")
                }
                _ => format!("{part} has ended with exit code {code}"),
            },
            code: u8::try_from(code).unwrap_or(u8::MAX),
            is_restarting: self.is_restarting(),
            killed: was_killed.then_some(part),
        }
    }

    /// `named` has the storage of each named volume.
    fn setup(&self, named: &BTreeMap<String, Storage>, images: &[Image]) -> Setup {
        let volumes = self.volumes().map(|mount| Volume {
            is_writable: mount.is_writable,
            holder: format!("{}{}", self.part, self.label("container-number")),
            part: self.part.clone(),
            destination: mount.destination.clone(),
            name: Some(mount.name.clone()).filter(|it| !it.is_empty() && !Volume::is_made_up(it)),
            storage: named
                .get(&mount.name)
                .cloned()
                .unwrap_or_else(|| Storage::Path(mount.source.clone())),
        });
        let words = [&self.path].into_iter().chain(self.args.iter().flatten());
        // An empty entry point is none.
        let command = Vec::from_iter(words.filter(|it| !it.is_empty()));
        let own = ImageIdentity::of_id(&self.image);
        let image = images.iter().find(|it| it.identity.id == own.id);
        Setup {
            part: self.part.clone(),
            image_name: self.config.image.clone(),
            image: image.map_or(own, |it| it.identity.clone()),
            config_hash: self.label("config-hash").to_owned(),
            environment: variables(self.config.env.iter().flatten()),
            settings: BTreeMap::from([
                ("command", json!(command)),
                ("user", json!(self.config.user)),
                ("published ports", json!(self.ports())),
            ]),
            volumes: volumes.collect(),
        }
    }
}

pub(crate) fn setups(
    engine: Engine,
    containers: &[&Container],
    deadline: Deadline<'_>,
) -> Result<Vec<Setup>, ServiceError> {
    let mounts = containers.iter().flat_map(|it| it.volumes());
    let names = Vec::from_iter(mounts.map(|it| &*it.name).filter(|it| !it.is_empty()));
    let named = engine.volumes(&names, deadline)?;
    let ids = BTreeSet::from_iter(containers.iter().map(|it| &*it.image));
    let images = engine.inspect_existing("image", &Vec::from_iter(ids), deadline)?;
    Ok(containers.iter().map(|it| it.setup(&named, &images)).collect())
}

pub(crate) fn judge_single(mut containers: Vec<Container>) -> ServiceState {
    containers
        .iter_mut()
        .for_each(|it| it.part = it.name().to_owned());
    let scopes = Vec::from_iter(containers.iter().map(|it| Scope::Container(it.id.clone())));
    let failures = Vec::from_iter(containers.iter().filter(|it| !it.is_up()).map(Container::failure));
    ServiceState {
        running: if failures.is_empty() {
            scopes.clone()
        } else {
            Vec::new()
        },
        scopes,
        failures,
        containers,
        ..ServiceState::default()
    }
}

/// Judges the containers of a project. Only the services that the record names can fail.
pub(crate) fn judge_project(mut containers: Vec<Container>, record: &Record) -> ServiceState {
    let scope = |it: &Container| Scope::Container(it.id.clone());
    let scopes = containers.iter().map(scope).collect();
    // A command under `docker compose run` is frozen with the project, but may end as it likes.
    containers.retain(|it| it.label("oneoff") != "True");
    containers
        .iter_mut()
        .for_each(|it| it.part = it.label("service").to_owned());
    let wanted = || containers.iter().filter(|it| record.has(&it.part));
    let down = wanted().filter(|it| !it.is_up() && !it.is_done(&containers));
    let missing = record
        .parts
        .keys()
        .filter(|part| wanted().all(|it| it.part != **part));
    let missing = missing.map(|part| PartFailure {
        what: format!("the service {part} has no container"),
        code: 1,
        ..PartFailure::default()
    });
    let is_starting = |it: &Container| it.is_up() && it.state.health.iter().any(|it| it.status == "starting");
    ServiceState {
        scopes,
        running: containers.iter().filter(|it| it.is_up()).map(scope).collect(),
        failures: missing.chain(down.map(Container::failure)).collect(),
        is_changing: wanted().any(|it| it.state.status == "created" || is_starting(it)),
        containers,
        unit: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// `more` has further fields of the engine's record.
    fn container(service: &str, status: &str, code: i32, depends_on: &str, more: &Value) -> Container {
        let labels =
            json!({"com.docker.compose.service": service, "com.docker.compose.depends_on": depends_on});
        let mut all = json!({"Id": service, "State": {"Status": status, "ExitCode": code}, "Config": {"Labels": labels}});
        all.as_object_mut()
            .unwrap()
            .extend(more.as_object().cloned().unwrap_or_default());
        serde_json::from_value(all).unwrap()
    }

    fn state(depends_on: &str, db: Container) -> ServiceState {
        let mut record = Record::default();
        record
            .parts
            .extend(["web", "db"].map(|it| (it.to_owned(), Default::default())));
        judge_project(
            vec![container("web", "running", 0, depends_on, &Value::Null), db],
            &record,
        )
    }

    #[test]
    fn an_exit_with_0_is_a_failure_where_the_project_declares_a_server() {
        let policy = |name| json!({"HostConfig": {"RestartPolicy": {"Name": name}}});
        let published = json!({"HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "80"}]}}});
        for (depends_on, more, is_failure) in [
            ("", Value::Null, false),
            ("db:service_started:false", policy("no"), false),
            ("dba:service_healthy:false", policy("on-failure"), false),
            (
                "db:service_completed_successfully:false",
                published.clone(),
                false,
            ),
            (
                "mail:service_started:false,db:service_healthy:false",
                Value::Null,
                true,
            ),
            ("", policy("unless-stopped"), true),
            ("", published, true),
        ] {
            let judged = state(depends_on, container("db", "exited", 0, "", &more));
            assert_eq!(
                judged.failures.len(),
                usize::from(is_failure),
                "{depends_on} {more}"
            );
        }
    }

    #[test]
    fn only_a_recorded_service_fails_and_one_that_is_being_replaced_is_awaited() {
        let other = state("", container("tools", "exited", 3, "", &Value::Null));
        assert_eq!(
            Vec::from_iter(other.failures.iter().map(|it| &*it.what)),
            ["the service db has no container"]
        );
        assert!(!other.is_changing && state("", container("db", "created", 0, "", &Value::Null)).is_changing);
    }

    #[test]
    fn a_container_that_could_not_start_shows_the_error_of_its_engine() {
        let refused = json!({"State": {"Status": "created", "Error": "port is already allocated"}});
        let judged = state("", container("db", "", 0, "", &refused));
        assert!(
            judged.failures[0]
                .what
                .ends_with("could not be started: port is already allocated")
        );
    }

    #[test]
    fn a_kill_counts_only_for_a_container_that_could_have_saved_something() {
        for (is_writable, code, counts) in [(true, 137, true), (true, 143, false), (false, 137, false)] {
            let mounts = json!({"Mounts": [{"Type": "bind", "RW": is_writable}]});
            let judged = state("", container("db", "exited", code, "", &mounts));
            assert_eq!(judged.failures[0].killed.is_some(), counts);
        }
    }
}
