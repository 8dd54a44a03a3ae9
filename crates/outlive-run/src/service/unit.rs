//! What systemd says about a unit, and about its *companions*: its sockets, and the services that
//! stop when it does.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::json;

use super::ServiceError;
use super::command::{Deadline, call};
use super::container::engine::Engine::Podman;
use super::container::inspected::Container;
use super::container::volumes::{Storage, Volume};
use super::installed::Installation;
use super::managed::cgroups::Scope;
use super::managed::record::{Record, Setup};
use super::managed::{Manager, PartFailure, ServiceState};
use crate::machine::doubt::Newcomer;

/// Most units that are asked about in one inspection.
const MOST_UNITS: usize = 64;

/// The service of systemd with this name.
pub(crate) struct UnitName(pub(crate) String);

impl Manager for UnitName {
    fn inspect(&self, record: &Record, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError> {
        inspect(&self.0, record, deadline)
    }

    fn start(&self, state: &ServiceState, _: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        start(&self.0, state, deadline)
    }

    /// The main process of a Quadlet only watches its container.
    fn signal(&self, state: &ServiceState, signal: &str, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        if !state.containers.is_empty() {
            return Podman.signal(&state.containers, signal, deadline);
        }
        // This spelling is the one that all versions of systemd accept.
        call(
            systemctl(&["kill", "--kill-who=main", "--signal", signal], &[&self.0]),
            deadline,
        )
        .map(drop)
    }

    fn stop(&self, record: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        stop(&self.0, record, deadline)
    }

    /// A unit's own container is in its cgroup, and so is never unknown.
    fn classify(&self, _: &str, _: Deadline<'_>) -> Result<Newcomer, ServiceError> {
        Ok(Newcomer::Visitor)
    }
}

/// The protected unit.
#[derive(Clone, Debug)]
pub(crate) struct Unit {
    own: Properties,
    /// Those that run, and those that the record names.
    companions: Vec<Properties>,
}

/// The answer of `systemctl show`.
#[derive(Clone, Debug)]
struct Properties(String);

impl Properties {
    fn of(unit: &str, deadline: Deadline<'_>) -> Result<Self, ServiceError> {
        call(systemctl(&["show"], &[unit]), deadline).map(Self)
    }

    fn value(&self, name: &str) -> &str {
        let mut lines = self.0.lines().filter_map(|line| line.split_once('='));
        lines.find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    fn id(&self) -> &str {
        self.value("Id")
    }

    fn is(&self, state: &str) -> bool {
        self.value("ActiveState") == state
    }

    fn is_socket(&self) -> bool {
        is_of_kind(self.id(), "socket")
    }

    fn is_loaded(&self) -> bool {
        self.value("LoadState") == "loaded"
    }

    fn has_job(&self) -> bool {
        !matches!(self.value("Job"), "" | "0")
    }

    fn sockets(&self) -> impl Iterator<Item = &str> {
        self.value("TriggeredBy")
            .split(' ')
            .filter(|it| is_of_kind(it, "socket"))
    }

    /// A socket has no companions: the services that need it may be unrelated.
    fn companions(&self) -> Vec<String> {
        let dependents = ["RequiredBy", "BoundBy", "ConsistsOf"].map(|name| self.value(name).split(' '));
        let is_service = |it: &&str| is_of_kind(it, "service") && !it.starts_with("outlive-");
        let all = self
            .sockets()
            .chain(dependents.into_iter().flatten().filter(is_service));
        all.filter(|_| !self.is_socket()).map(str::to_owned).collect()
    }
}

impl Unit {
    /// The companions that are to run wherever the unit does. One that somebody has stopped while
    /// the unit goes on is left out.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = String> {
        let is_steady = self.own.is("active") && !self.own.has_job();
        let was_stopped = move |it: &Properties| is_steady && it.is("inactive") && !it.has_job();
        let wanted = self
            .companions
            .iter()
            .filter(move |it| it.is_loaded() && !was_stopped(it));
        wanted.map(|it| it.id().to_owned())
    }

    /// Names a companion that this host lacks.
    pub(crate) fn lack(&self) -> Option<String> {
        let missing = self.companions.iter().find(|it| !it.is_loaded())?.id();
        Some(format!(
            "the unit {missing} runs with {}, and is missing here: install it",
            self.own.id()
        ))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let failed = self.companions.iter().find(|it| it.is("failed"))?.id();
        Some(format!(
            "the unit {failed}, which runs with {}, has failed: see `systemctl status {failed}`",
            self.own.id()
        ))
    }

    /// What systemd executes for it. The record of a Quadlet has its image instead.
    pub(crate) fn installation(&self) -> Option<Installation> {
        let (command, _) = self
            .own
            .value("ExecStart")
            .strip_prefix("{ path=")?
            .split_once(" ; argv[]=")?;
        let is_hosts = !self.is_quadlet()
            && ["RootDirectory", "RootImage"]
                .iter()
                .all(|it| self.own.value(it).is_empty());
        is_hosts.then(|| Installation {
            command: command.into(),
            user: Some(self.own.value("User").to_owned()).filter(|it| !it.is_empty()),
        })
    }

    /// Whether Podman's Quadlet has generated it for a container.
    pub(crate) fn is_quadlet(&self) -> bool {
        is_of_kind(self.own.value("SourcePath"), "container")
    }

    /// Podman removes the container when the unit stops, with its anonymous volumes. So the unit's
    /// command stands for its settings.
    pub(crate) fn revise(&self, setup: &mut Setup) {
        let command = self.own.value("ExecStart").split(" ; ignore_errors=").next();
        setup.settings = BTreeMap::from([("unit", json!(command))]);
        setup
            .volumes
            .retain(|it| it.name.is_some() || matches!(it.storage, Storage::Path(_)));
    }

    /// The container that a stopped Quadlet would start, as far as the record tells.
    pub(crate) fn plan(&self, record: &Record, deadline: Deadline<'_>) -> Result<Vec<Setup>, ServiceError> {
        let part = self.own.id();
        let Some(recorded) = record.parts.get(part).filter(|_| self.is_quadlet()) else {
            return Ok(Vec::new());
        };
        let named = Podman.volumes(
            &Vec::from_iter(recorded.volumes.values().map(String::as_str)),
            deadline,
        )?;
        let volumes = recorded.volumes.iter().map(|(destination, name)| Volume {
            part: part.to_owned(),
            holder: part.to_owned(),
            destination: destination.clone(),
            name: Some(name.clone()),
            storage: named.get(name).cloned().unwrap_or(Storage::Engine(None)),
            is_writable: true,
        });
        let mut setup = Setup {
            part: part.to_owned(),
            image_name: recorded.image_name.clone(),
            image: Podman.image(&recorded.image_name, deadline)?.identity,
            volumes: volumes.collect(),
            ..Setup::default()
        };
        self.revise(&mut setup);
        Ok(vec![setup])
    }

    fn containers(&self, deadline: Deadline<'_>) -> Result<Vec<Container>, ServiceError> {
        if !self.is_quadlet() || self.own.is("inactive") {
            return Ok(Vec::new());
        }
        let ids = Podman.list(
            &format!("label=PODMAN_SYSTEMD_UNIT={}", self.own.id()),
            "{{.ID}}",
            deadline,
        )?;
        let mut containers = Podman.containers(&Vec::from_iter(ids.lines()), deadline)?;
        containers
            .iter_mut()
            .for_each(|it| self.own.id().clone_into(&mut it.part));
        Ok(containers)
    }
}

fn is_of_kind(name: &str, kind: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(_, extension)| extension == kind)
}

fn systemctl(verb: &[&str], units: &[&str]) -> Command {
    let mut command = Command::new("systemctl");
    command.args(verb).arg("--").args(units);
    command
}

fn inspect(name: &str, record: &Record, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError> {
    let own = Properties::of(name, deadline)?;
    let mut state = judge(&own)?;
    let (mut due, mut asked) = (own.companions(), vec![own.id().to_owned()]);
    due.extend(record.companions.iter().cloned());
    let mut companions = Vec::new();
    while let Some(name) = due.pop().filter(|_| asked.len() < MOST_UNITS) {
        if asked.contains(&name) {
            continue;
        }
        let other = Properties::of(&name, deadline)?;
        // Before the first start of a stopped unit, those count that a boot would start.
        let would_run =
            record.key.is_empty() && !own.is("active") && other.value("UnitFileState") == "enabled";
        if other.is("active") || would_run || record.companions.contains(&name) {
            due.extend(other.companions());
            companions.push(other);
        }
        asked.push(name);
    }
    state
        .scopes
        .extend(companions.iter().map(|it| Scope::Unit(it.id().to_owned())));
    let unit = Unit { own, companions };
    (state.containers, state.unit) = (unit.containers(deadline)?, Some(unit));
    Ok(state)
}

/// It waits only for the unit and its sockets. A companion that fails does not fail the service.
fn start(name: &str, state: &ServiceState, deadline: Deadline<'_>) -> Result<(), ServiceError> {
    let companions = state
        .unit
        .iter()
        .flat_map(|it| &it.companions)
        .filter(|it| it.is_loaded());
    let (sockets, services): (Vec<_>, Vec<_>) = companions
        .map(Properties::id)
        .partition(|it| is_of_kind(it, "socket"));
    let own = [&sockets[..], &[name]].concat();
    // Starts on the empty mount point may have used up a unit's limit. The command fails for a unit
    // that has never run.
    drop(call(
        systemctl(&["reset-failed"], &[&own[..], &services].concat()),
        deadline,
    ));
    call(systemctl(&["start"], &own), deadline)?;
    if !services.is_empty() {
        call(systemctl(&["start", "--no-block"], &services), deadline)?;
    }
    Ok(())
}

fn stop(name: &str, record: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
    let unit = inspect(name, record, deadline).ok().and_then(|it| it.unit);
    let companions = unit
        .iter()
        .flat_map(|it| &it.companions)
        .filter(|it| it.is_loaded());
    let units = Vec::from_iter(companions.map(Properties::id).chain([name]));
    call(systemctl(&["stop"], &units), deadline).map(drop)
}

fn judge(unit: &Properties) -> Result<ServiceState, ServiceError> {
    let id = unit.id();
    if !unit.is_loaded() {
        let load = unit.value("LoadState").replace('-', " ");
        return Err(ServiceError::Refused(format!(
            "the unit {id} is {load}: install or repair it"
        )));
    }
    // Debian's postgresql.service is such a unit, and only starts those of the clusters.
    if !is_of_kind(id, "service") || unit.value("Type") == "oneshot" {
        return Err(ServiceError::Refused(format!(
            "the unit {id} keeps no process that `run` could stop: name the service that does, such as postgresql@17-main.service"
        )));
    }
    let scope = Scope::Unit(id.to_owned());
    let code = unit.value("ExecMainStatus").parse().unwrap_or(1).max(1);
    Ok(ServiceState {
        running: Vec::from_iter((!unit.is("inactive") && !unit.is("failed")).then(|| scope.clone())),
        scopes: vec![scope],
        failures: Vec::from_iter(unit.is("failed").then(|| PartFailure {
            what: format!("the unit {id} has failed with exit code {code}"),
            code,
            is_restarting: false,
            killed: (unit.value("Result") == "timeout").then(|| format!("the unit {id}")),
        })),
        ..ServiceState::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(lines: &str) -> Properties {
        Properties(format!(
            "{lines}\nId=db.service\nLoadState=loaded\nActiveState=active"
        ))
    }

    #[test]
    fn a_unit_must_exist_and_keep_a_process() {
        let state = |lines| judge(&with(lines));
        assert_eq!(state("").unwrap().running, [Scope::Unit("db.service".to_owned())]);
        let failed = state("ActiveState=failed\nExecMainStatus=7").unwrap();
        assert!(failed.running.is_empty() && failed.failures[0].code == 7);
        let late = state("ActiveState=failed\nResult=timeout").unwrap();
        assert!(late.failures[0].killed.is_some() && failed.failures[0].killed.is_none());
        assert!(
            state("LoadState=not-found")
                .unwrap_err()
                .to_string()
                .contains("db.service is not found")
        );
        for other in ["Type=oneshot", "Id=db.socket"] {
            assert!(state(other).unwrap_err().to_string().contains("keeps no process"));
        }
    }

    #[test]
    fn a_companion_is_given_up_only_if_it_was_stopped_while_the_unit_goes_on() {
        for (own, companion, is_wanted) in [
            ("", "ActiveState=inactive", false),
            ("", "ActiveState=failed", true),
            ("", "ActiveState=inactive\nJob=7", true),
            ("Job=7", "ActiveState=inactive", true),
            ("ActiveState=failed", "ActiveState=inactive", true),
        ] {
            let unit = Unit {
                own: with(own),
                companions: vec![with(companion)],
            };
            assert_eq!(unit.wanted().count(), usize::from(is_wanted), "{own} {companion}");
        }
    }
}
