//! Judges whether a replay of the journal has led to the state that clients have seen.
//!
//! Replies are compared whichever edition wrote the journal, because an edition cannot see every
//! change of a program. Another edition must also match the last fingerprint of the state. Within
//! one edition a mismatch must be [confirmed](super::basis): a service whose snapshots are not
//! deterministic must still survive an ordinary crash.
//!
//! Journals of release 0.1.0 have no fingerprints.

use std::mem;

use thiserror::Error;

use super::check::{Check, Digest};
use super::edition::Edition;
use super::state_hash::Likeness;
use crate::Service;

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
        "its state could not be compared with the primary's, as when that has over 1 MiB and has just changed, or its snapshots are neither JSON nor MessagePack"
    )]
    Uncompared,
    #[error("it saves attributes that the primary's snapshots omit, so only an unverified replay has them")]
    Omitted,
    #[error("its code would drop {0} of the state")]
    Drops(String),
}

/// What it means that a snapshot differs from that of a primary of the same edition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// Snapshots depend on more than the state, such as the time.
    Meaningless,
    /// Whether they do shows when the member loads the region again.
    Unjudged,
    /// It cannot be found out whether they do.
    Suspected,
    Confirmed,
}

/// What a replica knows about its replay since its snapshot.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    edition: Edition,
    /// See [`Service::replays_alike`].
    is_alike: bool,
    /// The batch that is being carried out, or that was the last set.
    batch: Option<Batch>,
    /// The edition of the last digest.
    writer: Option<Edition>,
    /// A primary has begun since that digest.
    is_new_tenure: bool,
    /// The journal has a signature or a new beginning, so every change of the edition is announced.
    is_strict: bool,
    /// Another edition has written a part of the journal.
    is_foreign: bool,
    divergence: Option<Divergence>,
    /// The result of the last comparison of the state, unless a blank fingerprint has followed.
    likeness: Option<Likeness>,
    /// Set while the state differs from the fingerprints of the same edition.
    mismatch: Option<Mismatch>,
    /// A request has changed the state.
    has_changes: bool,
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
            edition: (service.edition() & 0xffff) as Edition,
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

    pub(crate) fn edition(&self) -> Edition {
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

    /// Whether another replay might lead to another state, although this one may be served.
    pub(crate) fn wants_snapshot(&self) -> bool {
        self.is_in_doubt() || self.is_foreign && !self.is_alike
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        matches!(self.mismatch, Some(Mismatch::Suspected | Mismatch::Confirmed))
    }

    /// Whether the member must load the region again before it relies on its state.
    pub(crate) fn is_unjudged(&self) -> bool {
        self.mismatch == Some(Mismatch::Unjudged)
    }

    /// What is known about this state and the primary's.
    pub(crate) fn likeness(&self) -> Likeness {
        match self.likeness {
            _ if !self.has_changes => Likeness::Equal,
            Some(likeness) if self.mismatch != Some(Mismatch::Meaningless) => likeness,
            _ => Likeness::Unknown,
        }
    }

    /// Whether this replay is as good as the primary's final snapshot, to which it has `likeness`.
    pub(crate) fn has_reached(&self, likeness: Likeness) -> bool {
        let is_equal = likeness == Likeness::Equal || likeness.is_match() && !self.is_foreign;
        is_equal && self.is_open() && !self.may_vary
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
        self.has_changes = true;
        self.may_vary |= compared.is_none();
        let batch = self.batch.get_or_insert_default();
        match compared {
            Some(reply) => batch.digest.add(reply),
            None => batch.is_partial = true,
        }
    }

    /// The digest of the batch that the primary has carried out, if it needs one.
    pub(crate) fn end_batch(&mut self) -> Option<Check<'static>> {
        let is_needed = |batch: &Batch| !(self.is_alike && batch.digest.is_empty());
        let digest = self.batch.take().filter(is_needed)?.digest;
        Some(Check::Replies(self.edition, digest.checksum()))
    }

    /// The digest with which a member names its edition before it begins to serve. It also covers
    /// a last batch whose primary failed before the digest.
    pub(crate) fn sign(&mut self) -> Option<Check<'static>> {
        let digest = self.batch.take().unwrap_or_default().digest;
        (!self.is_alike || self.is_foreign).then_some(Check::Replies(self.edition, digest.checksum()))
    }

    /// The checksum of this member's replies to the last batch.
    pub(crate) fn checksum(&self) -> u32 {
        self.batch.unwrap_or_default().digest.checksum()
    }

    /// Compares the last batch with the checksum that its `writer` has journalled.
    pub(crate) fn compare_replies(&mut self, writer: Edition, journalled: u32) {
        let (is_foreign, has_no_replies) = (writer != self.edition, journalled == 0);
        self.is_foreign |= is_foreign;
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
        if !(is_partial && digest.is_empty() || digest.checksum() == journalled) {
            self.diverge(Divergence::Replies);
        } else if is_partial && is_foreign && !self.is_alike && has_no_replies {
            self.diverge(Divergence::Unverified);
        }
    }

    /// Takes note of a fingerprint by `writer`. It calls `compare` only if that can change the
    /// verdict, which returns `None` for a blank one.
    pub(crate) fn compare_state(
        &mut self,
        writer: Edition,
        is_stable: bool,
        compare: impl FnOnce() -> Option<Likeness>,
        judge: impl FnOnce() -> Mismatch,
    ) {
        let is_foreign = writer != self.edition;
        if self.is_alike || !self.is_open() || !(is_foreign || is_stable) {
            return;
        }
        self.likeness = compare();
        if is_foreign {
            self.is_foreign = true;
            self.divergence = match self.likeness {
                Some(likeness) if likeness.is_match() => None,
                Some(Likeness::Different) => Some(Divergence::State),
                _ => Some(Divergence::Uncompared),
            };
        } else if let Some(likeness) = self.likeness {
            // A judgement takes trials, so it holds for as long as the states differ.
            self.mismatch = (likeness == Likeness::Different).then(|| self.mismatch.unwrap_or_else(judge));
            if self.mismatch == Some(Mismatch::Confirmed) && !self.may_vary {
                self.divergence = Some(Divergence::State);
            } else if !self.is_foreign || likeness == Likeness::Equal {
                self.divergence = None;
            }
        }
    }
}
