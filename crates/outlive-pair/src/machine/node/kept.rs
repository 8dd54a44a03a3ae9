//! How a former primary becomes a backup with the state that it has.
//!
//! That state must be exactly the one that a backup reaches with the primary's last set. The node
//! knows whether each change went into a set. The driver knows whether all those sets were
//! committed, and whether the region still has them.

use crate::{Role, Service};

use super::{Holds, Node, Transfer};

impl<S: Service> Node<S> {
    /// Whether the state is the result of the sets that this member had to append as primary.
    ///
    /// If editions do not replay alike, the successor begins from a snapshot. Restoring that may
    /// give another state than the one in memory, so this member restores it, too.
    pub(crate) fn can_keep_state(&self) -> bool {
        self.part.is_journalled
            && self.part.holds > Some(Holds::Followed)
            && matches!(self.role, Role::Starting | Role::Holding)
            && self.replica.replay().is_alike()
    }

    /// Takes the place of [`Event::Following`](super::Event::Following) if the region is read from
    /// behind this member's last set.
    pub(crate) fn follow_with_state(&mut self) {
        self.following();
        self.part.transfer = Transfer::None;
        self.part.holds = Some(Holds::Followed);
    }
}
