//! Resyncs a mirror from the lead while the owner keeps writing, and reports the progress.

use std::io::{self, IoSlice};
use std::ops::Range;

use outlive_fabric::{Endpoint, Outcome, Refusal};
use outlive_layout::Ranges;
use outlive_layout::bugs::is_made;
use outlive_proto::events;

use super::super::connection::{Connection, ForResync, Operation, Sent};
use super::super::in_band::{Job, Wanted};
use super::super::members::Members;
use super::super::ops::Answer;
use super::super::resync::{Copying, Known, Load, Plan, Step};
use super::super::status::MemberState;
use super::super::timeouts::LONG_SILENCE;
use super::{Loss, Mirrors};
use crate::mirror::arrival::unique_incarnation;
use crate::raw_formats;

/// The resync that is under way.
pub(super) struct Resync {
    /// The member that is resynced.
    pub(super) target: usize,
    phase: Phase,
}

enum Phase {
    /// The target gets none of the owner's operations yet.
    Planning(Job<Plan>),
    Copying(Box<Copying>),
}

impl Resync {
    /// The owner posts a write.
    pub(super) fn note_write(&mut self, written: Range<u64>, parts: &[IoSlice<'_>]) {
        match &mut self.phase {
            Phase::Planning(job) => job.note_write(written),
            Phase::Copying(copying) => copying.note_write(written, parts),
        }
    }

    fn copying(&self) -> Option<&Copying> {
        match &self.phase {
            Phase::Planning(_) => None,
            Phase::Copying(copying) => Some(copying),
        }
    }

    fn percent(&self) -> u32 {
        self.copying().map_or(0, Copying::percent)
    }
}

impl Mirrors {
    /// Resyncs a mirror that is not in sync. R5: a view names it only when it gets every operation,
    /// has got what it lacked before that, and has completed everything that was acknowledged.
    pub(super) fn resync(&mut self) {
        while !self.pauses_resync && !self.repairs.is_busy() && self.advance_resync().is_some() {}
        let is_whole = |copying: &Copying| copying.is_whole() || is_made("mended-without-comparing");
        match &self.resync {
            None => self.begin_resync(),
            Some(resync)
                if resync.copying().is_some_and(is_whole) && self.has_all_acknowledged(resync.target) =>
            {
                let in_sync = self.quorum.in_sync().with(resync.target);
                self.resync = None;
                self.post_view(in_sync);
            }
            Some(_) => {}
        }
        self.report();
    }

    /// Ends the resync. The next one continues from the target's gap record.
    pub(super) fn interrupt_resync(&mut self) {
        if let Some(resync) = self.resync.take() {
            self.members[resync.target].gets_operations = false;
        }
    }

    fn begin_resync(&mut self) {
        let can_resync = |index: &usize| {
            let connection = self.members[*index].connection.as_ref();
            connection.is_some_and(|connection| connection.is_ready)
                && !self.members[*index].is_short
                && self.quorum.may_resync(*index)
                && !self.late().contains(*index)
        };
        let Some(target) = (0..self.members.len()).find(can_resync) else {
            return;
        };
        if self.members[target].needs_survey && !self.repairs.clears(target) {
            return;
        }
        self.resyncs += 1;
        match self.begin_planning(target).map(Phase::Planning) {
            Ok(phase) => self.resync = Some(Resync { target, phase }),
            Err(error) => self.lose(target, &Loss::Other(format!("no thread for its resync: {error}"))),
        }
    }

    fn begin_planning(&self, target: usize) -> io::Result<Job<Plan>> {
        let (member, footprint) = (&self.members[target], self.status.footprint());
        let (lead, len, is_surveyed) = (self.lead, self.len, member.needs_survey);
        let journal_end = footprint
            .journal_end()
            .filter(|_| !footprint.is_suspect(self.quorum.unit(target)));
        let known = journal_end
            .zip(member.connection.as_ref())
            .map(|(journal_end, connection)| Known {
                region: self.region,
                len,
                generation: self.quorum.generation(),
                journal_end,
                unsealed: footprint.unsealed(),
                formats: raw_formats::registered(),
                incarnation: connection.incarnation,
                gaps_since: member.standing.gaps_since,
                is_restarted: member.standing.is_restarted,
            });
        let wake = self.events.as_ref().and_then(|events| events.add_signal());
        Job::begin(self.max_op_bytes(), wake, move |line| {
            let plan = match known {
                Some(known) => Plan::of(&mut line.to(lead, true), &mut line.to(target, false), &known),
                None => Plan::whole(len),
            };
            if is_surveyed { plan.surveyed() } else { plan }
        })
    }

    /// Takes one step. `None` if there is none before the next answer.
    fn advance_resync(&mut self) -> Option<()> {
        let target = self.resync.as_ref()?.target;
        let load = self.load(target);
        match &mut self.resync.as_mut()?.phase {
            Phase::Copying(copying) => {
                let step = copying.next(load)?;
                self.carry_out(target, step);
            }
            Phase::Planning(job) => match job.next()? {
                Wanted::Read(index, read) => self.post_for_resync(index, ForResync::Plan, read),
                Wanted::Done(plan, _) if plan.needs_survey => self.survey_first(target),
                Wanted::Done(plan, written) => self.begin_copying(target, plan, written),
                Wanted::Failed => self.give_up(target, "its resync could not be planned"),
            },
        }
        Some(())
    }

    /// From now on the target gets every operation. Its gaps are recorded before the next one.
    fn begin_copying(&mut self, target: usize, plan: Plan, written: Ranges) {
        let phase = Phase::Copying(Box::new(Copying::new(plan, written, self.max_op_bytes())));
        self.resync = Some(Resync { target, phase });
        self.status
            .footprint()
            .set_suspect(self.quorum.unit(target), false);
        self.members[target].gets_operations = true;
        self.ops.joined(target);
    }

    fn survey_first(&mut self, target: usize) {
        self.members[target].needs_survey = true;
        self.interrupt_resync();
    }

    fn give_up(&mut self, target: usize, why: &str) {
        self.log_failed_resync(target, why);
        self.status
            .footprint()
            .set_suspect(self.quorum.unit(target), true);
        self.lose(target, &Loss::Other(why.to_owned()));
    }

    fn load(&self, target: usize) -> Load {
        Load {
            is_shared: self.ops.len() > 0,
            target_lags: self.members[target]
                .connection
                .as_ref()
                .is_some_and(Connection::lags),
        }
    }

    fn carry_out(&mut self, target: usize, step: Step) {
        let short = |range: &Range<u64>| u32::try_from(range.end - range.start).expect("a piece");
        let sum = |range: &Range<u64>| Operation::Checksum(range.start, short(range));
        let persist = Operation::Persist(0, self.len);
        match step {
            Step::Record(gaps) => self.record_gaps(target, gaps),
            Step::Compare(id, range) => {
                for index in [self.lead, target] {
                    self.post_for_resync(index, ForResync::Sum(id), sum(&range));
                }
            }
            Step::Read(id, range) => {
                let read = Operation::Read(range.start, short(&range));
                self.post_for_resync(self.lead, ForResync::Piece(id), read);
            }
            Step::Write(range, bytes) => {
                let write = Operation::Write(range.start, &[IoSlice::new(&bytes)]);
                self.attempt(target, |connection| connection.post(Sent::Copied, write));
                self.post_for_resync(target, ForResync::Check, sum(&range));
            }
            Step::Persist { is_last } => match (self.session.persist, is_last) {
                (Some(_), true) => self.post_for_resync(target, ForResync::Flush, persist),
                (Some(_), false) => self.attempt(target, |connection| connection.post(Sent::Copied, persist)),
                (None, true) => {
                    self.resync_answered(target, (self.resyncs, ForResync::Flush), Ok(Outcome::Placed))
                }
                (None, false) => {}
            },
            Step::Damaged => self.survey_first(target),
        }
    }

    fn post_for_resync(&mut self, index: usize, what: ForResync, operation: Operation<'_>) {
        let sent = Sent::Resync(self.resyncs, what);
        self.attempt(index, |connection| connection.post(sent, operation));
    }

    /// A member has answered an operation of the resync with this number.
    pub(super) fn resync_answered(&mut self, index: usize, (number, what): (u64, ForResync), answer: Answer) {
        let load = self.load(index);
        let Some(resync) = self.resync.as_mut().filter(|_| number == self.resyncs) else {
            return;
        };
        let (target, is_target) = (resync.target, index == resync.target);
        let copying = match &mut resync.phase {
            Phase::Planning(job) => return job.answered(index, answer),
            Phase::Copying(copying) => copying,
        };
        match (what, answer) {
            (ForResync::Sum(id), Ok(Outcome::Checksum(sum))) => copying.summed(id, is_target, Some(sum)),
            // A device can read a piece again after it was written whole.
            (ForResync::Sum(id), Err(Refusal::Unreadable(_))) if is_target => copying.summed(id, true, None),
            (ForResync::Piece(id), Ok(Outcome::Read(bytes))) => copying.read(id, bytes),
            (ForResync::Check, Ok(Outcome::Checksum(sum))) => {
                if !copying.checked(sum, load) {
                    self.give_up(target, "the unit does not keep what is written to it");
                }
            }
            (ForResync::Flush, Ok(_)) => copying.persisted(),
            (_, Err(Refusal::Unreadable(_))) if !is_target && !self.members[target].needs_survey => {
                self.survey_first(target)
            }
            // What the lead cannot read cannot be copied to another mirror. The lead itself still
            // serves.
            (_, Err(refusal)) => self.lose(target, &Loss::of_refusal(&refusal)),
            (_, Ok(_)) => self.lose(index, &Loss::Other("an answer of another kind".to_owned())),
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
        self.status.set_holders(self.quorum.holders().count());
        self.status.set(settled, is_busy, change, || {
            if (1..self.status.least_copies()).contains(&settled) && self.resync.is_none() {
                tracing::warn!(target: events::TARGET, region = %self.region, in_sync = settled, "commits wait until more copies are in sync: start the missing unit, or lower --min-copies");
            }
            self.status.set_in_sync(self.incarnations_of(in_sync.without(self.late())));
            let member = |index: usize| {
                let state = match &self.resync {
                    _ if !connected.contains(index) => MemberState::Unreachable,
                    Some(resync) if resync.target == index => MemberState::Resyncing(resync.percent().min(99)),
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
