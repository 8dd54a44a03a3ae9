//! What a standby host can know ahead about its takeover, so that `status` does not call it `ok`.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use outlive_directory::{Follower, History, local_copy};

use super::check::{Check, Checked};
use crate::enter::runs_here;
use crate::error::SupervisorError;
use crate::machine::software::Mismatch;
use crate::machine::{Lack, Topic};
use crate::program::{FUSE_DEVICE, find_command};
use crate::relay::Relay;
use crate::service::installed::recorded;
use crate::service::managed::Idle;
use crate::service::requirements;
use crate::supervisor::host::Host;

/// Checks in a row that a foreign server must pass. The first may meet a program of this machine
/// that is just starting or ending.
const FOREIGN_AFTER: u32 = 3;
/// Interval between two scans. Each searches the path for the program.
const SCAN_EVERY: Duration = Duration::from_millis(250);
/// Extensions of scripts and configuration files. Other files in arguments may be outputs.
const INPUTS: [&str; 14] = [
    "cfg", "cnf", "conf", "ini", "jar", "js", "php", "pl", "py", "rb", "sh", "toml", "yaml", "yml",
];

/// Looks for what would make the program fail on this host.
pub(crate) struct Fitness {
    probes: Vec<Probe>,
    idle: Option<Idle>,
    checked: Option<Compared>,
    scanned_at: Option<Instant>,
}

/// The last result of [`Fitness::lack`].
struct Compared {
    history: History,
    at: Instant,
    result: (Option<Lack>, u64),
}

/// A check that only the program on this host should pass.
struct Probe {
    /// What a pass shows, in words.
    sign: &'static str,
    results: Receiver<Checked>,
    passed_by_others: u32,
}

impl Fitness {
    pub(in crate::supervisor) fn new(host: &Host<'_>) -> Result<Self, SupervisorError> {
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
            idle: Arc::clone(&host.service).keep_idle()?,
            checked: None,
            scanned_at: None,
        })
    }

    /// Why this host must not start the service on the follower's files, and the digest of their
    /// [`requirements`]. Unless a takeover `is_due`, this host's own side may be as old as one
    /// scan.
    pub(in crate::supervisor) fn lack(
        &mut self,
        host: &Host<'_>,
        follower: &Follower,
        is_due: bool,
    ) -> (Option<Lack>, u64) {
        let (history, installed) = (follower.history(), &host.installed);
        if let Some(last) = &self.checked
            && !is_due
            && last.at.elapsed() < SCAN_EVERY
            && last.history == *history
        {
            return last.result.clone();
        }
        host.service.follow(history);
        let (record, installation) = (
            recorded(history),
            host.service.installation(&host.place.workdir()),
        );
        let mismatch =
            installation.and_then(|it| installed.mismatch(&record, &installed.describe(&record, &it)));
        let (warning, refusal) = match mismatch {
            Some(Mismatch::Warning(text)) => (Some(text), None),
            Some(Mismatch::Refusal(lack)) => (None, Some(lack)),
            None => (None, None),
        };
        host.warn(Topic::OtherSoftware, warning);
        let lack = host.service.lack(&host.files()).or(refusal);
        let compared = Compared {
            history: history.clone(),
            at: Instant::now(),
            result: (lack, requirements(history)),
        };
        self.checked.insert(compared).result.clone()
    }

    /// Begins and ends the warnings. The directory has the owner's files, maybe the program's too.
    pub(in crate::supervisor) fn scan(&mut self, host: &Host<'_>, owner: &str) {
        if self.scanned_at.is_some_and(|at| at.elapsed() < SCAN_EVERY) {
            return;
        }
        self.scanned_at = Some(Instant::now());
        if let Some(remark) = self.idle.as_ref().and_then(Idle::remark) {
            host.remark(remark);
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
        let workdir = host.place.workdir();
        let no_workdir = || {
            (!host.place.locate(&workdir).is_dir())
                .then(|| format!("--workdir {} is missing", workdir.display()))
        };
        let missing = host.service.obstacle(&workdir).or_else(no_workdir);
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
        host.warn(Topic::Parts, host.service.warning());
    }
}

/// Root can write to the empty folder at the path, and the next start would refuse that.
fn stray_files(host: &Host<'_>) -> Option<String> {
    let refused = local_copy::refuse_strays(&host.options.program.directory);
    refused.err().as_ref().map(ToString::to_string)
}

fn missing_fuse() -> Option<String> {
    let error = File::options().read(true).write(true).open(FUSE_DEVICE).err()?;
    Some(format!("{FUSE_DEVICE} is missing or unusable: {error}"))
}

/// Names an address for clients that this host lacks, unless it may come with a takeover: the
/// `owner` advertises it, it is the service's own, or the hook may add it.
fn missing_address(host: &Host<'_>, owner: &str) -> Option<String> {
    let relay = host.relay.as_ref()?;
    let is_moved = host
        .supervision
        .addresses
        .iter()
        .any(|it| it.ip() == relay.address().ip());
    let may_come =
        is_moved || owner.contains(&relay.address().to_string()) || host.options.on_takeover.is_some();
    relay.absence().filter(|_| !may_come)
}

/// Names a script or a configuration file of the command that this host lacks. Those in the
/// directory are the same on all hosts.
fn missing_input(host: &Host<'_>) -> Option<String> {
    let program = &host.options.program;
    let arguments = program.command.iter().skip(1).filter_map(|it| it.to_str());
    let values = arguments.filter_map(|argument| argument.rsplit('=').next());
    let is_input = |path: &&Path| INPUTS.iter().any(|it| path.extension() == Some(it.as_ref()));
    let mut inputs = values
        .filter(|value| !value.contains([' ', ':', '*']))
        .map(Path::new)
        .filter(is_input)
        .map(|path| host.place.workdir().join(path));
    let missing = inputs
        .find(|path| !path.starts_with(&program.directory) && matches!(path.try_exists(), Ok(false)))?;
    Some(format!("{} is missing", missing.display()))
}

/// Names a check or a hook that begins with a path which this host cannot execute.
fn missing_script(host: &Host<'_>) -> Option<String> {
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
                host.place.locate(path)
            } else {
                path.to_owned()
            }
        };
        let first = script.as_ref()?.to_str()?.split_whitespace().next()?;
        let is_path = first.starts_with('/') && first.chars().all(is_plain);
        (is_path && find_command(first.as_ref(), &host.place.workdir(), &locate).is_err())
            .then(|| format!("{option} {first} is missing or not executable"))
    })
}
