//! How a primary undoes a change in the middle of which its service has panicked or given up.
//!
//! That change is not journalled. The primary carries out nothing more until the earlier
//! requests are committed, and then loads the region. Calls wait meanwhile.

use crate::Service;

use super::{Clock, Effect, Entrance, Following, Handover, Holds, Journal, Node, Urgency};

impl<S: Service> Node<S> {
    pub(super) fn rolled_back(&mut self, now: Clock, journal: Journal) -> Vec<Effect> {
        if let Some(effects) = self.refusal(now, Entrance::RolledBack) {
            return effects;
        }
        self.following = Following::default();
        self.replica.trust();
        self.part.holds = Some(Holds::Served);
        self.room.told(journal);
        if self.leading.handover == Handover::Waiting {
            return self.hand_over(now);
        }
        // The client may send the request again, and the next rollback then has little to replay.
        let mut effects = self.save(now, Urgency::Wanted);
        effects.extend(self.work(now));
        effects
    }
}
