//! What a member learns from the snapshot on which its state is based, by writing it again.
//!
//! - If another edition wrote it, the result shows what this code has dropped. If it differs at
//!   all, the member saves a snapshot before it serves. So a backup always loads the serving
//!   code's format, and a faulty `restore` shows before a handover.
//! - If the result is the same, snapshots depend on the state alone, and not on the time or the
//!   host. Another structure than that of the primary's snapshot then shows another state.

use super::fields::{self, Opaque};
use super::replay::Mismatch;
use super::state_hash::snapshots_match;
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
    pub(crate) dropped: Option<Dropped>,
    pub(crate) bytes: u64,
    /// The service's part of the snapshot that was loaded in a strict pair, unless it is huge.
    sample: Option<Vec<u8>>,
    /// Whether the present primary writes snapshots as the sample's writer did, if that is known.
    pub(crate) is_sample_typical: Option<bool>,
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
    pub(crate) fn loaded(snapshot: &[u8], is_strict: bool) -> Self {
        let basis = Self::streamed(snapshot.len() as u64, is_strict);
        Self {
            sample: basis.wants_sample().then(|| snapshot.to_vec()),
            ..basis
        }
    }

    /// For a snapshot whose bytes are not kept.
    pub(crate) fn streamed(bytes: u64, is_strict: bool) -> Self {
        Self {
            is_strict,
            bytes,
            is_sample_typical: Some(true),
            ..Self::default()
        }
    }

    pub(crate) fn wants_sample(&self) -> bool {
        self.is_strict && self.bytes <= COPIED_BYTES as u64
    }

    pub(crate) fn saved(&mut self, bytes: u64) {
        (self.is_outdated, self.bytes) = (false, bytes);
    }

    /// Whether a snapshot is worth its time before the journal needs one.
    pub(crate) fn wants_early_snapshot(&self) -> bool {
        self.is_outdated || self.bytes <= SMALL_STATE_BYTES as u64
    }

    /// Whether the next snapshot is tried before it replaces the journal.
    pub(crate) fn wants_trial(&self) -> bool {
        self.is_outdated || self.bytes <= COPIED_BYTES as u64
    }

    /// `service` has just loaded this snapshot of another edition.
    pub(crate) fn examine(&mut self, service: &dyn Service, snapshot: &[u8], declared: &Declared) {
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
        let Some(sample) = &self.sample else {
            return Mismatch::Suspected;
        };
        for snapshot in [sample, &own] {
            match trial::rewrite(service, snapshot) {
                Some(rewritten) if snapshots_match(service, snapshot, &rewritten) => {}
                Some(_) => return Mismatch::Meaningless,
                None => return Mismatch::Suspected,
            }
        }
        self.is_sample_typical
            .map_or(Mismatch::Suspected, |_| Mismatch::Confirmed)
    }
}
