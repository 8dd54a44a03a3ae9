//! Waits for the mirrors of a region.

use std::time::Duration;

use clap::Args;
use outlive::status::RegionView;
use outlive::{Primary, Receipt, Session};
pub(crate) use outlive_server::health::mirrors::text;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::count;

/// How long a command waits for the resync of a mirror. After a long absence it takes longer, and
/// continues while the command works.
const RESYNC: Duration = Duration::from_secs(10);

/// On how many units a command's data must be.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Demand {
    /// Succeed only when this many mirrors have the data; --retry-for says how long to wait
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

/// Whether the next commit will be on every mirror of the region.
pub(crate) fn are_all_in_sync(region: &RegionView, primary: &Primary) -> bool {
    primary.copies() as usize >= region.members.iter().filter(|member| !member.witness).count()
}

/// Waits until all reachable mirrors are in sync, because a short command would end before their
/// resync. Fails if they are too few for a commit, which would wait without a limit.
pub(crate) fn await_copies(session: &Session, primary: &Primary) -> outlive::Result<()> {
    let region = session.describe(primary.name())?;
    let reachable = region
        .members
        .iter()
        .filter(|member| !member.witness && member.reachable);
    let reachable = u32::try_from(reachable.count()).unwrap_or(u32::MAX);
    let have_all = primary.await_copies(reachable, RESYNC)?;
    primary.await_min_copies()?;
    if !have_all {
        tracing::error!(
            region = primary.name(),
            "a mirror is still being resynced: until then it lacks what is stored now"
        );
    }
    Ok(())
}
