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

use crate::batch::{self, Record};
use crate::deploy::check;
use crate::{CallError, Role, Service};

use super::{Clock, Effect, Node, Purpose, Saving, Urgency, serve};

/// Progress of a handover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Handover {
    #[default]
    None,
    /// It waits for an earlier snapshot, or for a rollback.
    Waiting,
    /// The final snapshot is under way.
    Saving,
    /// The final snapshot is announced.
    Saved,
}

impl<S: Service> Node<S> {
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
            Handover::None | Handover::Saved => vec![],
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
        if self.level() < check::LEVEL {
            // Earlier releases read only one of the two. A pair of 0.1.0 expects the snapshot.
            return self.replica.basis.is_strict.then(Vec::new);
        }
        let piece_bytes = self
            .room
            .longest_entry()
            .saturating_sub(batch::set_bound_bytes(0));
        let (mut room, mut effects) = (self.room, Vec::new());
        for set in self.replica.parting(piece_bytes, self.level())? {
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
