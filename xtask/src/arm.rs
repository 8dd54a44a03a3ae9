//! `cargo verify --all arm`: builds for aarch64, and runs tests under qemu-user. The emulator keeps
//! the host's order of memory accesses, so it cannot show that a fence is missing.

use std::process::Command;

use crate::packages::Scope;
use crate::step::{Failure, Verdict, captured, root, shown};

const TARGET: &str = "aarch64-unknown-linux-gnu";
/// Has the toolchain and the build. With a folder of its own, the long build blocks no other.
const FOLDER: &str = "target/arm";
const EMULATOR: &str = "qemu-aarch64";
/// The exit code of `toolchain.sh` if this machine lacks a tool.
const IMPOSSIBLE: i32 = 3;

/// The packages whose own tests all run. They have the stored formats, and the code that depends on
/// the processor.
const LIBRARIES: [&str; 3] = ["outlive-fabric", "outlive-layout", "outlive-media"];
/// The beginnings of the names of the command's tests that run.
const OF_THE_COMMAND: [&str; 5] = [
    "released::",
    "upgrade::released_",
    "upgrade::newer_formats::",
    "takeover::a_primary_that_slept_through_the_takeover_changes_nothing",
    "pair::a_killed_primary_is_followed_and_status_tells_of_the_takeover",
];

pub(crate) fn check() -> Result<Verdict, Failure> {
    let mut toolchain = Command::new(root().join("testing/arm/toolchain.sh"));
    let sysroot = match captured(toolchain.arg(root().join(FOLDER))) {
        Err(Failure::Command { status, .. }) if status.code() == Some(IMPOSSIBLE) => {
            return Ok(Verdict::Skipped("a tool for aarch64 is missing".to_owned()));
        }
        printed => String::from_utf8_lossy(&printed?).trim().to_owned(),
    };
    shown(test(&sysroot, &LIBRARIES).args(["--lib", "--", "--quiet"]))?;

    let suite = || {
        let mut suite = test(&sysroot, &["outlive-cli"]);
        suite.args(["--test=suite", "--"]);
        suite
    };
    // The harness passes if a name matches no test.
    let listed = captured(suite().arg("--list"))?;
    let listed = String::from_utf8_lossy(&listed);
    let is_missing = |name: &&str| !listed.lines().any(|test| test.starts_with(name));
    if let Some(name) = OF_THE_COMMAND.into_iter().find(is_missing) {
        let what = format!("no test's name begins with {name}");
        return Err(Failure::check(what, "correct the list in xtask/src/arm.rs"));
    }
    shown(suite().args(OF_THE_COMMAND))?;
    Ok(Verdict::Holds)
}

/// A `cargo test` that builds these packages for aarch64, and emulates it.
fn test(sysroot: &str, packages: &[&str]) -> Command {
    let scope = Scope::Only(packages.iter().map(|name| (*name).to_owned()).collect());
    let mut test = scope.cargo(&[
        "test",
        "--no-fail-fast",
        "--target",
        TARGET,
        "--target-dir",
        FOLDER,
    ]);
    for (name, value) in [
        ("linker", "\"aarch64-linux-gnu-gcc\"".to_owned()),
        ("runner", format!("{EMULATOR:?}")),
        ("rustflags", format!("{:?}", ["--sysroot", sysroot])),
    ] {
        test.arg(format!("--config=target.{TARGET}.{name}={value}"));
    }
    test.env("QEMU_LD_PREFIX", "/usr/aarch64-linux-gnu");
    test.env("OUTLIVE_EMULATOR", EMULATOR)
        .env("CARGO_INCREMENTAL", "0");
    test
}
