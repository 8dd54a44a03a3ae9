//! Lets code that blocks while it reads use the owner's own connections.
//!
//! The owner's endpoint must not block. So such code has a thread, and asks the endpoint for each
//! read. The endpoint posts it among the owner's operations. A read therefore sees every write that
//! was posted before the job began, and the later writes are recorded.

use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;

use outlive_fabric::{Outcome, Refusal};
use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::{Ranges, Source};

use super::connection::Operation;
use super::members::Members;
use super::ops::Answer;

/// Longest read. Commits wait only briefly behind one.
const READ_BYTES: u32 = 256 << 10;

/// A thread that reads mirrors to find out a `T`. Once this is dropped, its reads fail.
pub(super) struct Job<T> {
    forgotten: Members,
    messages: Receiver<Message<T>>,
    /// Set by the thread after each message.
    wake: Option<Arc<OwnedFd>>,
    /// The read that is in flight.
    posted: Option<Posted>,
    /// What the owner has written since the beginning: at most as many ranges as the raw part has
    /// chunks, and a few more.
    written: Ranges,
}

struct Posted {
    index: usize,
    answer: Sender<Answer>,
}

enum Message<T> {
    Read(usize, Operation<'static>, Sender<Answer>),
    Done(T),
}

/// What the endpoint does next for a job.
pub(super) enum Wanted<T> {
    /// Post this to the member with this index, and pass on the [answer](Job::answered).
    Read(usize, Operation<'static>),
    /// The result, and what the owner has written since the job began.
    Done(T, Ranges),
    /// The thread has ended without a result.
    Failed,
}

impl<T: Send + 'static> Job<T> {
    /// Starts the thread. It writes to `wake` whenever it wants something, and reads at most `most`
    /// bytes at a time.
    pub(super) fn begin(
        most: u32,
        wake: Option<Arc<OwnedFd>>,
        work: impl FnOnce(&Line<T>) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, messages) = channel();
        let line = Line {
            sender,
            wake: wake.clone(),
            most: most.min(READ_BYTES),
        };
        thread::Builder::new()
            .name("outlive-survey".to_owned())
            .spawn(move || line.send(Message::Done(work(&line))))?;
        Ok(Self {
            forgotten: Members::default(),
            messages,
            wake,
            posted: None,
            written: Ranges::default(),
        })
    }

    pub(super) fn next(&mut self) -> Option<Wanted<T>> {
        if let Some(wake) = &self.wake {
            // Fails if the signal is not set.
            let _ = rustix::io::read(wake, &mut [0; 8]);
        }
        Some(match self.messages.try_recv() {
            // Without an answer, the thread treats this mirror as failed.
            Ok(Message::Read(index, ..)) if self.is_forgotten(index) => return None,
            Ok(Message::Read(index, operation, answer)) => {
                self.posted = Some(Posted { index, answer });
                Wanted::Read(index, operation)
            }
            Ok(Message::Done(result)) => Wanted::Done(result, std::mem::take(&mut self.written)),
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Wanted::Failed,
        })
    }

    /// A member has answered a read.
    pub(super) fn answered(&mut self, index: usize, answer: Answer) {
        if let Some(posted) = self.posted.take_if(|posted| posted.index == index) {
            // Cannot fail: the thread waits for it.
            let _ = posted.answer.send(answer);
        }
    }

    /// The member whose answer is outstanding.
    pub(super) fn awaited(&self) -> Option<usize> {
        self.posted.as_ref().map(|posted| posted.index)
    }

    /// The job goes on without a member whose connection is lost.
    pub(super) fn forget(&mut self, index: usize) {
        self.forgotten = self.forgotten.with(index);
        self.posted.take_if(|posted| posted.index == index);
    }

    pub(super) fn is_forgotten(&self, index: usize) -> bool {
        self.forgotten.contains(index)
    }

    /// The owner posts a write.
    pub(super) fn note_write(&mut self, written: Range<u64>) {
        self.written.insert_write(written);
    }
}

/// The channel from a job's thread to the endpoint.
pub(super) struct Line<T> {
    sender: Sender<Message<T>>,
    wake: Option<Arc<OwnedFd>>,
    most: u32,
}

impl<T> Line<T> {
    /// Reads the member with this index.
    pub(super) fn to(&self, index: usize, in_sync: bool) -> InBand<'_, T> {
        InBand {
            index,
            in_sync,
            line: self,
        }
    }

    /// If the endpoint is gone, the message is dropped, and with it the channel for the reply.
    fn send(&self, message: Message<T>) {
        if let (Ok(()), Some(wake)) = (self.sender.send(message), &self.wake) {
            // Without the signal, the endpoint finds the message at its next poll.
            let _ = rustix::io::write(wake, &1_u64.to_le_bytes());
        }
    }
}

/// One mirror, as the thread reads it.
pub(super) struct InBand<'a, T> {
    index: usize,
    in_sync: bool,
    line: &'a Line<T>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Unanswered {
    #[error("the unit does not answer")]
    Silent,
    /// R13: a stale mirror lacks this piece, but may supply others.
    #[error("the mirror has not grown yet")]
    Short,
    #[error(transparent)]
    Refused(Refusal),
}

impl<T> InBand<'_, T> {
    fn ask(&self, operation: Operation<'static>) -> Result<Outcome, Unanswered> {
        let (answer, answered) = channel();
        self.line.send(Message::Read(self.index, operation, answer));
        answered
            .recv()
            .map_err(|_| Unanswered::Silent)?
            .map_err(|refusal| match refusal {
                Refusal::OutOfRange { .. } if !self.in_sync => Unanswered::Short,
                refusal => Unanswered::Refused(refusal),
            })
    }
}

impl<T> Source for InBand<'_, T> {
    type Error = Unanswered;

    fn read_at(&mut self, mut offset: u64, into: &mut [u8]) -> Result<(), Unanswered> {
        for part in into.chunks_mut(self.line.most as usize) {
            let len = u32::try_from(part.len()).expect("at most one operation");
            match self.ask(Operation::Read(offset, len))? {
                Outcome::Read(bytes) if bytes.len() == part.len() => part.copy_from_slice(&bytes),
                _ => return Err(Unanswered::Silent),
            }
            offset += u64::from(len);
        }
        Ok(())
    }

    fn sum(&mut self, offset: u64, len: u64, checksum: &mut Checksum) -> Result<bool, Unanswered> {
        let Some(len) = u32::try_from(len).ok().filter(|len| *len <= self.line.most) else {
            return Ok(false);
        };
        let Outcome::Checksum(sum) = self.ask(Operation::Checksum(offset, len))? else {
            return Err(Unanswered::Silent);
        };
        checksum.append(&Checksum::from_value(sum), &Behind::new(len as usize));
        Ok(true)
    }

    fn is_unreadable(error: &Unanswered) -> bool {
        matches!(
            error,
            Unanswered::Short | Unanswered::Refused(Refusal::Unreadable(_))
        )
    }
}
