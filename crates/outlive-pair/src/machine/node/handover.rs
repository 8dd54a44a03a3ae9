//! How a primary ends its tenure on request.
//!
//! It saves a final snapshot, so that other code never repeats its requests. It does so whichever
//! edition follows, because an edition shows neither a changed setting nor a changed library.
//!
//! ```text
//! requests, Ended, snapshot, BeganAnew (FINAL), Ended
//! ```
//!
//! Members of every release load the snapshot before a `BeganAnew`. If the snapshot cannot be
//! saved, the successor has to verify its replay, as after a crash. If it omits an attribute, it
//! becomes a [parting snapshot](crate::deploy::parting) behind the first `Ended`.
//!
//! A service whose editions [replay alike](Service::replays_alike) ends with the first `Ended`. A
//! snapshot that is under way is dropped, and the successor begins its own. If the successor would
//! lack the room for that, a switchover is deferred, and the primary serves until the snapshot has
//! ended. So no series of switchovers can fill the journal.

use crate::batch::{self, Record};
use crate::{CallError, Role, Service};

use super::{Clock, Effect, Node, Purpose, Saving, Urgency, serve};

/// A snapshot is dropped only while at most this share is used of the room that the journal has
/// left when a snapshot becomes due.
const DROPS_UP_TO: f64 = 1.0 / 3.0;

/// Progress of a handover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Handover {
    #[default]
    None,
    /// The primary serves until the snapshot under way has ended.
    Deferred,
    /// It waits for an earlier snapshot, or for a rollback.
    Waiting,
    /// The final snapshot is under way.
    Saving,
    /// The final snapshot is announced.
    Saved,
}

impl<S: Service> Node<S> {
    pub(super) fn switch_over(&mut self, now: Clock) -> Vec<Effect> {
        if self.successor_needs_snapshot() && self.leading.handover != Handover::Waiting {
            self.leading.handover = Handover::Deferred;
            return vec![];
        }
        self.hand_over(now)
    }

    /// Begins a deferred switchover once its snapshot has ended, even if the next one has begun.
    pub(super) fn resume_switchover(&mut self, now: Clock, has_save_ended: bool) -> Vec<Effect> {
        match self.leading.handover {
            Handover::Deferred if has_save_ended || !self.successor_needs_snapshot() => self.hand_over(now),
            _ => vec![],
        }
    }

    /// Whether this primary should serve until the snapshot under way has ended.
    pub(crate) fn successor_needs_snapshot(&self) -> bool {
        let due_at = self.limits.snapshot_at;
        let is_short = self
            .room
            .wants_snapshot(due_at + (1.0 - due_at) * DROPS_UP_TO, false);
        self.role == Role::Primary
            && self.replica.replay().is_alike()
            && self.leading.saving == Saving::UnderWay
            && (is_short || self.leading.must_save)
    }

    /// Whether the driver gives up a snapshot under way at [`Effect::Drain`], without an event.
    pub(crate) fn drops_snapshot(&self) -> bool {
        self.role == Role::HandingOver && self.replica.replay().is_alike() && !self.leading.must_save
    }

    /// Whether the driver may put off an [`Effect::SaveFrozen`], and carry it out after
    /// [`freeze_again`](Self::freeze_again). A close does not wait for such a snapshot.
    pub(crate) fn may_postpone_save(&self) -> bool {
        self.role == Role::Primary && !self.leading.must_save
    }

    /// Freezes the present state for a snapshot that was put off. Returns whether it could.
    pub(crate) fn freeze_again(&mut self) -> bool {
        self.leading.frozen = (!self.replica.is_spoilt())
            .then(|| self.replica.freeze())
            .flatten();
        self.leading.must_invalidate_fingerprint = true;
        self.leading.frozen.is_some()
    }

    pub(super) fn hand_over(&mut self, now: Clock) -> Vec<Effect> {
        if self.role != Role::Primary {
            return vec![];
        }
        self.leading.handover = Handover::Waiting;
        if self.replica.is_spoilt() {
            return vec![];
        }
        self.role = Role::HandingOver;
        let refused = serve::refuse(self.waiting.drain(..), &CallError::NotPrimary { primary: None });
        let mut effects = vec![refused, self.end(now.unix_ms)];
        if self.replica.replay().is_alike() {
            effects.push(self.end_without_snapshot());
        } else if !matches!(
            self.leading.saving,
            Saving::UnderWay | Saving::Outgrown { measuring: true, .. }
        ) {
            effects.extend(self.save_final());
        }
        effects
    }

    /// Continues a handover, if there is one, after a snapshot has succeeded or failed.
    pub(super) fn continue_handover(&mut self, is_saved: bool) -> Vec<Effect> {
        match self.leading.handover {
            Handover::None | Handover::Deferred | Handover::Saved => vec![],
            Handover::Waiting => self.save_final(),
            Handover::Saving if !is_saved => vec![self.end_without_snapshot()],
            Handover::Saving => {
                self.leading.handover = Handover::Saved;
                let (at_ms, generation) = (self.replica.at_ms(), self.generation | batch::FINAL);
                self.replica.begin(at_ms, generation, self.limits.replies);
                let bounds = self.limits.replies.into();
                let set = batch::encode(&Record::BeganAnew {
                    at_ms,
                    generation,
                    bounds,
                });
                vec![
                    Effect::Append { set, answers: vec![] },
                    self.end(at_ms),
                    Effect::Drain,
                ]
            }
        }
    }

    pub(super) fn save_final(&mut self) -> Vec<Effect> {
        let Ok((frozen, lowest)) = self.replica.capture() else {
            return vec![self.end_without_snapshot()];
        };
        if lowest == Urgency::Needed
            && let Some(mut effects) = self.keep_journal()
        {
            effects.push(self.end_without_snapshot());
            return effects;
        }
        self.leading.frozen = Some(frozen);
        (self.leading.handover, self.leading.saving) = (Handover::Saving, Saving::UnderWay);
        vec![Effect::SaveFrozen]
    }

    /// Appends the final snapshot to the journal. `None` if it has to replace the journal.
    fn keep_journal(&mut self) -> Option<Vec<Effect>> {
        let piece_bytes = self
            .room
            .longest_entry()
            .saturating_sub(batch::set_bound_bytes(0));
        let (mut room, mut effects) = (self.room, Vec::new());
        for set in self.replica.parting(piece_bytes)? {
            if !room.takes(set.len(), Purpose::Any) {
                return None;
            }
            let effect = Effect::AppendDigest { set, answers: vec![] };
            room.note(&effect);
            effects.push(effect);
        }
        Some(effects)
    }

    fn end_without_snapshot(&mut self) -> Effect {
        self.leading.handover = Handover::None;
        Effect::Drain
    }

    fn end(&mut self, at_ms: u64) -> Effect {
        self.replica.end(at_ms);
        let at_ms = self.replica.at_ms();
        let set = batch::encode(&Record::Ended { at_ms });
        Effect::Append { set, answers: vec![] }
    }
}
