//! Lets a former primary follow from behind its own last set, with the state that it has.

use outlive::membership::MemberOrders;
use outlive::{Backup, Error, Fresh, Set};
use tracing::info;

use crate::Service;
use crate::machine::Event;
use crate::member::core::Core;
use crate::member::region::fed;

impl<S: Service> Core<S> {
    /// The first sets that the state in memory lacks. `None` unless it is known that the region
    /// continues exactly that state. `backup` then begins with the snapshot.
    pub(super) fn read_behind_own_sets(
        &self,
        backup: &mut Backup,
        orders: &MemberOrders,
    ) -> outlive::Result<Option<Vec<Set>>> {
        match &self.standing.bookmark {
            Some(bookmark) if self.node.can_keep_state() && backup.resume_at(bookmark)? => {}
            _ => return Ok(None),
        }
        let mut fresh = Fresh::default();
        let continues = match backup.advance(&mut fresh) {
            Ok(restart) => restart.is_none(),
            Err(error @ Error::Unreachable { .. }) => return Err(error),
            // Reading the whole region finds out what is wrong with it.
            Err(_) => false,
        };
        // An older medium may have all sets of this member, and lack those of its successor.
        let (region, last) = (backup.region().id, backup.sequence());
        if continues && (fresh.more || self.check_newest(region, last, orders).is_ok()) {
            return Ok(Some(fresh.sets));
        }
        backup.forget_state();
        Ok(None)
    }

    /// Becomes a backup whose next `sets` were read from `backup`.
    pub(super) fn follow_with_state(&mut self, backup: Backup, sets: Vec<Set>) -> Event {
        info!(
            pair = self.config.pair,
            "the former primary follows with the state that it has"
        );
        let found = backup.region();
        self.standing.read_in(backup.incarnations());
        self.standing.lineage = backup.lineage();
        self.standing
            .belongs_to(found.id, found.generation, backup.is_volatile());
        self.has_read(&sets);
        self.follow_with(backup);
        self.node.follow_with_state();
        Event::Fresh(sets.into_iter().filter_map(fed).collect())
    }
}
