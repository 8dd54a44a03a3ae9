//! `cargo verify` runs the quick tier of checks, and `cargo verify --all` adds the long tier.
//! `cargo verify --changed` checks only what was edited.

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};

use crate::packages::{self, Scope};
use crate::step::{self, Failure, cargo, root, shown};
use crate::test_runner::{self, Summary};
use crate::tiers::{self, Tier};
use crate::{
    book, chart, claims, console, dependencies, libraries, links, manual, python, release, sources, vm, walks,
};

/// Checks that can be run by name.
struct Part {
    name: &'static str,
    about: &'static str,
    /// Runs the part as one or more [`step`]s. Rust tests add their results to the summary.
    run: fn(&mut Summary) -> Result<(), Failure>,
}

/// The quick tier, and then the parts of the long tier. To add a part, add an entry.
const PARTS: &[Part] = &[
    Part {
        name: "quick",
        about: "format, lints, types, tests without real deadlines, and a few end-to-end tests",
        run: |summary| quick(Tested::Nothing, summary),
    },
    Part {
        name: "docs",
        about: "the crates' documentation, and the manual's site",
        run: |_| documentation(),
    },
    Part {
        name: "advisories",
        about: "no dependency has a known vulnerability",
        run: |_| step::run_if_possible("advisories", || dependencies::check(dependencies::ADVISORIES)),
    },
    Part {
        name: "timing",
        about: "tests of the libraries that depend on real time",
        run: |summary| tests("tests in real time", Tier::Timing, summary),
    },
    Part {
        name: "processes",
        about: "tests that start servers and other programs",
        run: |summary| tests("process tests", Tier::Processes, summary),
    },
    Part {
        name: "simulation",
        about: "the longer simulated runs",
        run: |summary| tests("long simulations", Tier::Simulation, summary),
    },
    Part {
        name: "chaos",
        about: "real processes under random faults",
        run: |summary| tests("chaos", Tier::Chaos, summary),
    },
    Part {
        name: "bugs",
        about: "the simulations and models find deliberate bugs",
        run: |summary| tests("deliberate bugs", Tier::Bugs, summary),
    },
    Part {
        name: "python",
        about: "all tests of the Python package that need no torch",
        run: |_| python(),
    },
    Part {
        name: "queues",
        about: "Sidekiq, Celery, RQ, arq, BullMQ and locks on `outlive kv`, through 30 kills",
        run: |_| step::run_if_possible("job queues and locks", crate::queues::check),
    },
    Part {
        name: "systemd",
        about: "units, containers and Compose projects on three hosts, through power cuts and partitions",
        run: |_| step::run_if_possible("hosts with systemd", crate::systemd::check),
    },
    Part {
        name: "gate",
        about: "programs that never sync lose no acknowledged write on those hosts",
        run: |_| step::run_if_possible("the output gate", crate::systemd::check_gate),
    },
    Part {
        name: "upgrade",
        about: "to and from the previous release; OUTLIVE_PREVIOUS may name its built command",
        run: crate::upgrade::verify,
    },
    Part {
        name: "bench",
        about: "every group of `outlive bench --quick` ends, in a release build",
        run: |_| step::run("benchmarks", bench),
    },
    Part {
        name: "browser",
        about: "the console in Chromium",
        run: |_| console::test_in_browser(false),
    },
    Part {
        name: "vm",
        about: "RDMA and persistent memory in a virtual machine",
        run: |_| vm::verify(),
    },
    Part {
        name: "arm",
        about: "formats, released media and a takeover on aarch64, under qemu-user",
        run: |_| step::run_if_possible("aarch64 under emulation", crate::arm::check),
    },
    Part {
        name: "torch",
        about: "the Python package with torch, which takes several gigabytes",
        run: |_| step::run_if_possible("Python: tests with torch", python::check_with_torch),
    },
];

/// Run the quick tier of checks, which CI runs; `cargo verify` does the same
///
/// A part stops at its first failed step, and the other parts still run. lab/tiers.txt assigns each
/// Rust test to a part.
#[derive(Parser)]
#[group(multiple = false)]
pub(crate) struct Options {
    /// Leave out what `cargo test` runs; CI runs both
    #[arg(long)]
    rest: bool,
    /// Check only the crates that differ from this revision
    #[arg(long, value_name = "REV", num_args = 0..=1, default_missing_value = "HEAD")]
    changed: Option<String>,
    /// Run all parts, or only the named ones, each of which fails if it is skipped
    #[arg(long, value_name = "PART", num_args = 0.., value_parser = names_of_parts())]
    all: Option<Vec<String>>,
}

fn names_of_parts() -> PossibleValuesParser {
    PossibleValuesParser::new(PARTS.iter().map(|it| PossibleValue::new(it.name).help(it.about)))
}

impl Options {
    pub(crate) fn run(&self) -> ExitCode {
        let (started, mut summary) = (Instant::now(), Summary::default());
        let results = match (&self.changed, self.all.as_deref()) {
            (Some(revision), _) => vec![("changed", changed(revision, &mut summary))],
            (_, Some([])) => Vec::from_iter(PARTS.iter().map(|part| (part.name, (part.run)(&mut summary)))),
            (_, Some(names)) => {
                let named = |name: &String| PARTS.iter().find(|part| part.name == name);
                let run = |part: &Part| (part.name, step::require_any(|| (part.run)(&mut summary)));
                names.iter().filter_map(named).map(run).collect()
            }
            _ if self.rest => vec![("rest", quick(Tested::ByCargo, &mut summary))],
            _ => vec![("quick", quick(Tested::Nothing, &mut summary))],
        };
        step::print_times(started.elapsed());
        print!("{summary}");
        for (part, result) in &results {
            if let Err(failure) = result {
                eprintln!("failed: {part}: {failure}");
            }
        }
        ExitCode::from(u8::from(results.iter().any(|(_, result)| result.is_err())))
    }
}

/// What has been tested before the quick tier, which then leaves it out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tested {
    Nothing,
    /// What a plain `cargo test` runs.
    ByCargo,
}

/// Steps that fail fast come first.
fn quick(tested: Tested, summary: &mut Summary) -> Result<(), Failure> {
    format()?;
    sources()?;
    dependencies()?;
    chart()?;
    python_lints()?;
    console::lint()?;
    lint_and_build(&Scope::Workspace)?;
    step::run("the libraries without servers", libraries::compile)?;
    step::run("examples in the documentation", || {
        let mut examples = Scope::Workspace.cargo(&["test", "--doc", "--quiet", "--exclude=outlive-python"]);
        if tested == Tested::ByCargo {
            let done = packages::default_members(root())?
                .into_iter()
                .filter(|it| it != packages::FEATURES);
            examples.args(done.map(|name| format!("--exclude={name}")));
        }
        shown(&mut examples)
    })?;
    step::run_if_possible("Python: quick tests", python::test_quickly)?;
    match tested {
        Tested::ByCargo => step::run("quick tests", || test_runner::run_rest(summary)),
        Tested::Nothing => tests("quick tests", Tier::Quick, summary),
    }
}

/// The quick tier for the crates that were edited, without the crates that depend on them.
fn changed(revision: &str, summary: &mut Summary) -> Result<(), Failure> {
    let files = packages::changed_files(root(), revision)?;
    if files.is_empty() {
        let what = format!("no file differs from {revision}");
        return Err(Failure::check(
            what,
            "name an earlier revision, as in `--changed HEAD~1`",
        ));
    }
    format()?;
    sources()?;
    if files
        .iter()
        .any(|file| file.ends_with("Cargo.toml") || file.ends_with("Cargo.lock"))
    {
        dependencies()?;
    }
    if files
        .iter()
        .any(|file| file.extension().is_some_and(|it| it == "py" || it == "pyi"))
    {
        python_lints()?;
    }
    if files
        .iter()
        .any(|file| file.starts_with("crates/outlive-server/console"))
    {
        console::lint()?;
    }
    let Some(scope) = Scope::of(&files)? else {
        return Ok(());
    };
    lint_and_build(&scope)?;
    if scope.covers("outlive-python") {
        step::run_if_possible("Python: quick tests", python::test_quickly)?;
    }
    step::run("quick tests", || {
        test_runner::run_within(&scope, Tier::Quick, summary)
    })
}

fn format() -> Result<(), Failure> {
    step::run("format", || shown(&mut cargo(&["fmt", "--all", "--check"])))
}

fn lint_and_build(scope: &Scope) -> Result<(), Failure> {
    step::run("lints", || {
        shown(
            scope
                .cargo(&["clippy", "--all-targets"])
                .args(["--", "-D", "warnings"]),
        )
    })?;
    step::run("build", || test_runner::build(scope))
}

fn tests(heading: &str, tier: Tier, summary: &mut Summary) -> Result<(), Failure> {
    step::run(heading, || test_runner::run(tier, summary))
}

/// Each of its waits has a bound, and a group that fails ends the command with an error. It names
/// no package, so it also proves that a plain `cargo build --release` works.
fn bench() -> Result<(), Failure> {
    let mut run = cargo(&["run", "--release", "--locked"]);
    shown(run.args(["--", "bench", "--quick"]))
}

fn documentation() -> Result<(), Failure> {
    step::run("documentation of the crates", || {
        let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--locked"]);
        shown(doc.env("RUSTDOCFLAGS", "-D warnings"))
    })?;
    step::run_if_possible("site of the manual", book::build)
}

/// Checks the licences, origins and kinds of all dependencies.
pub(crate) fn dependencies() -> Result<(), Failure> {
    step::run_if_possible("dependencies and licences", || {
        dependencies::check(dependencies::POLICY)
    })?;
    step::run("features of the builds", packages::check_features)?;
    step::run("deliberate bugs in a release", release::check)?;
    step::run("weight of the client library", libraries::weigh)
}

/// Checks the Helm chart, if Helm is installed.
pub(crate) fn chart() -> Result<(), Failure> {
    step::run_if_possible("Helm chart", chart::check)
}

/// Checks the lints and types of all Python code, if there is a Python.
pub(crate) fn python_lints() -> Result<(), Failure> {
    step::run_if_possible("Python: lints and types", python::lint)
}

/// Tests the Python package, if there is a Python.
pub(crate) fn python() -> Result<(), Failure> {
    step::run_if_possible("Python: all tests", python::test)
}

/// Checks the project's own files for rules that no lint covers.
pub(crate) fn sources() -> Result<(), Failure> {
    step::run("sources", sources::check)?;
    step::run("tiers of the tests", tiers::check)?;
    step::run("links in documents", links::check)?;
    step::run("walks through the code", walks::check)?;
    step::run("claims and their tests", claims::check)?;
    step::run("pages of the manual", manual::check)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_runs_every_long_part() {
        let workflow = include_str!("../../.github/workflows/nightly.yml");
        let long = Vec::from_iter(PARTS[1..].iter().map(|part| part.name)).join(", ");
        assert!(workflow.contains(&format!("part: [{long}]")), "{long}");
    }

    #[test]
    fn steps_that_are_all_skipped_fail_if_one_is_required() {
        let skip = || step::run_if_possible("skipped", || Ok(step::Verdict::Skipped("no root".into())));
        let failure = step::require_any(skip).unwrap_err();
        assert!(failure.to_string().contains("all of it was skipped"));
        step::require_any(|| skip().and_then(|()| step::run("passed", || Ok(())))).unwrap();
    }

    #[test]
    fn the_arguments_select_the_parts() {
        let parse = |line: &str| Options::try_parse_from(line.split(' ')).ok();
        let all = |line| parse(line).map(|options| options.all.map(|names| names.join(" ")));
        assert_eq!(all("verify"), Some(None));
        assert_eq!(all("verify --all"), Some(Some(String::new())));
        assert_eq!(all("verify --all vm chaos"), Some(Some("vm chaos".to_owned())));
        assert_eq!(parse("verify --changed").unwrap().changed.unwrap(), "HEAD");
        for wrong in ["verify --all x", "verify vm", "verify --changed --all"] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
