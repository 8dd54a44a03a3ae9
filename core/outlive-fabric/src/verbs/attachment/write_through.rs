//! The target's side of the [requests](crate::verbs::requests) of a writer.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use super::Attachment;
use crate::verbs::endpoint::MAX_OP_BYTES;
use crate::verbs::memory::{Device, ExposedRange, Pool};
use crate::verbs::requests::{Answer, Mailbox, RING_BYTES, RING_KEY, Request, RequestKind, Ring};
use crate::wait::Wake;
use crate::{Exposure, Rights};

/// The requests of one writer. Dropping it copies the writes that are left.
pub(super) struct WriteThrough {
    mailbox: Mailbox,
    exposure: Arc<dyn Exposure>,
    /// The last request that a doorbell has named, and the last one that was handed out.
    rung: u64,
    taken: u64,
}

impl Attachment {
    pub(super) fn add_ring(&mut self, device: &Device, exposure: Arc<dyn Exposure>) -> io::Result<()> {
        let mailbox = Mailbox::of_target(&mut self.queue)?;
        let added = self.write_through.insert(WriteThrough {
            mailbox,
            exposure,
            rung: 0,
            taken: 0,
        });
        let pool = Pool::over(device, added.mailbox.ring().mapping(), RING_BYTES)?;
        let range = ExposedRange {
            key: RING_KEY,
            offset: 0,
            at: 0,
            len: RING_BYTES as u64,
            rights: Rights::ReadWrite,
        };
        self.ranges.push((Arc::new(pool), range));
        Ok(())
    }

    /// The ring, if the initiator writes to a cache.
    pub(crate) fn ring(&self) -> Option<&Arc<Ring>> {
        Some(self.write_through.as_ref()?.mailbox.ring())
    }

    /// Ends a wait when `stop` does, and at the first doorbell after [`arm`](Self::arm).
    pub(crate) fn doorbell_or(&self, stop: &Wake) -> io::Result<Wake> {
        stop.or(self.queue.as_fd())
    }

    /// Prepares for a wait. Ask [`has_requests`](Self::has_requests) once more before it.
    pub(crate) fn arm(&mut self) -> io::Result<()> {
        self.queue.arm()
    }

    /// Whether a request can be carried out. It makes no system call.
    pub(crate) fn has_requests(&mut self) -> io::Result<bool> {
        let Some(writer) = &mut self.write_through else {
            return Ok(false);
        };
        if writer.taken == writer.rung {
            self.queue.poll_messages()?;
            while let Some(through) = writer.mailbox.take_doorbell(&mut self.queue)? {
                writer.rung = writer.rung.max(through);
            }
        }
        Ok(writer.taken < writer.rung)
    }

    /// The next request, with its number. The caller must carry out a write.
    pub(crate) fn next_request(&mut self) -> io::Result<Option<(u64, Request)>> {
        let (true, Some(writer)) = (self.has_requests()?, &mut self.write_through) else {
            return Ok(None);
        };
        let request = writer.mailbox.ring().get(writer.taken + 1).filter(is_bounded);
        let request = request.ok_or_else(|| io::Error::other("a doorbell names no valid request"))?;
        writer.taken += 1;
        Ok(Some((writer.taken, request)))
    }

    /// Sends answers in one call. Neighbours with the same result share a message.
    pub(crate) fn answer(&mut self, answers: impl Iterator<Item = Answer>) -> io::Result<()> {
        let Some(writer) = &mut self.write_through else {
            return Ok(());
        };
        let mut answers = answers.peekable();
        while let Some(answer) = answers.next() {
            if answers.peek().is_none_or(|next| next.result != answer.result) {
                writer.mailbox.send_answer(&mut self.queue, &answer);
            }
        }
        self.queue.submit().map(drop)
    }
}

impl Drop for WriteThrough {
    /// The next owner may read these writes from the cache, and commit after them. So the medium
    /// needs them, although they were never acknowledged.
    fn drop(&mut self) {
        let left = self.mailbox.ring().after(self.taken).take_while(is_bounded);
        for write in left.filter(|request| request.kind == RequestKind::Write) {
            if let Err(refusal) = self.exposure.written(write.key, write.offset, write.len) {
                tracing::debug!(%refusal, "the last write of a connection was not copied");
            }
        }
    }
}

/// A stop waits for a copy, so a write must be short.
fn is_bounded(request: &Request) -> bool {
    request.kind == RequestKind::Persist || request.len <= MAX_OP_BYTES.into()
}
