//! One run of the program: its lease, its checks and its end.

mod ending;

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use outlive_directory::{OwnedStatus, clock, processes};

use self::ending::Ending;
use super::hooks::Hook;
use super::serving::Cause;
use crate::cgroup::Cgroup;
use crate::enter::{Registration, shell_beside};
use crate::mount::{self, Mounted, Writers};
use crate::program::{Program, ProgramError, make_directory};
use crate::relay::{Admits, Relay, Target};
use crate::stage;
use crate::supervisor::health::Health;
use crate::supervisor::health::below::Below;
use crate::supervisor::health::check::Checked;
use crate::supervisor::health::mounts::{Mounts, OwnMount};
use crate::supervisor::health::outside::Outside;
use crate::supervisor::health::unused::Unused;
use crate::supervisor::managed::{Recorder, Run, container_of};
use crate::supervisor::network::lockout::Lockout;
use crate::supervisor::network::ports;
use crate::supervisor::shell::Shell;
use crate::supervisor::state::{Doing, Topic};
use crate::supervisor::{Held, Notice, Supervisor, SupervisorError};

/// Longest delay until a fence or an order is noticed. A fence kills the program at once.
const NOTICE: Duration = Duration::from_millis(50);
/// A program whose changes wait this long for the unit is not to blame for a failed check.
const SLOW_UNIT: Duration = Duration::from_secs(1);
/// If a program is not ready after this time, the log says why.
const SLOW_START: Duration = Duration::from_secs(10);
/// A killed program that has not ended after this time waits for its directory.
const DIES_WITHIN: Duration = Duration::from_secs(1);
/// A program that has served for so long after a switchover has arrived. The manager waits a little
/// longer before it answers the operator.
const ARRIVES_AFTER: Duration = Duration::from_secs(2);

/// The mounted directory, and the namespaces for its program. It stays while a program that has
/// failed starts again, since other processes of the host would write below it meanwhile.
pub(in crate::supervisor) struct Stage {
    program: Program,
    /// A copy of the FUSE device, for the guard of a managed service.
    device: OwnedFd,
    mounts: Mounts,
    own_mount: OwnMount,
    writers: Arc<Writers>,
    /// The program was killed, because the kernel could not write back its pages.
    has_lost_pages: Arc<AtomicBool>,
    _mounted: Mounted,
}

struct Watch<'a> {
    host: &'a Supervisor<'a>,
    held: &'a Held,
    program: &'a mut Program,
    /// The service of another manager. `program` then only holds the mount.
    managed: Option<Run>,
    checks: Option<(Receiver<Checked>, Health)>,
    /// When it was started, or last found not to be ready yet.
    unready_at: Instant,
    /// When to say why it is not ready, unless that has been said.
    explain_at: Option<Instant>,
    /// Its lease has ended.
    is_frozen: bool,
    /// The end of the lease that its init was told last.
    told_lease: Option<Duration>,
    /// It was said that the disk hangs or fails.
    has_disk_problem: bool,
    mounts: &'a mut Mounts,
    own_mount: &'a mut OwnMount,
    outside: Outside,
    below: Below,
    /// Why it is not ready yet.
    unready: Option<String>,
    lockout: Lockout,
    ending: Option<Ending>,
    /// A container that serves in the program's place, and its process in words.
    runaway: Option<(Cgroup, String)>,
}

impl Supervisor<'_> {
    /// Runs the program once, and waits for what ends it.
    pub(super) fn run_once(&self, held: &Held) -> Result<Cause, SupervisorError> {
        let kept = held.stage.take().filter(|stage| stage.mounts.are_unchanged());
        let mut stage = kept.map_or_else(|| self.mount(held).map(Box::new), Ok)?;
        stage.has_lost_pages.store(false, Ordering::Release);
        let program = &mut stage.program;
        program.lease(held.leased_until())?;
        let managed = match &self.service {
            Some(service) => Some(Run::start(
                service,
                [stage.device.as_fd(), program.as_fd()],
                Arc::new(held.directory.service_recorder()),
                held.leased_until(),
                self.supervision.ready_within,
            )?),
            None => match program.run_with(self.input.for_program()) {
                Err(error) if !error.is_final() => {
                    held.stage.set(Some(stage));
                    return Ok(Cause::NotStarted(error));
                }
                started => started.map(|()| None)?,
            },
        };
        self.is_proven.set(true);
        self.has_started.set(true);
        self.state.note_killed(false);
        // Without it `--enter` does not find the program, and everything else works.
        let registration = Registration::of_region(
            &self.options.name,
            program,
            Some(held.region),
            Some(self.workdir()),
        );
        if let Err(error) = &registration {
            tracing::warn!(%error, "the program cannot be entered");
        }
        (self.tell)(Notice::Running { init: program.init() });
        let cause = Watch::new(self, held, &mut stage, managed).and_then(Watch::run);
        let program = &mut stage.program;
        self.aim_at(Target::Nobody);
        if let Ok(Cause::Itself(_) | Cause::Told(_)) = cause
            && let Some(warning) = self.unused.at_end(program.directory(), &self.workdir())
        {
            self.remark(warning);
        }
        let has_ended = match cause {
            Ok(Cause::Itself(_)) => true,
            Ok(Cause::Hung { .. }) if self.service.is_none() => {
                let killed = program.signal(Signal::SIGKILL as i32);
                matches!(killed.and_then(|()| program.wait_for(DIES_WITHIN)), Ok(Some(_)))
            }
            _ => false,
        };
        if let Ok(Cause::Told(_)) = cause {
            self.flush_others(held);
        }
        let has_lost_pages = stage.has_lost_pages.load(Ordering::Acquire);
        // Dropping it kills whatever is left.
        held.stage.set(has_ended.then_some(stage));
        if let Ok(Cause::Told(_) | Cause::Lost(_)) = cause {
            self.input.drain();
        }
        self.warn(Topic::Frozen, None);
        self.warn(Topic::Check, None);
        self.warn(Topic::Relay, None);
        self.warn(Topic::Mounts, None);
        self.warn(Topic::NotKept, None);
        self.warn(Topic::OtherWriter, None);
        self.warn(Topic::Volumes, None);
        self.warn(Topic::Unused, None);
        self.warn(Topic::Lockout, None);
        self.warn(Topic::Address, None);
        match cause {
            // It may have lost them as it ended, and must not count as finished then.
            Ok(Cause::Itself(_)) if has_lost_pages => Ok(Cause::Hung {
                well_for: Duration::ZERO,
                how: "changes of a mapped or cached file could not be stored".to_owned(),
            }),
            cause => cause,
        }
    }

    /// Commits what other processes of the host have written into the kernel's cache. Call it while
    /// the directory is mounted.
    pub(super) fn flush_others(&self, held: &Held) {
        let program = &self.options.program;
        if !program.shared_mount {
            return;
        }
        let is_owner = || held.leased_until() > clock::now() && held.lost().is_none();
        let shell = Shell::start(stage::command(stage::FLUSH).arg(&program.directory));
        if let Err(how) = shell.and_then(|shell| shell.wait(self.options.stop_within, &is_owner)) {
            self.remark(format!(
                "what other processes have not synced in the directory may be lost: the flush failed ({how})"
            ));
        }
    }

    fn mount(&self, held: &Held) -> Result<Stage, SupervisorError> {
        // Somebody may have removed the empty folder at the path.
        make_directory(&self.options.program)?;
        let (program, device) = Program::prepare_in(&self.options.program, &self.workdir(), self.alias())?;
        let (init, service) = (program.init(), self.service.clone());
        let writers = Arc::new(Writers::new(move |thread| match &service {
            Some(service) => service.has_thread(thread),
            None if container_of(thread).is_some() => Some(false),
            None => is_programs(init, thread),
        }));
        if self.service.is_none() {
            held.safeguard.enclose(init);
        }
        let (usage, mut must_wait) = (self.unused.usage(), held.safeguard.must_wait());
        if let Some(service) = self.service.clone() {
            let recorder: Recorder = Arc::new(held.directory.service_recorder());
            must_wait = Box::new(move |thread| {
                service.note_writer(thread, &recorder);
                !service.is_copier(thread) && must_wait(thread)
            });
        }
        let has_lost_pages = Arc::new(AtomicBool::default());
        let (has_lost, service) = (Arc::clone(&has_lost_pages), self.service.clone());
        let on_loss = Arc::new(move || {
            has_lost.store(true, Ordering::Release);
            service.as_ref().map_or_else(
                || _ = signal_below(init, Signal::SIGKILL, |_| true),
                |it| it.kill(),
            );
        });
        Ok(Stage {
            has_lost_pages,
            device: device.try_clone().map_err(SupervisorError::Mount)?,
            _mounted: mount::serve(
                &held.directory,
                device,
                usage,
                Arc::clone(&writers),
                must_wait,
                on_loss,
            )
            .map_err(SupervisorError::Mount)?,
            mounts: Mounts::around(program.directory()),
            own_mount: OwnMount::of(&program),
            writers,
            program,
        })
    }

    fn beside(&self, program: &Program, script: &OsStr) -> Result<Command, String> {
        // A manager's tools, such as `podman exec`, need the host's process ids.
        if self.service.is_some() {
            let mut shell = Command::new("sh");
            shell.arg("-c").arg(script).current_dir("/");
            return Ok(shell);
        }
        let user = self.options.program.user.as_deref();
        shell_beside(program, user, &self.workdir(), script).map_err(|error| error.to_string())
    }
}

/// Signals some of the program's processes without a message to its init, which would take a
/// moment. Returns how many it has reached.
fn signal_below(init: u32, signal: Signal, is_chosen: impl Fn(u32) -> bool) -> usize {
    if !processes::shows_own_numbers() {
        return 0;
    }
    let chosen = processes::family(init)
        .into_iter()
        .filter(|id| *id != init && is_chosen(*id));
    // A process whose parent has just ended would no longer be chosen.
    let chosen = Vec::from_iter(chosen.map(|id| Pid::from_raw(id.cast_signed())));
    chosen.into_iter().filter(|id| kill(*id, signal).is_ok()).count()
}

/// Whether the supervisor stops this thread with the program, as it does an entered command.
fn is_programs(init: u32, thread: u32) -> Option<bool> {
    let namespace = |id| std::fs::read_link(format!("/proc/{id}/ns/pid")).ok();
    Some(!processes::is_foreign(thread)? || namespace(thread)? == namespace(init)?)
}

impl<'a> Watch<'a> {
    fn new(
        host: &'a Supervisor<'a>,
        held: &'a Held,
        stage: &'a mut Stage,
        managed: Option<Run>,
    ) -> Result<Self, SupervisorError> {
        let program = &mut stage.program;
        let health = Health::new(Instant::now(), host.supervision.ready_within);
        let check = host.supervision.check.as_ref();
        let results = check.map(|check| check.repeat(|script| host.beside(program, script)));
        let (init, mut learn_ports) = (program.init(), ports::learner(&held.directory));
        let service = host.service.clone();
        let family = move || {
            let family = service
                .as_ref()
                .map_or_else(|| processes::family(init), |it| it.processes());
            learn_ports(&family);
            // A container's engine names its volumes.
            match service.as_ref().is_none_or(|it| it.sees_hosts_files()) {
                true => family,
                false => Vec::new(),
            }
        };
        let (writers, accepted) = (Arc::clone(&stage.writers), host.supervision.not_kept.clone());
        Ok(Self {
            host,
            held,
            checks: results.transpose()?.map(|results| (results, health)),
            mounts: &mut stage.mounts,
            own_mount: &mut stage.own_mount,
            outside: Outside::watch(program, writers, accepted, family)?,
            below: Below::search(&held.directory)?,
            unready: Some(String::new()),
            lockout: Lockout::watch(host.options.forwarding.as_ref())?,
            program,
            managed,
            unready_at: Instant::now(),
            explain_at: Some(Instant::now() + SLOW_START),
            is_frozen: false,
            told_lease: None,
            has_disk_problem: false,
            ending: None,
            runaway: None,
        })
    }

    fn run(mut self) -> Result<Cause, SupervisorError> {
        let cause = self.await_cause();
        let Some((container, process)) = self.runaway else {
            return cause;
        };
        container.kill();
        Err(SupervisorError::Managed(format!(
            "the program has left the directory to {process} in a container, which `run` could neither freeze nor stop in a takeover, so both were ended: create that container, and name it with --container in place of the command"
        )))
    }

    fn await_cause(&mut self) -> Result<Cause, SupervisorError> {
        loop {
            if let Some(cause) = self.mind_directory() {
                return Ok(cause);
            }
            if self.own_mount.has_gone() {
                let directory = self.program.directory().to_owned();
                return Err(SupervisorError::Astray { directory });
            }
            self.host.check_link()?;
            let is_leased = self.mind_lease()?;
            let status = self.held.directory.status();
            self.host
                .mind_gate(&self.held.safeguard, status.uncommitted_bytes > 0);
            if let Some(cause) = self.mind_checks(is_leased, &status) {
                return Ok(cause);
            }
            if let Some(cause) = self.mind_readiness() {
                return Ok(cause);
            }
            self.admit_clients();
            if self.unready_at.elapsed() >= ARRIVES_AFTER {
                self.held.is_on_trial.set(false);
            }
            self.mind_usage();
            self.report(status);
            if let Some(cause) = self.mind_orders()? {
                return Ok(cause);
            }
            if let Some(cause) = self.await_end()? {
                if let Some(lost) = self.held.lost() {
                    return Ok(lost);
                }
                // A service manager signals the program and its supervisor together.
                let told = self.ending.as_ref().map(|ending| ending.told);
                let told = told.or_else(|| self.host.orders.wait(NOTICE));
                if let (Some(_), Cause::Itself(ended)) = (told, &cause)
                    && let Some(code @ 1..128) = ended.status.code()
                {
                    let failed = format!("the program has exited with {code} when it was stopped");
                    self.host.remark(failed + ", so it may not have saved everything");
                }
                return Ok(told.map_or(cause, Cause::Told));
            }
        }
    }

    /// Waits a moment for the program's end.
    fn await_end(&mut self) -> Result<Option<Cause>, SupervisorError> {
        let Some(managed) = &self.managed else {
            return Ok(self.program.wait_for(NOTICE)?.map(Cause::Itself));
        };
        // It fails if the processes that hold the mount were killed.
        self.program.wait_for(Duration::ZERO)?;
        let not_started = |how| Cause::NotStarted(ProgramError::Manager(how));
        let ended = managed.wait_for(NOTICE);
        if let Some(failure) = ended.as_ref().and_then(|_| managed.failure()) {
            self.host.remark(failure);
        }
        if let Some(part) = ended.as_ref().and_then(|_| managed.killed()) {
            self.host.remark(format!(
                "{part} did not end in time, and its manager has killed it"
            ));
            self.host.state.note_killed(true);
        }
        Ok(ended.map(|ended| ended.map_or_else(not_started, Cause::Itself)))
    }

    fn mind_directory(&mut self) -> Option<Cause> {
        let problem = self.host.state.disk.problem(Instant::now());
        let had_problem = std::mem::replace(&mut self.has_disk_problem, problem.is_some());
        if let Some(problem) = problem.filter(|_| !had_problem) {
            (self.host.tell)(Notice::Retrying { problem });
        }
        self.host.warn(Topic::Mounts, self.mounts.warning());
        let outside = self.outside.findings();
        self.host.warn(Topic::NotKept, outside.not_kept);
        self.host.warn(Topic::OtherWriter, outside.other_writer);
        if self.managed.is_none() && self.runaway.is_none() {
            self.runaway = outside.sole_container;
        }
        let remarks = self.managed.iter().flat_map(Run::remarks);
        remarks.for_each(|text| self.host.remark(text));
        self.host
            .warn(Topic::Volumes, self.managed.as_ref().and_then(Run::warning));
        self.host
            .warn(Topic::LostPages, self.held.directory.lost_pages().warning());
        self.host.pass_on(self.held.directory.remarks());
        self.held.lost()
    }

    fn mind_usage(&self) {
        let is_overdue = self.host.unused.is_overdue(self.unready_at.elapsed());
        let warning =
            is_overdue.then(|| Unused::while_serving(self.program.directory(), &self.host.workdir()));
        self.host.warn(Topic::Unused, warning);
    }

    /// Renews the lease, and returns whether the program runs. When the lease has ended, another
    /// host may run the program, and clients belong there.
    fn mind_lease(&mut self) -> Result<bool, SupervisorError> {
        let (host, held) = (self.host, self.held);
        let is_over = held.leased_until() <= clock::now();
        if is_over && !self.is_frozen {
            host.aim_at(Target::Refuse);
            let problem = "the program is frozen, and waits for the unit".to_owned();
            host.state.warn(Topic::Frozen, Some(problem.clone()));
            (host.tell)(Notice::Retrying { problem });
            host.release();
        } else if self.is_frozen && !is_over {
            // A program that is to end must run for that.
            if host.engage(held) == Hook::CutShort && host.orders.stop_within(Duration::ZERO).is_none() {
                return Ok(false);
            }
            host.warn(Topic::Frozen, None);
            (host.tell)(Notice::Resumed);
        }
        self.is_frozen = is_over;
        if !is_over && self.ending.is_none() {
            host.warn(Topic::Address, host.floating.borrow_mut().warning(Instant::now()));
        }
        // After a broken connection another host takes over without waiting.
        let is_leased = !is_over && held.directory.is_connected();
        let until = if is_leased {
            held.leased_until()
        } else {
            Duration::ZERO
        };
        if self.told_lease.replace(until) != Some(until) {
            self.program.lease(until)?;
            self.managed.as_ref().map_or(Ok(()), |it| it.lease(until))?;
        }
        Ok(is_leased)
    }

    fn mind_checks(&mut self, is_leased: bool, status: &OwnedStatus) -> Option<Cause> {
        let (results, health) = self.checks.as_mut().filter(|_| self.ending.is_none())?;
        // Until then, only something that the manager is about to stop could pass.
        if self.managed.as_ref().is_some_and(|it| !it.has_started()) {
            results.try_iter().for_each(drop);
            health.excuse(Instant::now());
            return None;
        }
        let (host, now) = (self.host, Instant::now());
        if !is_leased || status.waiting.is_some_and(|time| time >= SLOW_UNIT) {
            health.excuse(now);
        } else if host.state.membership.is_paused() && !self.held.is_on_trial.get() {
            health.spare(now);
        }
        results
            .try_iter()
            .for_each(|(began, result)| health.note(began, result));
        let failure = health
            .failure()
            .map(|how| format!("the program fails its check: {how}"));
        if health.hangs(now) {
            let how = failure.unwrap_or_default();
            host.remark(format!("{how}; it is killed"));
            return Some(Cause::Hung {
                well_for: health.well_for(),
                how,
            });
        }
        host.warn(Topic::Check, failure.filter(|_| health.fails()));
        None
    }

    /// A switchover goes back at once from a host on which another process has the files.
    fn mind_readiness(&mut self) -> Option<Cause> {
        let writer = self.below.writer();
        let is_changing = self.managed.as_ref().is_some_and(|it| !it.has_started());
        if self.unready.is_none() && writer.is_none() && !is_changing || self.ending.is_some() {
            return None;
        }
        self.unready_at = Instant::now();
        if let Some(how) = writer.clone().filter(|_| self.held.is_on_trial.get()) {
            self.host.remark(how.clone());
            let well_for = Duration::ZERO;
            return Some(Cause::Hung { well_for, how });
        }
        let health = self.checks.as_ref().map(|(_, health)| health);
        let unchecked = health.filter(|health| !health.is_ready() || self.below.is_pending());
        let failure = unchecked.map(|health| health.failure().unwrap_or("it is being checked"));
        let is_starting = |it: &Run| !it.has_started() || self.below.is_pending();
        let starting = self.managed.as_ref().is_some_and(is_starting).then(|| {
            match self.host.service.as_ref().is_some_and(|it| it.is_copying()) {
                true => "a volume is being copied into the directory",
                false => "its manager is starting it",
            }
        });
        self.unready = writer.or(starting.or(failure).map(str::to_owned));
        if self.unready.is_none() && (health.is_some() || self.managed.is_some()) {
            (self.host.tell)(Notice::Ready);
        }
        if let Some(how) = &self.unready
            && self.explain_at.take_if(|at| *at <= self.unready_at).is_some()
        {
            (self.host.tell)(Notice::NotReady { reason: how.clone() });
        }
        None
    }

    /// Clients of the relay wait, for a limited time, until the program has passed its check once.
    fn admit_clients(&self) {
        let is_serving = !self.is_frozen && self.ending.is_none();
        let relay = self.host.relay.as_ref().filter(|_| is_serving);
        if let Some((relay, forwarding)) = relay.zip(self.host.options.forwarding.as_ref()) {
            let admits = self.unready.as_ref().map_or(Admits::All, |_| Admits::Family);
            relay.aim_at(Target::At(forwarding.program_address()), admits);
        }
    }

    fn report(&self, status: OwnedStatus) {
        let generation = self.held.generation;
        self.host.warn(Topic::Lockout, self.lockout.warning());
        let relay = self.host.relay.as_ref();
        let failure = relay.and_then(Relay::failure);
        let failure = failure.map(|how| format!("the last client of --listen did not reach --port: {how}"));
        self.host.state.warn(
            Topic::Relay,
            failure.or_else(|| relay?.crowding()).or_else(|| relay?.absence()),
        );
        self.host.state.set(match &self.unready {
            _ if self.ending.is_some() => Doing::Starting {
                why: format!(
                    "it ends the program, which may take {:?} (--stop-within)",
                    self.host.options.stop_within
                ),
            },
            Some(how) => {
                let mut why = format!("the program is not ready yet: {how}");
                if relay.is_some_and(|relay| relay.clients() > 0) {
                    why += "; until then --listen admits only the processes that `run` has started, and clients that have waited for 30 s";
                }
                if self.held.is_on_trial.get() {
                    let limit = self.host.supervision.ready_within;
                    why += &format!("; it goes back after {limit:?} (--ready-within)");
                    why += ", or with another switchover";
                }
                Doing::Unready { generation, why }
            }
            None => Doing::Running { generation, status },
        });
    }
}
