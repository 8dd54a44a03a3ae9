//! The copies of mirrored regions: how they do.

mod needs;

use outlive::{CopyState, RegionMember, RegionView, StatusView};

pub use self::needs::{problems, remarks, repairs};

/// A region that lies on several units.
#[derive(Clone, Copy, Debug)]
pub struct Mirrored<'a> {
    /// The region.
    pub region: &'a RegionView,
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

/// A region's copies, for people.
pub fn text(region: &RegionView) -> String {
    match (Mirrored::of(region), &region.single_copy) {
        (Some(mirrored), _) => mirrored.text(),
        (None, Some(copy)) => format!("1 copy: {}", host(&copy.host)),
        (None, None) => "1 copy".to_owned(),
    }
}

/// The mirrored regions in a status.
pub fn of(status: &StatusView) -> impl Iterator<Item = Mirrored<'_>> {
    status.regions.iter().filter_map(Mirrored::of)
}

impl<'a> Mirrored<'a> {
    /// `None` for a region on one unit.
    pub fn of(region: &'a RegionView) -> Option<Self> {
        (!region.members.is_empty()).then_some(Self { region })
    }

    /// Copies that the region should have.
    pub fn copies(&self) -> usize {
        self.region.copies as usize
    }

    /// Copies in reach that are not known to lack something that was committed.
    pub fn whole_copies(&self) -> usize {
        let copies = self.region.members.iter().filter(|member| !member.witness);
        copies.filter(|member| self.part(member) == Part::Whole).count()
    }

    /// Members in reach, without a witness that has no view yet.
    pub fn votes(&self) -> usize {
        let joins = |member: &RegionMember| member.witness && self.part(member) == Part::Mending;
        let members = self.region.members.iter();
        members
            .filter(|member| self.is_there(member) && !joins(member))
            .count()
    }

    /// `2 copies: a in sync, b mending (43 %); c votes`
    pub fn text(&self) -> String {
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
pub fn host(name: &str) -> &str {
    match name {
        "" => "the manager's host",
        host => host,
    }
}
