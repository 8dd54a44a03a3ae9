//! How a reader notices that its mirror is not in sync any more, or has fallen silent.

use std::time::{Duration, Instant};

use outlive_layout::view::View;
use outlive_layout::{RegionId, UnitId};

use super::arrival::Arrival;
use super::member_links::MemberLinks;
use super::staleness::remembers;
use super::timeouts::READER_SILENCE;
use crate::Session;
use crate::link::Link;
use crate::status::RegionView;

/// What a reader knows about the views of its region.
pub(crate) struct ViewCheck {
    region: RegionId,
    /// The unit that is read, and how long its answers take at best.
    unit: UnitId,
    pub(super) round_trip: Duration,
    /// Bytes that the connection to it reaches.
    pub(super) len: u64,
    /// The view by which it was chosen.
    pub(super) view: View,
    pub(super) others: MemberLinks,
}

/// A reader that has left its mirror. It is still connected to the members.
pub(crate) struct Detached {
    pub(super) region: RegionView,
    /// The unit that it prefers: the one that it has read, unless it has left for a nearer one.
    pub(super) followed: UnitId,
    /// Until when the next choice waits for that unit, although the others are enough.
    pub(super) awaited_until: Option<Instant>,
    pub(super) links: MemberLinks,
}

impl Detached {
    /// `None` for a region on one unit.
    pub(crate) fn of(mut reader: Link) -> Option<Self> {
        let ViewCheck {
            unit,
            round_trip,
            others: mut links,
            ..
        } = reader.view_check.take()?;
        let region = reader.region.clone();
        links.members.push(Arrival::of_reader(unit, round_trip, reader));
        links.take_late(None);
        Some(Self {
            region,
            followed: unit,
            awaited_until: None,
            links,
        })
    }
}

impl ViewCheck {
    pub(super) fn new(read: &Arrival, view: View, others: MemberLinks) -> Self {
        Self {
            region: RegionId(read.data.region.0),
            unit: read.unit,
            round_trip: read.round_trip,
            len: read.data.len,
            view,
            others,
        }
    }

    /// The unit that is read.
    pub(crate) fn unit(&self) -> UnitId {
        self.unit
    }

    /// How many copies had every committed set when the reader began.
    pub(crate) fn copies(&self) -> u32 {
        self.view
            .members
            .iter()
            .map(|member| u32::from(member.in_sync))
            .sum()
    }

    /// The incarnations of the other members.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = u64> + Clone {
        self.others.members.iter().map(Arrival::unique_incarnation)
    }

    /// Waits briefly until the reader is connected to `count` members, with the one that it reads.
    pub(crate) fn await_members(&mut self, count: usize) {
        self.others.await_late(self.unit, count.saturating_sub(1));
    }

    /// The times of the last heartbeats that the other members have shown, by the owner's clock.
    pub(crate) fn heartbeats_ns(&self) -> impl Iterator<Item = u64> {
        self.others
            .members
            .iter()
            .filter_map(|member| member.heartbeat_ns)
    }

    /// The unit that is read, and the other members that answer.
    pub(crate) fn answering(&self) -> impl Iterator<Item = UnitId> {
        self.others.answering().chain([self.unit])
    }

    /// After how much silence of its mirror the reader should turn to another one.
    pub(crate) fn patience(&self) -> Duration {
        READER_SILENCE + 2 * self.round_trip
    }

    /// Whether the copies of the view at the unit that is read are no newer than the view by which
    /// it was chosen. R7: otherwise the unit may have been dropped and resynced since, and the
    /// reader begins again, even if the newer view names the unit, too.
    pub(crate) fn confirms(&self, copies: [&[u8]; 2]) -> bool {
        let mut views = copies
            .into_iter()
            .filter_map(|copy| View::decode(self.region, copy));
        views.all(|view| self.knows(view.order()))
    }

    /// Whether a view of this order is no newer than the one by which the unit was chosen.
    pub(crate) fn knows(&self, order: (u64, u64)) -> bool {
        order <= self.view.order()
    }

    /// Whether a member of the region is not connected, has long been silent, or is short (R13).
    pub(crate) fn misses_member(&self) -> bool {
        self.missing().next().is_some()
    }

    fn missing(&self) -> impl Iterator<Item = UnitId> {
        let units = self.view.members.iter().map(|member| member.unit);
        units.filter(|unit| *unit != self.unit && !self.others.has(*unit, self.len))
    }

    /// Asks the other members for their views, since an owner that has dropped the unit which is
    /// read cannot always tell it so. Returns whether the reader can stay: a majority shows no
    /// newer view. A member without a view has lost its data, and does not count. R12: one in doubt
    /// counts only when no further answer can be expected.
    pub(crate) fn check_others(&mut self) -> bool {
        self.others.take_late(Some(self.unit));
        let (known, read) = (&self.view, self.unit);
        let verdict = |heard: &[Arrival], counts: fn(&Arrival) -> bool| {
            let mut views = heard.iter().filter_map(Arrival::newest_view);
            let voters = heard.iter().filter(|member| counts(member));
            if views.any(|view| view.order() > known.order()) {
                return Some(false);
            }
            let voters = voters.map(|member| member.unit).chain([read]);
            known.is_majority(voters).then_some(true)
        };
        let answered = self.others.ask(|heard| verdict(heard, remembers).is_some());
        verdict(&self.others.members[..answered], |member| {
            member.newest_view().is_some()
        })
        .unwrap_or(false)
    }

    /// Connects in the background to members that are missing; see [`MemberLinks::seek`].
    pub(crate) fn seek_members(&mut self, session: &Session, region: (&str, crate::status::RegionId)) {
        let missing = self.missing().collect();
        self.others.seek(missing, session, region);
    }
}
