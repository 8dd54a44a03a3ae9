//! The models of mirrored regions, in their larger bounds. See `docs/internals/testing.md`.

use std::os::unix::process::CommandExt;

use crate::step::{Failure, cargo};

/// Replaces this process with the search, in a build that is as fast as a release but has more
/// checks. Returns only if the search cannot start.
pub(crate) fn run(arguments: &[&str]) -> Result<(), Failure> {
    let mut command = cargo(&["run", "--profile", "campaign", "--locked", "--quiet"]);
    command
        .args(["--package", "outlive-models", "--"])
        .args(arguments);
    Err(Failure::Start {
        source: command.exec(),
        command: "cargo run --package outlive-models".to_owned(),
    })
}
