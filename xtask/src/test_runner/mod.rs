//! Builds and runs the Rust tests of a tier, each in a process of its own. It uses cargo-nextest if
//! that is installed.

mod binaries;
mod nextest;
mod plain;
mod summary;
#[cfg(test)]
mod tests;

use std::time::Instant;

use self::binaries::Binary;
use crate::packages::Scope;
use crate::step::{Failure, root};
use crate::tiers::{Tier, Tiers};
pub(crate) use summary::Summary;

/// Builds the tests of all tiers, and the programs and libraries that they use.
pub(crate) fn build(scope: &Scope) -> Result<(), Failure> {
    binaries::build(root(), scope).map(drop)
}

/// Runs the tests of one tier, and adds their results to `summary`. Fails if one of them fails.
pub(crate) fn run(tier: Tier, summary: &mut Summary) -> Result<(), Failure> {
    run_within(&Scope::Workspace, tier, summary)
}

/// As [`run`], for some packages. They need not have any test of that tier.
pub(crate) fn run_within(scope: &Scope, tier: Tier, summary: &mut Summary) -> Result<(), Failure> {
    run_some(scope, tier, |_| true, summary)
}

/// Runs the quick tests that a plain `cargo test` leaves out.
pub(crate) fn run_rest(summary: &mut Summary) -> Result<(), Failure> {
    run_some(
        &Scope::Workspace,
        Tier::Quick,
        |binary| !binary.is_default,
        summary,
    )
}

fn run_some(
    scope: &Scope,
    tier: Tier,
    is_wanted: fn(&Binary) -> bool,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let tiers = Tiers::read()?;
    let mut binaries = binaries::build(root(), scope)?;
    for binary in &mut binaries {
        binary.select(&tiers, tier)?;
    }
    binaries.retain(|binary| is_wanted(binary) && !binary.tests.is_empty());
    if binaries.is_empty() {
        return match scope {
            Scope::Workspace => Err(Failure::check("cannot run the tests", "this tier has none")),
            Scope::Only(_) => Ok(()),
        };
    }
    let started = Instant::now();
    let results = match nextest::is_installed() {
        true => nextest::run(root(), scope, &binaries)?,
        false => plain::run(&binaries)?,
    };
    summary.add(results, started.elapsed())
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
