//! One run of a managed service. A thread talks to the manager, so the supervisor never waits for
//! that.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use outlive_directory::{clock, lock};

use super::guard::{self, Order, StartLock};
use super::kept_mount::KeptMount;
use super::{ManagedService, ServiceState, cgroups};
use crate::cgroup::Cgroup;
use crate::error::SupervisorError;
use crate::machine::parts::{CheckState, CrashLoop, DOWN_FOR, Liveness, Parts, Verdict};
use crate::machine::restarts::Failure;
use crate::machine::{End, RunView, StartError};
use crate::mount::device_of;
use crate::program::{Channel, Program, ProgramError};
use crate::service::command::Deadline;
use crate::service::{Revise, Running, Service, ServiceError, Start};
use crate::threads::spawn;

/// Interval between two scans of the cgroups.
const SCAN_EVERY: Duration = Duration::from_millis(500);
/// Interval between two questions to the manager while the cgroups stay the same.
const ASK_EVERY: Duration = Duration::from_secs(15);
/// The same while a part is down and the others serve.
const ASK_AGAIN_EVERY: Duration = Duration::from_secs(2);
/// Interval between two scans of the cgroups while the service is expected to end.
const END_SCAN: Duration = Duration::from_millis(10);
/// Killed processes that are left after this time wait for their directory, and run no more code.
const DIES_WITHIN: Duration = Duration::from_millis(500);

/// A service that runs, or is being started. Dropping it kills the service.
pub(super) struct Run {
    shared: Arc<Shared>,
    /// Takes the names of signals. It is dropped to wake the thread for a stop.
    signals: Option<SyncSender<String>>,
    reports: Receiver<Report>,
    starting: Option<&'static str>,
    warning: Option<String>,
    remarks: Vec<String>,
    /// The service has ended after a start that succeeded.
    has_exited: bool,
}

/// What the thread tells the supervisor.
enum Report {
    /// Whether the manager has done the start, and nobody is replacing a part.
    Started(bool),
    /// A container runs that had not run since the start.
    NewPart,
    /// Names a volume that is not kept, or a part that has failed.
    Warning(Option<String>),
    Remark(String),
    Signalled(Result<(), String>),
    End(End),
}

struct Shared {
    service: Arc<ManagedService>,
    guard: Channel,
    check: Mutex<CheckState>,
    /// The check has begun to fail since the last inspection.
    awaits_inspection: AtomicBool,
    is_stopping: AtomicBool,
    /// The manager has stopped the service, and no process is left.
    has_stopped: AtomicBool,
    is_dropped: AtomicBool,
}

/// The thread's side.
struct Watcher {
    shared: Arc<Shared>,
    revise: Revise,
    /// The device number of the directory's mount.
    device: Option<u64>,
    /// The supervisor empties it several times a second, and gets a few reports in each scan.
    reports: Sender<Report>,
    crash_loop: RefCell<CrashLoop>,
}

const STARTING: &str = "its manager is starting it";

impl Run {
    pub(super) fn start(service: Arc<ManagedService>, start: &Start<'_>) -> Result<Self, SupervisorError> {
        let (managed, directory) = (service.managed(), &service.settings.directory);
        let start_lock = StartLock::of(&managed).map_err(ProgramError::Stage)?;
        let device = device_of(directory);
        let shared = Arc::new(Shared {
            guard: guard::start(&managed, &start_lock, directory).map_err(ProgramError::Stage)?,
            check: Mutex::new(if service.settings.has_check {
                CheckState::Pending
            } else {
                CheckState::Absent
            }),
            service,
            awaits_inspection: false.into(),
            is_stopping: false.into(),
            has_stopped: false.into(),
            is_dropped: false.into(),
        });
        let ((signals, ordered), (report, reports)) = (sync_channel(1), channel());
        let run = Self {
            shared: Arc::clone(&shared),
            signals: Some(signals),
            reports,
            starting: Some(STARTING),
            warning: None,
            remarks: Vec::new(),
            has_exited: false,
        };
        run.lease(start.stage, start.leased_until)?;
        // The mount lasts while these are open.
        for file in [start.device, start.stage.as_fd()] {
            shared
                .guard
                .send_with(&Order::Hold, &[file])
                .map_err(ProgramError::Stage)?;
        }
        let watcher = Watcher {
            shared,
            revise: Arc::clone(&start.revise),
            device,
            reports: report,
            crash_loop: RefCell::default(),
        };
        spawn("run-managed", move || watcher.run(&start_lock, &ordered))?;
        Ok(run)
    }
}

impl Running for Run {
    fn watch(&mut self, stage: &mut Program, time: Duration) -> Result<RunView, SupervisorError> {
        // It fails if the processes that hold the mount were killed.
        stage.wait_for(Duration::ZERO)?;
        // The thread reports what it has found before it clears this.
        let is_inspecting = self.shared.awaits_inspection.load(Ordering::Acquire);
        let first = match self.reports.recv_timeout(time) {
            Err(RecvTimeoutError::Disconnected) => panic!("the thread run-managed has panicked"),
            first => first.ok(),
        };
        let mut view = RunView {
            is_inspecting,
            ..RunView::default()
        };
        for report in first.into_iter().chain(self.reports.try_iter()) {
            match report {
                Report::Started(has_started) => self.starting = (!has_started).then_some(STARTING),
                Report::NewPart => view.has_new_part = true,
                Report::Warning(warning) => self.warning = warning,
                Report::Remark(text) => self.remarks.push(text),
                Report::Signalled(result) => view.signalled = Some(result),
                Report::End(end) => view.end = Some(end),
            }
        }
        self.has_exited = matches!(view.end, Some(End::Exited { .. }));
        let copying = self
            .shared
            .service
            .is_copying()
            .then_some("a volume is being copied into the directory");
        view.starting = copying.or(self.starting);
        Ok(view)
    }

    fn lease(&self, stage: &Program, until: Duration) -> Result<(), ProgramError> {
        stage.lease(until)?;
        self.shared
            .guard
            .send(&Order::Lease(until))
            .map_err(|_| ProgramError::Lost)
    }

    fn note_check(&self, has_passed: bool) {
        // Until then, only something that the manager is about to stop could pass.
        if self.starting.is_none() {
            let mut check = lock(&self.shared.check);
            if *check == CheckState::Passing && !has_passed {
                self.shared.awaits_inspection.store(true, Ordering::Release);
            }
            *check = check.after(has_passed);
        }
    }

    fn warning(&self) -> Option<String> {
        self.warning.clone().or_else(|| self.shared.service.warning())
    }

    fn remarks(&mut self) -> Vec<String> {
        std::mem::take(&mut self.remarks)
    }

    fn signal(&mut self, _: &Program, name: String) {
        // If one is waiting already, its result answers this order.
        drop(self.signals.as_ref().map(|it| it.try_send(name)));
    }

    fn stop(&mut self, _: &Program) -> Result<(), ProgramError> {
        self.shared.is_stopping.store(true, Ordering::Release);
        self.signals = None;
        Ok(())
    }

    fn end(self: Box<Self>, _: &mut Program) -> bool {
        self.has_exited
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let (shared, began) = (&self.shared, Instant::now());
        shared.is_dropped.store(true, Ordering::Release);
        // The guard does the same, unless it was killed.
        shared.service.kill_all();
        if shared.has_stopped.load(Ordering::Acquire) {
            drop(shared.guard.send(&Order::Dismiss));
        }
        shared.guard.close();
        while shared.service.has_processes() && began.elapsed() < DIES_WITHIN {
            thread::sleep(END_SCAN);
        }
    }
}

impl Watcher {
    fn run(&self, start_lock: &StartLock, signals: &Receiver<String>) {
        let watched = self
            .start(start_lock)
            .and_then(|state| self.watch(state, signals));
        let killed = self.stop();
        self.report(Report::End(match watched {
            Ok((code, detail)) => End::Exited {
                failure: (code != 0).then_some(Failure::Code(code.into())),
                detail,
                killed,
            },
            Err(ServiceError::Refused(lack)) => End::NotStarted(StartError::Lack(lack)),
            Err(error) => End::NotStarted(StartError::Manager(error.to_string())),
        }));
    }

    fn start(&self, start_lock: &StartLock) -> Result<ServiceState, ServiceError> {
        let has_lock = start_lock.take(&|| self.is_wanted());
        if !has_lock.map_err(ServiceError::io("the service cannot be locked"))? {
            return Err(ServiceError::Cancelled);
        }
        // What runs already has begun on the empty mount point, and a start would leave it there.
        let runs = self.inspect()?.is_active() || self.service().has_processes();
        if runs {
            self.service().kill_all();
        }
        self.start_again(runs)
    }

    /// The region learns what runs before that can write.
    fn start_again(&self, must_stop: bool) -> Result<ServiceState, ServiceError> {
        self.report(Report::Started(false));
        let service = self.service();
        let deadline = Deadline {
            limit: service.settings.start_within,
            is_wanted: &|| self.is_wanted(),
        };
        if must_stop {
            service.stop(deadline)?;
        }
        let doubts = service.recording.doubts();
        let wanted = service.prepare(deadline, &|text| self.report(Report::Remark(text)))?;
        let state = self.inspect()?;
        let (record, _) = service.describe(&state, &wanted, deadline)?;
        service.publish(record.clone(), doubts, &self.revise)?;
        service.manager()?.start(&state, &record, deadline)?;
        let state = self.inspect()?;
        self.report(Report::Started(true));
        Ok(state)
    }

    /// Returns when the service has ended, or is to, with its exit code and the part that has
    /// failed.
    fn watch(
        &self,
        mut state: ServiceState,
        signals: &Receiver<String>,
    ) -> Result<(u8, Option<String>), ServiceError> {
        let (service, began) = (self.service(), clock::now());
        let mut liveness = Liveness::new(began, service.settings.start_within);
        let (mut known, mut asked_at, mut verdict) = (None, began, Verdict::Up);
        let mut have_run = running_ids(&state);
        while verdict != Verdict::Failed {
            match signals.recv_timeout(SCAN_EVERY) {
                Ok(signal) => self.report(Report::Signalled(
                    self.signal(&signal).map_err(|it| it.to_string()),
                )),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok((0, None)),
            }
            let (scanned_at, populated) = (clock::now(), cgroups::populated(&state.scopes));
            let interval = match parts(&state, &populated) {
                parts if !parts.are_running || verdict != Verdict::Up => Duration::ZERO,
                parts if parts.are_whole() && !self.crash_loop.borrow().is_named() => ASK_EVERY,
                _ => ASK_AGAIN_EVERY,
            };
            let mut is_outdated = false;
            let is_awaited = self.shared.awaits_inspection.load(Ordering::Acquire);
            if known.as_ref() != Some(&populated)
                || is_awaited
                || scanned_at >= asked_at + interval
                || service.recording.doubts().is_open()
            {
                match self.inspect_and_record() {
                    Ok((new, true)) if parts(&new, &populated).are_settled() => {
                        self.report(Report::Remark(
                            "the service starts again, because it has a new volume".to_owned(),
                        ));
                        (state, known) = (self.start_again(true)?, None);
                        liveness = Liveness::new(clock::now(), service.settings.start_within);
                        continue;
                    }
                    Ok((new, _)) => (state, known, asked_at) = (new, Some(populated.clone()), scanned_at),
                    // The question fails if a container is removed meanwhile, as in an upgrade.
                    Err(_) => is_outdated = service.has_processes(),
                }
            }
            let parts = Parts {
                is_outdated,
                ..parts(&state, &populated)
            };
            verdict = liveness.judge(parts, *lock(&self.shared.check), scanned_at, clock::now());
            have_run.retain(|id| state.containers.iter().any(|it| it.id == *id));
            // The container of a unit is a new one after each crash.
            if state.unit.is_none() && !running_ids(&state).is_subset(&have_run) {
                have_run.extend(running_ids(&state));
                self.report(Report::NewPart);
            }
            self.report(Report::Started(verdict != Verdict::Changing));
            self.shared
                .awaits_inspection
                .fetch_and(!is_awaited, Ordering::AcqRel);
            match verdict {
                Verdict::Up if scanned_at >= began + DOWN_FOR => service.keep_first_start(),
                Verdict::StartStopped => self.start_stopped(&state),
                _ => {}
            }
        }
        let fatal = state.failures.pop();
        let code = fatal
            .as_ref()
            .map_or(u8::from(!state.running.is_empty()), |it| it.code);
        Ok((code, fatal.map(|it| it.what)))
    }

    fn start_stopped(&self, state: &ServiceState) {
        let service = self.service();
        let deadline = Deadline {
            is_wanted: &|| self.is_wanted(),
            ..Deadline::QUESTION
        };
        if let Err(error) = service
            .manager()
            .and_then(|it| it.start(state, &service.record(), deadline))
        {
            self.report(Report::Remark(error.to_string()));
        }
    }

    fn signal(&self, signal: &str) -> Result<(), ServiceError> {
        let state = self.inspect()?;
        self.service()
            .manager()?
            .signal(&state, signal, Deadline::QUESTION)
    }

    /// Waits for as long as the supervisor does, which kills the service after `--stop-within`.
    /// Names a part that its manager had to kill.
    fn stop(&self) -> Option<String> {
        let deadline = Deadline {
            limit: Duration::MAX,
            is_wanted: &|| self.is_alive(),
        };
        let (service, is_stopping) = (self.service(), || self.shared.is_stopping.load(Ordering::Acquire));
        let is_stopped = self.is_alive() && service.stop(deadline).is_ok();
        // At a shutdown, the manager may be gone while the service is still ending.
        while self.is_alive() && is_stopping() && service.has_processes() {
            thread::sleep(END_SCAN);
        }
        if is_stopped && !service.has_processes() {
            self.shared.has_stopped.store(true, Ordering::Release);
        }
        let state = (is_stopped && is_stopping()).then(|| self.inspect().ok())??;
        state.failures.into_iter().find_map(|it| it.killed)
    }

    /// Asks the manager, and tells the guard what belongs to the service.
    fn inspect(&self) -> Result<ServiceState, ServiceError> {
        let state = self.service().inspect(Deadline {
            is_wanted: &|| self.is_alive(),
            ..Deadline::QUESTION
        })?;
        // The container of a unit is in that unit's cgroup.
        let containers = state.containers.iter().filter(|_| state.unit.is_none());
        let mounts = containers.flat_map(|it| it.destinations()).filter_map(|at| {
            let (device, destination) = (self.device?, at.clone());
            Some(Order::AddMount(KeptMount { device, destination }))
        });
        for order in state.scopes.iter().cloned().map(Order::Add).chain(mounts) {
            let told = self.shared.guard.send(&order);
            told.map_err(ServiceError::io("the service's guard has ended"))?;
        }
        Ok(state)
    }

    /// Also tells the region what runs. Returns whether a volume is to move into the directory.
    fn inspect_and_record(&self) -> Result<(ServiceState, bool), ServiceError> {
        let deadline = Deadline {
            is_wanted: &|| self.is_alive(),
            ..Deadline::QUESTION
        };
        let service = self.service();
        let (earlier, doubts) = (service.record(), service.recording.doubts());
        let state = self.inspect()?;
        let (mut record, volumes) = service.describe(&state, &earlier, deadline)?;
        service.retire(&state, &mut record, deadline);
        let unusable = service.redeclare(&state, &mut record, deadline).err();
        let unusable = unusable.map(|why| format!("the project could not start again on this host: {why}"));
        let is_same = record.parts.keys().eq(earlier.parts.keys());
        // A host that reads this record must know that the volumes in it have not arrived.
        if !volumes.to_move.is_empty() {
            service.announce(&volumes.to_move)?;
        }
        service.publish(record, doubts, &self.revise)?;
        let shared = service.refuse_sharers(&volumes.to_move, &state, deadline).err();
        let must_move = !volumes.to_move.is_empty() && shared.is_none();
        let state = if is_same { state } else { self.inspect()? };
        let failure = state.failures.last().filter(|_| !state.is_changing);
        let crash = failure.filter(|it| it.is_restarting).map(|it| it.what.clone());
        let recent = self.crash_loop.borrow_mut().after(crash, clock::now());
        let failed = failure.map(|it| it.what.clone()).or(recent);
        self.report(Report::Warning(
            volumes
                .warning
                .or(shared.map(|it| it.to_string()))
                .or(failed)
                .or(unusable)
                .or_else(|| state.unit.as_ref()?.warning()),
        ));
        Ok((state, must_move))
    }

    fn service(&self) -> &ManagedService {
        &self.shared.service
    }

    fn report(&self, report: Report) {
        // The supervisor may have dropped the run.
        drop(self.reports.send(report));
    }

    fn is_wanted(&self) -> bool {
        self.is_alive() && !self.shared.is_stopping.load(Ordering::Acquire)
    }

    fn is_alive(&self) -> bool {
        !self.shared.is_dropped.load(Ordering::Acquire)
    }
}

fn running_ids(state: &ServiceState) -> BTreeSet<String> {
    state
        .containers
        .iter()
        .filter(|it| it.is_up())
        .map(|it| it.id.clone())
        .collect()
}

/// Joins the manager's answer with the cgroups that have processes.
fn parts(state: &ServiceState, populated: &[Cgroup]) -> Parts {
    let has_processes = |scope| cgroups::has(populated, scope);
    Parts {
        are_running: !state.running.is_empty() && state.running.iter().all(has_processes),
        has_restarting: state.failures.iter().any(|it| it.is_restarting),
        has_stopped: state.failures.iter().any(|it| !it.is_restarting),
        is_changing: state.is_changing,
        is_outdated: false,
    }
}
