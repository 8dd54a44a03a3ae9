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
use super::service::Recorder;
use super::{Failure, Look, Service, cgroups};
use crate::cgroup::Cgroup;
use crate::program::{Channel, Ended, ProgramError};
use crate::supervisor::SupervisorError;
use crate::supervisor::health::outside::device_of;
use crate::supervisor::threads::spawn;

/// Interval between two looks at the cgroups.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Interval between two questions to the manager while the cgroups stay the same.
const ASK_EVERY: Duration = Duration::from_secs(15);
/// Interval between two looks at the cgroups while the service is expected to end.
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
    recorder: Recorder,
    /// The manager has so long for a start.
    start_within: Duration,
    /// The device number of the directory's mount.
    device: Option<u64>,
    has_started: AtomicBool,
    is_stopping: AtomicBool,
    /// The manager has stopped the service, and no process is left.
    has_stopped: AtomicBool,
    is_dropped: AtomicBool,
    /// Names a volume that is not kept, or a companion that has failed.
    warning: Mutex<Option<String>>,
    remarks: Mutex<Vec<String>>,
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
        recorder: Recorder,
        leased_until: Duration,
        start_within: Duration,
    ) -> Result<Self, SupervisorError> {
        let managed = service.managed();
        let turn = Turn::of(&managed).map_err(ProgramError::Stage)?;
        let shared = Arc::new(Shared {
            service: Arc::clone(service),
            guard: guard::start(&managed, &turn, &service.directory).map_err(ProgramError::Stage)?,
            recorder,
            start_within,
            device: device_of(&service.directory),
            has_started: false.into(),
            is_stopping: false.into(),
            has_stopped: false.into(),
            is_dropped: false.into(),
            warning: Mutex::default(),
            remarks: Mutex::default(),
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
            let result = shared.start(&turn).and_then(|look| shared.watch(look, &stops));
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

    /// Whether the manager has reported the start as done, and nobody is replacing a part.
    pub(in crate::supervisor) fn has_started(&self) -> bool {
        self.shared.has_started.load(Ordering::Acquire)
    }

    pub(in crate::supervisor) fn warning(&self) -> Option<String> {
        lock(&self.shared.warning)
            .clone()
            .or_else(|| self.shared.service.warning())
    }

    /// What a person should be told since the last call.
    pub(in crate::supervisor) fn remarks(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.shared.remarks))
    }

    /// After the end: which part has failed.
    pub(in crate::supervisor) fn failure(&self) -> Option<String> {
        self.shared.fatal.get().map(|it| it.what.clone())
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
    fn start(&self, turn: &Turn) -> Result<Look, String> {
        if !turn
            .take(&|| self.is_wanted())
            .map_err(|error| error.to_string())?
        {
            return Err("it was broken off".to_owned());
        }
        // What runs already has begun on the empty mount point, and a start would leave it there.
        let runs = !self.look()?.running.is_empty() || self.service.has_processes();
        if runs {
            self.service.kill();
        }
        self.start_again(runs)
    }

    /// The region learns what runs before that can write.
    fn start_again(&self, must_stop: bool) -> Result<Look, String> {
        self.has_started.store(false, Ordering::Release);
        let (limit, is_wanted, service) = (self.start_within, &|| self.is_wanted(), &self.service);
        let patience = Patience { limit, is_wanted };
        if must_stop {
            service.stop(patience)?;
        }
        let earlier = service.record();
        let (wanted, remarks) = service.prepare(patience)?;
        lock(&self.remarks).extend(remarks);
        let look = self.look()?;
        let (record, _) = service.describe(&look, &wanted, patience)?;
        service.publish(record.clone(), &earlier, &self.recorder)?;
        service.managed().start(&look, &record, patience)?;
        let look = self.look()?;
        self.has_started.store(true, Ordering::Release);
        Ok(look)
    }

    /// Returns when the service has ended, or is to.
    fn watch(&self, mut look: Look, stops: &Receiver<()>) -> Result<Ended, String> {
        let (began, mut known, mut down_since) = (Instant::now(), None, None);
        let (mut up_at, mut asked_at) = (began, began);
        while stops.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
            let (looked_at, census) = (Instant::now(), cgroups::census(&look.members));
            let is_due = asked_at.elapsed() >= ASK_EVERY || self.service.is_in_doubt();
            let mut may_be_down = DOWN_FOR;
            if known.as_ref() != Some(&census) || !is_up(&look, &census) || is_due {
                match self.look_and_record() {
                    Ok((new, true)) if is_up(&new, &census) => {
                        let remark = "the service starts again, because it has a new volume";
                        lock(&self.remarks).push(remark.to_owned());
                        (look, known, down_since) = (self.start_again(true)?, None, None);
                        continue;
                    }
                    Ok((new, _)) => (look, known, asked_at) = (new, Some(census.clone()), Instant::now()),
                    // The question fails if a container is removed meanwhile, as in an upgrade.
                    Err(_) if self.service.has_processes() => may_be_down = Patience::QUESTION.limit,
                    Err(_) => {}
                }
            }
            let is_up = is_up(&look, &census);
            let is_changing = !is_up && look.is_changing && up_at.elapsed() < self.start_within;
            self.has_started.store(!is_changing, Ordering::Release);
            if is_up {
                up_at = looked_at;
                lock(&self.service.before).take_if(|_| began.elapsed() >= DOWN_FOR);
            }
            // An answer may be as old as its question.
            if is_up || is_changing {
                down_since = None;
            } else if looked_at >= *down_since.get_or_insert_with(Instant::now) + may_be_down {
                break;
            }
        }
        if !self.is_wanted() {
            return Ok(Ended::with_code(0));
        }
        let fatal = look.failures.pop().map(|it| self.fatal.get_or_init(|| it));
        Ok(Ended::with_code(
            fatal.map_or(u8::from(!look.running.is_empty()), |it| it.code),
        ))
    }

    /// Waits for as long as the supervisor does, which kills the service after `--stop-within`.
    fn stop(&self) {
        let patience = Patience {
            limit: Duration::MAX,
            is_wanted: &|| self.is_alive(),
        };
        let is_stopping = || self.is_stopping.load(Ordering::Acquire);
        let is_stopped = self.is_alive() && self.service.stop(patience).is_ok();
        // At a shutdown, the manager may be gone while the service is still ending.
        while self.is_alive() && is_stopping() && self.service.has_processes() {
            thread::sleep(END_LOOK);
        }
        if is_stopped && !self.service.has_processes() {
            self.has_stopped.store(true, Ordering::Release);
        }
        if is_stopped && is_stopping() {
            let mut failures = self.look().into_iter().flat_map(|look| look.failures);
            if let Some(killed) = failures.find_map(|it| it.killed) {
                self.killed.get_or_init(|| killed);
            }
        }
    }

    /// Asks the manager, and tells the guard what belongs to the service.
    fn look(&self) -> Result<Look, String> {
        let look = self.service.look(Patience {
            is_wanted: &|| self.is_alive(),
            ..Patience::QUESTION
        })?;
        // The container of a unit is in that unit's cgroup.
        let containers = look.containers.iter().filter(|_| look.unit.is_none());
        let mounts = containers.flat_map(|it| it.destinations()).filter_map(|at| {
            let (device, destination) = (self.device?, at.clone());
            Some(Order::AddMount(KeptMount { device, destination }))
        });
        for order in look.members.iter().cloned().map(Order::Add).chain(mounts) {
            let told = self.guard.send(&order);
            told.map_err(|error| format!("the service's guard has ended: {error}"))?;
        }
        Ok(look)
    }

    /// Also tells the region what runs. Returns whether a volume is to move into the directory.
    fn look_and_record(&self) -> Result<(Look, bool), String> {
        let patience = Patience {
            is_wanted: &|| self.is_alive(),
            ..Patience::QUESTION
        };
        let (service, earlier) = (&self.service, self.service.record());
        let look = self.look()?;
        let (mut record, volumes) = service.describe(&look, &earlier, patience)?;
        service.retire(&look, &mut record, patience);
        let is_same = record.parts.keys().eq(earlier.parts.keys());
        // A host that reads this record must know that the volumes in it have not arrived.
        if !volumes.to_move.is_empty() {
            service.announce(&volumes.to_move)?;
        }
        service.publish(record, &earlier, &self.recorder)?;
        *lock(&self.warning) = volumes.warning.or_else(|| look.unit.as_ref()?.warning());
        Ok((
            if is_same { look } else { self.look()? },
            !volumes.to_move.is_empty(),
        ))
    }

    fn is_wanted(&self) -> bool {
        self.is_alive() && !self.is_stopping.load(Ordering::Acquire)
    }

    fn is_alive(&self) -> bool {
        !self.is_dropped.load(Ordering::Acquire)
    }
}

/// Whether every part that should run has processes in this [census](cgroups::census).
fn is_up(look: &Look, census: &[Cgroup]) -> bool {
    let has_processes = look.running.iter().all(|it| cgroups::has(census, it));
    has_processes && !look.running.is_empty() && look.failures.is_empty()
}
