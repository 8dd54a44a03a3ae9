//! `cargo verify --all upgrade`: tests today's build with the previous release.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::python;
use crate::step::{self, Failure, Verdict, cargo, root, shown};
use crate::test_runner::{self, Summary};
use crate::tiers::Tier;

/// The commit of the previous release.
const PREVIOUS: &str = "0b392c33";
/// The tests look here for its sources, and for its command `outlive`.
const FOLDER: &str = "target/previous-release";
/// Its Python tests that fail by intent, each with the reason. All commands of its guides work.
const INTENDED_DIFFERENCES: &[&str] = &[
    // Tied weights are exported under every name, so there is nothing to warn of.
    "tests/test_torch.py::test_weights_that_other_tools_would_miss_are_named",
    // The primary leaves with a snapshot, from which its diverged backup serves the right state.
    "tests/test_service.py::test_a_member_that_has_diverged_is_reported_and_does_not_serve",
    // These open the region of a run or a group as plain checkpoints, the first after each test.
    "tests/test_dcp_steps.py",
    "tests/test_run_names.py::test_an_open_whose_answer_was_lost_does_not_fence_its_own_job",
    "tests/test_run_steps.py::test_pins_are_in_the_region",
    "tests/test_torch.py::test_a_run_that_grows_during_a_read_is_found",
    "tests/trainer/test_resume.py::test_a_replaced_job_leaves_its_successors_files_alone",
];

pub(crate) fn verify(summary: &mut Summary) -> Result<(), Failure> {
    let (folder, heading) = (root().join(FOLDER), "the previous release");
    let found = git(&["cat-file", "-e", PREVIOUS]).output();
    if !found.is_ok_and(|output| output.status.success()) {
        let why = format!("git does not have commit {PREVIOUS} here: use a clone with the whole history");
        return step::run_if_possible(heading, || Ok(Verdict::Skipped(why)));
    }
    step::run(heading, || {
        unpack(&folder)?;
        let linked = symlink(command(&folder)?, folder.join("outlive"));
        linked.map_err(|error| Failure::check(format!("cannot write to {FOLDER}"), error))
    })?;
    step::run("upgrades, and the previous guides", || {
        test_runner::run(Tier::Upgrade, summary)
    })?;
    step::run_if_possible("Python: the previous tests", || {
        python::test_from(&folder, INTENDED_DIFFERENCES)
    })
}

/// The files get the commit's time, so unpacking them again causes no new build.
fn unpack(folder: &Path) -> Result<(), Failure> {
    // If it exists and cannot be removed, creating it fails.
    let _ = fs::remove_dir_all(folder);
    let created = fs::create_dir_all(root().join("target")).and_then(|()| fs::create_dir(folder));
    created.map_err(|error| Failure::check(format!("cannot create {FOLDER}"), error))?;
    let archive = folder.join("sources.tar");
    shown(git(&["archive", PREVIOUS, "--output"]).arg(&archive))?;
    shown(Command::new("tar").arg("-xf").arg(&archive).current_dir(folder))
}

/// Builds the command, unless `OUTLIVE_PREVIOUS` names it.
fn command(sources: &Path) -> Result<PathBuf, Failure> {
    if let Some(built) = env::var_os("OUTLIVE_PREVIOUS") {
        let what = format!("cannot use OUTLIVE_PREVIOUS={}", built.display());
        return fs::canonicalize(built).map_err(|error| Failure::check(what, error));
    }
    let target = root().join("target").join(PREVIOUS);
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
