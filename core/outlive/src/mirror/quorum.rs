//! Which mirrors are in sync, as the region's owner records it in views: no I/O and no time.
//!
//! The rules R1 to R6 are those of `docs/internals/mirroring.md`.

use std::collections::VecDeque;

use outlive_layout::view::{MAX_MEMBERS, View};
use outlive_layout::{MemberRole, UnitId, ViewMember};

use super::members::Members;

/// A region has more members only while one takes the place of another.
pub(super) const USUAL_MEMBERS: usize = 3;

/// See the module.
#[derive(Debug)]
pub(super) struct Quorum {
    generation: u64,
    persistent: bool,
    records: Vec<MemberRecord>,
    /// The newest settled view and all later ones, oldest first. Before one is settled: all.
    views: VecDeque<Posted>,
    /// The mirror that held the region alone before, until it has confirmed a view. Only the other
    /// members' views say that the data is there.
    origin: Option<usize>,
}

/// What the owner knows of one member.
#[derive(Debug)]
struct MemberRecord {
    /// A unit that was replaced keeps its index until another one takes it.
    is_member: bool,
    unit: UnitId,
    role: MemberRole,
    incarnation: u64,
    /// Its incarnation when it last became in sync. R12: a mirror that returns before a view has
    /// left it out must stay in doubt.
    synced_incarnation: u64,
    /// Number of the newest view of this owner that the member has confirmed.
    confirmed: u64,
    /// Set if the member had no valid view when it was connected, to the number of the newest view
    /// at that time.
    blank_since: Option<u64>,
}

impl MemberRecord {
    fn new(unit: UnitId, role: MemberRole, blank_since: Option<u64>) -> Self {
        Self {
            is_member: true,
            unit,
            role,
            incarnation: 0,
            synced_incarnation: 0,
            confirmed: 0,
            blank_since,
        }
    }
}

/// A view that was posted.
#[derive(Clone, Copy, Debug)]
struct Posted {
    number: u64,
    in_sync: Members,
    is_settled: bool,
}

impl Quorum {
    /// For the members of the authoritative view.
    pub(super) fn new(generation: u64, view: &View) -> Self {
        let record = |member: &ViewMember| MemberRecord::new(member.unit, member.role, None);
        let in_sync = view.members.iter().position(|member| member.in_sync);
        Self {
            generation,
            persistent: true,
            records: view.members.iter().map(record).collect(),
            views: VecDeque::new(),
            origin: in_sync.filter(|_| view.grown),
        }
    }

    /// Whether the owner's commits are persistent. If not, a mirror counts as in sync only in its
    /// present incarnation.
    pub(super) fn commits_persist(&mut self, persistent: bool) {
        self.persistent = persistent;
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// The index of a unit, if it is a member.
    pub(super) fn index_of(&self, unit: UnitId) -> Option<usize> {
        let mut members = self.members();
        members
            .find(|(_, record)| record.unit == unit)
            .map(|(index, _)| index)
    }

    pub(super) fn unit(&self, index: usize) -> UnitId {
        self.records[index].unit
    }

    pub(super) fn is_member(&self, index: usize) -> bool {
        self.records[index].is_member
    }

    pub(super) fn is_mirror(&self, index: usize) -> bool {
        self.records[index].role == MemberRole::Mirror
    }

    /// Whether a member's fence at `generation` is the manager's way to ask for a report. It is no
    /// sign of a successor.
    pub(super) fn is_summons(&self, index: usize, generation: u64) -> bool {
        !self.is_mirror(index) && generation == self.generation
    }

    /// Whether a member counts in votes. R6: a blank one does not.
    pub(super) fn has_vote(&self, index: usize) -> bool {
        self.records[index].blank_since.is_none()
    }

    /// A member is connected. Without a valid view it is new, or has lost its data, or held the
    /// region alone.
    pub(super) fn connected(&mut self, index: usize, incarnation: u64, has_view: bool) {
        let newest = self.newest_number();
        let is_blank = !has_view && self.origin != Some(index);
        let record = &mut self.records[index];
        record.incarnation = incarnation;
        if is_blank {
            record.confirmed = 0;
            record.blank_since = Some(newest);
        }
    }

    /// Whether these units are the members.
    pub(super) fn has_members(&self, units: &[(UnitId, MemberRole)]) -> bool {
        units.iter().all(|(unit, _)| self.index_of(*unit).is_some())
            && self
                .members()
                .all(|(_, record)| units.iter().any(|(unit, _)| *unit == record.unit))
    }

    /// Changes the members, if the `reachable` ones can then settle a view. The next view must be
    /// posted immediately. A new member begins blank. Returns the indices of the removed units;
    /// `None` if nothing changed.
    pub(super) fn set_members(
        &mut self,
        units: &[(UnitId, MemberRole)],
        reachable: Members,
    ) -> Option<Members> {
        let stays = |record: &MemberRecord| units.iter().any(|(unit, _)| *unit == record.unit);
        let votes = self.members().filter(|(index, record)| {
            reachable.contains(*index) && record.blank_since.is_none() && stays(record)
        });
        let is_possible = 2 * votes.count() > units.len() && units.len() <= MAX_MEMBERS;
        let leaves_source = self
            .members()
            .any(|(index, record)| self.in_sync().contains(index) && stays(record));
        if self.has_members(units) || !is_possible || !leaves_source {
            return None;
        }
        let newest = self.newest_number();
        let gone: Members = self
            .members()
            .filter(|(_, record)| !stays(record))
            .map(|(index, _)| index)
            .collect();
        for (index, record) in self.records.iter_mut().enumerate() {
            record.is_member &= !gone.contains(index);
        }
        for (unit, role) in units {
            if self.index_of(*unit).is_some() {
                continue;
            }
            let record = MemberRecord::new(*unit, *role, Some(newest));
            // An index is free once no view that still counts names its former unit.
            let named = self
                .views
                .iter()
                .fold(Members::default(), |all, view| all.or(view.in_sync));
            let is_free = |index: &usize| !self.records[*index].is_member && !named.contains(*index);
            match (0..self.records.len()).find(is_free) {
                Some(free) => self.records[free] = record,
                None => self.records.push(record),
            }
        }
        Some(gone)
    }

    fn members(&self) -> impl Iterator<Item = (usize, &MemberRecord)> {
        self.records
            .iter()
            .enumerate()
            .filter(|(_, record)| record.is_member)
    }

    /// Number of indices in use: by members, and by units that were replaced.
    pub(super) fn index_count(&self) -> usize {
        self.records.len()
    }

    /// Records that another view was posted.
    pub(super) fn post(&mut self, number: u64, in_sync: Members) {
        let added = in_sync.without(self.in_sync());
        for (index, record) in self.records.iter_mut().enumerate() {
            if added.contains(index) {
                record.synced_incarnation = record.incarnation;
            }
        }
        self.views.push_back(Posted {
            number,
            in_sync,
            is_settled: false,
        });
    }

    /// The newest view, to be written to the members.
    pub(super) fn newest_view(&self, time_ns: u64) -> Option<View> {
        let newest = self.views.back()?;
        let members = self.members().map(|(index, record)| ViewMember {
            unit: record.unit,
            incarnation: match newest.in_sync.contains(index) {
                true => record.synced_incarnation,
                false => record.incarnation,
            },
            role: record.role,
            in_sync: newest.in_sync.contains(index),
        });
        Some(View {
            generation: self.generation,
            number: newest.number,
            persistent: self.persistent,
            grown: false,
            time_ns,
            members: members.collect(),
        })
    }

    pub(super) fn newest_number(&self) -> u64 {
        self.views.back().map_or(0, |view| view.number)
    }

    /// The mirrors that the newest view names.
    pub(super) fn in_sync(&self) -> Members {
        self.views.back().map_or(Members::default(), |view| view.in_sync)
    }

    /// A member has made this view persistent. R2: a view is settled once a majority of its members
    /// have confirmed it, or a later one of this owner.
    pub(super) fn confirmed(&mut self, index: usize, number: u64) {
        let record = &mut self.records[index];
        record.confirmed = record.confirmed.max(number);
        record.blank_since = None;
        self.origin.take_if(|origin| *origin == index);
        let is_settled = |view: &Posted| {
            let confirmed = self
                .members()
                .filter(|(_, record)| record.confirmed >= view.number);
            2 * confirmed.count() > self.members().count()
        };
        if let Some(settled) = self.views.iter().rposition(is_settled) {
            self.views.drain(..settled);
            self.views[0].is_settled = true;
        }
    }

    /// Whether the newest view is settled.
    pub(super) fn is_settled(&self) -> bool {
        self.views.back().is_some_and(|view| view.is_settled)
    }

    /// Whether these members are enough to settle a view. R6: a blank member has no vote.
    pub(super) fn can_settle(&self, reachable: Members) -> bool {
        let votes = |(index, record): &(usize, &MemberRecord)| {
            reachable.contains(*index) && record.blank_since.is_none()
        };
        2 * self.members().filter(votes).count() > self.members().count()
    }

    /// R1: the mirrors that must complete an operation before it is acknowledged: those of the
    /// newest settled view, and of every later one. R2: `None` before one is settled.
    pub(super) fn awaited(&self) -> Option<Members> {
        self.in_sync_since_settled(Members::or)
    }

    /// The mirrors that have every committed set, whichever of the posted views comes to count.
    pub(super) fn holders(&self) -> Members {
        self.in_sync_since_settled(Members::and).unwrap_or_default()
    }

    /// Combines the mirrors of the newest settled view with those of every later one.
    fn in_sync_since_settled(&self, combine: impl Fn(Members, Members) -> Members) -> Option<Members> {
        self.views.front().filter(|view| view.is_settled)?;
        self.views.iter().map(|view| view.in_sync).reduce(combine)
    }

    /// Whether the newest view may be written to a member. The mirror that held the region alone
    /// gets it first. R6: a blank one gets only a view that was posted after it was found blank,
    /// that does not name it in sync, and that all other members have confirmed.
    pub(super) fn takes_view(&self, index: usize) -> bool {
        let (Some(newest), record) = (self.views.back(), &self.records[index]) else {
            return false;
        };
        if self.origin.is_some_and(|origin| origin != index) {
            return false;
        }
        let Some(since) = record.blank_since else {
            return true;
        };
        let mut others = self.members().filter(|(other, _)| *other != index);
        newest.number > since
            && !newest.in_sync.contains(index)
            && others.all(|(_, other)| other.confirmed >= newest.number)
    }

    /// Whether a member waits for a view that is not posted yet: it was found blank after the
    /// newest one.
    pub(super) fn lacks_later_view(&self, index: usize) -> bool {
        self.records[index].blank_since == Some(self.newest_number())
    }

    /// R5: whether a mirror may be resynced. A settled view leaves it out, no later one names it,
    /// and the mirror itself has confirmed that.
    pub(super) fn may_resync(&self, index: usize) -> bool {
        let record = &self.records[index];
        let Some(awaited) = self.awaited() else {
            return false;
        };
        let settled = self.views.front().map_or(u64::MAX, |view| view.number);
        record.role == MemberRole::Mirror
            && record.blank_since.is_none()
            && !awaited.contains(index)
            && record.confirmed >= settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: usize = 0;
    const B: usize = 1;
    const W: usize = 2;

    fn quorum() -> Quorum {
        let roles = [MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness];
        Quorum::new(7, &View::first(units(roles)))
    }

    fn units(roles: [MemberRole; 3]) -> impl Iterator<Item = (UnitId, MemberRole)> {
        (0..).zip(roles).map(|(unit, role)| ([unit; 16], role))
    }

    fn set(indices: &[usize]) -> Members {
        indices.iter().copied().collect()
    }

    #[test]
    fn nothing_is_acknowledged_before_a_view_is_settled() {
        let mut quorum = quorum();
        assert_eq!(quorum.awaited(), None);
        quorum.post(1, set(&[A]));
        quorum.confirmed(A, 1);
        assert_eq!(quorum.awaited(), None, "on one of three");
        quorum.confirmed(W, 1);
        assert_eq!(quorum.awaited(), Some(set(&[A])));
    }

    #[test]
    fn a_mirror_is_awaited_from_the_view_that_names_it_to_the_one_that_settles_without() {
        let mut quorum = quorum();
        quorum.post(1, set(&[A]));
        quorum.confirmed(A, 1);
        quorum.confirmed(W, 1);
        assert!(!quorum.may_resync(B), "it does not know that it is left out");
        quorum.confirmed(B, 1);
        assert!(quorum.may_resync(B) && !quorum.may_resync(A) && !quorum.may_resync(W));
        quorum.post(2, set(&[A, B]));
        assert_eq!(quorum.awaited(), Some(set(&[A, B])));
        assert!(!quorum.may_resync(B));
        quorum.confirmed(A, 2);
        quorum.confirmed(W, 2);
        quorum.post(3, set(&[A]));
        assert_eq!(quorum.awaited(), Some(set(&[A, B])));
        quorum.confirmed(A, 3);
        assert_eq!(quorum.awaited(), Some(set(&[A, B])));
        quorum.confirmed(W, 3);
        assert_eq!(quorum.awaited(), Some(set(&[A])));
        assert!(quorum.is_settled());
    }

    #[test]
    fn a_view_that_is_not_settled_costs_only_the_holders_that_it_leaves_out() {
        let mut quorum = quorum();
        let mut holders = |number, in_sync: &[usize]| {
            quorum.post(number, set(in_sync));
            let posted = quorum.holders().count();
            quorum.confirmed(A, number);
            quorum.confirmed(W, number);
            (posted, quorum.holders().count())
        };
        assert_eq!(holders(1, &[A]), (0, 1));
        assert_eq!(holders(2, &[A, B]), (1, 2));
        assert_eq!(holders(3, &[A, B]), (2, 2), "as when only the witness changes");
        assert_eq!(holders(4, &[A]), (1, 1));
    }

    #[test]
    fn a_member_that_has_forgotten_has_no_vote_until_all_others_agree() {
        let mut quorum = quorum();
        quorum.post(1, set(&[A, B]));
        quorum.connected(W, 5, false);
        assert!(quorum.can_settle(set(&[A, B])) && !quorum.can_settle(set(&[A, W])));
        quorum.confirmed(A, 1);
        quorum.confirmed(B, 1);
        assert!(!quorum.takes_view(W), "the view is older than its loss");
        quorum.post(2, set(&[A, B]));
        quorum.confirmed(A, 2);
        assert!(!quorum.takes_view(W));
        quorum.confirmed(B, 2);
        assert!(quorum.takes_view(W));
        quorum.confirmed(W, 2);
        assert!(quorum.can_settle(set(&[A, W])));
    }

    #[test]
    fn the_mirror_that_held_the_region_alone_gets_the_first_view_before_the_others() {
        let roles = [MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness];
        let mut quorum = Quorum::new(7, &View::growing([0; 16], units(roles)));
        quorum.connected(A, 5, false);
        quorum.post(1, set(&[A]));
        assert!(quorum.takes_view(A) && !quorum.takes_view(B) && !quorum.takes_view(W));
        quorum.confirmed(A, 1);
        assert!(quorum.takes_view(B) && quorum.takes_view(W));
        quorum.connected(A, 6, false);
        assert!(!quorum.can_settle(set(&[A, B])), "by now it has forgotten");
    }

    #[test]
    fn a_restarted_mirror_is_named_in_its_new_incarnation_only_after_a_resync() {
        let mut quorum = quorum();
        let named = |quorum: &Quorum| quorum.newest_view(0).expect("posted").members[B].incarnation;
        quorum.connected(B, 5, true);
        quorum.post(1, set(&[A, B]));
        quorum.connected(B, 6, true);
        assert_eq!(named(&quorum), 5);
        quorum.post(2, set(&[A]));
        quorum.post(3, set(&[A, B]));
        assert_eq!(named(&quorum), 6);
    }

    #[test]
    fn a_unit_that_replaces_another_one_votes_once_both_others_agree() {
        let mut quorum = quorum();
        quorum.post(1, set(&[A]));
        quorum.confirmed(A, 1);
        quorum.confirmed(W, 1);
        let [a, _, w] = [0, 1, 2].map(|index| (quorum.unit(index), quorum.records[index].role));
        let members = [a, w, ([9; 16], MemberRole::Mirror)];
        assert_eq!(quorum.set_members(&members, set(&[A])), None, "too few to agree");
        assert_eq!(quorum.set_members(&members, set(&[A, W])), Some(set(&[B])));
        assert_eq!(quorum.set_members(&members, set(&[A, W])), None, "done");
        assert_eq!(quorum.index_of([9; 16]), Some(B));
        quorum.post(2, set(&[A]));
        quorum.confirmed(A, 2);
        assert!(!quorum.is_settled() && !quorum.takes_view(B));
        quorum.confirmed(W, 2);
        assert!(quorum.is_settled() && quorum.takes_view(B));
        let view = quorum.newest_view(0).expect("posted");
        assert_eq!(view.members[B].unit, [9; 16]);
    }
}
