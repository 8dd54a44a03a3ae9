//! Writes the [checks](crate::deploy::check) of a replica as primary, and reads them as backup.

use std::{io, mem};

use super::{Replica, ReplicaError};
use crate::batch::{self, Body};
use crate::deploy::SMALL_STATE_BYTES;
use crate::deploy::check::{Check, Fingerprint};
use crate::deploy::checks_in_times;
use crate::deploy::edition::Edition;
use crate::deploy::parting::Parting;
use crate::deploy::replay::{Divergence, Mismatch};
use crate::deploy::state_hash::{Keys, StateHash};
use crate::guard::guard;
use crate::{Service, Trials};

impl<S: Service> Replica<S> {
    /// Ends a batch as primary. Returns the set with the digest of its replies, if it needs one.
    pub(crate) fn end_batch(&mut self) -> Option<Vec<u8>> {
        let digest = self.replay.end_batch()?.encode(self.at_ms)?;
        self.lacks_fingerprint = true;
        Some(digest)
    }

    /// See [`Replay::sign`](crate::deploy::replay::Replay::sign).
    pub(crate) fn sign(&mut self) -> Option<Vec<u8>> {
        self.replay.sign()?.encode(self.at_ms)
    }

    /// The set with [`Check::Initial`], if other members can use it.
    pub(crate) fn introduce(&self) -> Option<Vec<u8>> {
        self.is_strict()
            .then_some(Check::Initial(self.initial))?
            .encode(self.at_ms)
    }

    pub(crate) fn wants_fingerprint(&self) -> bool {
        self.lacks_fingerprint && !self.replay.is_alike() && self.service_bytes <= self.fingerprinted_bytes()
    }

    /// Size of the largest state that gets fingerprints. Those of a large state pause the service,
    /// which a pair of release 0.1.0 does not expect.
    fn fingerprinted_bytes(&self) -> usize {
        match self.basis.is_strict && self.service.has_stable_snapshots() {
            true => usize::MAX,
            false => SMALL_STATE_BYTES,
        }
    }

    /// Size of the service's snapshot when it was last known, if that was large.
    pub(crate) fn large_bytes(&self) -> Option<usize> {
        Some(self.service_bytes).filter(|bytes| *bytes > SMALL_STATE_BYTES)
    }

    /// The set with the fingerprint of the state. `None` if that is too large.
    ///
    /// # Errors
    /// Errors of the service.
    pub(crate) fn fingerprint(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.lacks_fingerprint = false;
        let (service, limit) = (&self.service, self.fingerprinted_bytes());
        let (hash, bytes) = StateHash::of(service, limit, Keys::Unordered)?;
        self.service_bytes = bytes;
        let check = Check::State(self.replay.edition(), Fingerprint::Hash(hash));
        Ok(check.encode(self.at_ms).filter(|_| bytes <= limit))
    }

    /// The set that says that the state is unchecked from here on, if the service needs one.
    pub(crate) fn blank_fingerprint(&self) -> Option<Vec<u8>> {
        let blank = Check::State(self.replay.edition(), Fingerprint::Blank);
        (!self.replay.is_alike()).then_some(blank)?.encode(self.at_ms)
    }

    /// The sets that pass the state on as a [parting snapshot](crate::deploy::parting).
    pub(crate) fn parting(&self, piece_bytes: usize) -> Option<Vec<Vec<u8>>> {
        let snapshot = guard(|| self.snapshot()).ok()?;
        let parting = Parting {
            hash: StateHash::of(&self.service, usize::MAX, Keys::Unordered).ok()?.0,
            omitted: self.service.trials().map(Trials::omitted).unwrap_or_default(),
            snapshot: Body(&snapshot),
        };
        parting.encode(piece_bytes, self.at_ms)
    }

    /// Compares the state with the fingerprint in the set that was just applied. If this process
    /// took it, in the generation that it has `served`, no other member could replay any better.
    pub(crate) fn compare_state(&mut self, writer: Edition, journalled: Fingerprint, served: Option<u64>) {
        let is_supplied = matches!(journalled, Fingerprint::Hash(StateHash::Supplied(_)));
        let compare = || match journalled {
            Fingerprint::Blank => None,
            Fingerprint::Hash(hash) => Some(hash.compare_with(&self.service)),
            Fingerprint::ByteCounts(checksum) => {
                Some(checks_in_times::compare_counts(&self.service, checksum))
            }
        };
        let judge = || {
            let mismatch = if is_supplied {
                Mismatch::Confirmed
            } else {
                self.basis.judge(&self.service)
            };
            match mismatch {
                Mismatch::Confirmed if served == Some(self.tenure.generation()) => Mismatch::Suspected,
                mismatch => mismatch,
            }
        };
        let is_stable = is_supplied || self.service.has_stable_snapshots();
        self.replay.compare_state(writer, is_stable, compare, judge);
    }

    pub(super) fn apply_check(&mut self, check: Check<'_>) -> Result<(), ReplicaError> {
        match check {
            Check::Replies(writer, checksum) => self.replay.compare_replies(writer, checksum),
            // A comparison costs a snapshot, so the caller picks those that are worth one.
            Check::State(..) => {}
            Check::Initial(hash) => {
                self.basis.is_sample_typical = Some(hash.compare(self.initial).is_match());
                // Until the first snapshot, no stamp says so.
                self.basis.is_strict |= self.is_first_tenure;
            }
            Check::Parting {
                is_first,
                is_last,
                bytes,
            } => {
                if is_first {
                    self.parting.clear();
                }
                self.parting.extend_from_slice(bytes.0);
                if is_last {
                    let whole = mem::take(&mut self.parting);
                    self.apply_parting(&batch::decode_whole(&whole)?)?;
                }
            }
        }
        Ok(())
    }

    /// Applies a check in the [form](checks_in_times) of a time that has passed.
    pub(super) fn apply_check_in_time(&mut self, set: &[u8], time: u64) {
        if checks_in_times::fingerprint_in(set).is_none() {
            let own = (self.replay.edition(), self.replay.checksum());
            let (writer, checksum) = checks_in_times::digest_in(time, self.at_ms, own);
            self.replay.compare_replies(writer, checksum);
        }
    }

    fn apply_parting(&mut self, parting: &Parting<'_>) -> Result<(), ReplicaError> {
        let (trials, omitted) = (self.service.trials(), &parting.omitted);
        if self.replay.has_reached(parting.hash.compare_with(&self.service)) {
            if let Some(trials) = trials.filter(|_| !self.replay.is_foreign()) {
                trials.inherit(omitted);
            }
            self.trust();
        } else if trials.is_some_and(|it| it.saves_any(omitted)) {
            // This code has corrected the omission, so the snapshot would lose a part of its state.
            self.replay.diverge(Divergence::Omitted);
        } else {
            let rescued = trials.and_then(|it| it.rescue(omitted));
            self.restore(Some(parting.snapshot.0))?;
            // The journal before it is of no more use.
            self.basis.is_outdated = true;
            if let Some(values) = rescued {
                self.basis.drop_attributes(omitted, values);
            }
        }
        Ok(())
    }
}
