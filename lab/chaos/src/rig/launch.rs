//! Starts the three processes of a rig, and ends them in order.

use std::env;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, setpgid};

use super::keeper::Keeper;
use super::{Conditions, Rig};
use crate::disk::loop_device;
use crate::error::ChaosError;
use crate::tool::succeed;
use crate::{lab, on_interrupt};

/// The variable that tells a process which of the three it is.
pub(super) const ROLE: &str = "OUTLIVE_RIG_ROLE";
const KEEPER: &str = "keeper";
const WORKER: &str = "worker";
const WORKER_NAMESPACES: [&str; 5] = ["--mount", "--ipc", "--pid", "--kill-child", "--mount-proc"];
const INTERRUPTED: u8 = 130;
/// How often a process checks for a signal, and for the end of its child.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Does `work` in a new rig whose [limits are lifted](Rig::lift_limits), and returns its exit code.
///
/// This starts the program twice more with the same arguments. So call it from the main thread,
/// before anything that must happen only once.
///
/// # Errors
/// [`ChaosError::Lacks`] with all that this machine lacks, or the reason why a step failed.
pub fn run(conditions: &Conditions, work: impl FnOnce(&Rig) -> ExitCode) -> Result<ExitCode, ChaosError> {
    match env::var(ROLE).as_deref() {
        Ok(KEEPER) => keep(conditions),
        Ok(WORKER) => {
            let rig = Rig::open()?;
            for machine in rig.servers().chain([rig.client()]) {
                machine.install()?;
            }
            rig.lift_limits()?;
            Ok(work(&rig))
        }
        _ => {
            check_machine(conditions)?;
            Ok(await_keeper()?)
        }
    }
}

/// The exit code that passes on the result of a child.
pub fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

fn await_keeper() -> io::Result<ExitCode> {
    let interrupted = on_interrupt()?;
    let mut keeper = this_program(KEEPER, "TERM", &["--mount"])?.spawn()?;
    loop {
        if let Some(status) = keeper.try_wait()? {
            return Ok(exit_code(status));
        }
        if interrupted.load(Ordering::Relaxed) {
            kill_process(Pid::from_child(&keeper), Signal::TERM)?;
            keeper.wait()?;
            return Ok(INTERRUPTED.into());
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

fn keep(conditions: &Conditions) -> Result<ExitCode, ChaosError> {
    let interrupted = on_interrupt()?;
    // The keeper leaves the process group, so that it survives a signal to the whole group. The
    // worker stays there, so that it can read from the terminal.
    let group = rustix::process::getpgrp();
    setpgid(None, None).map_err(io::Error::from)?;
    let mut keeper = Keeper::start(conditions)?;
    // The shell is the first process of the namespace, and reaps the orphans of killed servers.
    let shell = ["sh", "-c", r#""$@"; exit $?"#, "sh"];
    let mut command = this_program(WORKER, "KILL", &[&WORKER_NAMESPACES[..], &shell].concat())?;
    let mut worker = command.process_group(group.as_raw_pid()).spawn()?;
    while worker.try_wait()?.is_none() && !interrupted.load(Ordering::Relaxed) {
        // A failed call is the caller's to report. Its host may just have been killed.
        let _ = keeper.serve(LOOK_EVERY);
    }
    keeper.lift_disk_limits();
    worker.kill()?;
    Ok(exit_code(worker.wait()?))
}

/// This program under `unshare`, which gets `signal` when the calling thread ends.
fn this_program(role: &str, signal: &str, unshare: &[&str]) -> io::Result<Command> {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", signal, "unshare"]).args(unshare);
    command
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env(ROLE, role);
    Ok(command)
}

fn check_machine(conditions: &Conditions) -> Result<(), ChaosError> {
    let mut lacks = Vec::from_iter(lab::check_machine().err().map(|error| error.to_string()));
    let mut programs = vec![
        ("setpriv", "util-linux"),
        ("unshare", "util-linux"),
        ("mount", "mount"),
    ];
    let mut devices = vec![("/dev/net/tun", "tun")];
    programs.extend(conditions.link_mbit.map(|_| ("tc", "iproute2")));
    if conditions.disk.is_some() {
        programs.extend([("losetup", "mount"), ("mkfs.ext4", "e2fsprogs")]);
        devices.extend([("/dev/fuse", "fuse"), (loop_device::CONTROL, "loop")]);
    }
    // Other users may neither open the devices nor find the programs, even if they are there.
    if rustix::process::geteuid().is_root() {
        let folders = env::var_os("PATH").unwrap_or_default();
        for (program, package) in programs {
            if !env::split_paths(&folders).any(|folder| folder.join(program).is_file()) {
                lacks.push(format!("`{program}` is missing: install the package {package}"));
            }
        }
        for (device, module) in devices {
            if let Err(why) = File::open(device) {
                lacks.push(format!("{device}: {why}: load the kernel module {module}"));
            }
        }
    }
    if lacks.is_empty()
        && let Err(why) = succeed(
            Command::new("unshare")
                .args(WORKER_NAMESPACES)
                .args(["--net", "true"]),
        )
    {
        lacks.push(format!(
            "{why}: a container must be privileged to create namespaces"
        ));
    }
    if lacks.is_empty() {
        Ok(())
    } else {
        Err(ChaosError::Lacks(lacks))
    }
}
