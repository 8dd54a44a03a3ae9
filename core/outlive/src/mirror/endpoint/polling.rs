//! Polls the members, and dispatches each completion to the part that posted the operation.

use std::mem::take;

use outlive_fabric::{Outcome, Refusal};

use super::super::arrival::MemberEvent;
use super::super::connection::{Connection, Sent};
use super::super::ops::Answer;
use super::{Loss, Mirrors};

/// A member without outstanding operations, usually the witness, is polled once in this many polls.
const IDLE_EVERY: u32 = 8;

impl Mirrors {
    /// Takes what has arrived from each member, and posts what follows from it.
    pub(super) fn advance(&mut self) {
        while let Ok(news) = self.news.try_recv() {
            match news {
                MemberEvent::Dialled(Ok(arrival)) => self.connect(arrival),
                // A member that could not be reached is asked for again later.
                MemberEvent::Dialled(Err((unit, error))) => {
                    tracing::debug!(region = %self.region, unit, ?error, "cannot connect to a member");
                }
                MemberEvent::Members(members) => self.wanted = Some(members),
            }
        }
        self.follow_members();
        self.polls = self.polls.wrapping_add(1);
        let looks_at_idle = self.polls.is_multiple_of(IDLE_EVERY);
        let mut completions = take(&mut self.completions);
        for index in 0..self.members.len() {
            let Some(connection) = &mut self.members[index].connection else {
                continue;
            };
            if connection.is_idle() && !looks_at_idle {
                continue;
            }
            let polled = connection.poll(&mut completions);
            for completion in completions.drain(..) {
                self.complete(index, completion.result);
            }
            if let Err(error) = polled {
                self.lose(index, &Loss::of(&error));
            }
        }
        self.completions = completions;
        if self.owns {
            self.listen();
        }
        self.mark_late();
        self.reconcile_view();
        if self.failure.is_none() && self.is_stuck() {
            self.fail("no mirror that is left can answer an operation");
        }
        if self.failure.is_none() {
            self.repair();
        }
        if self.owns && self.failure.is_none() {
            self.resync();
        }
        for index in 0..self.members.len() {
            self.attempt(index, Connection::send_posted);
        }
        self.watch_output();
    }

    /// Whether the oldest operation can never complete. The owner's heartbeats would still arrive,
    /// so nobody would take over from an owner that answers nothing.
    fn is_stuck(&self) -> bool {
        let mut connections = self
            .members
            .iter()
            .filter_map(|member| member.connection.as_ref());
        let has_it = |it: &Connection| it.oldest_op().is_some_and(|oldest| oldest <= self.ops.first());
        self.ops.lacks_answer() && !connections.any(has_it)
    }

    fn complete(&mut self, index: usize, result: Answer) {
        // An earlier completion of the same poll may have ended the connection.
        let Some(connection) = &mut self.members[index].connection else {
            return;
        };
        if let Err(Refusal::Media(_) | Refusal::DiskFull(_) | Refusal::Unreadable(_)) = result {
            self.status.footprint().set_suspect(self.quorum.unit(index), true);
        }
        let completed = connection.completed();
        let flushed_since = completed.as_ref().and_then(|it| it.flushes_since);
        match (completed.map(|it| it.sent), result) {
            (Some(Sent::Op(number)), result) => self.complete_op(index, number, result),
            (Some(Sent::Found), Ok(_)) => connection.is_ready = true,
            (Some(Sent::Aligning), answer) => self.members[index].answers.push(answer.ok()),
            (Some(Sent::Surveyed), answer) => self.surveyed(index, answer),
            (Some(Sent::Patched), answer) => self.patched(index, answer),
            (Some(Sent::Views), Ok(Outcome::Read(views))) => self.check_views(index, &views),
            // One copy may be intact, and the scrub reports the block.
            (Some(Sent::Views), Err(Refusal::Unreadable(_))) => {}
            (Some(Sent::Probe(number)), Ok(_) | Err(Refusal::Unreadable(_))) => connection.answered = number,
            (Some(Sent::ViewPart | Sent::Floor | Sent::Copied), Ok(_)) => {}
            (Some(Sent::View(number)), Ok(_)) => match connection.view_written(number) {
                Ok(true) => self.quorum.confirmed(index, number),
                Ok(false) => {}
                Err(error) => self.lose(index, &Loss::of(&error)),
            },
            (Some(Sent::Resync(number, what)), answer) => self.resync_answered(index, (number, what), answer),
            (Some(_), Err(refusal)) => self.lose(index, &Loss::of_refusal(&refusal)),
            (_, Ok(_)) => self.lose(index, &Loss::Other("an answer of another kind".to_owned())),
            (None, Err(refusal)) => self.lose(index, &Loss::of_refusal(&refusal)),
        }
        if let Some(since) = flushed_since {
            self.note_flush(index, since);
        }
    }

    /// Notes that a mirror has completed one of the caller's operations. Drops a mirror whose unit
    /// fails it while another mirror can go on, or whose bytes differ from the lead's.
    fn complete_op(&mut self, index: usize, number: u64, result: Answer) {
        let counting = self
            .quorum
            .awaited()
            .unwrap_or_default()
            .or(self.quorum.in_sync())
            .or(self.late());
        // Before the owner's first view, only the lead gets operations.
        let counts = self.quorum.in_sync().is_empty() || counting.contains(index);
        let others = counting.and(self.writing());
        if let Err(refusal) = &result
            && self.owns
            && (!counts || is_fault_of_unit(refusal) && others.count() > 1)
        {
            // The other mirrors go on without it.
            return self.lose(index, &Loss::of_refusal(refusal));
        }
        let differing = self
            .ops
            .completed(number, index, counts.then_some(result), self.lead);
        if differing.is_some() && self.status.checks.sums_old_bytes() {
            self.status.checks.suspect_damage();
        } else if let Some(index) = differing {
            // If the lead is the wrong one, the survey before the resync finds that.
            self.status.footprint().set_suspect(self.quorum.unit(index), true);
            self.lose(
                index,
                &Loss::Other("it holds other bytes than the other mirror".to_owned()),
            );
        }
    }

    /// Wakes the poller when a connection with unsent bytes becomes writable.
    pub(super) fn watch_output(&mut self) {
        let Some(events) = &self.events else { return };
        for member in &mut self.members {
            if let Some(connection) = &mut member.connection {
                connection.watch_output(events);
            }
        }
    }
}

/// Whether a refusal says something about the unit, and not about the operation.
fn is_fault_of_unit(refusal: &Refusal) -> bool {
    !matches!(
        refusal,
        Refusal::UnknownKey { .. } | Refusal::OutOfRange { .. } | Refusal::ReadOnly | Refusal::Limit { .. }
    )
}
