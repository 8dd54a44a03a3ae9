//! A static binary cannot load the RDMA libraries. So the archive and the image also hold a dynamic
//! build of the command, which the static one starts in its place on a host with an adapter.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use outlive_fabric::verbs::has_adapter;

use crate::failure::Failure;

/// Its name, beside the static binary.
pub(crate) const NAME: &str = "outlive-rdma";
const IS_STATIC: bool = cfg!(target_feature = "crt-static");

/// Whether the command can load the RDMA libraries, by itself or as the dynamic build.
pub(crate) fn has_rdma() -> bool {
    !IS_STATIC || find().is_some()
}

/// Replaces this process by the dynamic build, with the same command line. Returns if the process
/// is to go on as it is.
pub(crate) fn switch_if_needed(line: &[OsString]) -> Result<(), Failure> {
    let is_needed = IS_STATIC && has_adapter();
    let Some((path, (name, arguments))) = is_needed.then(find).flatten().zip(line.split_first()) else {
        return Ok(());
    };
    let error = Command::new(&path).arg0(name).args(arguments).exec();
    Err(Failure::file("run", &path, &error))
}

fn find() -> Option<PathBuf> {
    let path = env::current_exe().ok()?.with_file_name(NAME);
    runs_as_this_version(&path).then_some(path)
}

/// The host may lack glibc or have one that is too old, and an upgrade may have replaced only one
/// of the two files.
fn runs_as_this_version(program: &Path) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|output| output.stdout == format!("outlive {}\n", crate::VERSION).as_bytes())
}
