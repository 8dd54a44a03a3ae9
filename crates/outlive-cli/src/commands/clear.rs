//! `outlive clear`: hides a region's sets from ordinary reads.

use clap::Args;

use crate::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::open_args::OpenArgs;
use crate::views;

/// Clear a region's sets
///
/// Ordinary reads no longer return them. `load --cleared` can still read the last verified
/// checkpoint, until a newer one is verified.
#[derive(Debug, Args)]
pub(crate) struct Clear {
    /// The region
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    opening: OpenArgs,
}

impl Clear {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let target = self.opening.connect(invocation, &self.name)?;
        confirm::destroying(&format!("clearing every set of region {}", self.name), self.yes)?;
        let primary = self.opening.open(&target)?;
        let receipt = primary.clear()?.wait()?;
        primary.close()?;
        invocation.output.result(&views::receipt(&receipt), || {
            format!("cleared region {}: {receipt}", self.name)
        })
    }
}
