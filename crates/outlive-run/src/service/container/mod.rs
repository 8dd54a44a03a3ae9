//! Containers of Docker and Podman, by themselves or in a Compose [project], and their volumes.

pub(crate) mod engine;
pub(crate) mod events;
pub(crate) mod hostnames;
pub(crate) mod image;
pub(crate) mod inspected;
pub(crate) mod links;
pub(crate) mod project;
pub(crate) mod volumes;

use self::engine::Engine;
use super::ServiceError;
use super::command::{Deadline, call};
use super::managed::record::Record;
use super::managed::{Manager, ServiceState};
use crate::machine::doubt::Newcomer;

/// A container that the user has created on each host.
pub(crate) struct Single {
    pub(crate) name: String,
    pub(crate) engine: Engine,
}

impl Manager for Single {
    fn inspect(&self, _: &Record, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError> {
        match self.engine.containers(&[&self.name], deadline) {
            Err(ServiceError::Failed(how)) => Err(ServiceError::Failed(format!(
                "{how}; if the container was removed, create it again, with `:nocopy` after each named volume"
            ))),
            found => found.map(inspected::judge_single),
        }
    }

    fn start(&self, _: &ServiceState, _: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        call(self.engine.on_containers("start", &[&self.name]), deadline).map(drop)
    }

    fn signal(&self, state: &ServiceState, signal: &str, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        self.engine.signal(&state.containers, signal, deadline)
    }

    fn stop(&self, _: &Record, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        call(self.engine.on_containers("stop", &[&self.name]), deadline).map(drop)
    }

    fn classify(&self, container: &str, deadline: Deadline<'_>) -> Result<Newcomer, ServiceError> {
        let names = self
            .engine
            .list(&format!("id={container}"), "{{.Names}}", deadline)?;
        let is_part = names
            .trim()
            .split(',')
            .any(|it| it == self.name.trim_start_matches('/'));
        Ok(if is_part {
            Newcomer::Part
        } else {
            Newcomer::Visitor
        })
    }
}
