//! What a member learns from the snapshot on which its state is based, by writing it again.
//!
//! - If another edition wrote it, the result shows what this code has dropped. If it differs at
//!   all, the member saves a snapshot before it serves. So a backup always loads the serving
//!   code's format, and a faulty `restore` shows before a handover.
//! - If the result is the same, snapshots depend on the state alone, and not on the time or the
//!   host. Another fingerprint than the primary's then proves another state.

use crate::Service;
use crate::digest::{ByteCounts, SMALL_STATE_BYTES};
use crate::fields::{self, Opaque};
use crate::guard::guard;
use crate::replay::Mismatch;
use crate::spare::Spare;

/// The largest snapshot that a strict pair tries each time, and keeps as a sample. Both need memory
/// for another copy of the state.
const COPIED_BYTES: u64 = 64 << 20;

/// How gzip, zlib, zip, bzip2, xz and zstd begin.
const COMPRESSED: [&[u8]; 8] = [
    b"\x1f\x8b",
    b"x\x9c",
    b"x\x01",
    b"x\xda",
    b"PK",
    b"BZh",
    b"\xfd7z",
    b"(\xb5",
];

/// What is known about the last snapshot that was loaded or saved.
#[derive(Debug, Default)]
pub(crate) struct Basis {
    /// See [`Stamp`](crate::tenure::Stamp).
    pub(crate) is_strict: bool,
    /// The region has no snapshot as this code writes it.
    pub(crate) is_outdated: bool,
    pub(crate) dropped: Option<Dropped>,
    bytes: u64,
    /// The service's part of the snapshot that was loaded in a strict pair, unless it is huge.
    sample: Option<Vec<u8>>,
}

/// A part of another edition's snapshot that this code does not write back.
#[derive(Debug)]
pub(crate) struct Dropped {
    /// For example `the field "fees"`.
    pub(crate) what: String,
    /// The [payload](Service::payload) of that snapshot.
    pub(crate) state: Vec<u8>,
}

impl Basis {
    pub(crate) fn loaded(snapshot: &[u8], is_strict: bool) -> Self {
        let bytes = snapshot.len() as u64;
        Self {
            is_strict,
            bytes,
            sample: (is_strict && bytes <= COPIED_BYTES).then(|| snapshot.to_vec()),
            ..Self::default()
        }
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
        self.wants_early_snapshot() || self.is_strict && self.bytes <= COPIED_BYTES
    }

    /// `service` has just loaded this snapshot of another edition.
    pub(crate) fn examine(&mut self, service: &dyn Service, snapshot: &[u8]) {
        let rewritten = guard(|| service.snapshot());
        self.is_outdated = !rewritten.as_ref().is_ok_and(|it| have_same_bytes(it, snapshot));
        if let (true, Ok(rewritten)) = (self.is_outdated, rewritten) {
            let (old, new) = (service.payload(snapshot), service.payload(&rewritten));
            let what = fields::lost(old, new).unwrap_or_else(|Opaque| {
                let has_shrunk =
                    new.len() < old.len() && service.has_stable_snapshots() && !is_compressed(new);
                has_shrunk.then(|| format!("{} bytes", old.len() - new.len()))
            });
            self.dropped = what.map(|what| Dropped {
                what,
                state: old.to_vec(),
            });
        }
    }

    /// What it means that `service` has another fingerprint than a primary of its edition.
    pub(crate) fn judge(&self, service: &dyn Service) -> Mismatch {
        let Ok([own, again]) = guard(|| [service.snapshot(), service.snapshot()]) else {
            return Mismatch::Suspected;
        };
        let payload = service.payload(&own);
        // A pickle also shows which of the equal objects are identical.
        let is_pickle = matches!(payload, [0x80, 2..=5, .., b'.']);
        if is_pickle || is_compressed(payload) || !have_same_bytes(&own, &again) {
            return Mismatch::None;
        }
        let (Some(sample), Some(mut spare)) = (&self.sample, Spare::of(service)) else {
            return Mismatch::Suspected;
        };
        let is_reproduced = spare.rewrite(sample).is_ok_and(|it| have_same_bytes(&it, sample));
        // The present state comes last, because a Python spare shares global variables.
        match spare.load(&own) {
            Ok(()) if is_reproduced => Mismatch::Proven,
            _ => Mismatch::Suspected,
        }
    }
}

fn is_compressed(payload: &[u8]) -> bool {
    COMPRESSED.iter().any(|magic| payload.starts_with(magic))
}

/// Their order does not count, as in a fingerprint.
fn have_same_bytes(one: &[u8], other: &[u8]) -> bool {
    one == other || one.len() == other.len() && ByteCounts::of(one) == ByteCounts::of(other)
}
