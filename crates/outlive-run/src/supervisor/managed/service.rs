//! A managed service on this host, whether or not it runs.

mod intent;
mod moving;
mod recording;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use outlive_directory::{History, lock};

pub(super) use self::moving::on_demand;
pub(in crate::supervisor) use self::recording::Recorder;
use super::cgroups::{self, Member};
use super::command::Patience;
use super::links::Links;
use super::record::Record;
use super::{Look, Managed, conditions};
use crate::cgroup::Cgroup;
use crate::supervisor::{Supervision, SupervisorError};

pub(in crate::supervisor) struct Service {
    managed: Mutex<Managed>,
    /// The mount point.
    pub(super) directory: PathBuf,
    /// Paths in a container whose loss the operator has accepted.
    not_kept: Vec<PathBuf>,
    may_differ: Vec<String>,
    /// The next start need not match the record.
    accepts_changes: AtomicBool,
    /// What the manager has said last.
    known: Mutex<Look>,
    /// Locked while the region gets a new one.
    record: Mutex<Record>,
    /// The record that the last [check](Self::check) has used, and why this host does not suit it.
    checked: Mutex<(Record, Option<String>)>,
    /// The members that have [conditions]. `None` until the service is protected.
    conditioned: Mutex<Option<Vec<Member>>>,
    /// Threads whose writes need no note in the record.
    writers: Mutex<HashSet<u32>>,
    /// A volume's folder that was set aside, as the last look has found it.
    aside: Mutex<Option<PathBuf>>,
    /// The process that copies a volume into the mount, or zero.
    copier: AtomicU32,
    /// What ran before this process moved the files, until the service has come up again.
    pub(super) before: Mutex<Option<Record>>,
}

impl Service {
    /// Fails if this host can never run a managed service, or not with this directory.
    pub(in crate::supervisor) fn new(
        managed: &Managed,
        directory: &Path,
        supervision: &Supervision,
    ) -> Result<Self, SupervisorError> {
        cgroups::require().map_err(SupervisorError::Managed)?;
        if let Managed::Compose(file) = managed
            && file
                .canonicalize()
                .as_ref()
                .unwrap_or(file)
                .starts_with(directory)
        {
            return Err(SupervisorError::Managed(format!(
                "{} is inside --dir, which is empty on a backup host: give --dir a new folder elsewhere, and `run` moves the project's data there",
                file.display()
            )));
        }
        let service = Self {
            managed: Mutex::new(managed.clone()),
            directory: directory.to_owned(),
            not_kept: supervision.not_kept.clone(),
            may_differ: supervision.may_differ.clone(),
            accepts_changes: supervision.accepts_changes.into(),
            known: Mutex::default(),
            record: Mutex::default(),
            checked: Mutex::default(),
            conditioned: Mutex::default(),
            writers: Mutex::default(),
            aside: Mutex::default(),
            copier: AtomicU32::default(),
            before: Mutex::default(),
        };
        service.check();
        Ok(service)
    }

    /// Learns what the last owner has run. Without a record, this host's own view stays.
    pub(in crate::supervisor) fn follow(&self, history: &History) {
        let mut record = lock(&self.record);
        match serde::Deserialize::deserialize(&history.service) {
            Ok(recorded) => *record = recorded,
            Err(_) if record.is_others() => *record = Record::default(),
            Err(_) => {}
        }
    }

    /// Why this host cannot run the service as the last owner did.
    pub(in crate::supervisor) fn lack(&self) -> Option<String> {
        match self.is_checked() {
            true => lock(&self.checked).1.clone(),
            false => Some("it compares its service with that of the owner".to_owned()),
        }
    }

    pub(in crate::supervisor) fn warning(&self) -> Option<String> {
        let aside = lock(&self.aside).clone()?;
        Some(format!(
            "files of a volume that the region does not have were set aside in {}: look at them, and remove that folder",
            aside.display()
        ))
    }

    /// The processes in its cgroups.
    pub(in crate::supervisor) fn processes(&self) -> Vec<u32> {
        self.cgroups().iter().flat_map(Cgroup::processes).collect()
    }

    /// Whether this thread is in one of its cgroups. `None` if `/proc` does not tell.
    pub(in crate::supervisor) fn has_thread(&self, thread: u32) -> Option<bool> {
        let cgroup = Cgroup::of_thread(thread)?;
        let known = lock(&self.known);
        let is_members = |path| known.members.iter().any(|member| member.has_cgroup(path));
        Some(cgroup.path().ancestors().any(is_members))
    }

    /// Whether it sends through sockets that were not created in its cgroups.
    pub(in crate::supervisor) fn inherits_sockets(&self) -> bool {
        lock(&self.known)
            .unit
            .as_ref()
            .is_some_and(|it| it.inherits_sockets())
    }

    /// Whether systemd manages it, and not an engine.
    pub(in crate::supervisor) fn is_unit(&self) -> bool {
        matches!(*lock(&self.managed), Managed::Unit(_))
    }

    /// Whether its files have the same paths as on the host.
    pub(in crate::supervisor) fn sees_hosts_files(&self) -> bool {
        lock(&self.known).unit.as_ref().is_some_and(|it| !it.is_quadlet())
    }

    pub(in crate::supervisor) fn cgroups(&self) -> Vec<Cgroup> {
        let members = lock(&self.known).members.clone();
        cgroups::of(&members)
    }

    pub(in crate::supervisor) fn kill(&self) {
        self.cgroups().iter().for_each(Cgroup::kill);
    }

    pub(super) fn has_processes(&self) -> bool {
        self.cgroups().iter().any(Cgroup::is_populated)
    }

    pub(super) fn managed(&self) -> Managed {
        lock(&self.managed).clone()
    }

    pub(super) fn record(&self) -> Record {
        lock(&self.record).clone()
    }

    pub(super) fn stop(&self, patience: Patience<'_>) -> Result<(), String> {
        self.managed().stop(&self.record(), patience)
    }

    /// Whether the last check holds for the present record.
    pub(in crate::supervisor) fn is_checked(&self) -> bool {
        let record = self.record();
        lock(&self.checked).0.demands_same(&record)
    }

    /// Asks the manager whether this host could start the service.
    pub(super) fn check(&self) {
        let (record, patience) = (self.record(), Patience::QUESTION);
        let intent = self
            .look(patience)
            .and_then(|look| self.intend(&look, &record, patience));
        *lock(&self.checked) = (record, intent.err());
    }

    /// From now on, each look gives all members their conditions.
    pub(super) fn protect(&self) {
        lock(&self.conditioned).get_or_insert_default();
    }

    pub(super) fn look(&self, patience: Patience<'_>) -> Result<Look, String> {
        let mut managed = self.managed();
        // Once it is known, a hung daemon of the other engine delays nothing.
        let found = managed.engine()?;
        if let Managed::Container { engine, .. } = &mut managed {
            *engine = Some(found);
        }
        lock(&self.managed).clone_from(&managed);
        let look = managed.look(&self.record(), patience)?;
        lock(&self.known).clone_from(&look);
        let aside = Links::new(&self.directory, &self.directory).aside();
        *lock(&self.aside) = aside;
        // A backup host keeps the conditions that it has, until it knows the service's companions.
        let is_complete = look.unit.is_none() || !self.record().key.is_empty();
        if let Some(members) = lock(&self.conditioned).as_mut().filter(|it| **it != look.members) {
            conditions::set(&self.directory, found, &look.members, is_complete, patience)?;
            members.clone_from(&look.members);
        }
        Ok(look)
    }

    fn accepts_changes(&self) -> bool {
        self.accepts_changes.load(Ordering::Relaxed)
    }
}
