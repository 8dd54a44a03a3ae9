//! `cargo verify --all upgrade semver`: tests today's build with the previous release.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::python;
use crate::step::{self, Failure, Verdict, cargo, root, shown};
use crate::test_runner::{self, Summary};
use crate::tiers::Tier;

/// It must read the documentation's format of our version of Rust.
const SEMVER_CHECKS: &str = "cargo-semver-checks@0.51.0";
/// The crates that programs use. All other libraries are internal.
const FOR_PROGRAMS: [&str; 7] = [
    "outlive",
    "outlive-c",
    "outlive-embedded",
    "outlive-heap",
    "outlive-kv",
    "outlive-pair",
    "outlive-testing",
];

/// A release whose Python tests run against today's package.
struct Release {
    commit: &'static str,
    /// Where its sources are unpacked.
    folder: &'static str,
    /// Its Python tests that expect a wrong result, each with what has corrected it.
    intended_differences: &'static [&'static str],
    /// The files that begin its Python tests' processes, if these expect trials of snapshots.
    asking_for_trials: &'static [&'static str],
}

/// The tests look in its folder for its guides, and for its command `outlive`.
const PREVIOUS: Release = Release {
    commit: "c3a05017",
    folder: "target/previous-release",
    asking_for_trials: &["conftest.py", "accounts.py"],
    intended_differences: &[],
};
const EARLIER: Release = Release {
    commit: "131cdd08",
    folder: "target/earlier-release",
    asking_for_trials: &["conftest.py"],
    intended_differences: &[
        // A plain open of a run is no longer refused, but only a write that would destroy the run.
        "tests/test_run_names.py::test_a_plain_save_leaves_a_run_alone",
        // It waits until a trial has changed a variable of the serving process, which none can.
        "tests/test_deploy.py::test_a_trial_costs_a_global_state_no_request",
    ],
};
const EARLIEST: Release = Release {
    commit: "0b392c33",
    folder: "target/earliest-release",
    asking_for_trials: &[],
    intended_differences: &[
        // Tied weights are exported under every name, so there is nothing to warn of.
        "tests/test_torch.py::test_weights_that_other_tools_would_miss_are_named",
        // The primary leaves with a snapshot, so its diverged backup serves the right state.
        "tests/test_service.py::test_a_member_that_has_diverged_is_reported_and_does_not_serve",
        // These save plain bytes into a run. That overwrote its steps, and is refused.
        "tests/test_run_steps.py::test_pins_are_in_the_region",
        "tests/trainer/test_resume.py::test_a_replaced_job_leaves_its_successors_files_alone",
    ],
};
const RELEASES: [Release; 3] = [PREVIOUS, EARLIER, EARLIEST];

pub(crate) fn verify(summary: &mut Summary) -> Result<(), Failure> {
    let heading = "the previous releases";
    if let Some(skipped) = RELEASES.iter().find_map(missing) {
        return step::run_if_possible(heading, || Ok(skipped));
    }
    step::run(heading, || {
        RELEASES.iter().try_for_each(unpack)?;
        let folder = root().join(PREVIOUS.folder);
        let linked = symlink(command(&folder)?, folder.join("outlive"));
        linked.map_err(|error| Failure::check(format!("cannot write to {}", PREVIOUS.folder), error))
    })?;
    step::run("upgrades, and the previous guides", || {
        test_runner::run(Tier::Upgrade, summary)
    })?;
    RELEASES.iter().try_for_each(|release| {
        step::run_if_possible(&format!("Python: the tests of {}", release.commit), || {
            python::test_from(&root().join(release.folder), release.intended_differences)
        })
    })
}

/// Compares the crates for programs with those of the previous release. The tool is built on the
/// first run.
pub(crate) fn check_signatures() -> Result<Verdict, Failure> {
    if let Some(skipped) = missing(&PREVIOUS) {
        return Ok(skipped);
    }
    unpack(&PREVIOUS)?;
    let tool = root().join("target/semver-tool");
    let mut install = cargo(&["install", "--locked", "--debug", SEMVER_CHECKS, "--root"]);
    shown(install.arg(&tool))?;
    // Before 1.0, the version number alone would allow any break.
    let mut check = Command::new(tool.join("bin/cargo-semver-checks"));
    check.args(["semver-checks", "--release-type=minor", "--default-features"]);
    check
        .args(["--baseline-root", PREVIOUS.folder])
        .current_dir(root());
    let libraries = FOR_PROGRAMS.iter().filter(|name| **name != "outlive-c");
    shown(check.args(libraries.map(|name| format!("--package={name}"))))?;
    Ok(Verdict::Holds)
}

fn missing(Release { commit, .. }: &Release) -> Option<Verdict> {
    let found = git(&["cat-file", "-e", commit]).output();
    let why = format!("git does not have commit {commit} here: use a clone with the whole history");
    (!found.is_ok_and(|output| output.status.success())).then_some(Verdict::Skipped(why))
}

/// The files get the commit's time, so unpacking them again causes no new build.
fn unpack(release: &Release) -> Result<(), Failure> {
    let folder = &root().join(release.folder);
    // If it exists and cannot be removed, creating it fails.
    let _ = fs::remove_dir_all(folder);
    let created = fs::create_dir_all(root().join("target")).and_then(|()| fs::create_dir(folder));
    created.map_err(|error| Failure::check(format!("cannot create {}", release.folder), error))?;
    let archive = folder.join("sources.tar");
    shown(git(&["archive", release.commit, "--output"]).arg(&archive))?;
    shown(Command::new("tar").arg("-xf").arg(&archive).current_dir(folder))?;
    let mut files = release.asking_for_trials.iter();
    files.try_for_each(|file| ask_for_trials(&folder.join("python/tests").join(file)))
}

fn ask_for_trials(file: &Path) -> Result<(), Failure> {
    const IMPORT: &str = "\nimport outlive\n";
    let asking = format!("{IMPORT}outlive.Service.try_snapshots = True\n");
    let changed =
        fs::read_to_string(file).and_then(|text| fs::write(file, text.replacen(IMPORT, &asking, 1)));
    changed.map_err(|error| Failure::check(format!("cannot change {}", file.display()), error))
}

/// Builds the command, unless `OUTLIVE_PREVIOUS` names it.
fn command(sources: &Path) -> Result<PathBuf, Failure> {
    if let Some(built) = env::var_os("OUTLIVE_PREVIOUS") {
        let what = format!("cannot use OUTLIVE_PREVIOUS={}", built.display());
        return fs::canonicalize(built).map_err(|error| Failure::check(what, error));
    }
    let target = root().join("target").join(PREVIOUS.commit);
    let mut build = cargo(&["build", "--locked", "--package=outlive-cli", "--target-dir"]);
    shown(
        build
            .arg(&target)
            .env("CARGO_PROFILE_DEV_DEBUG", "0")
            .current_dir(sources),
    )?;
    Ok(target.join("debug/outlive"))
}

fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.args(arguments).current_dir(root());
    command
}
