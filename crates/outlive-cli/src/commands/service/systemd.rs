//! Calls systemd, and writes its files.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_identity::durable::{self, Mode, folder_of};

use super::settings::Instance;
use crate::exit::Exit;
use crate::failure::Failure;

/// Fails unless this user can control the packaged service.
pub(super) fn require(instance: &Instance) -> Result<(), Failure> {
    let needs = |what: &str| {
        Err(Failure::new(
            Exit::Failure,
            format!("`outlive service` needs {what}"),
        ))
    };
    if !Path::new("/run/systemd/system").is_dir() {
        return needs("systemd, which does not manage this host: run the command under your own supervisor");
    }
    if !rustix::process::geteuid().is_root() {
        return needs("root");
    }
    let unit = instance.unit();
    match control(&["show", "--property=LoadState", "--value", &unit])?.trim() {
        "not-found" => needs(&format!(
            "{unit}: install Outlive's package, or the services of its archive"
        )),
        _ => Ok(()),
    }
}

/// Calls `systemctl`, and returns its output.
pub(super) fn control(arguments: &[&str]) -> Result<String, Failure> {
    output_of("systemctl", arguments)
}

/// Starts or restarts a unit that has just been enabled.
pub(super) fn start(verb: &str, unit: &str) -> Result<(), Failure> {
    try_start(verb, unit).map_err(|why| {
        let message =
            format!("{unit} is enabled, but did not start: {why}; repeat this command when that is repaired");
        Failure::new(Exit::Failure, message)
    })
}

/// Starts or restarts the unit. A failure has the last thing that its command has said.
pub(crate) fn try_start(verb: &str, unit: &str) -> Result<(), String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since = format!("--since=@{}", now.as_secs());
    control(&[verb, unit]).map(drop).map_err(|failure| {
        // The journal may not have read the last line yet.
        drop(output_of("journalctl", &["--sync"]));
        let log = output_of("journalctl", &["--unit", unit, &since, "--output=cat"]).unwrap_or_default();
        let said = log.lines().rev().find_map(|line| line.strip_prefix("outlive: "));
        said.map_or(failure.message, str::to_owned)
    })
}

fn output_of(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let failed = |why: &str| {
        Failure::new(
            Exit::Failure,
            format!("`{program} {}` failed: {why}", arguments.join(" ")),
        )
    };
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(
            &String::from_utf8_lossy(&output.stderr).trim().replace('\n', " "),
        )),
    }
}

/// Replaces a file durably, and returns whether that is a change.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<bool, Failure> {
    if fs::read(path).is_ok_and(|had| had == text.as_bytes()) {
        return Ok(false);
    }
    durable::create_folder(folder_of(path), 0o777)
        .and_then(|()| durable::replace(path, text.as_bytes(), Mode::Exactly(mode)))
        .map(|()| true)
        .map_err(|error| Failure::file("write", path, &error))
}

/// Returns whether the file was there.
pub(super) fn remove(path: &Path) -> Result<bool, Failure> {
    match fs::remove_file(path).and_then(|()| durable::sync_folder(folder_of(path))) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        removed => removed
            .map(|()| true)
            .map_err(|error| Failure::file("remove", path, &error)),
    }
}

/// Makes the links of `systemctl enable` survive a power cut, which it does not do itself.
pub(super) fn sync_links() -> Result<(), Failure> {
    let folder = Path::new("/etc/systemd/system");
    let synced = File::open(folder).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
    synced.map_err(|error| Failure::file("sync", folder, &error))
}
