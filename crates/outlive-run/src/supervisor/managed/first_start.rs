//! The first start on a host, which moves a service's files, and the way back.
//!
//! Whatever can be known beforehand is refused before the service is stopped. If the start fails
//! later, everything returns to its place, and the service runs again as it did.

use std::io;
use std::path::{Path, PathBuf};

use outlive_directory::{RunError, has_program_files, is_kept, local_copy, lock, regions_for};

use super::command::Patience;
use super::engine::Engine;
use super::links::{self, Links};
use super::record::Record;
use super::service::on_demand;
use super::volumes::Storage;
use super::{Look, Managed, Service, conditions};
use crate::supervisor::{Supervisor, SupervisorError};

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
    let returned = Links::new(directory, directory).return_all();
    let had_links = returned.map_err(|error| RunError::at(directory, error))?;
    conditions::set(directory, Engine::Docker, &[], true, Patience::QUESTION)
        .map_err(SupervisorError::Managed)?;
    Ok(was_sealed || had_links)
}

impl Supervisor<'_> {
    /// Moves the files of a managed service to the local copy, unless they are there.
    pub(in crate::supervisor) fn seal(&self) -> Result<(), SupervisorError> {
        let Some(service) = &self.service else {
            return Ok(());
        };
        let directory = &self.options.program.directory;
        if local_copy::is_sealed(directory) {
            service.protect();
            return Ok(local_copy::seal::<RunError>(directory, || Ok(()))?);
        }
        let Move { record, runs, due } = self.plan_move(service)?;
        local_copy::seal(directory, || {
            service.remember(record.clone());
            *lock(&service.before) = Some(if runs { record } else { Record::default() });
            service.protect();
            // This look sets the conditions. A host that only joins may lack the service so far.
            if service.look(Patience::QUESTION).is_ok() && service.has_processes() {
                let stopped = service.stop(Patience::of(self.options.stop_within));
                stopped.map_err(SupervisorError::Managed)?;
                let moved = directory.display();
                self.remark(format!(
                    "the service was stopped, and its files move to {moved}.outlive"
                ));
            }
            let planned = Links::new(directory, directory).plan(&due, true);
            Ok::<_, SupervisorError>(planned.map_err(|error| RunError::at(directory, error))?)
        })
    }

    /// Moves the volumes of a first start to the local files. A host that is to fill the region
    /// opens that first, so that no other host fills it without them.
    pub(in crate::supervisor) fn gather_volumes(&self) -> Result<(), SupervisorError> {
        let gathered = Links::new(&self.options.program.directory, &self.files()).gather();
        gathered
            .map_err(|error| SupervisorError::Managed(error.to_string()))?
            .into_iter()
            .for_each(|text| self.remark(text));
        Ok(())
    }

    /// Nothing is undone from now on, because this host follows another one.
    pub(in crate::supervisor) fn end_first_start(&self) {
        self.service.iter().for_each(|it| drop(lock(&it.before).take()));
    }

    /// Whether the service ran before, has not come up again yet, and no other host takes part.
    pub(in crate::supervisor) fn may_undo_first_start(&self) -> bool {
        let has_run = |it: &Service| lock(&it.before).as_ref().is_some_and(|it| !it.key.is_empty());
        self.service.as_deref().is_some_and(has_run) && self.peers.have_all_ended()
    }

    /// Undoes the first start if this error has ended it, and says so in the result. Once the
    /// region has the files, only [a service that has failed](Self::may_undo_first_start) returns.
    pub(in crate::supervisor) fn undo_first_start(&self, error: SupervisorError) -> SupervisorError {
        let is_alone = !self.is_joined.get() || matches!(error, SupervisorError::Managed(_));
        let before = self
            .service
            .as_ref()
            .and_then(|it| Some((it, lock(&it.before).take()?)));
        let Some((service, record)) = before.filter(|_| is_alone) else {
            return error;
        };
        let (managed, patience) = (service.managed(), Patience::of(self.supervision.ready_within));
        let undone = put_back(&service.directory)
            .map_err(|error| error.to_string())
            .and_then(|_| match record.key.is_empty() {
                true => Ok("the files are back in their places"),
                false => managed
                    .look(&record, patience)
                    .and_then(|look| managed.start(&look, &record, patience))
                    .map(|()| "the service runs again as before, without protection"),
            });
        self.remark(match undone {
            Ok(done) => format!("the first start has failed, and was undone: {done}"),
            Err(why) => format!(
                "the first start has failed, and could not be undone ({why}): --put-back returns the files"
            ),
        });
        // Each further attempt would stop the service again.
        match error {
            SupervisorError::Directory(_) | SupervisorError::Managed(_) if !error.may_pass() => error,
            error => SupervisorError::Managed(error.to_string()),
        }
    }

    fn plan_move(&self, service: &Service) -> Result<Move, SupervisorError> {
        let (directory, name) = (&self.options.program.directory, &self.options.name);
        // Another `run` may have the directory.
        regions_for(directory, u64::MAX)
            .map(drop)
            .or_else(unless_changing)?;
        let joins = !self.supervision.adopt && !self.session.backup(name)?.snapshots()?.is_empty();
        let planned = match service.plan_move(joins) {
            // Its status says what it lacks.
            Err(_) if joins && !service.has_processes() && !has_program_files(directory) => Move::default(),
            planned => planned.map_err(SupervisorError::Managed)?,
        };
        let files = self.files();
        if !joins {
            self.keeping().refuse_source(&files)?;
        }
        let is_other = |it: &&Path| has_program_files(it) && (planned.runs || !is_kept(it));
        let own = planned.due.iter().map(|(_, source)| &**source).next();
        if let Some(own) = own
            .or(Some(&**directory).filter(is_other))
            .filter(|_| joins && !self.options.owner.replace)
        {
            return Err(SupervisorError::Managed(format!(
                "{} holds files, and the region {name} was filled before. If this host has the data that counts, run `outlive stop {name}`, and repeat this with --adopt. If another host has it, add --replace, which sets these files aside",
                own.display()
            )));
        }
        for (key, source) in planned.due.iter().filter(|_| !joins) {
            let kept = files.join(links::path_of(key));
            if kept.exists() {
                return Err(SupervisorError::Managed(format!(
                    "both {} and {} hold files of one volume: remove those that are not to count",
                    source.display(),
                    kept.display()
                )));
            }
            match regions_for(source, u64::MAX) {
                // The service may lock its folder.
                Ok(_) | Err(RunError::InUse { .. }) => {}
                Err(error) => unless_changing(error)?,
            }
        }
        Ok(planned)
    }
}

/// A service that runs may remove a file while its folder is read.
fn unless_changing(error: RunError) -> Result<(), RunError> {
    match error {
        RunError::Directory { source, .. } if source.kind() == io::ErrorKind::NotFound => Ok(()),
        error => Err(error),
    }
}

impl Service {
    /// `joins` says that the region has the files of another host.
    fn plan_move(&self, joins: bool) -> Result<Move, String> {
        let patience = Patience::QUESTION;
        let look = self.look(patience)?;
        let runs = !look.running.is_empty();
        // A container that somebody has stopped while the others run stays so.
        let counts = |it: &&super::Container| !runs || it.runs() || it.is_done(&look.containers);
        let mut record = Record::default();
        record.parts.extend(
            look.containers
                .iter()
                .filter(counts)
                .map(|it| (it.part.clone(), Default::default())),
        );
        self.retire(&look, &mut record, patience);
        let intent = match joins {
            true => self.choose(&look, &record, patience)?,
            false => self.intend(&look, &record, patience)?,
        };
        self.refuse_harm(&look, patience)?;
        if let Some(compose) = intent.compose.as_ref().filter(|_| !joins) {
            compose.refuse_other_volumes(patience)?;
            let declared = compose.all_services(patience)?;
            if let Some(lost) = look
                .containers
                .iter()
                .find(|it| it.runs() && !declared.contains(&it.part))
            {
                return Err(format!(
                    "the container {} runs, but its service is not in the project's files, so no other host could start it: add it there, or run `docker compose up --detach --remove-orphans`",
                    lost.name()
                ));
            }
        }
        let further = on_demand(intent.compose.as_ref(), false, patience);
        let mut places = self.places(&intent.setups, intent.compose.as_ref());
        places.volumes.extend(&further);
        let mut due = places.due();
        due.retain(|(_, source)| links::has_files(source));
        for volume in &places.volumes {
            if let (Some(name), Storage::Engine(Some(source))) = (&volume.name, &volume.storage)
                && due.iter().any(|(_, it)| it == source)
            {
                self.refuse_other_users(name, &look, patience)?;
            }
        }
        let (record, _) = self.describe(&look, &record, patience)?;
        Ok(Move { record, runs, due })
    }

    /// Fails if a stop would destroy a container, or if nothing could keep it from starting.
    fn refuse_harm(&self, look: &Look, patience: Patience<'_>) -> Result<(), String> {
        let managed = self.managed();
        if matches!(managed, Managed::Unit(_)) {
            return Ok(());
        }
        if let Some(removed) = look.containers.iter().find(|it| it.is_removed_at_stop()) {
            return Err(format!(
                "the container {} was started with --rm, so a stop would delete it with its anonymous volumes: create it again without that option",
                removed.name()
            ));
        }
        let Some(restarted) = look.containers.iter().find(|it| !it.restart_policy().is_empty()) else {
            return Ok(());
        };
        let engine = managed.engine()?;
        let driver = match engine {
            Engine::Docker => "{{.CgroupDriver}}",
            Engine::Podman => "{{.Host.CgroupManager}}",
        };
        if conditions::are_possible()
            && engine.ask(&["info", "--format", driver], patience)?.trim() == "systemd"
        {
            return Ok(());
        }
        Err(format!(
            "the container {0} has a restart policy, and would start on a backup host, because systemd does not manage its cgroup: use the cgroup driver `systemd`, or run `{1} update --restart no {0}`",
            restarted.name(),
            engine.program()
        ))
    }

    /// A container that goes on running would write past the mount.
    fn refuse_other_users(&self, volume: &str, look: &Look, patience: Patience<'_>) -> Result<(), String> {
        let arguments = [
            "ps",
            "--no-trunc",
            "--format",
            "{{.ID}} {{.Names}}",
            "--filter",
            &format!("volume={volume}"),
        ];
        let users = self.managed().engine()?.ask(&arguments, patience)?;
        let mut users = users.lines().filter_map(|line| line.split_once(' '));
        match users.find(|(id, _)| look.containers.iter().all(|it| it.id != *id)) {
            Some((_, other)) => Err(format!(
                "the container {other} also uses the volume {volume}, and would not move with the service: stop it, make it a part of the project, or accept the volume's loss with --not-kept"
            )),
            None => Ok(()),
        }
    }
}
