//! What a standby host can know ahead about its takeover, so that `status` does not call it `ok`.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use outlive_directory::local_copy;

use super::check::{Check, Checked};
use crate::enter::runs_here;
use crate::program::{FUSE_DEVICE, find_command};
use crate::relay::Relay;
use crate::supervisor::managed::Idle;
use crate::supervisor::network::floating::named_in;
use crate::supervisor::network::ports::is_taken;
use crate::supervisor::state::Topic;
use crate::supervisor::{Supervisor, SupervisorError};

/// Checks in a row that a foreign server must pass. The first may meet a program of this machine
/// that is just starting or ending.
const FOREIGN_AFTER: u32 = 3;
/// Interval between two looks. Each searches the path for the program.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Extensions of scripts and configuration files. Other files in arguments may be outputs.
const INPUTS: [&str; 14] = [
    "cfg", "cnf", "conf", "ini", "jar", "js", "php", "pl", "py", "rb", "sh", "toml", "yaml", "yml",
];

/// Looks for what would make the program fail on this host.
pub(in crate::supervisor) struct Fitness {
    probes: Vec<Probe>,
    idle: Option<Idle>,
    looked_at: Option<Instant>,
}

/// A check that only the program on this host should pass.
struct Probe {
    /// What a pass shows, in words.
    sign: &'static str,
    results: Receiver<Checked>,
    passed_by_others: u32,
}

impl Fitness {
    pub(in crate::supervisor) fn new(host: &Supervisor<'_>) -> Result<Self, SupervisorError> {
        let relay = host.relay.as_ref().map(|relay| relay.address().port());
        let check = host.supervision.check.as_ref();
        let check = check.filter(|check| check.local_port().is_some_and(|port| Some(port) != relay));
        let port = host.options.forwarding.as_ref().map(Check::port_of);
        let mut probes = Vec::new();
        for (sign, check) in [("--port is taken", port.as_ref()), ("--check passes", check)] {
            let Some(check) = check else { continue };
            probes.push(Probe {
                sign,
                results: check.repeat(|_| Err("no program runs here".to_owned()))?,
                passed_by_others: 0,
            });
        }
        Ok(Self {
            probes,
            idle: host.service.as_ref().map(Idle::watch).transpose()?,
            looked_at: None,
        })
    }

    /// Begins and ends the warnings. The directory has the owner's files, maybe the program's too.
    pub(in crate::supervisor) fn look(&mut self, host: &Supervisor<'_>, owner: &str) {
        if self.looked_at.is_some_and(|at| at.elapsed() < LOOK_EVERY) {
            return;
        }
        self.looked_at = Some(Instant::now());
        if let Some(remark) = self.idle.as_ref().and_then(Idle::remark) {
            host.remark(remark);
        }
        if let Some(port) = host.awaits_port.get()
            && (runs_here(&host.options.name) || !is_taken(port))
        {
            host.awaits_port.set(None);
            host.warn(Topic::FailedHere, None);
        }
        for probe in &mut self.probes {
            for (_, result) in probe.results.try_iter() {
                let is_foreign = result.is_ok() && !runs_here(&host.options.name);
                probe.passed_by_others = match is_foreign {
                    true => probe.passed_by_others.saturating_add(1),
                    false => 0,
                };
            }
        }
        let workdir = host.workdir();
        let missing = host
            .find_program(&workdir)
            .err()
            .filter(|_| host.service.is_none());
        let no_workdir = || {
            (!host.locate(&workdir).is_dir()).then(|| format!("--workdir {} is missing", workdir.display()))
        };
        let missing = missing.map(|error| error.to_string()).or_else(no_workdir);
        let missing = missing
            .or_else(|| missing_input(host))
            .or_else(|| missing_script(host))
            .or_else(|| missing_address(host, owner))
            .or_else(|| stray_files(host))
            .or_else(missing_fuse);
        let missing = missing.map(|error| format!("this host cannot take over: {error}"));
        let foreign = self.probes.iter().find(|it| it.passed_by_others >= FOREIGN_AFTER);
        let foreign = foreign.map(|Probe { sign, .. }| {
            format!(
                "{sign} on this host, where the program does not run: end the other server that has its port"
            )
        });
        let unreached = host.relay.as_ref().and_then(Relay::failure);
        let unreached = unreached.map(|how| format!("the last client of --listen was not forwarded: {how}"));
        let crowded = host.relay.as_ref().and_then(Relay::crowding);
        host.warn(Topic::Unfit, missing.or(foreign).or(unreached).or(crowded));
        host.warn(Topic::Volumes, host.service.as_ref().and_then(|it| it.warning()));
        let held = host
            .floating
            .borrow()
            .held()
            .filter(|_| !runs_here(&host.options.name));
        let held = held.map(|ip| {
            format!("this standby has the address {ip}, which belongs on the owner: run the command of --on-release here")
        });
        host.warn(Topic::HeldAddress, held);
    }
}

/// Root can write to the empty folder at the path, and the next start would refuse that.
fn stray_files(host: &Supervisor<'_>) -> Option<String> {
    let refused = local_copy::refuse_strays(&host.options.program.directory);
    refused.err().as_ref().map(ToString::to_string)
}

fn missing_fuse() -> Option<String> {
    let error = File::options().read(true).write(true).open(FUSE_DEVICE).err()?;
    Some(format!("{FUSE_DEVICE} is missing or unusable: {error}"))
}

/// Names an address for clients that this host lacks, unless it may come with a takeover: the
/// `owner` advertises it, or the hook may add it.
fn missing_address(host: &Supervisor<'_>, owner: &str) -> Option<String> {
    let relay = host.relay.as_ref()?;
    let ip = relay.address().ip();
    let may_add = |hook: &OsStr| {
        let added: Vec<_> = named_in(&hook.to_string_lossy()).map(|(_, ip)| ip).collect();
        added.is_empty() || added.contains(&ip)
    };
    let may_come = owner.contains(&relay.address().to_string())
        || host.options.on_takeover.as_deref().is_some_and(may_add);
    relay.absence().filter(|_| !may_come)
}

/// Names a script or a configuration file of the command that this host lacks. Those in the
/// directory are the same on all hosts.
fn missing_input(host: &Supervisor<'_>) -> Option<String> {
    let program = &host.options.program;
    let arguments = program.command.iter().skip(1).filter_map(|it| it.to_str());
    let values = arguments.filter_map(|argument| argument.rsplit('=').next());
    let is_input = |path: &&Path| INPUTS.iter().any(|it| path.extension() == Some(it.as_ref()));
    let mut inputs = values
        .filter(|value| !value.contains([' ', ':', '*']))
        .map(Path::new)
        .filter(is_input)
        .map(|path| host.workdir().join(path));
    let missing = inputs
        .find(|path| !path.starts_with(&program.directory) && matches!(path.try_exists(), Ok(false)))?;
    Some(format!("{} is missing", missing.display()))
}

/// Names a check or a hook that begins with a path which this host cannot execute.
fn missing_script(host: &Supervisor<'_>) -> Option<String> {
    let check = host.supervision.check.as_ref().map(Check::text).map(Into::into);
    let scripts = [
        ("--check", &check, true),
        ("--on-takeover", &host.options.on_takeover, false),
        ("--on-release", &host.supervision.on_release, false),
        ("--stop-command", &host.supervision.stop_command, true),
    ];
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-".contains(letter);
    scripts.into_iter().find_map(|(option, script, sees_directory)| {
        let locate = |path: &Path| {
            if sees_directory {
                host.locate(path)
            } else {
                path.to_owned()
            }
        };
        let first = script.as_ref()?.to_str()?.split_whitespace().next()?;
        let is_path = first.starts_with('/') && first.chars().all(is_plain);
        (is_path && find_command(first.as_ref(), &host.workdir(), &locate).is_err())
            .then(|| format!("{option} {first} is missing or not executable"))
    })
}
