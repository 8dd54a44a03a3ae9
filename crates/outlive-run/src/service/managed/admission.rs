//! Keeps a new container of the service from starting on a host that is not the owner.
//!
//! A [condition](super::conditions) needs the container's id, and `docker compose up` starts a
//! container as soon as it has one. So a drop-in for all scopes of Docker has systemd first run
//! this executable, which asks whose container that is. If it is the service's, a file in `/run`
//! makes the start fail. Any failure of the question admits the container, because it may be
//! another service's. The [standby](super::idle) then kills it if it is not.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io};

use serde_json::json;

use super::Managed;
use super::conditions::{self, UNITS, name_for, unless_missing};
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::stage;

/// Docker waits 30 s for a scope.
const ANSWERS_WITHIN: Deadline<'_> = Deadline::of(Duration::from_secs(10));

pub(super) fn install(directory: &Path, managed: &Managed) -> Result<(), ServiceError> {
    let write = || {
        let (name, refusals) = (name_for(directory), refusals_of(directory));
        let service = serde_json::to_string(&(managed, directory))?;
        // The colon keeps systemd from expanding variables, and it reads the escapes of JSON.
        let words = [
            format!(":{}", env::current_exe()?.display()),
            stage::ADMIT.to_owned(),
            service,
        ];
        let command = words.map(|it| json!(it).to_string().replace('%', "%%")).join(" ");
        let texts = [
            format!(
                "Description=Outlive's check whether the container %i may start\nDefaultDependencies=no\nCollectMode=inactive-or-failed\n[Service]\nType=oneshot\nSlice=system.slice\nLogLevelMax=notice\nSyslogLevel=notice\nTimeoutStartSec=20\nExecStart={command} %i\n"
            ),
            format!(
                "Wants={name}@%j.service\nAfter={name}@%j.service\nAssertPathExists=!{}/%j\n",
                refusals.display()
            ),
        ];
        files_of(directory)
            .iter()
            .zip(texts)
            .try_for_each(|(file, text)| conditions::write_unit_file(file, &text))
    };
    match conditions::are_possible() {
        true => write().map_err(ServiceError::io(format!(
            "the check of new containers cannot be written to {UNITS}"
        ))),
        false => Ok(()),
    }
}

pub(super) fn remove(directory: &Path) -> io::Result<()> {
    let [unit, drop_in] = files_of(directory);
    conditions::remove_drop_in(&drop_in)?;
    unless_missing(fs::remove_file(unit))?;
    forget_refusals(directory)
}

/// Lets the containers start that were refused while this host was not the owner.
pub(super) fn forget_refusals(directory: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(refusals_of(directory)))
}

/// The unit that asks, and the drop-in that waits for it.
fn files_of(directory: &Path) -> [PathBuf; 2] {
    let name = name_for(directory);
    [
        format!("{name}@.service"),
        format!("docker-.scope.d/{name}-new.conf"),
    ]
    .map(|it| Path::new(UNITS).join(it))
}

fn refusals_of(directory: &Path) -> PathBuf {
    format!("/run/{}.refused", name_for(directory)).into()
}

/// Runs the question for the service and the id in these arguments. Returns the exit code.
pub(crate) fn run(arguments: &[OsString]) -> i32 {
    let parse = |text: &OsString| serde_json::from_slice::<(Managed, PathBuf)>(text.as_encoded_bytes()).ok();
    let (Some((managed, directory)), Some(id)) = (
        arguments.first().and_then(parse),
        arguments.get(1).and_then(|it| it.to_str()),
    ) else {
        eprintln!("outlive: this option is only for the command itself");
        return 2;
    };
    let refuse = || {
        if conditions::are_met(&directory)
            || is_docker_starting()
            || !managed.manager()?.has(id, ANSWERS_WITHIN)?
        {
            return Ok(());
        }
        eprintln!("outlive: this host does not own the {managed}, so its container may not start");
        let refusals = refusals_of(&directory);
        let refused = fs::create_dir_all(&refusals).and_then(|()| fs::write(refusals.join(id), ""));
        refused.map_err(ServiceError::io("the container cannot be refused"))
    };
    i32::from(
        refuse()
            .inspect_err(|error| eprintln!("outlive: {error}"))
            .is_err(),
    )
}

/// Docker answers only after it has started the containers that ran before, and those of the
/// service have conditions.
fn is_docker_starting() -> bool {
    let mut show = Command::new("systemctl");
    show.args(["show", "--property=ActiveState", "--value", "docker.service"]);
    call(show, ANSWERS_WITHIN).is_ok_and(|state| state.trim() == "activating")
}
