//! The copies of mirrored regions: how they do.

mod needs;

use std::time::Duration;

use clap::Args;
use outlive::{CopyState, Primary, Receipt, RegionMember, RegionView, Session, StatusView};

pub(crate) use self::needs::{problems, remarks, repairs};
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

/// A region that lies on several units.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mirrored<'a> {
    pub(crate) region: &'a RegionView,
}

/// What a member does for its region now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Votes, and has everything if it is a copy.
    Whole,
    /// Gets new sets, and does not have all earlier ones yet.
    Mending,
    /// Lacks sets, and nobody mends it, because the region has no owner.
    Behind,
    /// The manager reaches it, and the region's owner does not.
    CutOff,
    Away,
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

/// A region's copies, for people.
pub(crate) fn text(region: &RegionView) -> String {
    match (Mirrored::of(region), &region.single_copy) {
        (Some(mirrored), _) => mirrored.text(),
        (None, Some(copy)) => format!("1 copy: {}", host(&copy.host)),
        (None, None) => "1 copy".to_owned(),
    }
}

/// The mirrored regions in a status.
pub(crate) fn of(status: &StatusView) -> impl Iterator<Item = Mirrored<'_>> {
    status.regions.iter().filter_map(Mirrored::of)
}

impl<'a> Mirrored<'a> {
    /// `None` for a region on one unit.
    pub(crate) fn of(region: &'a RegionView) -> Option<Self> {
        (!region.members.is_empty()).then_some(Self { region })
    }

    /// Copies that the region should have.
    pub(crate) fn copies(&self) -> usize {
        self.region.copies as usize
    }

    /// Copies in reach that are not known to lack something that was committed.
    pub(crate) fn whole_copies(&self) -> usize {
        let copies = self.region.members.iter().filter(|member| !member.witness);
        copies.filter(|member| self.part(member) == Part::Whole).count()
    }

    /// Members in reach, without a witness that has no view yet.
    pub(crate) fn votes(&self) -> usize {
        let joins = |member: &RegionMember| member.witness && self.part(member) == Part::Mending;
        let members = self.region.members.iter();
        members
            .filter(|member| self.is_there(member) && !joins(member))
            .count()
    }

    /// `2 copies: a in sync, b mending (43 %); c votes`
    pub(crate) fn text(&self) -> String {
        let list = |witness: bool| {
            let those = self
                .region
                .members
                .iter()
                .filter(|member| member.witness == witness);
            those.map(|member| self.member_text(member)).collect::<Vec<_>>()
        };
        let (copies, witnesses) = (list(false), list(true));
        let mut text = format!("{} copies: {}", copies.len(), copies.join(", "));
        if !witnesses.is_empty() {
            text.push_str(&format!("; {}", witnesses.join(", ")));
        }
        if self.region.min_copies > 1 {
            text.push_str(&format!("; a commit needs {}", self.region.min_copies));
        }
        text
    }

    fn member_text(&self, member: &RegionMember) -> String {
        let host = host(&member.host);
        match self.part(member) {
            Part::Away => format!("{host} away"),
            Part::CutOff => format!("{host} cut off"),
            Part::Mending if member.witness => format!("{host} joins"),
            _ if member.witness => format!("{host} votes"),
            _ if member.damage.is_some() => format!("{host} damaged"),
            Part::Mending => format!("{host} mending ({} %)", member.percent),
            Part::Behind => format!("{host} behind"),
            // The manager has not learnt it yet.
            Part::Whole if member.state.is_none() => host.to_owned(),
            Part::Whole => format!("{host} in sync"),
        }
    }

    fn part(&self, member: &RegionMember) -> Part {
        match member.state {
            _ if !member.reachable => Part::Away,
            Some(CopyState::Away) if self.region.owner_alive => Part::CutOff,
            Some(CopyState::Mending) if self.region.owner_alive || member.witness => Part::Mending,
            Some(CopyState::Away | CopyState::Mending) if !member.witness => Part::Behind,
            _ => Part::Whole,
        }
    }

    fn is_there(&self, member: &RegionMember) -> bool {
        !matches!(self.part(member), Part::Away | Part::CutOff)
    }
}

/// Where a unit runs. A unit in the manager's own process has no address that would say so.
pub(crate) fn host(name: &str) -> &str {
    match name {
        "" => "the manager's host",
        host => host,
    }
}
