//! `cargo verify` runs the quick tier of checks, and `cargo verify --all` adds the long tier.

use std::process::ExitCode;
use std::time::Instant;

use crate::step::{self, Failure, cargo, shown};
use crate::test_runner::{self, Summary};
use crate::tiers::{self, Tier};
use crate::{
    advisories, book, chart, claims, console, dependencies, links, manual, python, released, sources, vm,
    walks, weight,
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
        run: quick,
    },
    Part {
        name: "docs",
        about: "the crates' documentation, and the manual's site",
        run: |_| documentation(),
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
        about: "Sidekiq, Celery, RQ, BullMQ and locks on `outlive kv`, through 30 kills",
        run: |_| step::run_if_possible("job queues and locks", crate::queues::check),
    },
    Part {
        name: "upgrade",
        about: "to and from the previous release; OUTLIVE_PREVIOUS may name its built command",
        run: crate::upgrade::verify,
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
        name: "torch",
        about: "the Python package with torch, which takes several gigabytes",
        run: |_| step::run_if_possible("Python: tests with torch", python::check_with_torch),
    },
];

/// Runs `cargo verify`. A part stops at its first failed step, and the other parts still run.
pub(crate) fn command(arguments: &[&str]) -> ExitCode {
    if matches!(arguments, [.., "--help" | "-h"]) {
        print!("{}", help());
        return ExitCode::SUCCESS;
    }
    let parts = match select(arguments) {
        Ok(parts) => parts,
        Err(wrong) => {
            eprint!("error: {wrong}\n\n{}", help());
            return ExitCode::from(2);
        }
    };
    let (started, mut summary) = (Instant::now(), Summary::default());
    let run = |part: &Part| Some((part.name, (part.run)(&mut summary).err()?));
    let failures: Vec<_> = parts.into_iter().filter_map(run).collect();
    step::print_times(started.elapsed());
    print!("{summary}");
    for (part, failure) in &failures {
        eprintln!("failed: {part}: {failure}");
    }
    ExitCode::from(u8::from(!failures.is_empty()))
}

fn select(arguments: &[&str]) -> Result<Vec<&'static Part>, String> {
    let named = |name: &&str| {
        let part = PARTS.iter().find(|part| part.name == *name);
        part.ok_or_else(|| format!("there is no part {name}"))
    };
    match arguments {
        [] => Ok(vec![named(&"quick")?]),
        ["--all"] => Ok(PARTS.iter().collect()),
        ["--all", names @ ..] => names.iter().map(named).collect(),
        [unknown, ..] => Err(format!("unknown argument {unknown}")),
    }
}

fn help() -> String {
    let parts = PARTS
        .iter()
        .map(|part| format!("  {:<11}{}\n", part.name, part.about));
    format!(
        "\
Usage: cargo verify                 run the quick tier, as CI does
       cargo verify --all           run all parts
       cargo verify --all PART...   run only these parts

Parts:
{}
testing/tiers.txt assigns each Rust test to a part.

Exit codes: 0 nothing failed, 1 a check failed, 2 wrong usage
",
        parts.collect::<String>()
    )
}

/// Steps that fail fast come first.
fn quick(summary: &mut Summary) -> Result<(), Failure> {
    step::run("format", || shown(&mut cargo(&["fmt", "--all", "--check"])))?;
    sources()?;
    dependencies()?;
    advisories()?;
    chart()?;
    python_lints()?;
    console::lint()?;
    step::run("lints", || {
        let mut clippy = cargo(&["clippy", "--workspace", "--all-targets", "--locked"]);
        shown(clippy.args(["--", "-D", "warnings"]))
    })?;
    step::run("build", test_runner::build)?;
    step::run("examples in the documentation", || {
        shown(
            cargo(&["test", "--workspace", "--doc", "--locked"])
                .args(["--quiet", "--exclude=outlive-python"]),
        )
    })?;
    step::run_if_possible("Python: quick tests", python::test_quickly)?;
    tests("quick tests", Tier::Quick, summary)
}

fn tests(heading: &str, tier: Tier, summary: &mut Summary) -> Result<(), Failure> {
    step::run(heading, || test_runner::run(tier, summary))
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
    step::run("dependencies and licences", dependencies::check)?;
    step::run("weight of the client library", weight::check)
}

/// Checks for known vulnerabilities, if a database is installed.
pub(crate) fn advisories() -> Result<(), Failure> {
    step::run_if_possible("advisories", advisories::check)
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
    step::run("released names", released::check)?;
    step::run("links in documents", links::check)?;
    step::run("walks through the code", walks::check)?;
    step::run("claims and their tests", claims::check)?;
    step::run("pages of the manual", manual::check)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(arguments: &[&str]) -> Result<Vec<&'static str>, String> {
        Ok(select(arguments)?.iter().map(|part| part.name).collect())
    }

    #[test]
    fn the_arguments_select_the_parts() {
        assert_eq!(names(&[]).unwrap(), ["quick"]);
        assert_eq!(names(&["--all"]).unwrap().len(), PARTS.len());
        assert_eq!(names(&["--all", "vm", "chaos"]).unwrap(), ["vm", "chaos"]);
        assert_eq!(names(&["--all", "x"]).unwrap_err(), "there is no part x");
        assert_eq!(names(&["vm"]).unwrap_err(), "unknown argument vm");
    }
}
