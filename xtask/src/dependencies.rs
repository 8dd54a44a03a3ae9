//! Checks the dependencies against `deny.toml`, with cargo-deny.

use std::process::Command;

use crate::step::{Failure, Verdict, root, shown};

/// The checks that need no database.
pub(crate) const POLICY: &[&str] = &["bans", "licenses", "sources"];
/// The check for known vulnerabilities, which fetches their database from GitHub.
pub(crate) const ADVISORIES: &[&str] = &["advisories"];

pub(crate) fn check(checks: &[&str]) -> Result<Verdict, Failure> {
    let mut deny = Command::new("cargo-deny");
    match shown(deny.args(["--locked", "check"]).args(checks).current_dir(root())) {
        Err(Failure::Start { .. }) => Ok(Verdict::Skipped("cargo-deny is not installed".to_owned())),
        checked => checked.map(|()| Verdict::Holds),
    }
}
