//! Creating a region, which takes as long as the unit needs to zero its space.

use clap::Args;
use outlive::group::Group;
use outlive::status::RegionView;
use outlive::{RegionSpec, Session};

use crate::output::Output;
use crate::progress;

/// The mirrors of a region that a command creates.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Copies {
    /// Mirrors of a new region, each on another host; default: 3 on three hosts, 2 if one of them
    /// only votes, and 1 on fewer
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=3))]
    copies: Option<u32>,
    /// Let commits to a new region wait while fewer mirrors than this are in sync; default: 2 for
    /// three mirrors, and 1 for fewer
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=3))]
    min_copies: Option<u32>,
}

impl Copies {
    pub(crate) fn of(self, spec: RegionSpec) -> RegionSpec {
        spec.copies(self.copies.unwrap_or(0))
            .min_copies(self.min_copies.unwrap_or(0))
    }

    pub(crate) fn of_group(self, group: Group) -> Group {
        group
            .copies(self.copies.unwrap_or(0))
            .min_copies(self.min_copies.unwrap_or(0))
    }

    /// Says on standard error if the region exists and has other mirrors than the options ask for.
    /// A member must still start then: an operator may have changed the region since.
    pub(crate) fn warn_if_other(self, session: &Session, name: &str, output: Output) {
        if let Some(text) = session.other_copies(name, &self.of(RegionSpec::checkpoint(0))) {
            output.warn(&text);
        }
    }
}

/// Creates a region, with a spinner while it waits.
pub(crate) fn create(session: &Session, name: &str, spec: &RegionSpec) -> outlive::Result<RegionView> {
    let bar = progress::spinner("making the region's space zero");
    let created = session.create_and_wait(name, spec);
    bar.finish_and_clear();
    created
}
