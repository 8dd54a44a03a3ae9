//! How an endpoint moves bytes: it sends what was posted and receives answers, within the time-out.

use std::io::IoSlice;
use std::time::{Duration, Instant};

use super::super::answers::Failure;
use super::super::sink::Sink;
use super::super::socket::Received;
use super::{SEND_BYTES, TcpEndpoint};
use crate::wait::Interest;
use crate::{Completion, Endpoint, FabricError};

/// The number of pieces in one send; further ones go with the next send.
const PIECES: usize = 8;

impl TcpEndpoint {
    pub(super) fn wait_with(
        &mut self,
        completions: &mut Vec<Completion>,
        timeout: Duration,
        sink: &mut Sink<'_>,
    ) -> Result<usize, FabricError> {
        let mut advanced = self.advance(sink);
        if advanced.is_ok() && !self.answers.any_ready() {
            advanced = self.await_completions(timeout, sink);
        }
        self.deliver(advanced, completions)
    }

    /// Sends the unsent bytes once they are worth a system call, and so bounds their number.
    pub(super) fn send_if_worth(&mut self) -> Result<(), FabricError> {
        if self.unsent.len() < SEND_BYTES {
            return Ok(());
        }
        self.send_unsent()?;
        while !self.keeps_unsent && self.unsent.len() >= SEND_BYTES {
            self.exchange()?;
        }
        Ok(())
    }

    /// Sends a large payload from the caller's memory, after the unsent bytes.
    pub(super) fn send_parts(&mut self, parts: &[IoSlice<'_>]) -> Result<(), FabricError> {
        let before = self.unsent.len();
        let total = before + parts.iter().map(|part| part.len()).sum::<usize>();
        let mut done = 0;
        while done < total {
            self.mark_send();
            let mut pieces = [IoSlice::new(&[]); PIECES];
            let rest = rest(self.unsent.bytes(), parts, done, &mut pieces);
            match self.wire.send(rest) {
                Ok(0) if self.keeps_unsent => break,
                Ok(0) => {
                    self.is_full = true;
                    self.await_socket(Interest::Both)?;
                }
                Ok(count) => {
                    done += count;
                    self.note_sent(count);
                }
                Err(error) => return Err(self.fail_after_receiving(Failure::lost(&error))),
            }
        }
        self.unsent.consume(done.min(before));
        self.is_full = done < total;
        if self.keeps_unsent {
            self.keep(parts, done.saturating_sub(before));
            return Ok(());
        }
        // Wait until the socket has taken everything: a caller that only waits for answers sends
        // nothing.
        while self.wire.has_unsent() {
            self.await_socket(Interest::Both)?;
        }
        Ok(())
    }

    /// Copies `parts` without the first `sent` bytes.
    fn keep(&mut self, parts: &[IoSlice<'_>], mut sent: usize) {
        for part in parts {
            let skipped = sent.min(part.len());
            sent -= skipped;
            self.unsent.push(&part[skipped..]);
        }
    }

    /// Sends as many of the unsent bytes as the socket accepts, without waiting.
    pub(super) fn send_unsent(&mut self) -> Result<usize, FabricError> {
        if self.unsent.is_empty() {
            return Ok(0);
        }
        self.mark_send();
        match self.wire.send(&[IoSlice::new(self.unsent.bytes())]) {
            Ok(count) => {
                self.unsent.consume(count);
                if count > 0 {
                    self.note_sent(count);
                }
                self.is_full = !self.unsent.is_empty();
                Ok(count)
            }
            Err(error) => Err(self.fail_after_receiving(Failure::lost(&error))),
        }
    }

    fn mark_send(&mut self) {
        if let Some(times) = &mut self.send_times {
            times.mark(self.sent_bytes, Instant::now());
        }
    }

    /// The socket has accepted bytes. That is progress only if it was full: then the other host has
    /// taken earlier ones.
    fn note_sent(&mut self, count: usize) {
        self.sent_bytes += count as u64;
        self.on_way = self.last_op;
        if self.is_full || self.waiting_since.is_none() {
            // The request for arrival reports has no answer.
            self.waiting_since = self.answers.any_pending().then(Instant::now);
        }
    }

    /// Processes what has arrived, without waiting. Returns whether anything had.
    fn receive(&mut self) -> Result<bool, FabricError> {
        self.receive_into(&mut Sink::new(&mut [], &mut |_| {}))
    }

    fn receive_into(&mut self, sink: &mut Sink<'_>) -> Result<bool, FabricError> {
        let mut any = false;
        loop {
            match self.answers.receive(&mut self.wire, sink) {
                Ok(Received::Bytes(_)) => any = true,
                Ok(Received::Nothing) => break,
                Ok(Received::End) => return Err(self.fail(Failure::ended())),
                Err(failure) => return Err(self.fail(failure)),
            }
            // Data that TLS has already decrypted does not make the socket readable, so it must be
            // read here.
            if self.answers.drained() && !self.wire.has_unread() {
                break;
            }
        }
        if any {
            self.receives += 1;
            self.waiting_since = self.answers.waits_for(self.on_way).then(Instant::now);
            if let Some(times) = &mut self.send_times {
                times.arrived(self.answers.arrived_bytes());
            }
        }
        Ok(any)
    }

    /// Sends and receives once. Waits, within the time-out, until at least one of them made
    /// progress.
    pub(super) fn exchange(&mut self) -> Result<(), FabricError> {
        let sent = self.send_unsent()?;
        if self.receive()? || sent > 0 {
            return Ok(());
        }
        if !self.has_unsent() {
            return self.await_socket(Interest::Input);
        }
        self.await_socket(Interest::Both)?;
        self.send_unsent().map(|_| ())
    }

    /// Waits until the socket is ready or the time-out has passed, and receives.
    fn await_socket(&mut self, interest: Interest) -> Result<(), FabricError> {
        let since = *self.waiting_since.get_or_insert_with(Instant::now);
        let left = self.options.op_timeout.saturating_sub(since.elapsed());
        match self.wire.await_ready(interest, None, Some(left)) {
            Err(error) => Err(self.fail(Failure::lost(&error))),
            Ok(false) => Err(self.fail(self.timed_out())),
            Ok(true) => self.receive().map(|_| ()),
        }
    }

    /// Fails when a sent operation made no progress within the time-out.
    fn check_progress(&mut self) -> Result<(), FabricError> {
        match self.waiting_since {
            Some(since) if since.elapsed() >= self.options.op_timeout => Err(self.fail(self.timed_out())),
            _ => Ok(()),
        }
    }

    fn timed_out(&self) -> Failure {
        Failure::TimedOut(self.options.op_timeout)
    }

    pub(super) fn check(&self) -> Result<(), FabricError> {
        self.failed
            .as_ref()
            .map_or(Ok(()), |failure| Err(failure.error()))
    }

    /// When a send fails, the target may already have sent the reason. Receive that first.
    fn fail_after_receiving(&mut self, failure: Failure) -> FabricError {
        let mut unseen = |_: &[u8]| {};
        let mut nowhere = Sink::new(&mut [], &mut unseen);
        while let Ok(Received::Bytes(_)) = self.answers.receive(&mut self.wire, &mut nowhere) {}
        self.fail(failure)
    }

    fn fail(&mut self, failure: Failure) -> FabricError {
        let failure = self
            .answers
            .stopped()
            .map_or(failure, |refusal| Failure::Stopped(refusal.clone()));
        self.failed.get_or_insert(failure).error()
    }

    /// Sends and receives once. An error is returned only after the completions that arrived before
    /// it.
    pub(super) fn advance(&mut self, sink: &mut Sink<'_>) -> Result<(), FabricError> {
        self.check()?;
        self.send_unsent()?;
        self.receive_into(sink)?;
        self.check_progress()
    }

    pub(super) fn deliver(
        &mut self,
        advanced: Result<(), FabricError>,
        completions: &mut Vec<Completion>,
    ) -> Result<usize, FabricError> {
        match self.answers.deliver(completions) {
            0 => advanced.map(|()| 0),
            count => Ok(count),
        }
    }

    /// Waits until completions are there or `timeout` has passed.
    fn await_completions(&mut self, timeout: Duration, sink: &mut Sink<'_>) -> Result<(), FabricError> {
        let begun = Instant::now();
        let turn = if self.answers.any_pending() {
            self.spinner.turn(begun, timeout)
        } else {
            None
        };
        if let Some(turn) = turn {
            while let Some(now) = turn.next_look() {
                self.advance(sink)?;
                if self.answers.any_ready() {
                    self.spinner.observe(now - begun);
                    return Ok(());
                }
            }
        }
        while let Some(left) = timeout
            .checked_sub(begun.elapsed())
            .filter(|left| !left.is_zero())
        {
            let interest = if self.unsent.is_empty() {
                Interest::Input
            } else {
                Interest::Both
            };
            let until_lost = self
                .waiting_since
                .map(|since| self.options.op_timeout.saturating_sub(since.elapsed()));
            let left = until_lost.map_or(left, |lost| left.min(lost));
            if let Err(error) = self.wire.await_ready(interest, None, Some(left)) {
                return Err(self.fail(Failure::lost(&error)));
            }
            self.advance(sink)?;
            if self.answers.any_ready() {
                self.spinner.observe(begun.elapsed());
                return Ok(());
            }
        }
        self.spinner.observe(begun.elapsed());
        Ok(())
    }
}

/// The bytes `before` and `parts`, without the first `done` bytes, as far as `pieces` has room.
fn rest<'a, 'p>(
    before: &'a [u8],
    parts: &'a [IoSlice<'_>],
    mut done: usize,
    pieces: &'p mut [IoSlice<'a>],
) -> &'p [IoSlice<'a>] {
    let all = std::iter::once(before).chain(parts.iter().map(|part| &**part));
    let left = all.filter_map(|part| {
        let skipped = done.min(part.len());
        done -= skipped;
        (skipped < part.len()).then(|| IoSlice::new(&part[skipped..]))
    });
    let mut count = 0;
    for (piece, part) in pieces.iter_mut().zip(left) {
        *piece = part;
        count += 1;
    }
    &pieces[..count]
}
