//! The copies of mirrored regions: how they do, and what they need.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use outlive::{CopyState, Primary, Receipt, RegionMember, RegionView, Session, StatusView};

use crate::attention::Problem;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::count;

/// Most regions that one line names.
const NAMED: usize = 3;

/// How long a command waits for a copy that is catching up. One that was away for long takes
/// longer, and goes on catching up while the command works.
const CATCH_UP: Duration = Duration::from_secs(10);

/// On how many units a command's data must be.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Demand {
    /// Succeed only if the data is on so many units; --retry-for says how long to wait for them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=2))]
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

/// What is wrong with a mirrored region, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// Too few members are left to decide which copies are up to date.
    Majority,
    /// No copy that is left has everything.
    WholeCopy,
    /// A copy is away, or does not have everything yet.
    Copies,
    /// All copies are there, but after one more loss there is no majority.
    Votes,
}

/// Waits until all copies in reach have everything. Only one of them has that for certain when a
/// region was just opened, and a command that ends soon would leave the other one behind.
pub(crate) fn await_copies(session: &Session, primary: &Primary) -> outlive::Result<()> {
    let region = session.describe(primary.name())?;
    let in_reach = region
        .members
        .iter()
        .filter(|member| !member.witness && member.reachable);
    let in_reach = u32::try_from(in_reach.count()).unwrap_or(u32::MAX);
    if !primary.await_copies(in_reach, CATCH_UP)? {
        tracing::error!(
            region = primary.name(),
            "a copy is still catching up: until it has everything, only the other one has what is stored now"
        );
    }
    Ok(())
}

/// The mirrored regions in a status.
pub(crate) fn of(status: &StatusView) -> impl Iterator<Item = Mirrored<'_>> {
    status.regions.iter().filter_map(Mirrored::of)
}

/// The attention lines. Regions with the same need and the same members share one.
pub(crate) fn problems(status: &StatusView) -> Vec<Problem> {
    let mut alike: BTreeMap<(Need, String), Vec<&str>> = BTreeMap::new();
    for mirrored in of(status) {
        if let Some(need) = mirrored.need() {
            let same = alike.entry((need, mirrored.advice(need))).or_default();
            same.push(&mirrored.region.name);
        }
    }
    let line = |((need, advice), names): (&(Need, String), &Vec<&str>)| {
        Problem::new(need.label(), format!("{}: {advice}", named(names)))
    };
    alike.iter().map(line).collect()
}

impl<'a> Mirrored<'a> {
    /// `None` for a region on one unit.
    pub(crate) fn of(region: &'a RegionView) -> Option<Self> {
        (!region.members.is_empty()).then_some(Self { region })
    }

    /// Copies that the region should have.
    pub(crate) fn copies(&self) -> usize {
        self.region
            .members
            .iter()
            .filter(|member| !member.witness)
            .count()
    }

    /// Copies in reach that have everything that was committed.
    pub(crate) fn whole_copies(&self) -> usize {
        let copies = self.region.members.iter().filter(|member| !member.witness);
        copies.filter(|member| self.part(member) == Part::Whole).count()
    }

    /// Members in reach.
    pub(crate) fn votes(&self) -> usize {
        self.region
            .members
            .iter()
            .filter(|member| self.is_there(member))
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
        text
    }

    fn member_text(&self, member: &RegionMember) -> String {
        let host = host(member);
        match self.part(member) {
            Part::Away => format!("{host} away"),
            Part::CutOff => format!("{host} cut off"),
            Part::Mending if member.witness => format!("{host} joins"),
            _ if member.witness => format!("{host} votes"),
            Part::Mending => format!("{host} mending ({} %)", member.percent),
            Part::Behind => format!("{host} behind"),
            // The region was not opened since the manager started.
            Part::Whole if member.state.is_none() => host.to_owned(),
            Part::Whole => format!("{host} in sync"),
        }
    }

    fn part(&self, member: &RegionMember) -> Part {
        match member.state {
            _ if !member.reachable => Part::Away,
            Some(CopyState::Away) if self.region.owner_alive => Part::CutOff,
            Some(CopyState::Mending) if self.region.owner_alive => Part::Mending,
            Some(CopyState::Away | CopyState::Mending) if !member.witness => Part::Behind,
            _ => Part::Whole,
        }
    }

    fn is_there(&self, member: &RegionMember) -> bool {
        !matches!(self.part(member), Part::Away | Part::CutOff)
    }

    /// The region's most urgent need.
    fn need(&self) -> Option<Need> {
        let majority = self.region.members.len() / 2 + 1;
        match (self.votes(), self.whole_copies()) {
            (votes, _) if votes < majority => Some(Need::Majority),
            (_, 0) => Some(Need::WholeCopy),
            (_, whole) if whole < self.copies() => Some(Need::Copies),
            (votes, _) if votes == majority => Some(Need::Votes),
            _ => None,
        }
    }

    /// What it means, and what to do.
    fn advice(&self, need: Need) -> String {
        let hosts = |is_one: &dyn Fn(&RegionMember) -> bool| {
            let hosts = self
                .region
                .members
                .iter()
                .filter(|member| is_one(member))
                .map(host);
            hosts.collect::<Vec<_>>().join(" and ")
        };
        let away = hosts(&|member| !self.is_there(member));
        let behind = hosts(&|member| self.part(member) == Part::Behind);
        match need {
            Need::Majority => format!(
                "{away} are away, so opening and takeovers wait, and commits may; start the units there again"
            ),
            Need::WholeCopy => {
                format!(
                    "what was committed last is only on {away}, which is away; start the unit there again"
                )
            }
            Need::Copies if !away.is_empty() => {
                format!("the copy on {away} is away; start the unit there again, or replace it")
            }
            Need::Copies if !behind.is_empty() => {
                format!("the copy on {behind} lacks something, and catches up when the region is opened")
            }
            Need::Copies => {
                let mending = hosts(&|member| self.part(member) == Part::Mending);
                format!("the copy on {mending} is catching up")
            }
            Need::Votes => {
                format!("one more loss stops commits; start the unit on {away} again, or replace it")
            }
        }
    }
}

impl Need {
    fn label(self) -> &'static str {
        match self {
            Self::Majority => "NO MAJORITY",
            Self::WholeCopy => "NO COPY",
            Self::Copies => "ONE COPY",
            Self::Votes => "NO SPARE",
        }
    }
}

/// Where a member runs. A unit in the manager's own process has no address that would say so.
fn host(member: &RegionMember) -> &str {
    match member.host.as_str() {
        "" => "the manager's host",
        host => host,
    }
}

fn named(regions: &[&str]) -> String {
    match regions {
        [one] => format!("region {one}"),
        few if few.len() <= NAMED => format!("regions {}", few.join(", ")),
        many => format!(
            "regions {} and {} more",
            many[..NAMED].join(", "),
            many.len() - NAMED
        ),
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;
    use v1::CopyState::{Away, InSync, Mending, Unspecified};

    use super::*;

    /// A status with these regions. Each has copies on a and b, and c votes, in these states;
    /// `None`: the manager does not reach the unit.
    fn status(names: &[&str], owner_alive: bool, states: [Option<v1::CopyState>; 3]) -> StatusView {
        let member = |(host, state): (&str, Option<v1::CopyState>)| v1::RegionMember {
            host: host.to_owned(),
            role: match host {
                "c" => v1::MemberRole::Witness.into(),
                _ => v1::MemberRole::Mirror.into(),
            },
            reachable: state.is_some(),
            state: state.unwrap_or_default().into(),
            percent: 43,
            ..v1::RegionMember::default()
        };
        let region = |name: &&str| v1::Region {
            name: (*name).to_owned(),
            owner_alive,
            members: ["a", "b", "c"].into_iter().zip(states).map(member).collect(),
            ..v1::Region::default()
        };
        StatusView::from(v1::StatusResponse {
            regions: names.iter().map(region).collect(),
            ..v1::StatusResponse::default()
        })
    }

    #[test]
    fn each_state_of_the_members_has_its_text_and_its_need() {
        let whole = Some(InSync);
        let cases = [
            (true, [whole; 3], "a in sync, b in sync; c votes", None),
            // Nobody has opened the region since the manager started.
            (false, [Some(Unspecified); 3], "a, b; c votes", None),
            (
                true,
                [whole, Some(Mending), whole],
                "a in sync, b mending (43 %); c votes",
                Some(Need::Copies),
            ),
            (
                true,
                [whole, Some(Away), whole],
                "a in sync, b cut off; c votes",
                Some(Need::Copies),
            ),
            // It was away from the last owner, and is back.
            (
                false,
                [whole, Some(Away), Some(Away)],
                "a in sync, b behind; c votes",
                Some(Need::Copies),
            ),
            (
                true,
                [whole, whole, None],
                "a in sync, b in sync; c away",
                Some(Need::Votes),
            ),
            (
                true,
                [whole, None, None],
                "a in sync, b away; c away",
                Some(Need::Majority),
            ),
            (
                false,
                [None, Some(Mending), whole],
                "a away, b behind; c votes",
                Some(Need::WholeCopy),
            ),
        ];
        for (owner_alive, states, text, need) in cases {
            let status = status(&["orders"], owner_alive, states);
            let mirrored = of(&status).next().unwrap();
            assert_eq!(mirrored.text(), format!("2 copies: {text}"));
            assert_eq!(mirrored.need(), need, "{text}");
            assert_eq!(problems(&status).len(), usize::from(need.is_some()));
        }
    }

    #[test]
    fn regions_with_the_same_need_share_a_line() {
        let lost = [Some(InSync), None, Some(InSync)];
        let lines = problems(&status(&["q", "r", "s", "t", "u"], true, lost));
        assert_eq!(
            lines.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "ONE COPY    regions q, r, s and 2 more: the copy on b is away; start the unit there again, or replace it"
            ]
        );
    }
}
