//! Keeps systemd and the engines from starting a service where its directory is not mounted, as on
//! a backup host or at a boot.
//!
//! Each unit gets a drop-in with a condition. A container runs in a scope of systemd that is named
//! after it, so a drop-in for that scope makes its start fail, whatever its restart policy. A
//! backup host has a [mount](crate::cover) at that path too, so it also creates a file in `/run`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use outlive_identity::durable::{self, Mode, folder_of};

use super::cgroups::Scope;
use crate::mount::device_of;
use crate::service::ServiceError;
use crate::service::command::{Deadline, call};
use crate::service::container::engine::Engine;

/// Where an administrator's settings for units are.
pub(super) const UNITS: &str = "/etc/systemd/system";
const HEADING: &str = "# Written by `outlive run`, and removed by its --put-back.\n[Unit]\n";

/// Whether systemd manages this host.
pub(super) fn are_possible() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Gives these scopes a condition for this directory. If they `are_all`, all others lose theirs.
pub(super) fn set(
    directory: &Path,
    engine: Engine,
    scopes: &[Scope],
    are_all: bool,
    deadline: Deadline<'_>,
) -> Result<(), ServiceError> {
    if !are_possible() {
        return Ok(());
    }
    let units = scopes.iter().map(|scope| match (scope, engine) {
        (Scope::Unit(name), _) => name.clone(),
        (Scope::Container(id), Engine::Docker) => format!("docker-{id}.scope"),
        (Scope::Container(id), Engine::Podman) => format!("libpod-{id}.scope"),
    });
    let failed = ServiceError::io(format!(
        "the conditions for the service in {UNITS} cannot be written"
    ));
    // systemd reads the drop-ins of a scope at each start.
    if write(directory, &units.collect(), are_all)
        .map_err(failed)?
        .iter()
        .any(|it| !is_of_container(it))
    {
        let mut reload = Command::new("systemctl");
        reload.arg("daemon-reload");
        call(reload, deadline)?;
    }
    Ok(())
}

/// Makes the conditions fail, whatever is mounted.
pub(super) fn hold_back(directory: &Path) -> io::Result<()> {
    match are_possible() {
        true => fs::write(sign_of_backup(directory), ""),
        false => Ok(()),
    }
}

pub(super) fn release(directory: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(sign_of_backup(directory)))
}

/// Whether this host meets the conditions. It does not ask the mount, which may be frozen.
pub(super) fn are_met(directory: &Path) -> bool {
    let (below, own) = (directory.parent().and_then(device_of), device_of(directory));
    own.is_some() && own != below && !sign_of_backup(directory).exists()
}

pub(super) fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sign_of_backup(directory: &Path) -> PathBuf {
    format!("/run/{}.backup", name_for(directory)).into()
}

pub(super) fn name_for(directory: &Path) -> String {
    let digest = xxhash_rust::xxh3::xxh3_64(directory.as_os_str().as_encoded_bytes());
    format!("outlive-{digest:016x}")
}

/// Returns the units whose drop-ins have changed.
fn write(directory: &Path, units: &BTreeSet<String>, are_all: bool) -> io::Result<Vec<String>> {
    let file = |unit: &str| Path::new(UNITS).join(format!("{unit}.d/{}.conf", name_for(directory)));
    let names = fs::read_dir(UNITS)?
        .flatten()
        .filter_map(|it| it.file_name().into_string().ok());
    let others = names.filter_map(|name| name.strip_suffix(".d").map(str::to_owned));
    let stale = Vec::from_iter(others.filter(|it| are_all && !units.contains(it) && file(it).exists()));
    let is_current = |unit: &str| {
        fs::read_to_string(file(unit))
            .is_ok_and(|has| text(unit, directory).is_ok_and(|it| has.ends_with(&it)))
    };
    let new = Vec::from_iter(units.iter().filter(|it| !is_current(it)).cloned());
    for unit in &new {
        write_unit_file(&file(unit), &text(unit, directory)?)?;
    }
    stale.iter().try_for_each(|it| remove_drop_in(&file(it)))?;
    Ok([new, stale].concat())
}

/// Writes a unit or a drop-in. The `text` begins in its section `[Unit]`.
pub(super) fn write_unit_file(file: &Path, text: &str) -> io::Result<()> {
    durable::create_folder(folder_of(file), 0o755)?;
    durable::replace(file, [HEADING, text].concat().as_bytes(), Mode::Exactly(0o644))
}

pub(super) fn remove_drop_in(file: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(file))?;
    // The folder stays if it has other drop-ins.
    let _ = fs::remove_dir(folder_of(file));
    Ok(())
}

fn is_of_container(unit: &str) -> bool {
    Path::new(unit).extension().is_some_and(|it| it == "scope")
}

/// A unit whose condition fails is skipped, which an engine would take for a start.
fn text(unit: &str, directory: &Path) -> io::Result<String> {
    let is_plain = |path: &&str| !path.contains(char::is_control) && !path.ends_with([' ', '\\']);
    let path = directory.to_str().filter(is_plain);
    let path =
        path.ok_or_else(|| io::Error::other("systemd cannot name the directory, so use a plainer path"))?;
    let (check, sign) = (
        if is_of_container(unit) {
            "Assert"
        } else {
            "Condition"
        },
        sign_of_backup(directory),
    );
    Ok(format!(
        "# Only the owner meets both.\n{check}PathIsMountPoint={}\n{check}PathExists=!{}\n",
        path.replace('%', "%%"),
        sign.display()
    ))
}
