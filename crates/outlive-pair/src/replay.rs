//! Judges whether a replay of the journal has led to the state that clients have seen.
//!
//! Replies are compared whichever edition wrote the journal, because an edition cannot see every
//! change of a program. Another edition must also match the last fingerprint of the state. Within
//! one edition a mismatch must be [proven](crate::basis): a service whose snapshots are not
//! deterministic must still survive an ordinary crash.
//!
//! Journals of release 0.1.0 have no fingerprints.

use std::mem;

use thiserror::Error;

use crate::Service;
use crate::digest::{Digest, Fingerprint};

/// Why a replayed state must not be served.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Divergence {
    #[error("its replies differ from those that the primary gave")]
    Replies,
    #[error("its state differs from the primary's")]
    State,
    #[error("it has failed at a request that the primary carried out ({0})")]
    Failure(String),
    #[error("its replies are not compared with the primary's")]
    Unverified,
    #[error(
        "its state could not be compared with the primary's, as when that has over 1 MiB and has just changed, or its snapshots fail"
    )]
    Uncompared,
}

/// Whether the state differs from that of a primary of the same edition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// The fingerprints are equal, or say nothing about the state.
    None,
    Suspected,
    Proven,
}

/// What a replica knows about its replay since its snapshot.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    edition: u64,
    /// See [`Service::replays_alike`].
    is_alike: bool,
    /// The batch that is being carried out, or that was the last set.
    batch: Option<Batch>,
    /// The edition of the last digest.
    writer: Option<u64>,
    /// A primary has begun since that digest.
    is_new_tenure: bool,
    /// The journal has a signature or a new beginning, so every change of the edition is announced.
    is_strict: bool,
    /// Another edition has written a part of the journal.
    is_foreign: bool,
    divergence: Option<Divergence>,
    /// The state differs from the last fingerprint of the same edition.
    is_in_doubt: bool,
    /// The service has a reply that is not compared, so it does not claim to be deterministic.
    may_vary: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Batch {
    digest: Digest,
    /// The service has left a reply out of the digest.
    is_partial: bool,
}

impl Replay {
    pub(crate) fn new(service: &impl Service) -> Self {
        Self {
            edition: u64::from(service.edition() & 0xffff),
            is_alike: service.replays_alike(),
            ..Self::default()
        }
    }

    /// The present state is right: it comes from a snapshot, or is served from now on.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            edition: self.edition,
            is_alike: self.is_alike,
            ..Self::default()
        };
    }

    pub(crate) fn edition(&self) -> u64 {
        self.edition
    }

    pub(crate) fn is_alike(&self) -> bool {
        self.is_alike
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    pub(crate) fn divergence(&self) -> Option<&Divergence> {
        self.divergence.as_ref()
    }

    /// Whether another replay might lead to another state, so that this one must be saved.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.divergence.is_some() || self.is_in_doubt || self.is_foreign && !self.is_alike
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Whether the next fingerprint decides.
    fn is_open(&self) -> bool {
        matches!(
            self.divergence,
            None | Some(Divergence::State | Divergence::Uncompared)
        )
    }

    /// Keeps the first cause, unless a later fingerprint could withdraw that.
    pub(crate) fn diverge(&mut self, cause: Divergence) {
        if self.is_open() {
            self.divergence = Some(cause);
        }
    }

    /// A journalled set other than a digest is about to be applied.
    pub(crate) fn next_set(&mut self, has_requests: bool) {
        self.batch = has_requests.then(Batch::default);
    }

    /// A primary has begun, `anew` if from a snapshot of its own.
    pub(crate) fn next_tenure(&mut self, anew: bool) {
        self.is_new_tenure = true;
        self.is_strict |= anew;
    }

    /// Adds the [compared](Service::compared) part of a reply to the batch.
    pub(crate) fn add(&mut self, compared: Option<&[u8]>) {
        self.may_vary |= compared.is_none();
        let batch = self.batch.get_or_insert_default();
        match compared {
            Some(reply) => batch.digest.add(reply),
            None => batch.is_partial = true,
        }
    }

    /// The set with the digest of the batch that the primary has carried out, if it needs one.
    pub(crate) fn end_batch(&mut self, at_ms: u64) -> Option<Vec<u8>> {
        let is_needed = |batch: &Batch| !(self.is_alike && batch.digest.is_empty());
        self.batch
            .take()
            .filter(is_needed)?
            .digest
            .to_set(at_ms, self.edition)
    }

    /// The digest with which a member names its edition before it begins to serve. It also covers
    /// a last batch whose primary failed before the digest.
    pub(crate) fn sign(&mut self, at_ms: u64) -> Option<Vec<u8>> {
        let digest = self.batch.take().unwrap_or_default().digest;
        digest
            .to_set(at_ms, self.edition)
            .filter(|_| !self.is_alike || self.is_foreign)
    }

    /// Compares the last batch, of the time `at_ms`, with its `journalled` digest.
    pub(crate) fn compare_replies(&mut self, at_ms: u64, journalled: u64) {
        let (writer, empty) = (Digest::writer(journalled), Digest::default());
        let is_foreign = empty.before(at_ms, self.edition).map(Digest::writer) != Some(writer);
        self.is_foreign |= is_foreign;
        let has_no_replies = empty.matches(at_ms, self.edition, journalled);
        self.is_strict |= has_no_replies;
        let is_new_writer = self.writer.replace(writer).is_some_and(|last| last != writer);
        let is_new_tenure = mem::take(&mut self.is_new_tenure);
        let Some(Batch { digest, is_partial }) = self.batch.take() else {
            return;
        };
        if is_new_tenure && is_new_writer && !self.is_strict && !self.is_alike {
            // Only release 0.1.0 changes the edition without signing. It served from its own replay
            // then, so clients have seen that state, and the earlier replies no longer count.
            self.divergence.take_if(|cause| *cause == Divergence::Replies);
        }
        if !(is_partial && digest.is_empty() || digest.matches(at_ms, self.edition, journalled)) {
            self.diverge(Divergence::Replies);
        } else if is_partial && is_foreign && !self.is_alike && has_no_replies {
            self.diverge(Divergence::Unverified);
        }
    }

    pub(crate) fn fingerprint(&self, checksum: u64) -> Fingerprint {
        Fingerprint {
            edition: self.edition,
            checksum,
        }
    }

    /// Compares the state with a `journalled` fingerprint, if that can change the verdict.
    pub(crate) fn compare_state(
        &mut self,
        journalled: Fingerprint,
        is_stable: bool,
        checksum: impl FnOnce() -> Option<u64>,
        judge: impl FnOnce() -> Mismatch,
    ) {
        if self.is_alike || !self.is_open() {
            return;
        }
        let is_blank = journalled.checksum == Fingerprint::BLANK;
        if journalled.edition != self.edition {
            self.is_foreign = true;
            self.divergence = match is_blank {
                true => Some(Divergence::Uncompared),
                false => (checksum() != Some(journalled.checksum)).then_some(Divergence::State),
            };
        } else if !is_blank && is_stable {
            let is_equal = checksum() == Some(journalled.checksum);
            let mismatch = if is_equal { Mismatch::None } else { judge() };
            self.is_in_doubt = mismatch != Mismatch::None;
            if mismatch == Mismatch::Proven && !self.may_vary {
                self.divergence = Some(Divergence::State);
            } else if !self.is_foreign {
                self.divergence = None;
            }
        }
    }
}
