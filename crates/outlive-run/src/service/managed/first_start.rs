//! The first start on a host, which moves a service's files, and the way back.
//!
//! Whatever can be known beforehand is refused before the service is stopped. If the start fails
//! later, everything returns to its place, and the service runs again as it did.

use std::io;
use std::path::{Path, PathBuf};

use outlive_directory::{RunError, has_program_files, is_kept, local_copy, lock, regions_for};

use super::moving::on_demand;
use super::record::Record;
use super::{Managed, ManagedService, ServiceState, admission, conditions};
use crate::error::SupervisorError;
use crate::service::command::Deadline;
use crate::service::container::engine::Engine;
use crate::service::container::inspected::Container;
use crate::service::container::links::{self, Links};
use crate::service::{FirstStart, ServiceError};

/// What a first start is to do.
#[derive(Default)]
struct Move {
    /// The parts that count as the service on this host.
    record: Record,
    runs: bool,
    /// The keys and folders of the volumes that have files.
    due: Vec<(String, PathBuf)>,
}

/// Makes the directory an ordinary one again, returns the volumes of its service to their places,
/// and lets the service start on this host. Returns false if there was nothing to do.
///
/// # Errors
/// If the files are in use or incomplete, or cannot be moved.
pub fn put_back(directory: &Path) -> Result<bool, SupervisorError> {
    let was_sealed = local_copy::unseal(directory)?;
    let had_links = Links::new(directory, directory).return_all()?;
    conditions::set(directory, Engine::Docker, &[], true, Deadline::QUESTION)?;
    admission::remove(directory)
        .map_err(ServiceError::io("the check of new containers cannot be removed"))?;
    Ok(was_sealed || had_links)
}

impl ManagedService {
    /// Moves the files to the local copy, unless they are there, and plans the moves of the
    /// volumes.
    pub(super) fn seal(&self, first: &FirstStart<'_>) -> Result<(), SupervisorError> {
        let directory = &self.settings.directory;
        if local_copy::is_sealed(directory) {
            self.protect();
            return Ok(local_copy::seal::<RunError>(directory, || Ok(()))?);
        }
        let Move { record, runs, due } = self.plan_first_start(first)?;
        local_copy::seal(directory, || {
            self.remember(record.clone());
            *lock(&self.before) = Some(if runs { record } else { Record::default() });
            self.protect();
            // This inspection sets the conditions. A host that only joins may lack the service so
            // far.
            if self.inspect(Deadline::QUESTION).is_ok() && self.has_processes() {
                self.stop(Deadline::of(first.stop_within))?;
                let moved = directory.display();
                (first.remark)(format!(
                    "the service was stopped, and its files move to {moved}.outlive"
                ));
            }
            let planned = Links::new(directory, directory).plan(&due, true);
            Ok::<_, SupervisorError>(planned.map_err(|error| RunError::at(directory, error))?)
        })
    }

    /// Returns the files, starts the parts that ran `before`, and says how that has ended.
    pub(super) fn undo(&self, before: &Record, deadline: Deadline<'_>) -> String {
        let undo = || {
            put_back(&self.settings.directory)?;
            if before.key.is_empty() {
                return Ok("the files are back in their places");
            }
            let manager = self.manager()?;
            manager.start(&manager.inspect(before, deadline)?, before, deadline)?;
            Ok::<_, SupervisorError>("the service runs again as before, without protection")
        };
        match undo() {
            Ok(done) => format!("the first start has failed, and was undone: {done}"),
            Err(why) => format!(
                "the first start has failed, and could not be undone ({why}): --put-back returns the files"
            ),
        }
    }

    fn plan_first_start(&self, first: &FirstStart<'_>) -> Result<Move, SupervisorError> {
        let (directory, name) = (&self.settings.directory, first.name);
        // Another `run` may have the directory.
        regions_for(directory, u64::MAX)
            .map(drop)
            .or_else(unless_changing)?;
        let joins = !first.keeping.adopt && (first.is_filled)()?;
        let planned = match self.plan_move(joins) {
            // Its status says what it lacks.
            Err(_) if joins && !self.has_processes() && !has_program_files(directory) => Move::default(),
            planned => planned?,
        };
        let files = local_copy::files_of(directory);
        if !joins {
            first.keeping.refuse_source(&files)?;
        }
        let is_other = |it: &&Path| has_program_files(it) && (planned.runs || !is_kept(it));
        let own = planned.due.iter().map(|(_, source)| &**source).next();
        if let Some(own) = own
            .or(Some(&**directory).filter(is_other))
            .filter(|_| joins && !first.replaces)
        {
            return Err(ServiceError::Refused(format!(
                "{} holds files, and the region {name} was filled before. If this host has the data that counts, run `outlive stop {name}`, and repeat this with --adopt. If another host has it, add --replace, which sets these files aside",
                own.display()
            )).into());
        }
        for (key, source) in planned.due.iter().filter(|_| !joins) {
            let kept = files.join(links::path_of(key));
            if kept.exists() {
                return Err(ServiceError::Refused(format!(
                    "both {} and {} hold files of one volume: remove those that are not to count",
                    source.display(),
                    kept.display()
                ))
                .into());
            }
            match regions_for(source, u64::MAX) {
                // The service may lock its folder.
                Ok(_) | Err(RunError::InUse { .. }) => {}
                Err(error) => unless_changing(error)?,
            }
        }
        Ok(planned)
    }

    /// `joins` says that the region has the files of another host.
    fn plan_move(&self, joins: bool) -> Result<Move, ServiceError> {
        let deadline = Deadline::QUESTION;
        let state = self.inspect(deadline)?;
        let runs = state.is_active();
        // A container that an operator has stopped while the others run stays so.
        let counts = |it: &&Container| !runs || it.runs() || it.is_done(&state.containers);
        let mut record = Record::default();
        record.parts.extend(
            state
                .containers
                .iter()
                .filter(counts)
                .map(|it| (it.part.clone(), Default::default())),
        );
        self.retire(&state, &mut record, deadline);
        let plan = match joins {
            true => self.choose(&state, &record, deadline)?,
            false => self.plan_start(&state, &record, deadline)?,
        };
        self.refuse_harm(&state, deadline)?;
        if let Some(compose) = plan.compose.as_ref().filter(|_| !joins) {
            compose.refuse_other_volumes(deadline)?;
            let declared = compose.all_services(deadline)?;
            if let Some(lost) = state
                .containers
                .iter()
                .find(|it| it.runs() && !declared.contains(&it.part))
            {
                return Err(ServiceError::Refused(format!(
                    "the container {} runs, but its service is not in the project's files, so no other host could start it: add it there, or run `docker compose up --detach --remove-orphans`",
                    lost.name()
                )));
            }
        }
        let further = on_demand(plan.compose.as_ref(), false, deadline);
        let mut places = self.places(&plan.setups, plan.compose.as_ref());
        places.volumes.extend(&further);
        let mut due = places.due();
        self.refuse_sharers(&due, &state, deadline)?;
        due.retain(|(_, source)| links::has_files(source));
        let (record, _) = self.describe(&state, &record, deadline)?;
        Ok(Move { record, runs, due })
    }

    /// Fails if a stop would destroy a container, or if nothing could keep it from starting.
    fn refuse_harm(&self, state: &ServiceState, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        let managed = self.managed();
        if matches!(managed, Managed::Unit(_)) {
            return Ok(());
        }
        if let Some(removed) = state.containers.iter().find(|it| it.is_removed_at_stop()) {
            return Err(ServiceError::Refused(format!(
                "the container {} was started with --rm, so a stop would delete it with its anonymous volumes: create it again without that option",
                removed.name()
            )));
        }
        let Some(restarted) = state.containers.iter().find(|it| !it.restart_policy().is_empty()) else {
            return Ok(());
        };
        let engine = managed.engine()?;
        let driver = match engine {
            Engine::Docker => "{{.CgroupDriver}}",
            Engine::Podman => "{{.Host.CgroupManager}}",
        };
        if conditions::are_possible()
            && engine.ask(&["info", "--format", driver], deadline)?.trim() == "systemd"
        {
            return Ok(());
        }
        Err(ServiceError::Refused(format!(
            "the container {0} has a restart policy, and would start on a backup host, because systemd does not manage its cgroup: use the cgroup driver `systemd`, or run `{1} update --restart no {0}`",
            restarted.name(),
            engine.program()
        )))
    }
}

/// A service that runs may remove a file while its folder is read.
fn unless_changing(error: RunError) -> Result<(), RunError> {
    match error {
        RunError::Directory { source, .. } if source.kind() == io::ErrorKind::NotFound => Ok(()),
        error => Err(error),
    }
}
