//! Flips every bit of a small region and of a small medium in turn. See `docs/internals/testing.md`
//! for the expected results.

use crate::step::{self, Failure, cargo, shown};

/// Flip every bit of a small region and of a small medium in turn
#[derive(clap::Args)]
#[group(multiple = false)]
pub(crate) struct Flips {
    /// Only the region
    #[arg(long)]
    region: bool,
    /// Only the medium
    #[arg(long)]
    medium: bool,
}

impl Flips {
    /// Runs the tests in a release build.
    pub(crate) fn run(self) -> Result<(), Failure> {
        if !self.medium {
            every("every bit of a region", "outlive-layout", &["flips"])?;
        }
        if !self.region {
            every("every bit of a medium", "outlive-cli", &["suite", "medium_flips"])?;
        }
        Ok(())
    }
}

/// `tests` is the name of a test program, and of a module in it.
fn every(what: &str, package: &str, tests: &[&str]) -> Result<(), Failure> {
    step::run(what, || {
        let mut command = cargo(&["test", "--release", "--locked", "--package", package, "--test"]);
        command.args(tests).args(["--", "--nocapture"]);
        shown(command.env("OUTLIVE_FLIPS_EVERY", "1"))
    })
}
