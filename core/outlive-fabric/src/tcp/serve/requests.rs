//! Serving the [requests](crate::verbs::requests) that come through the initiator's adapter. They
//! form group commits, as operations over TCP do.

use std::io;

use super::{Server, Step, lost};
use crate::tcp::batch::Ready;
use crate::verbs::Attachment;
use crate::verbs::requests::{Answer, Request, RequestKind};

impl Server<'_> {
    /// Prepares for requests, if a writer's adapter has just been attached to a cache.
    pub(super) fn listen_for_doorbells(&mut self) -> Step<()> {
        if self.doorbell.is_none()
            && let Some(attachment) = &self.adapter.attachment
            && let Some(ring) = attachment.ring()
        {
            self.connection.watch_ring(ring);
            self.doorbell = Some(attachment.doorbell_or(self.connection.wake()).map_err(lost)?);
        }
        Ok(())
    }

    pub(super) fn has_requests(&mut self) -> Step<bool> {
        self.with_writer(Attachment::has_requests)
    }

    /// Makes the next doorbell end a wait. Returns whether one has rung already.
    pub(super) fn arm_doorbell(&mut self) -> Step<bool> {
        self.with_writer(Attachment::arm)?;
        self.has_requests()
    }

    /// Carries out one batch of requests, and answers them.
    pub(super) fn carry_out_requests(&mut self) -> Step<()> {
        if !self.has_requests()? {
            return Ok(());
        }
        // Operations over TCP have other numbers, so they cannot share the batch.
        self.answer_batch()?;
        while !self.batch.is_full()
            && let Some((
                number,
                Request {
                    kind,
                    key,
                    offset,
                    len,
                },
            )) = self.with_writer(Attachment::next_request)?
        {
            match kind {
                RequestKind::Persist => self.batch.persist(&mut self.memory, number, key, offset, len),
                RequestKind::Write => match self.memory.written(key, offset, len) {
                    Ok(()) => self.batch.placed(number, len),
                    Err(refusal) => self.batch.refuse(&mut self.memory, number, refusal),
                },
            }
            self.check_stop()?;
        }
        let mut answers = std::mem::take(&mut self.answers);
        let parked = self.adapter.attachment.take_if(|_| self.batch.awaits_persist());
        let mut finish = || self.batch.finish(&mut self.memory, self.method, &mut answers);
        match parked {
            Some(parked) => self.adapter.attachment = self.connection.run_parked(parked, finish),
            None => finish(),
        }
        self.with_writer(|attachment| attachment.answer(answers.drain(..).map(answer)))?;
        self.answers = answers;
        self.check_stop()
    }

    /// Calls `act` if the initiator's adapter makes requests.
    fn with_writer<T: Default>(&mut self, act: impl FnOnce(&mut Attachment) -> io::Result<T>) -> Step<T> {
        match (&self.doorbell, &mut self.adapter.attachment) {
            (Some(_), Some(attachment)) => act(attachment).map_err(lost),
            _ => Ok(T::default()),
        }
    }
}

fn answer(ready: Ready) -> Answer {
    let (through, result) = match ready {
        Ready::Placed { through } | Ready::Persistent { op: through, .. } => (through, Ok(())),
        Ready::Refused { op, refusal } => (op, Err(refusal)),
    };
    Answer { through, result }
}
