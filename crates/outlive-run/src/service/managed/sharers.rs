//! Finds other containers that use a volume of the service, and would not move with it.

use std::path::{Path, PathBuf};

use super::cgroups::Scope;
use super::{ManagedService, ServiceState};
use crate::service::ServiceError;
use crate::service::command::Deadline;
use crate::service::container::inspected::Container;

impl ManagedService {
    /// Fails if another container runs with one of the folders that are `due` to move. It would go
    /// on using the old folder, or find a link that leads out of it.
    pub(super) fn refuse_sharers(
        &self,
        due: &[(String, PathBuf)],
        state: &ServiceState,
        deadline: Deadline<'_>,
    ) -> Result<(), ServiceError> {
        let resolve = |path: &Path| path.canonicalize().ok();
        let folders = Vec::from_iter(due.iter().filter_map(|(_, it)| resolve(it)));
        if folders.is_empty() {
            return Ok(());
        }
        let engine = self.managed().engine()?;
        let running = engine.ask(&["ps", "--quiet", "--no-trunc"], deadline)?;
        let is_own = |id: &str| {
            state.containers.iter().any(|it| it.id == id)
                || state.scopes.contains(&Scope::Container(id.to_owned()))
        };
        let others = Vec::from_iter(running.lines().filter(|it| !is_own(it)));
        // A container with a folder above the project's, such as a monitor, is not about its data.
        let project = self
            .compose(state, &self.record())
            .and_then(|it| resolve(&it.folder()));
        for other in engine.inspect_existing::<Container>("container", &others, deadline)? {
            for mounted in other.sources().filter_map(|it| resolve(it)) {
                let is_in_project = project.as_ref().is_some_and(|it| mounted.starts_with(it));
                let is_shared =
                    |it: &&PathBuf| mounted.starts_with(it) || is_in_project && it.starts_with(&mounted);
                if let Some(shared) = folders.iter().find(is_shared) {
                    return Err(ServiceError::Refused(format!(
                        "the container {} also uses {}, and would not move with the service: stop it, make it a part of the project, or accept the volume's loss with --not-kept",
                        other.name(),
                        shared.display()
                    )));
                }
            }
        }
        Ok(())
    }
}
