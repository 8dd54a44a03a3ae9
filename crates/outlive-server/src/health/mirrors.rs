//! The members of mirrored regions: which are in sync, and which vote.

mod needs;

use outlive::status::{CopyState, RegionMember, RegionView, StatusView};

pub(super) use self::needs::{notes, problems, repairs};

/// A region that lies on several units.
#[derive(Clone, Copy, Debug)]
pub struct Mirrored<'a> {
    /// The region.
    pub region: &'a RegionView,
}

/// What a member does for its region now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Votes, and has everything if it is a mirror.
    InSync,
    /// Gets new sets, and does not have all earlier ones yet.
    Resyncing,
    /// Gets every set, but too late for commits to wait for it.
    Late,
    /// Lacks sets. No resync runs, because the region has no owner or the mirror must grow first.
    Behind,
    /// The manager reaches it, and the region's owner does not.
    CutOff,
    Unreachable,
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

    /// Mirrors that the region should have.
    pub fn copies(&self) -> usize {
        self.region.copies as usize
    }

    /// Reachable mirrors that are not known to lack something that was committed.
    pub fn whole_copies(&self) -> usize {
        let copies = self.region.members.iter().filter(|member| !member.witness);
        copies.filter(|member| self.part(member) == Part::InSync).count()
    }

    /// Reachable members, without a witness that has no view yet.
    pub fn votes(&self) -> usize {
        let joins = |member: &RegionMember| member.witness && self.part(member) == Part::Resyncing;
        let members = self.region.members.iter();
        members
            .filter(|member| self.takes_part(member) && !joins(member))
            .count()
    }

    /// `2 copies: a in sync, b mending (43 %); c votes`. The states have their names in JSON.
    pub fn text(&self) -> String {
        let list = |witness: bool| {
            let members = self
                .region
                .members
                .iter()
                .filter(|member| member.witness == witness);
            members.map(|member| self.member_text(member)).collect::<Vec<_>>()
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
        let host = place(member);
        match self.part(member) {
            Part::Unreachable => format!("{host} away"),
            Part::CutOff => format!("{host} cut off"),
            Part::Resyncing if member.witness => format!("{host} joins"),
            _ if member.witness => format!("{host} votes"),
            _ if member.damage.is_some() => format!("{host} damaged"),
            Part::Resyncing | Part::Late => format!("{host} mending ({} %)", member.percent),
            Part::Behind => format!("{host} behind"),
            // The manager has not learnt it yet.
            Part::InSync if member.state.is_none() => host.to_owned(),
            Part::InSync => format!("{host} in sync"),
        }
    }

    fn part(&self, member: &RegionMember) -> Part {
        match member.state {
            _ if !member.reachable => Part::Unreachable,
            Some(CopyState::Away) if member.missing_bytes > 0 => Part::Behind,
            Some(CopyState::Away) if self.region.owner_alive => Part::CutOff,
            Some(CopyState::Mending) if self.region.owner_alive && member.percent == 100 => Part::Late,
            Some(CopyState::Mending) if self.region.owner_alive || member.witness => Part::Resyncing,
            Some(CopyState::Away | CopyState::Mending) if !member.witness => Part::Behind,
            _ => Part::InSync,
        }
    }

    fn takes_part(&self, member: &RegionMember) -> bool {
        !matches!(self.part(member), Part::Unreachable | Part::CutOff)
    }
}

/// Whether the member's unit was removed, or replaced by one with a new medium. The manager then
/// knows no host for it. An unreachable unit in the manager's own process looks the same.
fn is_given_up(member: &RegionMember) -> bool {
    !member.reachable && member.host.is_empty()
}

fn place(member: &RegionMember) -> &str {
    match is_given_up(member) {
        true => "a former or unnamed unit",
        false => host(&member.host),
    }
}

/// Where a unit runs. A unit in the manager's own process has no address that would say so.
pub fn host(name: &str) -> &str {
    match name {
        "" => "the manager's host",
        host => host,
    }
}
