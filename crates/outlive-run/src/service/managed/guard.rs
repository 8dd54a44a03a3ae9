//! The guard: a process that freezes a managed service when its lease ends, and kills it when the
//! supervisor is gone. So both also happen while the supervisor or the manager hangs.
//!
//! A guard holds a [`StartLock`] until it has ended. Otherwise the guard of a killed supervisor
//! could stop the service that the next supervisor has just started.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Mode, OFlags, open};
use serde::{Deserialize, Serialize};

use super::Managed;
use super::cgroups::{self, Scope};
use super::kept_mount::KeptMount;
use super::record::Record;
use crate::cgroup::{Cgroup, move_to_guards};
use crate::program::{ALARM, Channel, Freezer};
use crate::service::command::Deadline;
use crate::stage;

const LOCKS: &str = "/run/outlive/guards";
/// Interval between two attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(10);
/// Scopes, and mounts, that a guard remembers. Only a recreated container adds one.
const MOST_SCOPES: usize = 1024;

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// This belongs to the service.
    Add(Scope),
    /// So does each container with this mount.
    AddMount(KeptMount),
    /// Keep the file that comes with this message open until the service is killed.
    Hold,
    /// Freeze the service at this time of the clock of leases, and let it run until then.
    Lease(Duration),
    /// The manager has stopped the service, so end without more.
    Dismiss,
}

/// What belongs to the service, the newest first.
#[derive(Default)]
struct Parts {
    scopes: Vec<Scope>,
    mounts: Vec<KeptMount>,
    /// These keep the mount from failing when the supervisor dies. Some programs acknowledge a
    /// write that has failed.
    held: Vec<OwnedFd>,
}

impl Parts {
    /// The scopes come first, because a search by mounts reads a table of each container.
    /// After an error, it still acts on the others.
    fn for_each_cgroup(&self, act: impl Fn(&Cgroup) -> io::Result<()>) -> io::Result<()> {
        let known = cgroups::of(&self.scopes)
            .iter()
            .map(&act)
            .fold(Ok(()), Result::and);
        cgroups::with_any(&self.mounts)
            .map(|it| act(&it))
            .fold(known, Result::and)
    }
}

fn remember<T: PartialEq>(known: &mut Vec<T>, new: T) {
    known.retain(|it| *it != new);
    known.insert(0, new);
    known.truncate(MOST_SCOPES);
}

/// The right to start and stop a service on this host. It is a lock on a file.
pub(super) struct StartLock(File);

impl StartLock {
    pub(super) fn of(managed: &Managed) -> io::Result<Self> {
        fs::create_dir_all(LOCKS)?;
        let name = match managed {
            Managed::Compose(file) => file.to_string_lossy().into_owned(),
            _ => managed.to_string(),
        };
        let digest = xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        File::create(format!("{LOCKS}/{digest:016x}")).map(Self)
    }

    /// Waits for the lock while that `is_wanted`, and returns whether it has it.
    pub(super) fn take(&self, is_wanted: &dyn Fn() -> bool) -> io::Result<bool> {
        while is_wanted() {
            match self.0.try_lock() {
                Ok(()) => return Ok(is_wanted()),
                Err(TryLockError::WouldBlock) => thread::sleep(LOCK_POLL),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(false)
    }
}

/// Starts a guard that shares this lock. It kills the service when the channel is closed.
pub(super) fn start(managed: &Managed, start_lock: &StartLock, directory: &Path) -> io::Result<Channel> {
    // While the guard holds the mount, no other one can get the number of its device.
    let mount = open(directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let (channel, theirs) = Channel::pair()?;
    let mut command = stage::command(stage::GUARD);
    command.arg(serde_json::to_string(managed)?).current_dir("/");
    command
        .stdin(OwnedFd::from(theirs))
        .stdout(start_lock.0.try_clone()?);
    let mut guard = command.stderr(mount).process_group(0).spawn()?;
    let moved = move_to_guards(guard.id());
    let reaper = thread::Builder::new().name("run-reap".to_owned());
    reaper.spawn(move || drop(guard.wait()))?;
    moved.map(|()| channel)
}

/// Runs the guard, with the supervisor's channel as its standard input. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let managed = arguments
        .first()
        .and_then(|it| serde_json::from_slice::<Managed>(it.as_encoded_bytes()).ok());
    let (Some(managed), Ok(supervisor)) = (managed, Channel::from_input()) else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    let _ = rustix::thread::set_name(c"outlive-guard");
    let parts = RefCell::<Parts>::default();
    // After an error, nothing would enforce the lease either.
    if let Ok(Some(Order::Dismiss)) = enforce_lease(&supervisor, &parts) {
        return 0;
    }
    supervisor.close();
    let mut parts = parts.into_inner();
    let held = std::mem::take(&mut parts.held);
    // Until the manager has taken the order, it may start the service again.
    let kill = || {
        // The manager stops what this cannot kill.
        drop(parts.for_each_cgroup(Cgroup::kill));
        true
    };
    kill();
    drop(held);
    let deadline = Deadline {
        is_wanted: &kill,
        ..Deadline::QUESTION
    };
    // Without a scope, the supervisor has started nothing, and may never have had the lock.
    let has_failed = !parts.scopes.is_empty()
        && managed
            .manager()
            .and_then(|it| it.stop(&Record::default(), deadline))
            .is_err();
    kill();
    i32::from(has_failed)
}

/// Returns the last order, or `None` when the supervisor is gone.
fn enforce_lease(supervisor: &Channel, parts: &RefCell<Parts>) -> io::Result<Option<Order>> {
    SigSet::from_iter([ALARM, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    let alarms = SignalFd::with_flags(&ALARM.into(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
    let mut freezer = Freezer::new(|is_frozen| parts.borrow().for_each_cgroup(|it| it.freeze(is_frozen)))?;
    loop {
        let mut events =
            [supervisor.as_fd(), alarms.as_fd()].map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
        rustix::io::retry_on_intr(|| poll(&mut events, None))?;
        if !events[0].revents().is_empty() {
            let (order, file) = supervisor.receive()?.unzip();
            match order {
                Some(Order::Hold) => parts.borrow_mut().held.extend(file.flatten()),
                Some(Order::Lease(until)) => freezer.renew(until)?,
                Some(Order::Add(scope)) => remember(&mut parts.borrow_mut().scopes, scope),
                Some(Order::AddMount(mount)) => remember(&mut parts.borrow_mut().mounts, mount),
                last => return Ok(last),
            }
        }
        if alarms.read_signal()?.is_some() {
            freezer.enforce()?;
        }
    }
}
