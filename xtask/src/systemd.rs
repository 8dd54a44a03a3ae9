//! `cargo verify --all systemd gate`: programs, units, containers and Compose projects go through
//! power cuts and partitions on three hosts. The tests are in `crates/outlive-cli/tests/systemd`.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use crate::step::{Failure, Verdict, cargo, root, shown};

/// Names the hosts' Debian to the tests, which are skipped without it.
const DEBIAN: &str = "OUTLIVE_DEBIAN";
/// The names of the tests of the part `gate` begin with this.
const GATE: &str = "gate::";

pub(crate) fn check() -> Result<Verdict, Failure> {
    run_tests(&["--skip", GATE])
}

pub(crate) fn check_gate() -> Result<Verdict, Failure> {
    run_tests(&[GATE])
}

fn run_tests(filter: &[&str]) -> Result<Verdict, Failure> {
    let debian = env::var_os(DEBIAN).map_or_else(|| root().join("target/machines-debian"), PathBuf::from);
    let script = root().join("lab/harness/src/machines/debian.sh");
    match shown(Command::new(script).arg(&debian)) {
        Err(failure) if failure.is_impossible_here() => {
            return Ok(Verdict::Skipped("this machine cannot run the hosts".to_owned()));
        }
        made => made?,
    }
    let mut tests = cargo(&["test", "--locked", "--package=outlive-cli", "--test=systemd"]);
    tests.args(["--", "--test-threads=1"]).args(filter);
    shown(tests.env(DEBIAN, debian))?;
    Ok(Verdict::Holds)
}
