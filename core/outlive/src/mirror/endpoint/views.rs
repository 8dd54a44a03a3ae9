//! Which mirrors are in sync, as the owner decides and records it.

use std::mem::take;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use outlive_fabric::FabricError;
use outlive_layout::view::View;
use outlive_layout::{MemberRole, UnitId};

use super::super::connection::Connection;
use super::super::members::Members;
use super::super::quorum::USUAL_MEMBERS;
use super::super::timeouts::LONG_SILENCE;
use super::{BLOCK, Loss, Member, Mirrors};
use crate::clock::now_ns;

/// How long a late third mirror stays left out, so that one which is always slow delays few
/// commits. Also how long a late mirror is awaited when the last timely one is lost.
const LEFT_OUT_FOR: Duration = Duration::from_millis(500);

/// The last number of a view in this process. A number is never used again, also by a later
/// connection of the same owner, since a member that is unreachable may hold the earlier view.
static LAST_VIEW: AtomicU64 = AtomicU64::new(0);

/// Makes this process number its views above `view`.
pub(super) fn has_seen(view: &View) {
    LAST_VIEW.fetch_max(view.number, Ordering::Relaxed);
}

impl Mirrors {
    /// Prepares this owner's first write, and posts its first view. R3: nothing is written before a
    /// majority of the members, and the lead, have made persistent that it is the region's owner.
    pub(super) fn own(&mut self) -> Result<(), FabricError> {
        self.owns = true;
        self.quorum.commits_persist(self.status.commits_persist());
        self.repair_lead()?;
        self.compare_peers(self.status.take_in_flight().as_ref())?;
        self.await_ready()?;
        let kept = self.align_peers()?;
        for index in (0..self.members.len()).filter(|index| kept.contains(*index)) {
            self.members[index].gets_operations = true;
            self.ops.joined(index);
        }
        self.post_view(kept.with(self.lead));
        Ok(())
    }

    /// Waits until a majority of the members, and the lead, have recorded this owner.
    pub(super) fn await_ready(&mut self) -> Result<(), FabricError> {
        loop {
            self.advance();
            self.check()?;
            let ready = self.connected(|connection| connection.is_ready);
            if ready.contains(self.lead) && self.quorum.can_settle(ready) {
                return Ok(());
            }
            if !self.quorum.can_settle(self.connected(|_| true)) {
                self.fail("most of its members cannot be reached");
            }
            self.pause(BLOCK);
        }
    }

    /// Posts a view that names these mirrors. R1: those that it adds are awaited from now on.
    pub(super) fn post_view(&mut self, in_sync: Members) {
        let number = LAST_VIEW.fetch_add(1, Ordering::Relaxed) + 1;
        self.quorum.post(number, in_sync);
        self.write_views();
    }

    /// Posts a view with the members that the manager names, as soon as the present ones can agree.
    pub(super) fn follow_members(&mut self) {
        if !self.owns || !self.quorum.is_settled() {
            return;
        }
        if self.present().is_empty() || self.wanted.is_none() || !self.may_publish(self.present()) {
            return;
        }
        let Some(units) = self.wanted.take_if(|units| !self.quorum.has_members(units)) else {
            self.wanted = None;
            return;
        };
        let gone = self
            .may_name(&units)
            .then(|| self.quorum.set_members(&units, self.connected(|_| true)));
        let Some(gone) = gone.flatten() else {
            self.wanted = Some(units);
            return;
        };
        self.members
            .resize_with(self.quorum.index_count(), Member::default);
        for index in 0..self.members.len() {
            if gone.contains(index) {
                self.lose(index, &Loss::Other("another unit has replaced it".to_owned()));
            }
        }
        for arrival in take(&mut self.unlisted) {
            self.connect(arrival);
        }
        self.publish_view(self.present());
    }

    /// A fourth member raises the majority before it has a vote (R6), so no other may be lost in
    /// between. To keep that short, it is named only when it is connected and all others answer.
    fn may_name(&mut self, units: &[(UnitId, MemberRole)]) -> bool {
        let staying: Members = units
            .iter()
            .filter_map(|(unit, _)| self.quorum.index_of(*unit))
            .collect();
        if units.len() <= USUAL_MEMBERS || units.len() == staying.count() as usize {
            return true;
        }
        let is_connected = |unit| self.unlisted.iter().any(|arrival| arrival.unit == unit);
        let mut new = units
            .iter()
            .filter(|(unit, _)| self.quorum.index_of(*unit).is_none());
        new.all(|(unit, _)| is_connected(*unit)) && self.hears_all(staying)
    }

    /// Writes the newest view to every member that lacks it and may have it.
    fn write_views(&mut self) {
        let number = self.quorum.newest_number();
        let lack = self.connected(|connection| connection.is_ready && connection.lacks_view(number));
        // R12: a mirror that has returned must not look as if it had been there for this view.
        let lack = lack.without(self.quorum.in_sync().without(self.writing()));
        if lack.is_empty() {
            return;
        }
        let Some(view) = self.quorum.newest_view(now_ns()) else {
            return;
        };
        let encoded = view.encode(self.region);
        for index in 0..self.members.len() {
            if lack.contains(index) && self.quorum.takes_view(index) {
                self.write_view(index, encoded);
            }
        }
    }

    /// The mirrors that the next view should name: those in sync that are not lost or late, and
    /// late ones that have everything again.
    ///
    /// R5: a late mirror has got every operation since a view named it, so it needs no comparison.
    fn present(&self) -> Members {
        let timely = self.timely();
        let returns = |index: &usize| {
            let member = &self.members[*index];
            let oldest = member.connection.as_ref().and_then(Connection::oldest_op);
            let has_moved = oldest.is_none_or(|oldest| oldest > member.late_with);
            let is_due = |since: Instant| match timely.count() {
                0 => true,
                1 => has_moved,
                _ => has_moved && since.elapsed() >= LEFT_OUT_FOR && !self.would_slow(*index),
            };
            member.late_since.is_some_and(is_due) && self.has_all_acknowledged(*index)
        };
        timely.or((0..self.members.len()).filter(returns).collect())
    }

    /// The mirrors in sync that are neither lost nor late.
    pub(super) fn timely(&self) -> Members {
        self.quorum.in_sync().and(self.writing()).without(self.late())
    }

    /// The mirrors that are left out because they were late, and are still connected.
    pub(super) fn late(&self) -> Members {
        let is_late = |index: &usize| self.members[*index].late_since.is_some();
        (0..self.members.len()).filter(is_late).collect()
    }

    /// Whether a mirror has completed every operation that was acknowledged.
    pub(super) fn has_all_acknowledged(&self, index: usize) -> bool {
        let connection = self.members[index].connection.as_ref();
        let oldest = connection.and_then(Connection::oldest_op);
        oldest.is_none_or(|oldest| oldest >= self.ops.first())
    }

    /// Publishes a new view if mirrors were lost, are late, or have caught up.
    pub(super) fn reconcile_view(&mut self) {
        if self.failure.is_some() {
            return;
        }
        let in_sync = self.quorum.in_sync();
        if in_sync.is_empty() {
            if self.members[self.lead].connection.is_none() {
                self.fail("the connection to the mirror that was read is lost");
            } else if self.silent(LONG_SILENCE).contains(self.lead) {
                self.fail("the mirror that was read does not answer");
            }
            return;
        }
        let present = self.present();
        for (index, member) in self.members.iter_mut().enumerate() {
            // It has caught up before a view could leave it out.
            member
                .late_since
                .take_if(|_| present.and(in_sync).contains(index));
        }
        if present.is_empty() {
            let since = *self.alone_since.get_or_insert_with(Instant::now);
            if self.late().is_empty() || since.elapsed() >= LEFT_OUT_FOR {
                return self.fail("no mirror that is in sync can be reached");
            }
        } else {
            self.alone_since = None;
        }
        let ready = self.connected(|connection| connection.is_ready);
        let is_awaited = |index| ready.contains(index) && self.quorum.lacks_later_view(index);
        let is_owed = self.quorum.is_settled() && (0..self.members.len()).any(is_awaited);
        let needs_view = !present.is_empty() && (present != in_sync || is_owed);
        if needs_view && self.may_publish(present) {
            self.publish_view(present);
        } else {
            self.write_views();
        }
        if (needs_view || !self.quorum.is_settled()) && !self.quorum.can_settle(self.connected(|_| true)) {
            self.fail("most of its members cannot be reached");
        }
    }

    /// R10: a view leaves a mirror out only if the owner hears a majority.
    fn may_publish(&mut self, present: Members) -> bool {
        present.includes(self.quorum.in_sync()) || self.hears_majority()
    }

    /// Posts a view with the mirrors that are present, and picks a new lead if the old one is not
    /// among them.
    fn publish_view(&mut self, present: Members) {
        for (index, member) in self.members.iter_mut().enumerate() {
            member.late_since.take_if(|_| present.contains(index));
        }
        if !present.contains(self.lead) {
            self.hand_over_lead(present);
        }
        self.post_view(present);
    }

    /// Makes one of these mirrors the lead. A resync continues from there with a new plan.
    pub(super) fn hand_over_lead(&mut self, to: Members) {
        let Some(next) = to.first() else { return };
        self.lead = next;
        self.interrupt_resync();
    }
}
