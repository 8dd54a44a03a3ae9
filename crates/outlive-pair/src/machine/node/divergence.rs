//! What a member does whose replies differ from those that the primary gave.
//!
//! Its state is not the one that clients have seen, so it must not serve. It does not even fence
//! the primary, which may be alive and has the only right state. A snapshot of the primary from
//! after the divergence makes its state right again, so it looks for one before it gives up.

use crate::Service;

use super::{Effect, Node};

/// For the log, `outlive status` and callers.
const DIVERGED: &str = "its replies differ from those that the primary gave, so it will not serve. \
    Make `apply` deterministic (the order of a set or hash map may differ between processes), \
    or stop comparing replies to accept its state";

impl<S: Service> Node<S> {
    /// What is wrong, if this member's state has diverged.
    pub(crate) fn divergence(&self) -> Option<&'static str> {
        self.replica.has_diverged().then_some(DIVERGED)
    }

    /// What a backup that suspects the primary does instead of a takeover, if it has diverged.
    pub(super) fn instead_of_takeover(&mut self) -> Option<Vec<Effect>> {
        if self.rereads_diverged && !self.is_up_to_date {
            return Some(vec![]);
        }
        self.divergence()?;
        if self.rereads_diverged {
            return Some(self.stop_diverged(Effect::Abandon));
        }
        self.rereads_diverged = true;
        Some([vec![Effect::Abandon], self.follow()].concat())
    }

    pub(super) fn stop_diverged(&mut self, effect: Effect) -> Vec<Effect> {
        self.stop(format!("this member has diverged: {DIVERGED}"), vec![effect])
    }
}
