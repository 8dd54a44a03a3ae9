//! Flips every bit of a small region and of a small medium in turn. See `docs/internals/testing.md`
//! for the expected results.

use crate::step::{self, Failure, cargo, shown};

/// What to flip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flips {
    /// Region and medium.
    All,
    /// Only the region.
    Region,
    /// Only the medium.
    Medium,
}

impl Flips {
    /// Parses `--region` or `--medium`.
    pub(crate) fn parse(arguments: &[&str]) -> Result<Self, String> {
        match arguments {
            [] => Ok(Self::All),
            ["--region"] => Ok(Self::Region),
            ["--medium"] => Ok(Self::Medium),
            [unknown, ..] => Err(format!("unknown option, or too many: {unknown}")),
        }
    }

    /// Runs the tests in a release build.
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self != Self::Medium {
            every("every bit of a region", "outlive-layout", &["flips"])?;
        }
        if self != Self::Region {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_or_refused_by_name() {
        assert_eq!(Flips::parse(&[]), Ok(Flips::All));
        assert_eq!(Flips::parse(&["--region"]), Ok(Flips::Region));
        assert_eq!(Flips::parse(&["--medium"]), Ok(Flips::Medium));
        for wrong in [&["--bits"][..], &["--region", "--medium"]] {
            assert!(Flips::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
