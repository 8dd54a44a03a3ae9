//! Waits for the mirrors of a region.

use std::time::Duration;

use clap::Args;
use outlive::{Primary, Receipt, Session};
pub(crate) use outlive_server::health::mirrors::text;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::count;

/// How long a command waits for a copy that is catching up. One that was away for long takes
/// longer, and goes on catching up while the command works.
const CATCH_UP: Duration = Duration::from_secs(10);

/// On how many units a command's data must be.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Demand {
    /// Succeed only if the data is on so many units; --retry-for says how long to wait for them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=3))]
    copies: Option<u32>,
}

impl Demand {
    /// Waits until a committed set is on enough units. The receipt then says so.
    pub(crate) fn wait(
        self,
        invocation: &Invocation,
        primary: &Primary,
        receipt: &mut Receipt,
    ) -> Result<(), Failure> {
        let Some(copies) = self.copies.filter(|copies| *copies > receipt.copies) else {
            return Ok(());
        };
        if primary.await_copies(copies, invocation.retry_for)? {
            receipt.copies = copies;
            return Ok(());
        }
        let message = format!(
            "set {} of region {} is stored, but only on {}: `outlive status` says which copy is missing",
            receipt.sequence,
            primary.name(),
            count(u64::from(receipt.copies), "unit")
        );
        Err(Failure::new(Exit::Unreachable, message))
    }
}

/// Waits until all copies in reach have everything: a command that ends soon would leave one behind
/// that is being mended. Fails if they are too few for a commit, which would wait without a limit.
pub(crate) fn await_copies(session: &Session, primary: &Primary) -> outlive::Result<()> {
    let region = session.describe(primary.name())?;
    let in_reach = region
        .members
        .iter()
        .filter(|member| !member.witness && member.reachable);
    let in_reach = u32::try_from(in_reach.count()).unwrap_or(u32::MAX);
    let have_all = primary.await_copies(in_reach, CATCH_UP)?;
    primary.await_min_copies()?;
    if !have_all {
        tracing::error!(
            region = primary.name(),
            "a copy is still catching up: until it has everything, it lacks what is stored now"
        );
    }
    Ok(())
}
