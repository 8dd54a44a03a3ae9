//! A managed service on this host, whether or not it runs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use outlive_directory::{History, lock};

use super::cgroups::{self, Scope};
use super::record::Record;
use super::recording::Recording;
use super::run::Run;
use super::{Idle, Managed, Manager, ServiceState, admission, conditions};
use crate::cgroup::Cgroup;
use crate::error::SupervisorError;
use crate::gate::Senders;
use crate::machine::{Lack, StartError};
use crate::program::Program;
use crate::service::command::Deadline;
use crate::service::container::engine::Engine;
use crate::service::container::links::Links;
use crate::service::installed::Installation;
use crate::service::{FirstStart, Revise, Running, Service, ServiceError, Start};

/// What the options say about the service.
pub(crate) struct Settings {
    pub(crate) managed: Managed,
    /// The mount point.
    pub(crate) directory: PathBuf,
    /// Paths in a container whose loss the operator has accepted.
    pub(crate) not_kept: Vec<PathBuf>,
    pub(crate) may_differ: Vec<String>,
    pub(crate) has_check: bool,
    /// The manager has so long for a start.
    pub(crate) start_within: Duration,
}

pub(crate) struct ManagedService {
    pub(super) settings: Settings,
    /// Once it is known, a hung daemon of the other engine delays nothing.
    engine: OnceLock<Engine>,
    /// The next start need not match the record.
    pub(super) accepts_changes: AtomicBool,
    /// The thread that asks the manager replaces it as a whole.
    view: Mutex<Arc<View>>,
    pub(super) recording: Recording,
    /// The process that copies a volume into the mount, or zero.
    pub(super) copier: AtomicU32,
    /// What ran before this process moved the files, until the service has come up again.
    pub(super) before: Mutex<Option<Record>>,
}

/// What this host has last found out about the service.
#[derive(Clone, Default)]
struct View {
    state: ServiceState,
    /// A volume's folder that was set aside.
    aside: Option<PathBuf>,
    /// The parts that have [conditions]. `None` until the service is protected.
    conditioned: Option<Vec<Scope>>,
    /// New containers of Docker need an [admission].
    has_admission: bool,
    /// The record that the last [check](ManagedService::check) has used, and why this host does not
    /// suit it.
    checked: (Record, Option<String>),
}

impl ManagedService {
    /// Fails if this host can never run a managed service, or not with this directory.
    pub(crate) fn new(settings: Settings, accepts_changes: bool) -> Result<Self, ServiceError> {
        cgroups::require()?;
        if let Managed::Compose(file) = &settings.managed
            && file
                .canonicalize()
                .as_ref()
                .unwrap_or(file)
                .starts_with(&settings.directory)
        {
            return Err(ServiceError::Refused(format!(
                "{} is inside --dir, which is empty on a backup host: give --dir a new folder elsewhere, and `run` moves the project's data there",
                file.display()
            )));
        }
        let service = Self {
            settings,
            engine: OnceLock::new(),
            accepts_changes: accepts_changes.into(),
            view: Mutex::default(),
            recording: Recording::default(),
            copier: AtomicU32::default(),
            before: Mutex::default(),
        };
        service.check();
        Ok(service)
    }

    /// The service as it was given, with its engine if that is known.
    pub(super) fn managed(&self) -> Managed {
        let mut managed = self.settings.managed.clone();
        if let Managed::Container { engine, .. } = &mut managed {
            *engine = engine.or(self.engine.get().copied());
        }
        managed
    }

    pub(super) fn manager(&self) -> Result<Box<dyn Manager>, ServiceError> {
        self.managed().manager()
    }

    pub(super) fn has_processes(&self) -> bool {
        self.cgroups().iter().any(Cgroup::is_populated)
    }

    pub(super) fn kill_all(&self) {
        for cgroup in self.cgroups() {
            if let Err(error) = cgroup.kill() {
                tracing::warn!(%error, cgroup = %cgroup.path().display(), "the cgroup cannot be killed");
            }
        }
    }

    pub(super) fn stop(&self, deadline: Deadline<'_>) -> Result<(), ServiceError> {
        self.manager()?.stop(&self.record(), deadline)
    }

    /// What the last check has found, if that holds for the present record.
    pub(super) fn checked_lack(&self) -> Option<Lack> {
        let (checked, lack) = &self.view().checked;
        match checked.demands() == self.record().demands() {
            true => lack.clone().map(Lack::Known),
            false => Some(Lack::Unchecked),
        }
    }

    /// Asks the manager whether this host could start the service.
    pub(super) fn check(&self) {
        let (record, deadline) = (self.record(), Deadline::QUESTION);
        let plan = self
            .inspect(deadline)
            .and_then(|state| self.plan_start(&state, &record, deadline));
        self.publish_view(|view| view.checked = (record, plan.err().map(|it| it.to_string())));
    }

    /// From now on, each inspection gives all parts their conditions.
    pub(super) fn protect(&self) {
        self.publish_view(|view| _ = view.conditioned.get_or_insert_default());
    }

    pub(super) fn inspect(&self, deadline: Deadline<'_>) -> Result<ServiceState, ServiceError> {
        let (found, record, directory) = (self.managed().engine()?, self.record(), &self.settings.directory);
        let engine = *self.engine.get_or_init(|| found);
        let state = self.manager()?.inspect(&record, deadline)?;
        let aside = Links::new(directory, directory).aside();
        self.publish_view(|view| (view.state, view.aside) = (state.clone(), aside));
        if engine == Engine::Docker && self.view().conditioned.is_some() && !self.view().has_admission {
            admission::install(directory, &self.managed())?;
            self.publish_view(|view| view.has_admission = true);
        }
        // A backup host keeps the conditions that it has, until it knows the service's companions.
        let is_complete = state.unit.is_none() || !record.key.is_empty();
        if self
            .view()
            .conditioned
            .as_ref()
            .is_some_and(|it| *it != state.scopes)
        {
            conditions::set(directory, engine, &state.scopes, is_complete, deadline)?;
            self.publish_view(|view| view.conditioned = Some(state.scopes.clone()));
        }
        Ok(state)
    }

    pub(super) fn accepts_changes(&self) -> bool {
        self.accepts_changes.load(Ordering::Relaxed)
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&lock(&self.view))
    }

    fn publish_view(&self, change: impl FnOnce(&mut View)) {
        change(Arc::make_mut(&mut lock(&self.view)));
    }

    /// Whether this thread is in one of the cgroups that the last inspection has named.
    pub(super) fn is_known(&self, thread: u32) -> Option<bool> {
        let (cgroup, view) = (Cgroup::of_thread(thread)?, self.view());
        let is_parts = |path| view.state.scopes.iter().any(|scope| scope.has_cgroup(path));
        Some(cgroup.path().ancestors().any(is_parts))
    }
}

impl Senders for ManagedService {
    fn is_started_elsewhere(&self) -> bool {
        true
    }

    fn cgroups(&self) -> Vec<Cgroup> {
        cgroups::of(&self.view().state.scopes)
    }

    fn has_containers(&self) -> bool {
        !matches!(self.settings.managed, Managed::Unit(_))
    }
}

impl Service for ManagedService {
    fn refuse_region(&self, _: &Path, _: &Path) -> Result<(), SupervisorError> {
        match self.checked_lack() {
            Some(Lack::Known(lack) | Lack::Lasting(lack)) => Err(ServiceError::Refused(lack).into()),
            Some(Lack::Unchecked) | None => Ok(()),
        }
    }

    fn take_files(&self, first: &FirstStart<'_>) -> Result<(), SupervisorError> {
        self.seal(first)
    }

    fn gather_volumes(&self, files: &Path) -> Result<Vec<String>, SupervisorError> {
        Ok(Links::new(&self.settings.directory, files).gather()?)
    }

    fn is_interrupted(&self) -> bool {
        lock(&self.before).as_ref().is_some_and(|it| !it.key.is_empty())
    }

    fn keep_first_start(&self) {
        lock(&self.before).take();
    }

    fn undo_first_start(&self, start_within: Duration) -> Option<String> {
        let before = lock(&self.before).take()?;
        Some(self.undo(&before, Deadline::of(start_within)))
    }

    fn follow(&self, history: &History) {
        self.recording.follow(history);
    }

    fn lack(&self, files: &Path) -> Option<Lack> {
        self.awaited_volume(files)
            .map(Lack::Known)
            .or_else(|| self.checked_lack())
    }

    fn warning(&self) -> Option<String> {
        Some(format!(
            "files of a volume that the region may not have were set aside in {}: look at them, and remove that folder",
            self.view().aside.as_ref()?.display()
        ))
    }

    fn keep_idle(self: Arc<Self>) -> Result<Option<Idle>, SupervisorError> {
        Idle::watch(self).map(Some)
    }

    fn hold_back(&self) -> std::io::Result<()> {
        conditions::hold_back(&self.settings.directory)
    }

    fn installation(&self, _: &Path) -> Option<Installation> {
        self.view().state.unit.as_ref()?.installation()
    }

    fn start(
        self: Arc<Self>,
        start: Start<'_>,
    ) -> Result<Result<Box<dyn Running>, StartError>, SupervisorError> {
        let directory = &self.settings.directory;
        let released = conditions::release(directory).and_then(|()| admission::forget_refusals(directory));
        released.map_err(ServiceError::io("the service cannot be allowed to start"))?;
        Ok(Ok(Box::new(Run::start(self, &start)?)))
    }

    /// A manager's tools, such as `podman exec`, need the host's process ids.
    fn shell(&self, _: &Program, _: &Path, script: &OsStr) -> Result<Command, String> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(script).current_dir("/");
        Ok(shell)
    }

    fn processes(&self, _: u32) -> Vec<u32> {
        self.cgroups().iter().flat_map(Cgroup::processes).collect()
    }

    fn sees_hosts_files(&self) -> bool {
        self.view().state.unit.as_ref().is_some_and(|it| !it.is_quadlet())
    }

    fn has_thread(&self, _: u32, thread: u32) -> Option<bool> {
        // The copy of a volume is broken off when the service ends.
        self.is_known(thread).map(|it| it || self.is_copier(thread))
    }

    fn note_writer(&self, thread: u32, revise: &Revise) {
        if self.has_containers() {
            self.doubt_unknown_container(thread, revise);
        }
    }

    fn confirms_changes(&self, thread: u32) -> bool {
        !self.is_copier(thread)
    }

    fn kill(&self, _: u32) {
        self.kill_all();
    }
}
