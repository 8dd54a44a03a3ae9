//! What a member knows only in one role. Each is dropped as a whole when that role ends.

use std::collections::BTreeMap;

use super::leases::Deferred;
use super::{Handover, Refresh, Saving};
use crate::frozen::FrozenReplica;
use crate::lead::Action;
use crate::output::CallId;

/// The state of the region's owner, until it gives the region up or loses it.
#[derive(Default)]
pub(super) struct Leading {
    /// What the service has left for the time when a held answer leaves.
    pub(super) actions: BTreeMap<CallId, Vec<Action>>,
    /// The snapshot under way was begun to make room for the longest entry.
    pub(super) saves_for_entry: bool,
    pub(super) saving: Saving,
    /// The state for [`Effect::SaveFrozen`](super::Effect::SaveFrozen).
    pub(super) frozen: Option<FrozenReplica>,
    /// Set by a takeover: `state_bytes` is then out of date, because many updates may have followed
    /// that snapshot. Until this monotonic time the state is not measured for that reason, since
    /// clients wait for this member. From then on it is.
    pub(super) size_is_old_until_ms: Option<u64>,
    pub(super) refresh: Refresh,
    pub(super) handover: Handover,
    /// Only a new snapshot can give another member this state: the region is damaged, or the
    /// replay of its journal has diverged.
    pub(super) must_save: bool,
    /// The next batch makes the journal's last fingerprint useless for other editions.
    pub(super) must_invalidate_fingerprint: bool,
    /// Monotonic time at which this primary began, or took its last fingerprint.
    pub(super) fingerprinted_ms: u64,
    /// Serving begins when the snapshot in progress is saved.
    pub(super) begin_after_save: bool,
    /// That snapshot is too large, and the driver may grow the region until the next tick.
    pub(super) awaits_room: bool,
    pub(super) deferred: Option<Deferred>,
}

/// The state of a member that reads the region, until it serves what it has read.
#[derive(Default)]
pub(super) struct Following {
    /// The last read found nothing new.
    pub(super) is_up_to_date: bool,
    /// Monotonic time at which the last read began, if the driver has said so.
    pub(super) read_began_ms: Option<u64>,
    /// The same for the last read that found nothing new. Later sets were not there before it.
    pub(super) found_end_ms: u64,
    /// Whether the last set that it read is a snapshot.
    pub(super) is_behind_snapshot: bool,
    /// The generations for whose first snapshot it has read the region again, since it was last up
    /// to date.
    pub(super) reread_for: Vec<u64>,
    /// The last primary has ended with a snapshot that this member has not loaded. This is the
    /// generation that announced it.
    pub(super) unread_final: Option<u64>,
    /// It reads the region again because it has diverged, and has seen no new set since.
    pub(super) rereads_diverged: bool,
    /// The state has diverged and its region is lost, so it was given a region of its own.
    pub(super) is_set_aside: bool,
}
