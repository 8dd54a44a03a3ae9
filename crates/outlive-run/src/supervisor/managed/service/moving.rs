//! Moves the volumes of a service into its directory.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::Service;
use crate::machine::volume_move::Goal;
use crate::supervisor::managed::command::Patience;
use crate::supervisor::managed::links::Links;
use crate::supervisor::managed::project::Compose;
use crate::supervisor::managed::volumes::{Places, Storage, Volume};

impl Service {
    /// Why the directory's `files` lack a volume that another host has.
    pub(in crate::supervisor) fn awaited_volume(&self, files: &Path) -> Option<String> {
        match Links::new(&self.directory, files).awaited() {
            Ok(awaited) => awaited.filter(|_| !self.accepts_changes()).map(|(key, host)| {
                format!(
                    "the volume {key} has not arrived from {host}, which has its files. If that host is gone for good, start this one once with --accept-changes"
                )
            }),
            Err(error) => Some(format!("the moves of the volumes cannot be read: {error}")),
        }
    }

    /// Whether a volume is being copied into the mount.
    pub(in crate::supervisor) fn is_copying(&self) -> bool {
        self.copier.load(Ordering::Relaxed) != 0
    }

    /// Whether this thread makes that copy. It confirms nothing, and a commit follows its end.
    pub(in crate::supervisor) fn is_copier(&self, thread: u32) -> bool {
        thread != 0 && self.copier.load(Ordering::Relaxed) == thread
    }

    /// Tells the other hosts which volumes are still to come.
    pub(in crate::supervisor::managed) fn announce(&self, due: &[(String, PathBuf)]) -> Result<(), String> {
        let links = Links::new(&self.directory, &self.directory);
        let announced = links.plan(due, false).and_then(|()| links.announce());
        announced.map_err(|error| format!("the move of a volume cannot be recorded: {error}"))
    }

    /// Moves these volumes into the mounted directory, and cancels the unfinished moves of others.
    /// The engine has just made the folders that are `seeds`. Returns what a person should be told.
    pub(super) fn move_in(
        &self,
        places: &Places<'_>,
        seeds: &[PathBuf],
        patience: Patience<'_>,
    ) -> Result<Vec<String>, String> {
        self.announce(&places.due())?;
        let links = Links {
            is_wanted: patience.is_wanted,
            on_copy: &|process| self.copier.store(process, Ordering::Relaxed),
            ..Links::new(&self.directory, &self.directory)
        };
        let goal = |key: &str| match places.keeps(key) {
            true if self.accepts_changes() => Goal::Overrule,
            true => Goal::Commit,
            false => Goal::Cancel,
        };
        links.finish(goal, seeds).map_err(|error| error.to_string())
    }
}

/// The named volumes that a project's other services would use, as under `docker compose run`.
/// There are none if the files of those services are incomplete, so that they cannot run.
pub(in crate::supervisor::managed) fn on_demand(
    compose: Option<&Compose>,
    creates: bool,
    patience: Patience<'_>,
) -> Vec<Volume> {
    let named = compose.and_then(|it| it.named_volumes(creates, patience).ok());
    let all = named.into_iter().flatten();
    all.filter(|it| matches!(it.storage, Storage::Engine(_)))
        .collect()
}
