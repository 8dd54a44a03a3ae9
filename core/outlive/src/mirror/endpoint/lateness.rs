//! Finds the mirrors that the owner goes on without, although they are connected.

use std::time::Instant;

use super::super::connection::Connection;
use super::super::members::Members;
use super::super::quorum::USUAL_MEMBERS;
use super::super::timeouts::{LATE, Lag};
use super::{Loss, Mirrors};

impl Mirrors {
    /// Marks mirrors that [lag too long](Lag::is_too_long) behind another one as late, so that the
    /// next view leaves them out. If all are slow or silent, none is marked.
    ///
    /// A late mirror still gets every operation. So it has everything as soon as it has completed
    /// them, even if its unit was only busy and the other mirror is lost at that very moment.
    pub(super) fn mark_late(&mut self) {
        let Some((since, took, done)) = self.ops.late().filter(|_| self.owns) else {
            return;
        };
        let in_sync = self.quorum.in_sync();
        let (late, others) = (since.elapsed().saturating_sub(took), in_sync.and(done).count());
        if late < LATE || others == 0 {
            return;
        }
        let lagging = self.writing().without(done).without(self.late());
        for index in (0..self.members.len()).filter(|index| lagging.contains(*index)) {
            let member = &self.members[index];
            let silent = member.connection.as_ref().map_or(late, Connection::silent_for);
            // The only other copy may be far behind on a slow link, as long as it moves on.
            let second_copy = member.connection.as_ref().filter(|_| others == 1);
            let late = second_copy.map_or(late, |it| late.min(it.progressed.elapsed()));
            let lag = Lag {
                late,
                silent: silent.saturating_sub(self.stalls.allowance()),
                others,
            };
            if in_sync.contains(index) {
                if lag.is_too_long(self.status.least_copies()) {
                    tracing::warn!(region = %self.region, unit = member.address, ?late, ?silent, "a mirror is late: going on without it");
                    self.leave_out(index, self.ops.first());
                }
            } else if self
                .quorum
                .awaited()
                .is_some_and(|awaited| !awaited.contains(index))
                && member.connection.as_ref().is_some_and(Connection::is_far_behind)
            {
                // It is being resynced, and lags too far behind to be kept.
                self.lose(index, &Loss::Silent(format!("no answer within {LATE:?}")));
            }
        }
    }

    /// Marks a mirror as late if its flushes are [steadily slower](super::super::pace) than those
    /// of two others. While a member is replaced, the manager needs all of them in sync.
    pub(super) fn note_flush(&mut self, index: usize, since: Instant) {
        let (now, timely) = (Instant::now(), self.timely());
        let others = timely.without(Members::one(index));
        let members = (0..self.members.len()).filter(|it| self.quorum.is_member(*it));
        let is_spare =
            others.count() >= self.status.least_copies().max(2) && members.count() == USUAL_MEMBERS;
        let took = |other: usize| self.members[other].connection.as_ref()?.pace.took(now);
        let times = (0..self.members.len())
            .filter(|it| is_spare && others.contains(*it))
            .map(took);
        let slowest = times.reduce(|a, b| Some(a?.max(b?))).flatten();
        let member = &mut self.members[index];
        let Some(connection) = &mut member.connection else {
            return;
        };
        connection.pace.observe(now - since, slowest, now);
        if is_spare && timely.contains(index) && connection.pace.is_slow(now) && !self.is_held_up() {
            tracing::warn!(region = %self.region, unit = self.members[index].address, "a mirror is steadily slower than the others: going on without it");
            self.leave_out(index, 0);
        }
    }

    /// Whether a mirror that is left out would slow commits down again.
    pub(super) fn would_slow(&self, index: usize) -> bool {
        let connection = self.members[index].connection.as_ref();
        connection.is_some_and(|it| it.pace.is_slow(Instant::now())) && !self.is_held_up()
    }

    /// Whether the oldest operation waits for a mirror that may have failed.
    fn is_held_up(&self) -> bool {
        self.ops.late().is_some_and(|(since, ..)| since.elapsed() >= LATE)
    }

    /// The mirror must complete the operation with this number before it returns.
    fn leave_out(&mut self, index: usize, late_with: u64) {
        let member = &mut self.members[index];
        (member.late_since, member.late_with) = (Some(Instant::now()), late_with);
        self.doubt_hearing();
    }
}
