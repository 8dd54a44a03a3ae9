//! The process that enters a program's namespaces and runs a command there.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal as ProcessSignal, WaitId, WaitIdOptions, WaitOptions, pidfd_open,
    set_parent_process_death_signal, wait, waitid,
};
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};

use super::EnterError;
use super::registration::Process;
use crate::cgroup::Cgroup;
use crate::fork::{Fork, fork};
use crate::gate::is_gate_cgroup;
use crate::identity::Identity;
use crate::program::{hold_entered_syncs, sync_directory};

/// Exit codes as of shells, `env` and `nohup`.
const CANNOT_ENTER: i32 = 125;
const CANNOT_START: i32 = 126;
const NOT_FOUND: i32 = 127;
const INTERRUPTED: i32 = 130;
/// A command counts as frozen if it is stopped at so many looks, with this interval.
const STOPPED_LOOKS: u32 = 50;
const STOPPED_LOOK: Duration = Duration::from_millis(10);
const ON_OLD_KERNEL: &str =
    "enter the program's namespaces (upgrade the kernel if it is older than Linux 5.8)";

/// What [`enter`](super::enter) tells the stage, as the arguments of its process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    /// The init of the program to enter.
    pub(super) process: Process,
    /// The user to run as, if it is not the present one.
    pub(super) identity: Option<Identity>,
    pub(super) workdir: PathBuf,
    /// The directory whose changes are committed after the command.
    pub(super) synced: Option<PathBuf>,
    pub(super) command: Vec<OsString>,
}

impl Assignment {
    pub(super) fn to_arguments(&self) -> Vec<OsString> {
        let mut arguments = vec![
            self.process.pid.to_string().into(),
            self.process.started.to_string().into(),
            Identity::to_argument(self.identity.as_ref()),
            self.workdir.clone().into(),
            self.synced.clone().unwrap_or_default().into(),
        ];
        arguments.extend(self.command.iter().cloned());
        arguments
    }

    fn from_arguments(arguments: &[OsString]) -> Option<Self> {
        let [pid, started, identity, workdir, synced, command @ ..] = arguments else {
            return None;
        };
        let process = Process {
            pid: pid.to_str()?.parse().ok()?,
            started: started.to_str()?.parse().ok()?,
        };
        Some(Self {
            process,
            identity: Identity::from_argument(identity)?,
            workdir: workdir.into(),
            synced: (!synced.is_empty()).then(|| synced.into()),
            command: command.to_vec(),
        })
    }
}

/// Runs the command, and returns the exit code to pass on.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let Some(assignment) = Assignment::from_arguments(arguments) else {
        eprintln!("outlive: this option is only for the command itself");
        return CANNOT_ENTER;
    };
    // A check is a client of the service, whereas a user's command becomes a part of it.
    let gate = assignment
        .synced
        .as_ref()
        .and_then(|_| Cgroup::of_thread(assignment.process.pid));
    match enter_and_fork(assignment.process) {
        Ok(Fork::Parent(_)) => {
            let code = wait_for_command();
            // The command may have ended the program, so its code stays.
            if let Some(Err(error)) = assignment.synced.as_deref().map(sync_directory) {
                eprintln!("outlive: the command's changes may not be committed: {error}");
            }
            if code == INTERRUPTED {
                // A shell ends its script only if Ctrl-C, which is pending here, ends this process.
                let _ = SigSet::from(Signal::SIGINT).thread_unblock();
            }
            code
        }
        Ok(Fork::Child) => {
            // Otherwise each of its writes waits for its commit.
            drop(gate.filter(is_gate_cgroup).map(|cgroup| cgroup.add(0)));
            start(&assignment)
        }
        Err(error) => {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            eprintln!("outlive: {error}{}", cause.unwrap_or_default());
            CANNOT_ENTER
        }
    }
}

fn enter_and_fork(process: Process) -> Result<Fork, EnterError> {
    // Checked with the process held, since its number may be taken again until then.
    let pid = Pid::from_raw(process.pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput);
    let pid = pid.map_err(EnterError::failed("find the program"))?;
    let held = pidfd_open(pid, PidfdFlags::empty()).map_err(|errno| match errno {
        Errno::NOSYS => EnterError::failed(ON_OLD_KERNEL)(errno),
        _ => EnterError::failed("find the program")(errno),
    })?;
    if !process.runs() {
        return Err(EnterError::failed("find the program")(io::Error::from(
            io::ErrorKind::NotFound,
        )));
    }
    let mut kinds = ThreadNameSpaceType::MOUNT | ThreadNameSpaceType::PROCESS_ID;
    if !shares_namespace(process.pid, "user") {
        kinds |= ThreadNameSpaceType::USER;
    }
    if !shares_namespace(process.pid, "uts") {
        kinds |= ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME;
    }
    move_into_thread_name_spaces(held.as_fd(), kinds).map_err(|errno| match errno {
        // An older kernel takes only the descriptor of a single namespace.
        Errno::INVAL => EnterError::failed(ON_OLD_KERNEL)(errno),
        _ => EnterError::failed("enter the program's namespaces")(errno),
    })?;
    // Only processes that start now are in the PID namespace.
    fork().map_err(EnterError::failed("start a process"))
}

/// The kernel refuses to enter the present user namespace again, and lets only root enter the
/// host's other ones.
fn shares_namespace(pid: u32, kind: &str) -> bool {
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/{kind}")).ok();
    namespace(&pid.to_string()) == namespace("self")
}

fn wait_for_command() -> i32 {
    // The terminal sends these to the command, too, which decides what they mean.
    let _ = SigSet::from_iter([Signal::SIGINT, Signal::SIGQUIT]).thread_block();
    while let Ok(Some((command, status))) = rustix::io::retry_on_intr(|| wait(WaitOptions::UNTRACED)) {
        let status = ExitStatus::from_raw(status.as_raw());
        match status.stopped_signal() {
            None => {
                return status
                    .code()
                    .unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
            }
            Some(signal) if signal == Signal::SIGSTOP as i32 && stays_stopped(command) => {
                eprintln!(
                    "outlive: the command is frozen with the program, until the unit confirms that this host owns the region"
                );
            }
            Some(_) => {}
        }
    }
    CANNOT_ENTER
}

/// The gate stops a process for one commit, which is not worth a message.
fn stays_stopped(command: Pid) -> bool {
    let options =
        WaitIdOptions::CONTINUED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    (0..STOPPED_LOOKS).all(|_| {
        std::thread::sleep(STOPPED_LOOK);
        matches!(waitid(WaitId::Pid(command), options), Ok(None))
    })
}

/// Becomes the command. Returns an exit code only if that fails.
fn start(assignment: &Assignment) -> i32 {
    let [program, arguments @ ..] = &assignment.command[..] else {
        return NOT_FOUND;
    };
    if let Some(Err(error)) = assignment.synced.as_deref().map(hold_entered_syncs) {
        eprintln!("outlive: cannot make the command's `sync` wait for the unit: {error}");
        return CANNOT_ENTER;
    }
    if let Err(error) = std::env::set_current_dir(&assignment.workdir) {
        eprintln!(
            "outlive: cannot start in {}: {error}",
            assignment.workdir.display()
        );
        return CANNOT_ENTER;
    }
    let assumed = assignment.identity.as_ref().map_or(Ok(()), Identity::assume);
    // A change of the user clears it, so it is set afterwards.
    let _ = set_parent_process_death_signal(Some(ProcessSignal::HUP));
    let error = match assumed {
        Ok(()) => Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    eprintln!("outlive: cannot start {}: {error}", Path::new(program).display());
    match error.kind() {
        io::ErrorKind::NotFound => NOT_FOUND,
        _ => CANNOT_START,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_passes_as_arguments() {
        for identity in [None, Identity::from_argument("5,6,7".as_ref()).unwrap()] {
            let assignment = Assignment {
                process: Process { pid: 3, started: 4 },
                synced: identity.as_ref().map(|_| "/srv".into()),
                identity,
                workdir: "/".into(),
                command: vec!["sh".into(), "-".into()],
            };
            assert_eq!(
                Assignment::from_arguments(&assignment.to_arguments()),
                Some(assignment)
            );
        }
    }
}
