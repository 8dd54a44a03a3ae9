//! The initiator's side of the [requests](crate::verbs::requests) to a target that caches.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::VerbsEndpoint;
use crate::tcp::Failure;
use crate::verbs::offer::Remote;
use crate::verbs::requests::{Answer, Mailbox, Request, RequestKind, SLOTS};
use crate::verbs::sys::Work;
use crate::{FabricError, Refusal};

/// A doorbell follows at least so many bytes, so that the target copies while more of them travel.
const DOORBELL_BYTES: u64 = 256 << 10;
/// How often a writer that awaits answers renews its [contact](crate::Contact) over TCP.
const PROBE_EVERY: Duration = Duration::from_millis(50);

/// The state of a writer's requests.
pub(super) struct Requester {
    mailbox: Mailbox,
    ring: Remote,
    /// The last request that was posted, that was posted with all its payload, that a doorbell has
    /// named, and that was answered.
    posted: u64,
    complete: u64,
    rung: u64,
    answered: u64,
    /// Bytes written since the last doorbell.
    unrung_bytes: u64,
    /// Answers whose operations may not be delivered yet. The window bounds them.
    answers: VecDeque<Answer>,
    silent_since: Option<Instant>,
    /// The last known count of the TCP connection's receives.
    receives: u64,
    /// The last probe, or the start of the present wait for answers.
    probed: Instant,
}

impl Requester {
    pub(super) fn new((mailbox, ring): (Mailbox, Remote)) -> Self {
        Self {
            mailbox,
            ring,
            posted: 0,
            complete: 0,
            rung: 0,
            answered: 0,
            unrung_bytes: 0,
            answers: VecDeque::new(),
            silent_since: None,
            receives: 0,
            probed: Instant::now(),
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.posted - self.answered < SLOTS.into()
    }

    pub(super) fn is_doorbell_due(&self) -> bool {
        self.unrung_bytes >= DOORBELL_BYTES
    }

    /// An operation is posted in full. Returns the number of its request, if it has made one.
    pub(super) fn complete(&mut self) -> Option<u64> {
        (std::mem::replace(&mut self.complete, self.posted) < self.posted).then_some(self.posted)
    }

    /// The result of a request, once it is answered. Those of earlier ones are forgotten.
    pub(super) fn result_of(&mut self, request: u64) -> Option<Result<(), Refusal>> {
        while self
            .answers
            .pop_front_if(|answer| answer.through < request)
            .is_some()
        {}
        Some(self.answers.front()?.result.clone())
    }

    /// Since when the target has owed an answer without a sign of life. The acknowledgements of its
    /// adapter are none, since they go on while its process hangs.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        self.silent_since
    }

    pub(super) fn note_receives(&mut self, receives: u64) {
        if std::mem::replace(&mut self.receives, receives) != receives {
            self.note_life();
        }
    }

    /// Whether a probe of the contact is due. It then counts as made.
    pub(super) fn take_probe(&mut self) -> bool {
        let is_due = self.silent_since.is_some() && self.probed.elapsed() >= PROBE_EVERY;
        if is_due {
            self.probed = Instant::now();
        }
        is_due
    }

    fn note_life(&mut self) {
        self.silent_since = (self.answered < self.rung).then(Instant::now);
    }
}

impl VerbsEndpoint {
    /// Writes a request into the ring, if the target caches. The caller has awaited the window.
    pub(super) fn post_request(&mut self, request: Request) -> Result<(), FabricError> {
        if self.requester.is_some() {
            self.reserve(1)?;
        }
        let Some(requester) = &mut self.requester else {
            return Ok(());
        };
        requester.posted += 1;
        if request.kind == RequestKind::Write {
            requester.unrung_bytes += request.len;
        }
        let (local, at) = requester.mailbox.stage_request(requester.posted, request);
        let remote = Remote {
            address: requester.ring.address + at,
            ..requester.ring
        };
        self.posted += 1;
        self.queue.post(
            Work::Write {
                local,
                behind_reads: false,
            },
            remote,
            self.posted,
        );
        Ok(())
    }

    /// Posts a doorbell for the complete requests that none has named yet.
    pub(super) fn ring_doorbell(&mut self) {
        let Some(requester) = self.requester.as_mut().filter(|it| it.rung < it.complete) else {
            return;
        };
        (requester.rung, requester.unrung_bytes) = (requester.complete, 0);
        if requester.silent_since.is_none() {
            requester.probed = *requester.silent_since.insert(Instant::now());
        }
        self.posted += 1;
        requester
            .mailbox
            .send_doorbell(&mut self.queue, requester.rung, self.posted);
        self.told = self.posted;
        self.covered_by(self.posted);
    }

    /// Takes the answers that the queue has seen. Returns whether there were any.
    pub(super) fn take_answers(&mut self) -> Result<bool, FabricError> {
        let Some(requester) = &mut self.requester else {
            return Ok(false);
        };
        let before = requester.answered;
        let failure = loop {
            match requester.mailbox.take_answer(&mut self.queue) {
                Ok(None) => return Ok(requester.answered > before),
                Ok(Some(answer)) if (requester.answered + 1..=requester.rung).contains(&answer.through) => {
                    requester.answered = answer.through;
                    requester.answers.push_back(answer);
                    requester.note_life();
                    self.counts.answers += 1;
                }
                Ok(Some(_)) => break Failure::Protocol("an answer to no request".into()),
                Err(error) => break Failure::lost(&error),
            }
        };
        Err(self.fail(failure))
    }
}
