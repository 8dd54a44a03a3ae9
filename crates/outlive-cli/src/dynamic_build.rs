//! A static binary cannot load the RDMA libraries. So each package that has one also holds a
//! dynamic build of the command, which the static one starts in its place on a host with an
//! adapter.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

use outlive_fabric::verbs::has_adapter;

use crate::VERSION;
use crate::failure::Failure;

/// Its name, beside the static binary.
const NAME: &str = "outlive-rdma";
/// This variable is set while a program is asked whether it can serve as the dynamic build.
const PROBE: &str = "OUTLIVE_PROBES_DYNAMIC_BUILD";
const IS_STATIC: bool = cfg!(target_feature = "crt-static");

/// Why the command can load the RDMA libraries neither by itself nor as the dynamic build.
pub(crate) fn obstacle() -> Option<String> {
    IS_STATIC.then(find)?.err()
}

/// Replaces this process by the dynamic build, with the same command line. Returns if the process
/// is to go on as it is.
pub(crate) fn switch_if_needed(line: &[OsString]) -> Result<(), Failure> {
    let is_needed = IS_STATIC && has_adapter();
    let (Some(Ok(path)), [name, arguments @ ..]) = (is_needed.then(find), line) else {
        return Ok(());
    };
    let error = Command::new(&path).arg0(name).args(arguments).exec();
    Err(Failure::file("run", &path, &error))
}

/// Ends a static binary that is probed as the dynamic build. Otherwise a copy or a link of that
/// name would start itself for ever.
pub(crate) fn fail_probe_if_static() {
    if IS_STATIC && env::var_os(PROBE).is_some() {
        eprintln!("it is a static binary too");
        std::process::exit(1);
    }
}

fn find() -> Result<PathBuf, String> {
    let own = env::current_exe()
        .map_err(|error| format!("this static binary cannot find {NAME} without /proc: {error}"))?;
    let path = own.with_file_name(NAME);
    match probe(&path) {
        Ok(()) => Ok(path),
        Err(why) => Err(format!(
            "this static binary needs {} from the same package, and glibc 2.28 or newer: {why}",
            path.display()
        )),
    }
}

/// The host may lack glibc or have one that is too old, and an upgrade may have replaced only one
/// of the two files.
fn probe(program: &Path) -> Result<(), String> {
    let output = Command::new(program).arg("--version").env(PROBE, "1").output();
    let output = output.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound if program.exists() => "glibc is missing".to_owned(),
        io::ErrorKind::NotFound => "the file is missing".to_owned(),
        _ => format!("the file cannot be run: {error}"),
    })?;
    if !output.status.success() {
        return Err(match String::from_utf8_lossy(&output.stderr).lines().next() {
            Some(complaint) => complaint.to_owned(),
            None => format!("it ended with {}", output.status),
        });
    }
    let version = String::from_utf8_lossy(&output.stdout);
    match version.trim_end() {
        found if found == format!("outlive {VERSION}") => Ok(()),
        found => Err(format!("it is {found:?}, and this is \"outlive {VERSION}\"")),
    }
}
