//! One run of the program: its mount, and the monitors that watch it.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use super::host::Host;
use super::monitors::below::Below;
use super::monitors::check::Checked;
use super::monitors::mounts::{Mounts, OwnMount};
use super::monitors::outside::Outside;
use super::monitors::unused::Unused;
use super::network::lockout::Lockout;
use super::network::ports;
use super::owner::Held;
use crate::cgroup::Cgroup;
use crate::enter::Registration;
use crate::error::SupervisorError;
use crate::known_writers::KnownWriters;
use crate::machine::{Cleanup, Doing, End, RunView, StartError, Topic};
use crate::mount::{self, Callbacks, Mounted, Replies, WriteBack, Writers};
use crate::notice::Notice;
use crate::program::{Program, ProgramError, make_directory};
use crate::relay::Relay;
use crate::service::{Running, ServiceError, Start};

/// A service manager signals the program and its supervisor together. After the end of the program,
/// an order has so long to arrive.
const ORDER_WITHIN: Duration = Duration::from_millis(50);
/// The warnings that end with a run.
const WARNINGS: [Topic; 10] = [
    Topic::Frozen,
    Topic::MappedStores,
    Topic::Check,
    Topic::Relay,
    Topic::Mounts,
    Topic::NotKept,
    Topic::OtherWriter,
    Topic::Parts,
    Topic::Unused,
    Topic::Lockout,
];

/// The mounted directory, and the namespaces for its program. It stays while a program that has
/// failed starts again, since other processes of the host would write below it meanwhile.
pub(super) struct Stage {
    program: Program,
    /// A copy of the FUSE device, for the guard of a managed service.
    device: OwnedFd,
    mounts: Mounts,
    own_mount: OwnMount,
    writers: Arc<Writers>,
    /// The program was killed, because the kernel could not write back its pages.
    has_lost_pages: Arc<AtomicBool>,
    _write_back: Arc<WriteBack>,
    _mounted: Mounted,
}

pub(super) struct Run {
    running: Box<dyn Running>,
    checks: Option<Receiver<Checked>>,
    outside: Outside,
    below: Below,
    lockout: Lockout,
    /// Lets `--enter` find the program.
    _registration: Option<Registration>,
    /// An order has not reached the program, whose processes are gone.
    broken: Option<ProgramError>,
    /// When it was last seen not to serve.
    unready_at: Instant,
    is_asked_to_end: bool,
    /// It needs no kill, because it has exited or has not started.
    pub(super) has_ended: bool,
    has_exited: bool,
    /// It was said that the disk hangs or fails.
    has_disk_problem: bool,
    /// A container that serves in the program's place, and its process in words.
    runaway: Option<(Cgroup, String)>,
}

impl Stage {
    pub(super) fn mount(host: &Host<'_>, held: &Held) -> Result<Self, SupervisorError> {
        // The empty folder at the path may have been removed.
        make_directory(&host.options.program)?;
        let (program, device) =
            Program::prepare_in(&host.options.program, &host.place.workdir(), host.place.alias())?;
        let (init, safeguard) = (program.init(), &held.protected.safeguard);
        safeguard.enclose(init);
        let service = Arc::clone(&host.service);
        let writers = Arc::new(Writers::new(move |thread| service.has_thread(init, thread)));
        let has_lost_pages = Arc::new(AtomicBool::default());
        let callbacks = callbacks(host, held, init, &has_lost_pages);
        let copy = device.try_clone().map_err(SupervisorError::Mount)?;
        let mounted = mount::serve(
            &held.directory,
            device,
            host.unused.usage(),
            Arc::clone(&writers),
            callbacks,
        );
        let mounted = mounted.map_err(SupervisorError::Mount)?;
        let root = PathBuf::from(format!("/proc/{init}/root{}", program.directory().display()));
        let write_back = Arc::new(WriteBack::new(&mounted, root));
        safeguard
            .watch_mount(&write_back)
            .map_err(SupervisorError::Mount)?;
        Ok(Self {
            _mounted: mounted,
            _write_back: write_back,
            device: copy,
            mounts: Mounts::around(program.directory()),
            own_mount: OwnMount::of(&program),
            has_lost_pages,
            writers,
            program,
        })
    }

    /// Whether nothing has been mounted over or inside it.
    pub(super) fn is_usable(&self) -> bool {
        self.mounts.are_unchanged()
    }

    pub(super) fn has_lost_pages(&self) -> bool {
        self.has_lost_pages.load(Ordering::Acquire)
    }
}

impl Run {
    pub(super) fn start(
        host: &Host<'_>,
        held: &Held,
        stage: &mut Stage,
    ) -> Result<Result<Self, StartError>, SupervisorError> {
        let workdir = host.place.workdir();
        stage.has_lost_pages.store(false, Ordering::Release);
        stage.program.lease(held.leased_until())?;
        let start = Start {
            stage: &mut stage.program,
            device: stage.device.as_fd(),
            workdir: &workdir,
            revise: Arc::clone(&held.revise),
            leased_until: held.leased_until(),
        };
        let running = match Arc::clone(&host.service).start(start)? {
            Ok(running) => running,
            Err(error) => return Ok(Err(error)),
        };
        let program = &stage.program;
        host.state.note_killed(false);
        let registration = Registration::of_region(
            &host.options.name,
            program,
            Some(held.region),
            Some(workdir.clone()),
        );
        // Everything else works without it.
        let registration =
            registration.inspect_err(|error| tracing::warn!(%error, "the program cannot be entered"));
        (host.tell)(Notice::Running { init: program.init() });
        let check = host.supervision.check.as_ref();
        let checks = check.map(|check| check.repeat(|script| host.service.shell(program, &workdir, script)));
        let (writers, accepted) = (Arc::clone(&stage.writers), host.supervision.not_kept.clone());
        Ok(Ok(Self {
            running,
            checks: checks.transpose()?,
            outside: Outside::watch(program, writers, accepted, family(host, held, program.init()))?,
            below: Below::search(&held.directory)?,
            lockout: Lockout::watch(host.options.forwarding.as_ref())?,
            _registration: registration.ok(),
            broken: None,
            unready_at: Instant::now(),
            is_asked_to_end: false,
            has_ended: false,
            has_exited: false,
            has_disk_problem: false,
            runaway: None,
        }))
    }

    pub(super) fn lease(&mut self, stage: &Stage, until: Duration) {
        self.broken = self
            .broken
            .take()
            .or(self.running.lease(&stage.program, until).err());
    }

    pub(super) fn signal(&mut self, stage: &Stage, name: String) {
        self.running.signal(&stage.program, name);
    }

    pub(super) fn ask_to_end(&mut self, stage: &Stage) {
        self.is_asked_to_end = true;
        self.broken = self.broken.take().or(self.running.stop(&stage.program).err());
    }

    pub(super) fn signal_all(&self, stage: &Stage) -> bool {
        self.running.signal_all(&stage.program)
    }

    pub(super) fn watch(
        &mut self,
        host: &Host<'_>,
        stage: &mut Stage,
        time: Duration,
    ) -> Result<RunView, SupervisorError> {
        self.broken.take().map_or(Ok(()), Err)?;
        let mut view = self.running.watch(&mut stage.program, time)?;
        self.running
            .remarks()
            .into_iter()
            .for_each(|text| host.remark(text));
        if let Some(end) = &view.end {
            self.has_ended = true;
            self.has_exited = matches!(end, End::Exited { .. });
            if !self.is_asked_to_end {
                host.orders.await_any(ORDER_WITHIN);
            }
            return Ok(view);
        }
        if stage.own_mount.has_gone() {
            let directory = stage.program.directory().to_owned();
            return Err(SupervisorError::Astray { directory });
        }
        host.place.check_link()?;
        self.warn(host, stage);
        view.checks
            .extend(self.checks.iter().flat_map(Receiver::try_iter));
        view.checks
            .iter()
            .for_each(|(_, result)| self.running.note_check(result.is_ok()));
        // The other order could miss a search that ends in between.
        (view.is_searching, view.writer) = (self.below.is_pending(), self.below.writer());
        view.has_runaway = self.runaway.is_some();
        view.has_waiting_clients = host.relay.as_ref().is_some_and(|relay| relay.clients() > 0);
        Ok(view)
    }

    /// Begins and ends the warnings on which no decision depends.
    fn warn(&mut self, host: &Host<'_>, stage: &mut Stage) {
        let (now, problem) = (Instant::now(), host.state.disk.problem(Instant::now()));
        let had_problem = std::mem::replace(&mut self.has_disk_problem, problem.is_some());
        if let Some(problem) = problem.filter(|_| !had_problem) {
            (host.tell)(Notice::Retrying { problem });
        }
        host.warn(Topic::Mounts, stage.mounts.warning());
        let outside = self.outside.findings();
        host.warn(Topic::NotKept, outside.not_kept);
        host.warn(Topic::OtherWriter, outside.other_writer);
        if !host.service.is_started_elsewhere() && self.runaway.is_none() {
            self.runaway = outside.sole_container;
        }
        host.warn(Topic::Parts, self.running.warning());
        if !matches!(host.state.doing(), Some(Doing::Running { .. })) {
            self.unready_at = now;
        }
        let is_unused = host.unused.is_overdue(now - self.unready_at);
        let unused =
            is_unused.then(|| Unused::while_serving(stage.program.directory(), &host.place.workdir()));
        host.warn(Topic::Unused, unused);
        host.warn(Topic::Lockout, self.lockout.warning());
        let relay = host.relay.as_ref();
        let failure = relay.and_then(Relay::failure);
        let failure = failure.map(|how| format!("the last client of --listen did not reach --port: {how}"));
        host.state.warn(
            Topic::Relay,
            failure.or_else(|| relay?.crowding()).or_else(|| relay?.absence()),
        );
    }

    /// Returns whether the stage can be used again, and the error that a runaway container is.
    pub(super) fn end(
        self,
        host: &Host<'_>,
        stage: &mut Stage,
        cleanup: Cleanup,
    ) -> (bool, Option<SupervisorError>) {
        if (self.has_exited || self.is_asked_to_end)
            && self.runaway.is_none()
            && let Some(warning) = host
                .unused
                .at_end(stage.program.directory(), &host.place.workdir())
        {
            host.remark(warning);
        }
        let is_usable = match cleanup {
            Cleanup::Failure | Cleanup::Restart => self.running.end(&mut stage.program),
            Cleanup::Stop | Cleanup::Abort => {
                self.running.abandon();
                false
            }
        };
        host.end_warnings(&WARNINGS);
        let error = self.runaway.map(|(container, process)| {
            let killed = container.kill().map_or_else(|error| format!("it cannot be killed ({error})"), |()| "both were ended".to_owned());
            ServiceError::Refused(format!(
                "the program has left the directory to {process} in a container, which `run` could neither freeze nor stop in a takeover, so {killed}: create that container, and name it with --container in place of the command"
            )).into()
        });
        (is_usable, error)
    }
}

fn callbacks(host: &Host<'_>, held: &Held, init: u32, has_lost_pages: &Arc<AtomicBool>) -> Callbacks {
    let (service, has_lost) = (Arc::clone(&host.service), Arc::clone(has_lost_pages));
    let kill = Arc::new(move || {
        has_lost.store(true, Ordering::Release);
        service.kill(init);
    });
    let (service, revise) = (Arc::clone(&host.service), Arc::clone(&held.revise));
    let (installed, threads) = (Arc::clone(&host.installed), KnownWriters::default());
    let (confirming, safeguard) = (Arc::clone(&host.service), &held.protected.safeguard);
    let (on_change, discard) = (safeguard.on_change(), safeguard.discarder());
    Callbacks {
        before_change: Box::new(move |thread| {
            threads.introduce(thread, || {
                service.note_writer(thread, &revise);
                if service.sees_hosts_files() && service.has_thread(init, thread) == Some(true) {
                    // The thread has ended, or the change fails too.
                    drop(installed.record_writer(thread, &revise));
                }
            });
        }),
        on_change: Box::new(move |thread| match confirming.confirms_changes(thread) {
            true => on_change(thread),
            false => Replies::Held,
        }),
        on_end: kill.clone(),
        on_lost_pages: Box::new(move || {
            kill();
            discard();
        }),
    }
}

/// A function that returns the processes whose open files count, and records their ports and
/// executables on the way.
fn family(host: &Host<'_>, held: &Held, init: u32) -> impl FnMut() -> Vec<u32> + Send + 'static {
    let (service, installed) = (Arc::clone(&host.service), Arc::clone(&host.installed));
    let (revise, mut learn_ports) = (Arc::clone(&held.revise), ports::learner(&held.directory));
    move || {
        let family = service.processes(init);
        learn_ports(&family);
        // A container's engine names its volumes and its image.
        if !service.sees_hosts_files() {
            return Vec::new();
        }
        let own = Vec::from_iter(family.iter().copied().filter(|id| *id != init));
        // The next call tries again.
        drop(installed.record_servers(&own, &revise));
        family
    }
}
