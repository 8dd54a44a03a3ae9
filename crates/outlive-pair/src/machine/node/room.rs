//! Free space in the pair's region.

use crate::batch;

use super::{Effect, Journal};

/// A set may take at most one part in this many of the journal, so that a lap around the ring never
/// depends on a single set.
const SET_SHARE: u64 = 8;

/// Bytes of seal and padding allowed for each set when room is checked.
const SEAL_BYTES: u64 = 256;

/// Space that stays free in the journal, as one part in this many of its capacity. Ordinary
/// requests leave the first reserve, for requests that make the state smaller and so help a full
/// pair. Those leave the second, for tidying, which may help without any request. Tidying leaves
/// the third, for a member that begins to serve, so that a takeover stays possible.
const RESERVES: (u64, u64, u64) = (8, 16, 32);

/// If the state may have outgrown its snapshots, it is measured at this fraction of the usual share
/// of the journal.
const SOONER: f64 = 0.25;

/// Purpose of a set. It decides which reserve the set may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Ordinary requests.
    Any,
    /// Requests of which some make the state smaller.
    Freeing,
    /// The service drops what it no longer needs.
    Tidying,
    /// A member begins to serve.
    Beginning,
}

/// The free space that the region last reported, less the sets appended since.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Room {
    journal: Journal,
    /// Space of the longest set appended since then. Up to this much may have been skipped at the
    /// end of the ring, because a set is never split.
    skipped: u64,
}

impl Room {
    pub(super) fn told(&mut self, journal: Journal) {
        *self = Self { journal, skipped: 0 };
    }

    pub(super) fn used(&self) -> u64 {
        self.journal.used
    }

    pub(super) fn note(&mut self, effect: &Effect) {
        if let Effect::Append { set, .. } | Effect::AppendDigest { set, .. } = effect {
            let room = set.len() as u64 + SEAL_BYTES;
            self.journal.used += room;
            self.skipped = self.skipped.max(room);
        }
    }

    /// Whether a set of `bytes` fits, even if it must skip the rest of the ring.
    pub(super) fn takes(&self, bytes: usize, purpose: Purpose) -> bool {
        self.spare_bytes(bytes, purpose).is_some()
    }

    /// How much longer than `bytes` a set could be. `None` if it does not fit.
    pub(super) fn spare_bytes(&self, bytes: usize, purpose: Purpose) -> Option<usize> {
        let reserve = match purpose {
            Purpose::Any => self.journal.capacity / RESERVES.0,
            Purpose::Freeing => self.journal.capacity / RESERVES.1,
            Purpose::Tidying => self.journal.capacity / RESERVES.2,
            Purpose::Beginning => 0,
        };
        let free = self.journal.capacity.saturating_sub(self.journal.used);
        let spare = free.checked_sub(2 * (bytes as u64 + SEAL_BYTES) + self.skipped + reserve)?;
        Some(usize::try_from(spare).unwrap_or(usize::MAX) / 2)
    }

    /// Bytes of the journal that ordinary requests can still take.
    pub(super) fn for_requests(&self) -> u64 {
        self.spare_bytes(0, Purpose::Any)
            .map_or(0, |half| 2 * half as u64)
    }

    /// Size limit of an entry that replaces a request, in bytes.
    pub(super) fn longest_entry(&self) -> usize {
        set_share(self.journal.capacity)
    }

    /// Size limit of a set in bytes, if the configuration allows `batch_bytes` of requests in one.
    pub(super) fn longest_set(&self, batch_bytes: usize) -> usize {
        // Includes the overhead of a set, so that the longest allowed request still fits.
        batch_bytes
            .saturating_add(batch::set_bound_bytes(0))
            .min(self.longest_entry())
    }

    /// Size limit of a snapshot in bytes.
    pub(super) fn longest_snapshot(&self) -> u64 {
        self.journal.max_snapshot
    }

    /// Whether the next snapshot may be nearly too large, if the newest one in the region has
    /// `state_bytes`. The last eighth is the time between a warning and the first refusal.
    pub(super) fn may_be_outgrown_by(&self, state_bytes: u64, prospect: u64) -> bool {
        state_bytes + self.journal.used > self.journal.max_snapshot.max(prospect) / 8 * 7
    }

    /// Whether a snapshot is due: when the share `snapshot_at` of the journal is used, and earlier
    /// if the state may no longer fit into one (`in_doubt`).
    pub(super) fn wants_snapshot(&self, snapshot_at: f64, in_doubt: bool) -> bool {
        #[allow(clippy::cast_precision_loss, reason = "a share needs no more than 52 bits")]
        let share = self.journal.used as f64 / self.journal.capacity.max(1) as f64;
        let part = if in_doubt { SOONER } else { 1.0 };
        share >= snapshot_at * part
    }
}

/// A request of so many bytes still fits into a set, in a journal of `capacity` bytes.
pub(crate) fn longest_request(capacity: u64) -> usize {
    set_share(capacity).saturating_sub(batch::set_bound_bytes(0))
}

fn set_share(capacity: u64) -> usize {
    usize::try_from(capacity / SET_SHARE).unwrap_or(usize::MAX)
}
