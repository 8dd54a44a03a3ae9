//! `cargo verify --all upgrade`: tests today's build with the previous release.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::python;
use crate::step::{self, Failure, Verdict, cargo, root, shown};
use crate::test_runner::{self, Summary};
use crate::tiers::Tier;

/// The crates with examples for Rust programs, each with the folder that has it today.
const WITH_EXAMPLES: [(&str, &str); 3] = [
    ("outlive", "core"),
    ("outlive-embedded", "crates"),
    ("outlive-pair", "crates"),
];

/// The previous release.
const COMMIT: &str = "8794acb7";
/// Where its sources are unpacked. The tests look there for its guides, and for its command.
const FOLDER: &str = "target/previous-release";
/// The upgrade step for its examples, for `sed`: the types of a state derive `PartialEq`.
const UPGRADE_STEP: &str = "/derive(.*Serialize/{/PartialEq/!s/derive(/derive(PartialEq, /}";
/// The upgrade step for its Python tests, for `sed`: a Trainer saves each step only with `every=1`.
const PYTHON_UPGRADE_STEP: &str = "$a import functools; outlive.transformers.resume = \
    functools.partial(outlive.transformers.resume, every=1)";
/// Its Python tests that expect a wrong result or look at internals, each with what has changed.
const INTENDED_DIFFERENCES: &[&str] = &[
    // They expect the refusal of values that JSON changed, which are now kept.
    "tests/test_pair.py::test_a_value_that_json_changes_is_never_stored_so",
    "tests/test_pair.py::test_mistakes_are_named",
    // The run keeps the best model, so no host lacks it.
    "tests/trainer/test_resume.py::test_a_best_model_that_this_host_lacks_is_named",
    // The wrapper could lose checkpoints, and is refused.
    "tests/test_lightning.py::test_an_asynchronous_save_warns_and_makes_its_folder_first",
    // No site runs below level 4.
    "tests/test_released.py::test_keys_and_events_wait_for_the_end_of_the_upgrade",
    "tests/trainer/test_adapters.py::test_a_run_that_has_its_base_model_keeps_it[level]",
    // The library waits for its turn, and the test replaces the library.
    "tests/test_torch.py::test_a_read_waits_its_turn_when_regions_are_opened_too_fast",
    // It takes each staged part for an array of numpy.
    "tests/test_staging.py::test_only_what_the_caller_names_is_lent",
    // They replace or count private parts of a run.
    "tests/test_run_interruptions.py::test_a_cell_that_runs_again_continues_and_frees_the_old_run",
    "tests/test_run_kills.py",
    // They expect a warning where a resume that is not exact is now refused.
    "tests/test_run.py::test_what_an_optimizer_needs_and_no_part_holds_is_named",
    "tests/trainer/test_order.py::test_a_new_seed_counts_as_with_the_trainers_checkpoint",
    "tests/trainer/test_order.py::test_a_part_that_hides_the_samplers_generator_is_named",
    "tests/trainer/test_order.py::test_a_stream_in_which_the_trainer_loses_its_place_is_named",
    "tests/trainer/test_resume.py::test_old_versions_of_transformers_are_refused_or_named",
    // A GPU's tensors are never lent.
    "tests/test_staging.py::test_a_change_of_what_a_gpu_lends_fails_the_save",
    "tests/test_staging.py::test_only_the_optimizer_waits_for_the_copy_of_what_a_gpu_lends",
    // No part has an option's name, and only a save calls a `state_dict` of the program.
    "tests/test_run.py::test_a_part_may_have_the_name_of_an_option",
    "tests/test_run.py::test_what_cannot_be_kept_is_refused_before_there_is_a_region",
    // It counts the attempts during an outage, which a thread now makes.
    "tests/trainer/test_resume.py::test_an_outage_does_not_end_the_training",
];

pub(crate) fn verify(summary: &mut Summary) -> Result<(), Failure> {
    let (heading, folder) = ("the previous release", root().join(FOLDER));
    if let Some(skipped) = missing() {
        return step::run_if_possible(heading, || Ok(skipped));
    }
    step::run(heading, || {
        unpack()?;
        let linked = symlink(command(&folder)?, folder.join("outlive"));
        linked.map_err(|error| Failure::check(format!("cannot write to {FOLDER}"), error))
    })?;
    step::run("the previous examples in Rust", || check_examples(&folder))?;
    step::run("upgrades, and the previous guides", || {
        test_runner::run(Tier::Upgrade, summary)
    })?;
    step::run_if_possible("Python: the tests of the previous release", || {
        let fixtures = folder.join("python/tests/trainer/conftest.py");
        shown(
            Command::new("sed")
                .args(["-i", PYTHON_UPGRADE_STEP])
                .arg(fixtures),
        )?;
        python::test_from(&folder, INTENDED_DIFFERENCES)
    })
}

/// Checks the previous release's examples in a copy of today's sources.
fn check_examples(previous: &Path) -> Result<(), Failure> {
    let today = previous.join("today");
    fs::create_dir(&today).map_err(|error| Failure::check(format!("cannot write to {FOLDER}"), error))?;
    let copy = |from: &[PathBuf], to: &Path| shown(Command::new("cp").arg("-a").args(from).arg(to));
    let sources = [
        "Cargo.toml",
        "Cargo.lock",
        "core",
        "crates",
        "lab",
        "python",
        "xtask",
    ];
    copy(&sources.map(|it| root().join(it)), &today)?;
    let mut check = cargo(&["check", "--locked", "--examples", "--target-dir"]);
    check.arg(root().join("target/previous-examples"));
    for (name, folder) in WITH_EXAMPLES {
        copy(
            &[previous.join("crates").join(name).join("examples")],
            &today.join(folder).join(name),
        )?;
        check.args(["--package", name]);
    }
    let mut step = Command::new("find");
    step.arg(today.join("crates/outlive-pair/examples"));
    shown(step.args(["-name", "*.rs", "-exec", "sed", "-i", UPGRADE_STEP, "{}", "+"]))?;
    shown(check.current_dir(today))
}

fn missing() -> Option<Verdict> {
    let found = git(&["cat-file", "-e", COMMIT]).output();
    let why = format!("git does not have commit {COMMIT} here: use a clone with the whole history");
    (!found.is_ok_and(|output| output.status.success())).then_some(Verdict::Skipped(why))
}

/// The files get the commit's time, so unpacking them again causes no new build.
fn unpack() -> Result<(), Failure> {
    let folder = &root().join(FOLDER);
    // If it exists and cannot be removed, creating it fails.
    let _ = fs::remove_dir_all(folder);
    let created = fs::create_dir_all(root().join("target")).and_then(|()| fs::create_dir(folder));
    created.map_err(|error| Failure::check(format!("cannot create {FOLDER}"), error))?;
    let archive = folder.join("sources.tar");
    shown(git(&["archive", COMMIT, "--output"]).arg(&archive))?;
    shown(Command::new("tar").arg("-xf").arg(&archive).current_dir(folder))
}

/// Builds the command, unless `OUTLIVE_PREVIOUS` names it.
fn command(sources: &Path) -> Result<PathBuf, Failure> {
    if let Some(built) = env::var_os("OUTLIVE_PREVIOUS") {
        let what = format!("cannot use OUTLIVE_PREVIOUS={}", built.display());
        return fs::canonicalize(built).map_err(|error| Failure::check(what, error));
    }
    let target = root().join("target").join(COMMIT);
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
