//! The steps of `cargo verify`. Steps that fail fast come first. The tests come last, so that the
//! output ends with the test runner's summary.

use std::time::Instant;

use crate::step::{self, Failure, cargo, shown};
use crate::{
    advisories, chart, claims, console, dependencies, links, manual, python, released, sources, test_runner,
    vm, walks, weight,
};

/// Runs every step and stops at the first failure.
pub(crate) fn everything() -> Result<(), Failure> {
    let started = Instant::now();
    step::run("format", || shown(&mut cargo(&["fmt", "--all", "--check"])))?;
    sources()?;
    dependencies()?;
    advisories()?;
    chart()?;
    step::run("lints", || {
        shown(&mut cargo(&[
            "clippy",
            "--workspace",
            "--all-targets",
            "--locked",
            "--",
            "-D",
            "warnings",
        ]))
    })?;
    step::run("documentation", || {
        let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--locked"]);
        shown(doc.env("RUSTDOCFLAGS", "-D warnings"))
    })?;
    step::run("examples in the documentation", || {
        shown(&mut cargo(&[
            "test",
            "--workspace",
            "--doc",
            "--locked",
            "--quiet",
        ]))
    })?;
    vm::verify()?;
    python()?;
    console::check(false)?;
    println!(
        "\nall steps before the tests took {:.1} s",
        started.elapsed().as_secs_f64()
    );
    println!("\n=== tests ===");
    test_runner::run()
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

/// Checks the Python package, if there is a Python.
pub(crate) fn python() -> Result<(), Failure> {
    step::run_if_possible("Python package", python::check)
}

/// Checks the project's own files for rules that no lint covers.
pub(crate) fn sources() -> Result<(), Failure> {
    step::run("sources", sources::check)?;
    step::run("released names", released::check)?;
    step::run("links in documents", links::check)?;
    step::run("walks through the code", walks::check)?;
    step::run("claims and their tests", claims::check)?;
    step::run("pages of the manual", manual::check)
}
