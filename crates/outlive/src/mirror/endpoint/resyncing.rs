//! Resyncs a mirror from the lead while the owner keeps writing, and reports the progress.

use std::io::IoSlice;

use outlive_fabric::Endpoint;
use outlive_layout::bugs::is_made;

use super::super::connection::{Operation, Sent};
use super::super::members::Members;
use super::super::resync::{Resync, Step};
use super::super::status::MemberState;
use super::super::timeouts::LONG_SILENCE;
use super::{Loss, Mirrors};
use crate::mirror::arrival::unique_incarnation;

impl Mirrors {
    /// Resyncs a mirror that is not in sync. R5: a view names it only when it gets every operation,
    /// was found equal since then, and has completed everything that was acknowledged.
    pub(super) fn resync(&mut self) {
        if self.resync.is_none() {
            let can_resync = |index: &usize| {
                let connection = self.members[*index].connection.as_ref();
                connection.is_some_and(|connection| connection.is_ready)
                    && !self.members[*index].is_short
                    && self.quorum.may_resync(*index)
                    && !self.late().contains(*index)
            };
            if let Some(index) = (0..self.members.len()).find(can_resync)
                && self.repairs.clears(index)
            {
                self.members[index].gets_operations = true;
                self.ops.joined(index);
                self.resync = Some(Resync::new(index, self.len, self.max_op_bytes()));
            }
        }
        while !self.pauses_resync
            && !self.repairs.is_busy()
            && let Some(resync) = &mut self.resync
            && let Some(step) = resync.next(self.ops.len() > 0)
        {
            self.carry_out(step);
        }
        let is_whole = |resync: &mut Resync| resync.is_whole() || is_made("mended-without-comparing");
        if let Some(resync) = self.resync.take_if(is_whole) {
            if self.has_all_acknowledged(resync.target) {
                self.post_view(self.quorum.in_sync().with(resync.target));
            } else {
                self.resync = Some(resync);
            }
        }
        self.report();
    }

    pub(super) fn advance_resync(&mut self, act: impl FnOnce(&mut Resync) -> Option<Step>) {
        if let Some(step) = self.resync.as_mut().and_then(act) {
            self.carry_out(step);
        }
    }

    fn carry_out(&mut self, step: Step) {
        let Some(target) = self.resync.as_ref().map(|resync| resync.target) else {
            return;
        };
        let short = |range: &std::ops::Range<u64>| u32::try_from(range.end - range.start).expect("a piece");
        match step {
            Step::Compare(id, range) => {
                for index in [self.lead, target] {
                    let sum = Operation::Checksum(range.start, short(&range));
                    self.attempt(index, |connection| connection.post(Sent::Sum(id), sum));
                }
            }
            Step::Read(id, range) => {
                let read = Operation::Read(range.start, short(&range));
                self.attempt(self.lead, |connection| connection.post(Sent::Piece(id), read));
            }
            Step::Write(id, range, bytes) => {
                let write = [IoSlice::new(&bytes)];
                let write = Operation::Write(range.start, &write);
                self.attempt(target, |connection| connection.post(Sent::Copied, write));
                self.carry_out(Step::Compare(id, range));
            }
            Step::Persist if self.session.persist.is_some() => {
                let persist = Operation::Persist(0, self.len);
                self.attempt(target, |connection| connection.post(Sent::Flushed, persist));
            }
            Step::Persist => self.advance_resync(|resync| {
                resync.persisted();
                None
            }),
            Step::GiveUp => {
                let why = "the unit does not keep what is written to it".to_owned();
                self.lose(target, &Loss::Other(why));
            }
        }
    }

    /// Publishes the state of the members to the rest of the primary.
    fn report(&self) {
        let in_sync = self.quorum.in_sync();
        let settled = if self.quorum.is_settled() {
            in_sync.count()
        } else {
            0
        };
        let percent = self.resync.as_ref().map_or(0, |resync| resync.percent() + 1);
        // Its host may have been restarted. Then the manager gives a ticket for it.
        let gone = self.silent(LONG_SILENCE).without(in_sync);
        // A connection keeps its length, so a short mirror needs a ticket too, once it has grown.
        let short = (0..self.members.len()).filter(|index| self.members[*index].is_short);
        let connected = self.connected(|_| true).without(gone).without(short.collect());
        let votes: Members = (0..self.members.len())
            .filter(|index| self.quorum.has_vote(*index))
            .collect();
        let change = u64::from(self.repairs.has_work()) << 48
            | self.late().bits() << 40
            | u64::from(percent) << 32
            | votes.bits() << 24
            | u64::from(settled) << 16
            | in_sync.bits() << 8
            | connected.bits();
        let is_busy = self.resync.is_some()
            || self.repairs.has_work()
            || settled == 0
            || !self.late().without(gone).is_empty();
        self.status.set(settled, is_busy, change, || {
            if (1..self.status.least_copies()).contains(&settled) && self.resync.is_none() {
                tracing::warn!(region = %self.region, in_sync = settled, "commits wait until more copies are in sync: start the missing unit, or lower --min-copies");
            }
            self.status.set_in_sync(self.incarnations_of(in_sync.without(self.late())));
            let member = |index: usize| {
                let state = match &self.resync {
                    _ if !connected.contains(index) => MemberState::Unreachable,
                    Some(resync) if resync.target == index => MemberState::Resyncing(resync.percent()),
                    _ if self.late().contains(index) => MemberState::Resyncing(100),
                    _ if in_sync.contains(index) => MemberState::InSync,
                    _ if !self.quorum.is_mirror(index) && votes.contains(index) => MemberState::InSync,
                    _ => MemberState::Resyncing(0),
                };
                (self.quorum.unit(index), state)
            };
            // The manager deletes what a former member holds once it is not named any more.
            let is_named = |index: &usize| settled == 0 || self.quorum.is_member(*index);
            (0..self.members.len()).filter(is_named).map(member).collect()
        });
    }

    /// The unique incarnations of those of `members` that are connected.
    fn incarnations_of(&self, members: Members) -> Vec<u64> {
        let incarnation = |index: usize| {
            let connection = self.members[index].connection.as_ref()?;
            Some(unique_incarnation(
                self.quorum.unit(index),
                connection.incarnation,
            ))
        };
        let indices = (0..self.members.len()).filter(|index| members.contains(*index));
        indices.filter_map(incarnation).collect()
    }
}
