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
//! saved, the successor has to verify its replay, as after a crash.

use crate::batch::{self, Record};
use crate::{CallError, Role, Service};

use super::{Clock, Effect, Node, Saving, serve};

/// Progress of a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handover {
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
        self.handover = Handover::Waiting;
        if self.replica.is_spoilt() {
            return vec![];
        }
        self.role = Role::HandingOver;
        let refused = serve::refuse(self.waiting.drain(..), &CallError::NotPrimary { primary: None });
        let mut effects = vec![refused, self.end(now.unix_ms)];
        if self.replica.replay().is_alike() {
            effects.push(self.end_without_snapshot());
        } else if !matches!(
            self.saving,
            Saving::UnderWay | Saving::Outgrown { measuring: true, .. }
        ) {
            effects.push(self.save_final());
        }
        effects
    }

    /// Continues a handover, if there is one, after a snapshot has succeeded or failed.
    pub(super) fn continue_handover(&mut self, is_saved: bool) -> Vec<Effect> {
        match self.handover {
            Handover::None | Handover::Saved => vec![],
            Handover::Waiting => vec![self.save_final()],
            Handover::Saving if !is_saved => vec![self.end_without_snapshot()],
            Handover::Saving => {
                self.handover = Handover::Saved;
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

    pub(super) fn save_final(&mut self) -> Effect {
        let Ok(frozen) = self.replica.capture() else {
            return self.end_without_snapshot();
        };
        self.frozen = Some(frozen);
        (self.handover, self.saving) = (Handover::Saving, Saving::UnderWay);
        Effect::SaveFrozen
    }

    fn end_without_snapshot(&mut self) -> Effect {
        self.handover = Handover::None;
        Effect::Drain
    }

    fn end(&mut self, at_ms: u64) -> Effect {
        self.replica.end(at_ms);
        let at_ms = self.replica.at_ms();
        let set = batch::encode(&Record::Ended { at_ms });
        Effect::Append { set, answers: vec![] }
    }
}
