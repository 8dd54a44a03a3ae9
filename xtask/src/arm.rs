//! `cargo verify --all arm`: builds for aarch64, and runs tests under qemu-user. The emulator keeps
//! the host's order of memory accesses, so it cannot show that a fence is missing.

use std::process::Command;

use crate::packages::Scope;
use crate::step::{Failure, Verdict, captured, root, shown};

const TARGET: &str = "aarch64-unknown-linux-gnu";
/// Has the toolchain and the build. With a folder of its own, the long build blocks no other.
const FOLDER: &str = "target/arm";
const EMULATOR: &str = "qemu-aarch64";
/// An old processor, which shows that no newer instruction is needed. With the default one, QEMU 7
/// announces `dc cvap` and then refuses it.
const PROCESSOR: &str = "cortex-a72";

/// The packages whose unit tests run. They have the stored formats, and the code that depends on
/// the processor.
const LIBRARIES: [&str; 3] = ["outlive-fabric", "outlive-layout", "outlive-media"];
/// Their tests that the emulator cannot run.
const NOT_EMULATED: [&str; 5] = [
    // It starts no further program for aarch64.
    "local::gate::tests::a_writer_that_",
    "dax::tests::faults_elsewhere_still_end_the_process",
    // It does not pass `TCP_INFO` on.
    "tcp::round_trip::",
    // It does nothing for `dc cvac`, so that cannot fault.
    "dax::tests::a_persist_writes_back_what_an_adapter_may_have_placed",
    // It takes a SIGBUS that a thread sends to itself for a fault of its own.
    "dax::guarded::tests::damage_that_nobody_was_about_to_read",
];
/// The command's tests that run. Sites of several hosts would miss their timeouts under emulation.
const OF_THE_COMMAND: [&str; 7] = [
    "released::a_medium_of_the_first_release_holds_all_that_was_put_there",
    "upgrade::released_media::released_layers_are_recognised_until_they_declare_themselves",
    "upgrade::released_media::a_pair_a_directory_and_their_backups_open_whole",
    "upgrade::released_level_2::queues_open_whole_from_their_medium_and_from_an_encrypted_backup",
    "upgrade::released_level_2::typed_roots_and_a_group_of_heaps_resume",
    "upgrade::released_level_2::a_recovered_site_serves_and_remembers_its_recovery",
    "pair::a_killed_primary_is_followed_and_status_tells_of_the_takeover",
];

pub(crate) fn check() -> Result<Verdict, Failure> {
    let mut toolchain = Command::new(root().join("lab/arm/toolchain.sh"));
    let sysroot = match captured(toolchain.arg(root().join(FOLDER))) {
        Err(failure) if failure.is_impossible_here() => {
            return Ok(Verdict::Skipped("a tool for aarch64 is missing".to_owned()));
        }
        printed => String::from_utf8_lossy(&printed?).trim().to_owned(),
    };
    let mut libraries = test(&sysroot, &LIBRARIES);
    libraries.args(["--lib", "--", "--quiet"]);
    shown(libraries.args(NOT_EMULATED.map(|name| format!("--skip={name}"))))?;

    let suite = || {
        let mut suite = test(&sysroot, &["outlive-cli"]);
        suite.args(["--test=suite", "--"]);
        suite
    };
    // The harness passes if a name matches no test.
    let listed = captured(suite().arg("--list"))?;
    let listed = String::from_utf8_lossy(&listed);
    let is_missing = |name: &&str| !listed.contains(&format!("{name}: test"));
    if let Some(name) = OF_THE_COMMAND.into_iter().find(is_missing) {
        let what = format!("there is no test {name}");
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
    test.env("QEMU_LD_PREFIX", "/usr/aarch64-linux-gnu")
        .env("QEMU_CPU", PROCESSOR);
    test.env("OUTLIVE_EMULATOR", EMULATOR)
        .env("CARGO_INCREMENTAL", "0");
    test
}
