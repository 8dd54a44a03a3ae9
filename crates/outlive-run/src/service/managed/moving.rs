//! Moves the volumes of a service into its directory.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::ManagedService;
use crate::machine::volume_move::Goal;
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::container::links::Links;
use crate::service::container::project::Compose;
use crate::service::container::volumes::{Places, Storage, Volume};

const UNRECORDED: &str = "the move of a volume cannot be recorded";

impl ManagedService {
    /// Why the directory's `files` lack a volume that another host has.
    pub(super) fn awaited_volume(&self, files: &Path) -> Option<String> {
        match Links::new(&self.settings.directory, files).awaited() {
            Ok(awaited) => awaited.filter(|_| !self.accepts_changes()).map(|(key, host)| {
                format!(
                    "the volume {key} has not arrived from {host}, which has its files. If that host is permanently lost, start this one once with --accept-changes"
                )
            }),
            Err(error) => Some(format!("the moves of the volumes cannot be read: {error}")),
        }
    }

    /// Whether a volume is being copied into the mount.
    pub(super) fn is_copying(&self) -> bool {
        self.copier.load(Ordering::Relaxed) != 0
    }

    /// Whether this thread makes that copy. It confirms nothing, and a commit follows its end.
    pub(super) fn is_copier(&self, thread: u32) -> bool {
        thread != 0 && self.copier.load(Ordering::Relaxed) == thread
    }

    /// Tells the other hosts which volumes are still to come.
    pub(super) fn announce(&self, due: &[(String, PathBuf)]) -> Result<(), ServiceError> {
        let links = Links::new(&self.settings.directory, &self.settings.directory);
        let announced = links.plan(due, false).and_then(|()| links.announce());
        announced.map_err(ServiceError::io(UNRECORDED))
    }

    /// Moves these volumes into the mounted directory, and takes the unfinished moves of others
    /// towards the goal `of_others`. The engine has just made the folders that are `seeds`. Returns
    /// what a person should be told.
    pub(super) fn move_in(
        &self,
        places: &Places<'_>,
        seeds: &[PathBuf],
        of_others: Option<Goal>,
        deadline: Deadline<'_>,
    ) -> Result<Vec<String>, ServiceError> {
        let links = Links {
            is_wanted: deadline.is_wanted,
            on_copy: &|process| self.copier.store(process, Ordering::Relaxed),
            ..Links::new(&self.settings.directory, &self.settings.directory)
        };
        if self.accepts_changes() {
            links.abandon_awaited().map_err(ServiceError::io(UNRECORDED))?;
        }
        self.announce(&places.due())?;
        links.finish(
            |key| places.keeps(key).then_some(Goal::Commit).or(of_others),
            seeds,
        )
    }
}

/// The named volumes that a project's other services would use, as under `docker compose run`.
/// There are none if the files of those services are incomplete, so that they cannot run.
pub(super) fn on_demand(compose: Option<&Compose>, creates: bool, deadline: Deadline<'_>) -> Vec<Volume> {
    let named = compose.and_then(|it| it.named_volumes(creates, deadline).ok());
    let all = named.into_iter().flatten();
    all.filter(|it| matches!(it.storage, Storage::Engine(_)))
        .collect()
}
