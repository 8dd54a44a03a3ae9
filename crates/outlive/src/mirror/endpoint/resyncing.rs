//! Makes a mirror equal to the lead while the owner works, and says how far that is.

use std::io::IoSlice;

use outlive_fabric::Endpoint;
use outlive_layout::bugs::is_made;

use super::super::connection::{Operation, Sent};
use super::super::members::Members;
use super::super::resync::{Mender, Step};
use super::super::status::MemberState;
use super::super::timeouts::LONG_SILENCE;
use super::{Loss, Mirrors};

impl Mirrors {
    /// Mends a mirror that is not in sync. R5: a view names it only when it gets every operation,
    /// was found equal since then, and has completed everything that was acknowledged.
    pub(super) fn mend(&mut self) {
        if self.mender.is_none() {
            let mendable = |place: &usize| {
                let connection = self.members[*place].connection.as_ref();
                connection.is_some_and(|connection| connection.is_ready)
                    && self.quorum.may_mend(*place)
                    && !self.late().contains(*place)
            };
            if let Some(place) = (0..self.members.len()).find(mendable)
                && self.repairs.clears(place)
            {
                self.members[place].gets_operations = true;
                self.ops.joined(place);
                self.mender = Some(Mender::new(place, self.len, self.max_op_bytes()));
            }
        }
        while !self.pauses_mending
            && !self.repairs.is_busy()
            && let Some(mender) = &mut self.mender
            && let Some(step) = mender.next(self.ops.len() > 0)
        {
            self.carry_out(step);
        }
        let is_whole = |mender: &mut Mender| mender.is_whole() || is_made("mended-without-comparing");
        if let Some(mender) = self.mender.take_if(is_whole) {
            if self.has_all_acknowledged(mender.target) {
                self.post_view(self.quorum.in_sync().with(mender.target));
            } else {
                self.mender = Some(mender);
            }
        }
        self.report();
    }

    pub(super) fn mend_on(&mut self, act: impl FnOnce(&mut Mender) -> Option<Step>) {
        if let Some(step) = self.mender.as_mut().and_then(act) {
            self.carry_out(step);
        }
    }

    fn carry_out(&mut self, step: Step) {
        let Some(target) = self.mender.as_ref().map(|mender| mender.target) else {
            return;
        };
        let short = |range: &std::ops::Range<u64>| u32::try_from(range.end - range.start).expect("a piece");
        match step {
            Step::Compare(id, range) => {
                for place in [self.lead, target] {
                    let sum = Operation::Checksum(range.start, short(&range));
                    self.attempt(place, |connection| connection.post(Sent::Sum(id), sum));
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
            Step::Persist => self.mend_on(|mender| {
                mender.persisted();
                None
            }),
            Step::GiveUp => {
                let why = "the unit does not keep what is written to it".to_owned();
                self.lose(target, &Loss::Other(why));
            }
        }
    }

    /// Tells the rest of the owner how the members do.
    fn report(&self) {
        let in_sync = self.quorum.in_sync();
        let settled = if self.quorum.is_settled() {
            in_sync.count()
        } else {
            0
        };
        let percent = self.mender.as_ref().map_or(0, |mender| mender.percent() + 1);
        // Its host may have been restarted. Then the manager gives a ticket for it.
        let gone = self.silent(LONG_SILENCE).without(in_sync);
        let connected = self.connected(|_| true).without(gone);
        let votes: Members = (0..self.members.len())
            .filter(|place| self.quorum.has_vote(*place))
            .collect();
        let change = u64::from(self.repairs.has_work()) << 48
            | self.late().bits() << 40
            | u64::from(percent) << 32
            | votes.bits() << 24
            | u64::from(settled) << 16
            | in_sync.bits() << 8
            | connected.bits();
        let is_busy = self.mender.is_some()
            || self.repairs.has_work()
            || settled == 0
            || !self.late().without(gone).is_empty();
        self.status.set(settled, is_busy, change, || {
            if (1..self.status.least_copies()).contains(&settled) && self.mender.is_none() {
                tracing::warn!(region = %self.region, in_sync = settled, "commits wait until more copies are in sync: start the missing unit, or lower --min-copies");
            }
            let member = |place: usize| {
                let state = match &self.mender {
                    _ if !connected.contains(place) => MemberState::Away,
                    Some(mender) if mender.target == place => MemberState::Mending(mender.percent()),
                    _ if self.late().contains(place) => MemberState::Mending(100),
                    _ if in_sync.contains(place) => MemberState::InSync,
                    _ if !self.quorum.is_mirror(place) && votes.contains(place) => MemberState::InSync,
                    _ => MemberState::Mending(0),
                };
                (self.quorum.unit(place), state)
            };
            // The manager deletes what a former member holds once it is not named any more.
            let is_named = |place: &usize| settled == 0 || self.quorum.is_member(*place);
            (0..self.members.len()).filter(is_named).map(member).collect()
        });
    }
}
