//! A [survey](outlive_layout::survey) of the mirrors over the owner's own connections.
//!
//! A survey blocks while it reads, and the owner's endpoint must not. So the survey has a thread,
//! and asks the endpoint for each read. The endpoint posts it among the owner's operations. A read
//! therefore sees every write that was posted before the survey began, and the later writes are
//! recorded. Together this tells which patches are still right at the end.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;

use outlive_fabric::{Outcome, Refusal};
use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::survey::{Mirror, Scope, Survey};
use outlive_layout::{Cursor, RegionId, Source};

use super::connection::Operation;
use super::members::Members;
use super::ops::Answer;
use crate::raw_formats;

/// Longest read. Commits wait only briefly behind one.
const READ_BYTES: u32 = 256 << 10;

/// Why the mirrors are surveyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// Damage was reported or met.
    Damage,
    /// A mirror is about to be resynced.
    Resync,
    /// A new owner has found the journal's end at this offset, and another mirror may have more.
    End(Cursor),
}

/// A survey that is under way. Dropping this ends its thread.
pub(super) struct Inspection {
    pub(super) trigger: Trigger,
    /// The index of each surveyed mirror among the members.
    pub(super) indices: Vec<usize>,
    /// Those of them that were in sync at the beginning.
    pub(super) in_sync: Members,
    forgotten: Members,
    messages: Receiver<Message>,
    /// Set by the thread after each message.
    wake: Option<Arc<OwnedFd>>,
    /// The read that is in flight.
    posted: Option<Posted>,
    /// Start and end of what the owner has written since the beginning. Ranges that touch are
    /// joined, so there are at most as many as the raw part has chunks, and a few more.
    written: BTreeMap<u64, u64>,
}

struct Posted {
    index: usize,
    answer: Sender<Answer>,
}

enum Message {
    Read(usize, Operation<'static>, Sender<Answer>),
    Done(Survey),
}

/// What the endpoint does next for a survey.
pub(super) enum Wanted {
    /// Post this to the member with this index, and pass on the [answer](Inspection::answered).
    Read(usize, Operation<'static>),
    /// The survey has ended. Its patches leave out what was written meanwhile.
    Done(Survey),
    /// The thread has ended without a result.
    Failed,
}

/// What a survey reads.
pub(super) struct Subject {
    pub(super) region: RegionId,
    pub(super) len: u64,
    /// Longest operation.
    pub(super) most: u32,
    /// The lead comes first.
    pub(super) indices: Vec<usize>,
    pub(super) in_sync: Members,
}

impl Inspection {
    /// Starts the thread. It writes to `wake` whenever it wants something.
    pub(super) fn begin(subject: Subject, trigger: Trigger, wake: Option<Arc<OwnedFd>>) -> io::Result<Self> {
        let Subject {
            region,
            len,
            most,
            indices,
            in_sync,
        } = subject;
        let (sender, messages) = channel();
        let line = Line {
            sender,
            wake: wake.clone(),
        };
        let mirror = |index: &usize| Mirror {
            source: InBand {
                index: *index,
                in_sync: in_sync.contains(*index),
                most: most.min(READ_BYTES),
                line: line.clone(),
            },
            in_sync: in_sync.contains(*index),
        };
        let mut mirrors: Vec<_> = indices.iter().map(mirror).collect();
        let why = trigger.clone();
        let survey = move || {
            let formats = raw_formats::registered();
            let scope = match &why {
                Trigger::Damage => Scope::Everything(&formats),
                Trigger::Resync => Scope::BeforeCopying(&formats),
                Trigger::End(cursor) => Scope::Behind(cursor),
            };
            line.send(Message::Done(Survey::of(&mut mirrors, region, len, scope)));
        };
        thread::Builder::new()
            .name("outlive-survey".to_owned())
            .spawn(survey)?;
        Ok(Self {
            trigger,
            indices,
            in_sync,
            forgotten: Members::default(),
            messages,
            wake,
            posted: None,
            written: BTreeMap::new(),
        })
    }

    pub(super) fn next(&mut self) -> Option<Wanted> {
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
            Ok(Message::Done(mut survey)) => {
                for found in survey
                    .mirrors
                    .iter_mut()
                    .filter(|found| !found.patches.is_empty())
                {
                    self.written
                        .iter()
                        .for_each(|(start, end)| found.patches.remove(*start..*end));
                }
                Wanted::Done(survey)
            }
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Wanted::Failed,
        })
    }

    /// A member has answered a read of a survey.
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

    /// The survey goes on without a member whose connection is lost.
    pub(super) fn forget(&mut self, index: usize) {
        self.forgotten = self.forgotten.with(index);
        self.posted.take_if(|posted| posted.index == index);
    }

    pub(super) fn is_forgotten(&self, index: usize) -> bool {
        self.forgotten.contains(index)
    }

    /// The owner posts a write.
    pub(super) fn note_write(&mut self, written: Range<u64>) {
        let Range { mut start, mut end } = written;
        // The few bytes between two sets belong to neither.
        let touches = |known_end: u64, start: u64| known_end.next_multiple_of(8) >= start;
        while let Some((&from, &to)) = self
            .written
            .range(..=end)
            .next_back()
            .filter(|(_, to)| touches(**to, start))
        {
            self.written.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.written.insert(start, end);
    }
}

/// The channel from the survey's thread to the endpoint.
#[derive(Clone)]
struct Line {
    sender: Sender<Message>,
    wake: Option<Arc<OwnedFd>>,
}

impl Line {
    /// If the endpoint is gone, the message is dropped, and with it the channel for the reply.
    fn send(&self, message: Message) {
        if let (Ok(()), Some(wake)) = (self.sender.send(message), &self.wake) {
            // Without the signal, the endpoint finds the message at its next poll.
            let _ = rustix::io::write(wake, &1_u64.to_le_bytes());
        }
    }
}

/// One mirror, as the thread reads it.
struct InBand {
    index: usize,
    in_sync: bool,
    most: u32,
    line: Line,
}

#[derive(Debug, thiserror::Error)]
enum Unanswered {
    #[error("the unit does not answer")]
    Silent,
    /// R13: a stale mirror lacks this piece, but may supply others.
    #[error("the mirror has not grown yet")]
    Short,
    #[error(transparent)]
    Refused(Refusal),
}

impl InBand {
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

impl Source for InBand {
    type Error = Unanswered;

    fn read_at(&mut self, mut offset: u64, into: &mut [u8]) -> Result<(), Unanswered> {
        for part in into.chunks_mut(self.most as usize) {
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
        let Some(len) = u32::try_from(len).ok().filter(|len| *len <= self.most) else {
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
