//! Takes the adapter's completions and the target's answers, waits for them, and delivers the
//! operations in the order of posting.

use std::io;
use std::time::{Duration, Instant};

use super::super::staging::Staging;
use super::requester::Requester;
use super::{Kind, VerbsEndpoint};
use crate::tcp::{Failure, KEEPALIVE_EVERY};
use crate::wait::{Interest, await_ready};
use crate::{Completion, Endpoint, FabricError, Outcome, Refusal};

/// How long to wait for the reason why the target's adapter no longer accepts operations.
const REASON: Duration = Duration::from_millis(500);

impl VerbsEndpoint {
    /// Processes completions, and requests those persists from the target that are ready. Returns
    /// whether there was progress.
    pub(super) fn advance(&mut self) -> Result<bool, FabricError> {
        self.advance_reading(false)
    }

    /// As [`advance`](Self::advance), and prepares the descriptor for a wait. That shows whether
    /// the target has closed the TCP connection.
    pub(super) fn advance_for_wait(&mut self) -> Result<bool, FabricError> {
        let armed = self.queue.arm();
        armed.map_err(|error| self.fail(Failure::lost(&error)))?;
        // Completions that arrived before the queue was armed do not make the descriptor readable.
        self.advance_reading(true)
    }

    /// `reads_tcp`: reads the TCP connection even if no answer is due there.
    fn advance_reading(&mut self, reads_tcp: bool) -> Result<bool, FabricError> {
        self.check_alive()?;
        let mut moved = false;
        match self.queue.take_ended() {
            Err(error) => return Err(self.fail(Failure::lost(&error))),
            Ok(Some(ended)) if ended.failure.is_some() => {
                let status = ended.failure.unwrap_or_default();
                let error = io::Error::other(format!("the adapter ended the connection (status {status})"));
                return Err(self.fail_with_reason(&error));
            }
            Ok(Some(ended)) => {
                self.ended = ended.number;
                let sent = self
                    .borrowed
                    .partition_point(|(number, _)| *number <= ended.number);
                self.borrowed.drain(..sent);
                self.waiting_since = (self.ended < self.told).then(Instant::now);
                moved = true;
            }
            Ok(None) => {}
        }
        self.ask()?;
        moved |= self.take_answers()?;
        // Over TCP, a target that waits for its disk sends keepalives.
        let unanswered = self.requester.as_ref().and_then(Requester::silent_since);
        let is_late =
            unanswered.is_some_and(|since| since.elapsed() >= KEEPALIVE_EVERY.max(self.options.spin));
        let probes =
            self.requester.as_mut().is_some_and(Requester::take_probe) && self.control.probe_contact();
        let mut answers = std::mem::take(&mut self.answers);
        let polled = if reads_tcp || is_late || probes || self.control.outstanding() > 0 {
            self.counts.tcp_polls += 1;
            self.control.poll(&mut answers)
        } else {
            Ok(0)
        };
        if let Some(requester) = &mut self.requester {
            requester.note_receives(self.control.receives());
        }
        moved |= !answers.is_empty();
        for answer in answers.drain(..) {
            self.take_answer(answer.result);
        }
        self.answers = answers;
        moved |= self.deliver_finished();
        if let Err(error) = polled {
            self.failed.get_or_insert(Failure::of(&error));
            return Err(error);
        }
        if !self.held.is_empty() {
            moved |= self.release()?;
        }
        match self.silent_since() {
            Some(since) if since.elapsed() >= self.options.op_timeout => Err(self.time_out()),
            _ => Ok(moved),
        }
    }

    /// Requests persists from the target for writes that are placed.
    fn ask(&mut self) -> Result<(), FabricError> {
        if self.unasked == 0 {
            return Ok(());
        }
        let ended = self.ended;
        for pending in &mut self.pending {
            if let Kind::Asked {
                key,
                range: (offset, len),
                placed: Some(through),
                asked,
                ..
            } = &mut pending.kind
                && !*asked
                && *through <= ended
            {
                self.control.post_persist(*key, *offset, *len)?;
                *asked = true;
                self.unasked -= 1;
            }
        }
        Ok(())
    }

    /// The target answers in the order of the requests.
    fn take_answer(&mut self, result: Result<Outcome, Refusal>) {
        let waiting = self
            .pending
            .iter_mut()
            .find_map(|pending| match &mut pending.kind {
                Kind::Asked {
                    asked: true,
                    answer: answer @ None,
                    ..
                } => Some(answer),
                _ => None,
            });
        if let Some(waiting) = waiting {
            *waiting = Some(result);
        }
    }

    /// Delivers finished operations in the order of posting. Returns whether there were any.
    pub(super) fn deliver_finished(&mut self) -> bool {
        let (has_transferred, before) = (self.finish_transfers(), self.ready.len());
        while let Some((completion, request)) = self.transferred.front_mut() {
            if let (Some(request), Some(requester)) = (request, &mut self.requester) {
                match requester.result_of(*request) {
                    None => break,
                    Some(Ok(())) => {}
                    Some(Err(refusal)) => completion.result = Err(refusal),
                }
            }
            self.ready
                .extend(self.transferred.pop_front().map(|(completion, _)| completion));
        }
        has_transferred || self.ready.len() > before
    }

    /// Frees the staging memory of what the adapter has finished, so that heartbeats find room
    /// while the target waits for its disk. Returns whether there was anything.
    fn finish_transfers(&mut self) -> bool {
        let before = self.pending.len();
        while let Some(pending) = self.pending.front_mut() {
            let over = |number: &u64| *number <= self.ended;
            let result = match &mut pending.kind {
                Kind::Refused(refusal) => Err(refusal.clone()),
                Kind::Write(Some(through)) if over(through) => Ok(Outcome::Placed),
                Kind::Kept(Some(through), method) if over(through) => Ok(Outcome::Persistent(*method)),
                Kind::Read(number) if over(number) => {
                    Ok(Outcome::Read(read_from(&self.staging, pending.place)))
                }
                Kind::Checksum(number) if over(number) => {
                    let (at, len) = pending.place.unwrap_or_default();
                    Ok(Outcome::Checksum(self.staging.checksum(at, len)))
                }
                Kind::Asked { answer, .. } => match answer.take() {
                    Some(answer) => answer,
                    None => break,
                },
                _ => break,
            };
            if pending.place.is_some() {
                self.staging.give_back();
            }
            let op = pending.op;
            self.transferred
                .push_back((Completion { op, result }, pending.request));
            self.pending.pop_front();
        }
        self.pending.len() < before
    }

    /// Logs who owes what, because the error cannot tell a silent adapter from a silent target.
    fn time_out(&mut self) -> FabricError {
        tracing::warn!(
            posted = self.posted,
            signalled = self.told,
            completed = self.ended,
            awaits_adapter = self.waiting_since.is_some(),
            awaits_target = self.requester.as_ref().and_then(Requester::silent_since).is_some(),
            awaited_over_tcp = self.control.outstanding(),
            counts = ?self.counts(),
            "an RDMA connection has timed out"
        );
        self.fail(Failure::TimedOut(self.options.op_timeout))
    }

    /// The adapter's error says little. The target sends the reason over the TCP connection.
    pub(super) fn fail_with_reason(&mut self, error: &io::Error) -> FabricError {
        let deadline = Instant::now() + REASON;
        let mut answers = Vec::new();
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            if let Err(error) = self.control.wait(&mut answers, left) {
                return self.fail(Failure::of(&error));
            }
        }
        self.fail(Failure::lost(error))
    }

    pub(super) fn fail(&mut self, failure: Failure) -> FabricError {
        self.failed.get_or_insert(failure).error()
    }

    /// Ends the connection, so that the adapter uses no memory any more.
    pub(super) fn halt(&mut self, why: &io::Error) -> FabricError {
        self.queue.halt();
        self.borrowed.clear();
        self.fail(Failure::lost(why))
    }

    /// Waits for an event, up to `timeout`.
    pub(super) fn block(&mut self, timeout: Duration) -> Result<(), FabricError> {
        if self.advance_for_wait()? || timeout.is_zero() {
            return Ok(());
        }
        let left = self.silent_since().map_or(timeout, |since| {
            timeout.min(self.options.op_timeout.saturating_sub(since.elapsed()))
        });
        let waited = await_ready(&self.readiness, Interest::Input, None, Some(left));
        waited.map_err(|error| self.fail(Failure::lost(&error)))?;
        Ok(())
    }

    pub(super) fn deliver(
        &mut self,
        advanced: Result<(), FabricError>,
        completions: &mut Vec<Completion>,
    ) -> Result<usize, FabricError> {
        let count = self.ready.len();
        completions.extend(self.ready.drain(..));
        if count > 0 {
            Ok(count)
        } else {
            advanced.map(|()| 0)
        }
    }

    pub(super) fn await_completions(&mut self, timeout: Duration) -> Result<(), FabricError> {
        let begun = Instant::now();
        self.cover()?;
        self.advance()?;
        if !self.ready.is_empty() {
            return Ok(());
        }
        if self.in_flight() > 0
            && let Some(turn) = self.spinner.turn(begun, timeout)
        {
            while let Some(now) = turn.next_look() {
                self.advance()?;
                if !self.ready.is_empty() {
                    self.spinner.observe(now - begun);
                    return Ok(());
                }
            }
        }
        while self.ready.is_empty() {
            let left = timeout.saturating_sub(begun.elapsed());
            self.block(left)?;
            if left.is_zero() {
                break;
            }
            self.advance()?;
        }
        self.spinner.observe(begun.elapsed());
        Ok(())
    }
}

fn read_from(staging: &Staging, place: Option<(usize, usize)>) -> Vec<u8> {
    let (at, len) = place.unwrap_or_default();
    let mut bytes = vec![0; len];
    staging.load(at, &mut bytes);
    bytes
}
