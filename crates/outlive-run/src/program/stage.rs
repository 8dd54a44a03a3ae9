//! The stage: mounts the directory, starts the init, and sees to its end.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeReader};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    PidfdFlags, WaitOptions, getpid, pidfd_open, set_parent_process_death_signal, setsid, wait,
};

use super::assignment::Assignment;
use super::channel::{Channel, Failure, Report, Step};
use super::init::{FORWARDED, Init};
use super::mount::{FuseMount, detach_mounts, enter_own_namespace, may_mount, mount_proc, shield};
use crate::fork::{Fork, fork};

/// How long the init may take to kill all processes, and how long those may take to die before the
/// stage takes the file system away that they may wait for. A process that waits for a hung server
/// cannot be killed. They get the same time again after that.
const DEATH_GRACE: Duration = Duration::from_millis(500);

/// Runs the stage, with the supervisor's channel as its standard input. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let (Some(assignment), Ok(supervisor)) = (Assignment::from_arguments(arguments), Channel::from_input())
    else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    match hold(&assignment, &supervisor) {
        Ok(()) => 0,
        Err(failure) => {
            // An error means that the supervisor is gone, which ends everything.
            let _ = supervisor.send(&Report::Failed(failure));
            1
        }
    }
}

/// For a program that is given no other input.
fn empty_stdin() -> io::Result<()> {
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(())
}

fn hold(assignment: &Assignment, supervisor: &Channel) -> Result<(), Failure> {
    let _ = rustix::thread::set_name(c"outlive-stage");
    empty_stdin().map_err(Step::Init.failed())?;
    // A service manager may signal all processes of the service. Only the supervisor and the
    // program act on that.
    SigSet::from_iter(FORWARDED)
        .thread_block()
        .map_err(Step::Init.failed())?;
    match assignment.shared_mount {
        false => enter_own_namespace()?,
        true if may_mount() => {}
        true => return Err(Step::SharedMount.failed()(rustix::io::Errno::PERM)),
    }
    let (mount, device) = FuseMount::new(&assignment.directory)?;
    let held = match assignment.shared_mount {
        true => start_janitor(&mount, device).map_err(Step::Init.failed()),
        false => Ok(device),
    };
    let held = held
        .and_then(|device| start_init(assignment, supervisor, device))
        .and_then(|started| await_end(started, supervisor, &mount).map_err(Step::Init.failed()));
    if assignment.shared_mount {
        mount.remove();
    }
    held
}

/// Starts a process that removes the mount if the stage is killed. It is nobody's child and has a
/// session of its own, so that it is not killed with the stage. Returns the device.
fn start_janitor(mount: &FuseMount, device: OwnedFd) -> io::Result<OwnedFd> {
    let stage = pidfd_open(getpid(), PidfdFlags::empty())?;
    if let Fork::Parent(_) = fork()? {
        rustix::io::retry_on_intr(|| wait(WaitOptions::empty()))?;
        return Ok(device);
    }
    drop(device);
    if setsid().is_ok() && matches!(fork(), Ok(Fork::Child)) {
        let _ = rustix::thread::set_name(c"outlive-janitor");
        if rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&stage, PollFlags::IN)], None)).is_ok() {
            mount.remove();
        }
    }
    std::process::exit(0)
}

/// The init, and what the stage keeps for as long as that runs.
struct Started {
    init: Pid,
    /// It hangs up when the init exits, which is earlier than its namespace is empty.
    runs: PipeReader,
    /// With this copy, calls to a dead supervisor's file system wait instead of failing. Some
    /// programs acknowledge a write that has failed.
    device: OwnedFd,
}

/// Starts process 1 of a new PID namespace. The kernel ends all others in it when that one ends.
fn start_init(assignment: &Assignment, supervisor: &Channel, device: OwnedFd) -> Result<Started, Failure> {
    SigSet::from(Signal::SIGCHLD)
        .thread_block()
        .map_err(Step::Init.failed())?;
    unshare(CloneFlags::CLONE_NEWPID).map_err(Step::Namespaces.failed())?;
    let (runs, _running) = io::pipe().map_err(Step::Init.failed())?;
    match fork().map_err(Step::Init.failed())? {
        Fork::Parent(init) => {
            let report = Report::Mounted { init: init.as_raw() };
            let sent = supervisor.send_with(&report, &[device.as_fd()]);
            sent.map(|()| Started { init, runs, device })
                .map_err(Step::Init.failed())
        }
        Fork::Child => {
            drop(device);
            let Err(failure) = run_init(assignment, supervisor);
            let _ = supervisor.send(&Report::Failed(failure));
            std::process::exit(1)
        }
    }
}

fn run_init(assignment: &Assignment, supervisor: &Channel) -> Result<!, Failure> {
    let _ = rustix::thread::set_name(c"outlive-init");
    // The supervisor does not see the death of the stage alone, but it sees that of both.
    set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).map_err(Step::Init.failed())?;
    // Without a terminal: it would stop a program that reads from it in the background.
    setsid().map_err(Step::Init.failed())?;
    detach_mounts().map_err(Step::Namespaces.failed())?;
    if let Some(alias) = &assignment.alias {
        alias.assume().map_err(Step::Namespaces.failed())?;
    }
    shield(&assignment.directory);
    mount_proc();
    let init = Init::new(assignment, supervisor).map_err(Step::Init.failed())?;
    init.serve().map_err(Step::Init.failed())
}

/// Returns when the init has ended, and everything in its namespace with it.
fn await_end(started: Started, supervisor: &Channel, mount: &FuseMount) -> io::Result<()> {
    let Started { init, runs, device } = started;
    let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
    let changes = SignalFd::with_flags(&Signal::SIGCHLD.into(), flags)?;
    loop {
        match waitpid(init, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED))? {
            WaitStatus::StillAlive => {}
            // The program must not run without the process that freezes and ends it.
            WaitStatus::Stopped(..) => kill(init, Signal::SIGCONT)?,
            _ => return Ok(()),
        }
        let mut events = [
            PollFd::new(&changes, PollFlags::IN),
            PollFd::new(supervisor, PollFlags::HUP),
        ];
        rustix::io::retry_on_intr(|| poll(&mut events, None))?;
        if !events[1].revents().is_empty() {
            break;
        }
        changes.read_signal()?;
    }
    // The init kills all other processes, and exits.
    kill(init, Signal::SIGCONT)?;
    is_ready_soon(&runs)?;
    kill(init, Signal::SIGKILL)?;
    // With its last copy ends the connection, and with that every wait for an answer.
    drop(device);
    if !ends_soon(init, &changes)? {
        mount.remove();
        // All were killed, and none can use the directory any more. What is left waits for a disk,
        // or for a stopped process outside that started it with `enter`.
        ends_soon(init, &changes)?;
    }
    Ok(())
}

fn ends_soon(init: Pid, changes: &SignalFd) -> io::Result<bool> {
    while waitpid(init, Some(WaitPidFlag::WNOHANG))? == WaitStatus::StillAlive {
        if !is_ready_soon(changes)? {
            return Ok(false);
        }
        changes.read_signal()?;
    }
    Ok(true)
}

fn is_ready_soon(source: &impl AsFd) -> io::Result<bool> {
    let grace = Timespec::try_from(DEATH_GRACE).map_err(io::Error::other)?;
    let mut events = [PollFd::new(source, PollFlags::IN)];
    Ok(rustix::io::retry_on_intr(|| poll(&mut events, Some(&grace)))? > 0)
}
