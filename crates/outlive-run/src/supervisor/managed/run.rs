//! One run of a managed service. A thread talks to the manager, so the supervisor never waits for
//! that.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use outlive_directory::lock;

use super::command::Patience;
use super::guard::{self, Order, Turn};
use super::kept_mount::KeptMount;
use super::{Failure, Look, Service, cgroups, volumes};
use crate::program::{Channel, Ended, ProgramError};
use crate::supervisor::SupervisorError;
use crate::supervisor::health::outside::device_of;
use crate::supervisor::threads::spawn;

/// Interval between two looks at the cgroups.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same while the service is expected to end.
const END_LOOK: Duration = Duration::from_millis(10);
/// A service that is down for so long has ended. Its manager or an operator may restart it sooner.
const DOWN_FOR: Duration = Duration::from_secs(3);
/// Killed processes that are left after this time wait for their directory, and run no more code.
const DIES_WITHIN: Duration = Duration::from_millis(500);

/// A service that runs, or is being started. Dropping it kills the service.
pub(in crate::supervisor) struct Run {
    shared: Arc<Shared>,
    /// Dropped to wake the thread for a stop.
    goes_on: Option<Sender<()>>,
    end: Receiver<Result<Ended, String>>,
}

struct Shared {
    service: Arc<Service>,
    guard: Channel,
    /// The device number of the directory's mount.
    device: Option<u64>,
    has_started: AtomicBool,
    is_stopping: AtomicBool,
    /// The manager has stopped the service, and no process is left.
    has_stopped: AtomicBool,
    is_dropped: AtomicBool,
    /// Names the volumes that are not kept.
    warning: Mutex<Option<String>>,
    /// Failures from before the start. Those that stay are of services that a project has lost.
    earlier: OnceLock<Vec<Failure>>,
    /// The failure that has ended this run.
    fatal: OnceLock<Failure>,
    /// A part that its manager had to kill when it was to stop.
    killed: OnceLock<String>,
}

impl Run {
    /// The directory must be mounted, and its mount lasts while the files of `mount` are open. The
    /// manager has `start_within` for the start.
    pub(in crate::supervisor) fn start(
        service: &Arc<Service>,
        mount: [BorrowedFd<'_>; 2],
        leased_until: Duration,
        start_within: Duration,
    ) -> Result<Self, SupervisorError> {
        let managed = service.managed();
        let turn = Turn::of(&managed).map_err(ProgramError::Stage)?;
        let shared = Arc::new(Shared {
            service: Arc::clone(service),
            guard: guard::start(&managed, &turn, &service.directory).map_err(ProgramError::Stage)?,
            device: device_of(&service.directory),
            has_started: false.into(),
            is_stopping: false.into(),
            has_stopped: false.into(),
            is_dropped: false.into(),
            warning: Mutex::default(),
            earlier: OnceLock::new(),
            fatal: OnceLock::new(),
            killed: OnceLock::new(),
        });
        let ((goes_on, stops), (ended, end)) = (channel(), channel());
        let run = Self {
            shared: Arc::clone(&shared),
            goes_on: Some(goes_on),
            end,
        };
        run.lease(leased_until)?;
        for file in mount {
            let sent = shared.guard.send_with(&Order::Hold, &[file]);
            sent.map_err(ProgramError::Stage)?;
        }
        spawn("run-managed", move || {
            let result = shared
                .start(&turn, start_within)
                .map(|look| shared.watch(look, &stops));
            shared.stop();
            drop(ended.send(result));
        })?;
        Ok(run)
    }

    /// As [`Program::lease`](crate::program::Program::lease).
    pub(in crate::supervisor) fn lease(&self, until: Duration) -> Result<(), ProgramError> {
        self.shared
            .guard
            .send(&Order::Lease(until))
            .map_err(|_| ProgramError::Lost)
    }

    /// Whether the manager has reported the start as done.
    pub(in crate::supervisor) fn has_started(&self) -> bool {
        self.shared.has_started.load(Ordering::Acquire)
    }

    pub(in crate::supervisor) fn warning(&self) -> Option<String> {
        lock(&self.shared.warning).clone()
    }

    /// After the end: which part has failed.
    pub(in crate::supervisor) fn failure(&self) -> Option<String> {
        let Failure { part, code, .. } = self.shared.fatal.get()?;
        Some(format!("{part} has failed with exit code {code}"))
    }

    /// After a stop: which part has not ended in its manager's time.
    pub(in crate::supervisor) fn killed(&self) -> Option<&str> {
        self.shared.killed.get().map(String::as_str)
    }

    /// Has the manager stop the service in good order.
    pub(in crate::supervisor) fn stop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Release);
        self.goes_on = None;
    }

    /// Waits until the service has no process left. The error says why it did not start.
    pub(in crate::supervisor) fn wait_for(&self, timeout: Duration) -> Option<Result<Ended, String>> {
        match self.end.recv_timeout(timeout) {
            Err(RecvTimeoutError::Disconnected) => panic!("the thread run-managed has panicked"),
            ended => ended.ok(),
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let (shared, began) = (&self.shared, Instant::now());
        shared.is_dropped.store(true, Ordering::Release);
        // The guard does the same, unless it was killed.
        shared.service.kill();
        if shared.has_stopped.load(Ordering::Acquire) {
            drop(shared.guard.send(&Order::Dismiss));
        }
        shared.guard.close();
        while shared.service.has_processes() && began.elapsed() < DIES_WITHIN {
            thread::sleep(END_LOOK);
        }
    }
}

impl Shared {
    fn start(&self, turn: &Turn, limit: Duration) -> Result<Look, String> {
        let is_wanted = || self.is_alive() && !self.is_stopping.load(Ordering::Acquire);
        let (is_wanted, service) = (&is_wanted, &self.service);
        if !turn.take(is_wanted).map_err(|error| error.to_string())? {
            return Err("it was broken off".to_owned());
        }
        let patience = Patience { limit, is_wanted };
        // What runs already has begun on the empty mount point, and a start would leave it there.
        if !self.look()?.running.is_empty() || service.has_processes() {
            service.kill();
            service.managed().stop(patience)?;
        }
        service.managed().create(patience)?;
        if !service.is_unit() {
            let look = self.look()?;
            service.judge_volumes(look.volumes, patience)?;
            self.earlier.get_or_init(|| look.failures);
        }
        service.managed().start(patience)?;
        let look = self.look()?;
        self.has_started.store(true, Ordering::Release);
        Ok(look)
    }

    /// Returns when the service has ended, or is to.
    fn watch(&self, mut look: Look, stops: &Receiver<()>) -> Ended {
        let (mut known, mut up_at) = (None, Instant::now());
        while stops.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
            let census = cgroups::census(&look.members);
            let is_up = |look: &Look| {
                let has_processes = look.running.iter().all(|it| cgroups::has(&census, it));
                has_processes && !look.running.is_empty() && look.failures.is_empty()
            };
            // A service goes on while its manager does not answer.
            if (known.as_ref() != Some(&census) || !is_up(&look))
                && let Ok(new) = self.look()
            {
                (look, known) = (new, Some(census.clone()));
            }
            if is_up(&look) {
                up_at = Instant::now();
            } else if up_at.elapsed() >= DOWN_FOR {
                break;
            }
        }
        let fatal = look.failures.pop().map(|it| self.fatal.get_or_init(|| it));
        Ended::with_code(fatal.map_or(u8::from(!look.running.is_empty()), |it| it.code))
    }

    /// Waits for as long as the supervisor does, which kills the service after `--stop-within`.
    fn stop(&self) {
        let patience = Patience {
            limit: Duration::MAX,
            is_wanted: &|| self.is_alive(),
        };
        let is_stopped = self.is_alive() && self.service.managed().stop(patience).is_ok();
        // At a shutdown, the manager may be gone while the service is still ending.
        while self.is_alive() && self.is_stopping.load(Ordering::Acquire) && self.service.has_processes() {
            thread::sleep(END_LOOK);
        }
        if is_stopped && !self.service.has_processes() {
            self.has_stopped.store(true, Ordering::Release);
        }
        if is_stopped && self.is_stopping.load(Ordering::Acquire) {
            let mut failures = self.look().into_iter().flat_map(|look| look.failures);
            if let Some(killed) = failures.find(|it| it.was_killed) {
                self.killed.get_or_init(|| killed.part);
            }
        }
    }

    /// Asks the manager, and tells the guard what belongs to the service.
    fn look(&self) -> Result<Look, String> {
        let service = &self.service;
        let mut look = service.look(Patience {
            is_wanted: &|| self.is_alive(),
            ..Patience::QUESTION
        })?;
        if let Some(earlier) = self.earlier.get() {
            look.failures.retain(|it| !earlier.contains(it));
        }
        let mounts = look.destinations.iter().filter_map(|at| {
            let (device, destination) = (self.device?, at.clone());
            Some(Order::AddMount(KeptMount { device, destination }))
        });
        for order in look.members.iter().cloned().map(Order::Add).chain(mounts) {
            let told = self.guard.send(&order);
            told.map_err(|error| format!("the service's guard has ended: {error}"))?;
        }
        if !service.is_unit() && !look.running.is_empty() {
            let warning = volumes::judge_mounted(&look.volumes, &service.directory, &service.not_kept);
            *lock(&self.warning) = warning;
        }
        Ok(look)
    }

    fn is_alive(&self) -> bool {
        !self.is_dropped.load(Ordering::Acquire)
    }
}
