//! What a member learns from the snapshot on which its state is based, by writing it again.
//!
//! - If another edition wrote it, the result shows what this code has dropped. If it differs at
//!   all, the member saves a snapshot before it serves. So a backup always loads the serving
//!   code's format, and a faulty `restore` shows before a handover.
//! - If the result is the same, snapshots depend on the state alone, and not on the time or the
//!   host. Another structure than that of the primary's snapshot then shows another state. A member
//!   with trials finds that out when it meets such a structure. One without them can only write the
//!   state that it has just loaded.

use super::fields::{self, Opaque};
use super::replay::Mismatch;
use super::state_hash::{freezes_as, snapshots_match};
use super::{COPIED_BYTES, SMALL_STATE_BYTES, trial};
use crate::Service;
use crate::guard::guard;

pub(crate) use fields::Declared;

/// What is known about the last snapshot that was loaded or written.
#[derive(Debug, Default)]
pub(crate) struct Basis {
    /// See [`Stamp`](crate::tenure::Stamp).
    pub(crate) is_strict: bool,
    /// The region has no snapshot as this code writes it.
    pub(crate) is_outdated: bool,
    /// That is because a typed state has new types. Their defaults may differ between members, so
    /// it is served only from a snapshot of its own.
    pub(crate) is_refitted: bool,
    pub(crate) dropped: Option<Dropped>,
    pub(crate) bytes: u64,
    /// The service's part of the snapshot that was loaded in a strict pair, unless it is huge.
    sample: Option<Vec<u8>>,
    /// Whether the present primary writes snapshots as the sample's writer did, if that is known.
    pub(crate) is_sample_typical: Option<bool>,
    /// What a member without trials has in place of the sample.
    pub(crate) rewritten: Option<Rewritten>,
}

/// How a member has written the state that it had just loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rewritten {
    Otherwise,
    /// As it was, and the member has not reached the end of the journal since.
    Alike,
    /// As it was, but a timestamp in its snapshots may have changed since.
    AlikeEarlier,
}

/// A part of another edition's snapshot that this code does not write back.
#[derive(Debug)]
pub(crate) struct Dropped {
    /// For example `the field "fees"`.
    pub(crate) what: String,
    /// The [payload](Service::payload) of that snapshot, or the values that it omits.
    pub(crate) state: Vec<u8>,
}

impl Basis {
    pub(crate) fn loaded(bytes: u64, is_strict: bool) -> Self {
        Self {
            is_strict,
            bytes,
            is_sample_typical: Some(true),
            ..Self::default()
        }
    }

    pub(crate) fn wants_sample(&self) -> bool {
        self.is_strict && self.is_copied()
    }

    /// Keeps the snapshot that was just loaded, for a trial.
    pub(crate) fn keep_sample(&mut self, snapshot: &[u8]) {
        self.sample = self.wants_sample().then(|| snapshot.to_vec());
    }

    /// Notes how the snapshot that was just loaded is written again, if that is of any use.
    pub(crate) fn note_rewritten(&mut self, is_alike: impl FnOnce() -> bool) {
        self.rewritten = self.wants_sample().then(|| match is_alike() {
            true => Rewritten::Alike,
            false => Rewritten::Otherwise,
        });
    }

    /// The member has reached the end of the journal.
    pub(crate) fn age(&mut self) {
        if self.rewritten == Some(Rewritten::Alike) {
            self.rewritten = Some(Rewritten::AlikeEarlier);
        }
    }

    pub(crate) fn saved(&mut self, bytes: u64) {
        (self.is_outdated, self.is_refitted, self.bytes) = (false, false, bytes);
    }

    /// Whether a snapshot is worth its time before the journal needs one.
    pub(crate) fn wants_early_snapshot(&self) -> bool {
        self.is_outdated || self.bytes <= SMALL_STATE_BYTES as u64
    }

    /// Whether the next snapshot is tried before it replaces the journal.
    pub(crate) fn wants_trial(&self) -> bool {
        self.is_outdated || self.is_copied()
    }

    /// Whether a check may hold a copy of the snapshot.
    pub(crate) fn is_copied(&self) -> bool {
        self.bytes <= COPIED_BYTES as u64
    }

    /// `service` has just loaded this snapshot of another edition.
    pub(crate) fn examine(&mut self, service: &dyn Service, snapshot: &[u8], declared: &Declared) {
        if freezes_as(service, snapshot) {
            self.is_outdated = false;
            return;
        }
        let rewritten = guard(|| service.snapshot());
        self.is_outdated = !rewritten
            .as_ref()
            .is_ok_and(|it| snapshots_match(service, it, snapshot));
        if let (true, Ok(rewritten)) = (self.is_outdated, rewritten) {
            let (old, new) = (service.payload(snapshot), service.payload(&rewritten));
            let what = fields::lost(old, new, declared).unwrap_or_else(|Opaque| {
                let has_shrunk = new.len() < old.len() && service.has_stable_snapshots();
                has_shrunk.then(|| format!("{} bytes that may be a part", old.len() - new.len()))
            });
            self.dropped = what.map(|what| Dropped {
                what,
                state: old.to_vec(),
            });
        }
    }

    /// The snapshot that was just loaded omits these attributes, which had these `values`. Only one
    /// state is set aside, and a dropped field of the snapshot itself comes first.
    pub(crate) fn drop_attributes(&mut self, names: &[String], values: Vec<u8>) {
        let what = format!(
            "the unsaved `{}`",
            names[..names.len().min(fields::NAMES)].join("`, `")
        );
        match &mut self.dropped {
            Some(field) => field.what = format!("{what} (not set aside) and {}", field.what),
            None => self.dropped = Some(Dropped { what, state: values }),
        }
    }

    /// What it means that the snapshot of `service` has another structure than that of a primary of
    /// its edition.
    pub(crate) fn judge(&self, service: &dyn Service) -> Mismatch {
        let Ok([own, again]) = guard(|| [service.snapshot(), service.snapshot()]) else {
            return Mismatch::Suspected;
        };
        if self.is_sample_typical == Some(false) || !snapshots_match(service, &own, &again) {
            return Mismatch::Meaningless;
        }
        match (&self.sample, self.rewritten) {
            (Some(sample), _) => {
                for snapshot in [sample, &own] {
                    match trial::rewrite(service, snapshot) {
                        Some(rewritten) if snapshots_match(service, snapshot, &rewritten) => {}
                        Some(_) => return Mismatch::Meaningless,
                        None => return Mismatch::Suspected,
                    }
                }
            }
            (None, Some(Rewritten::Otherwise)) => return Mismatch::Meaningless,
            (None, Some(Rewritten::Alike)) if self.is_strict => {}
            (None, Some(Rewritten::AlikeEarlier)) if self.is_strict => return Mismatch::Unjudged,
            (None, _) => return Mismatch::Suspected,
        }
        self.is_sample_typical
            .map_or(Mismatch::Suspected, |_| Mismatch::Confirmed)
    }
}
