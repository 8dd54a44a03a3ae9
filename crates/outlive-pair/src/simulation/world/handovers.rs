//! Handovers that drop a snapshot, and former primaries that keep their state.

use super::*;
use crate::replica::Replica;

/// How long a snapshot takes in the runs with handovers.
const SLOW_SAVE_US: (u64, u64) = (2000, 30_000);

impl World {
    /// Lets a handover fall into most snapshots. Returns how long this one takes.
    pub(super) fn plan_handover(&mut self) -> (u64, u64) {
        if self.faulty() && self.random.chance(800) {
            // A member that left could be the only one with the state of a lost medium.
            let event = match self.max_snapshot < u64::MAX && self.random.chance(500) {
                true => Event::LeaveAsked,
                false => Event::SwitchoverAsked,
            };
            self.after((0, SLOW_SAVE_US.1 / 2), Action::TellPrimary(event));
        }
        SLOW_SAVE_US
    }

    /// Withdraws the snapshot under way if the node wants that, unless it is sealed already.
    pub(super) fn drop_snapshot(&mut self, life: Life) {
        let member = &self.members[life.0];
        if let Link::Primary(tenure) = &member.link
            && member.node.as_ref().is_some_and(Node::drops_snapshot)
        {
            for op in &tenure.unacknowledged {
                if let Op::Save { sequence, .. } = *op {
                    let generation = tenure.generation;
                    self.withdrawn.push(Name { sequence, generation });
                    self.summary.dropped_snapshots += 1;
                }
            }
        }
    }

    /// Makes a former primary a backup with its own state, if it may keep that, and checks that
    /// loading the region would give the same bytes. Returns its reader.
    pub(super) fn keep_state(&mut self, life: Life) -> Option<Reader> {
        let Member { node, kept, .. } = &mut self.members[life.0];
        let node = node
            .as_mut()
            .filter(|node| node.can_keep_state() && !self.has_deploys)?;
        let last = kept.bookmark.filter(|last| self.region.holds(*last))?;
        let mut loaded = Replica::new(Tally::default(), REPLIES);
        let (snapshot, mut sets) = self.region.up_to(last);
        let is_loaded = loaded.restore(snapshot).is_ok() && sets.all(|set| loaded.apply_set(set).is_ok());
        if !is_loaded || loaded.snapshot() != node.replica().snapshot() {
            self.violation.get_or_insert(format!(
                "member {life:?} kept a state that the region does not have at {last:?}"
            ));
        }
        match node.replica().would_be_unclean() {
            true => self.summary.kept_after_fence += 1,
            false => self.summary.kept_after_handover += 1,
        }
        node.follow_with_state();
        let mut reader = kept.reader.clone();
        reader.last = last;
        Some(reader)
    }
}

impl Tenure {
    /// The last set, if all are committed.
    pub(super) fn bookmark(&self, bug: Bug) -> Option<Name> {
        let is_open = self
            .unacknowledged
            .iter()
            .any(|op| matches!(op, Op::Append { .. }));
        let (sequence, generation) = (self.output.committed_sequence(), self.generation);
        (sequence > 0 && (!is_open || bug == Bug::KeepUncommitted)).then_some(Name { sequence, generation })
    }
}
