//! Deploys: while there are faults, a member starts with any edition. Afterwards an operator starts
//! the one that served last, which must get the pair going again.

use super::*;

/// Start of all clocks. Editions can be read from the journal only with a realistic time.
pub(super) const EPOCH_MS: u64 = 1_800_000_000_000;
const EDITIONS: [u8; 3] = [1, 2, 3];
/// What the longer times and replies add to a snapshot.
const MORE_SNAPSHOT_BYTES: u64 = 200;

impl World {
    pub(super) fn plan_deploys(&mut self) {
        self.region.skips_snapshots = true;
        self.max_snapshot = self.max_snapshot.saturating_add(MORE_SNAPSHOT_BYTES);
        for (event, count) in [
            (Event::LeaveAsked, 2),
            (Event::SwitchoverAsked, 1),
            (Event::FingerprintDue, 10),
        ] {
            for _ in 0..count {
                self.after((2000, FAULTS_UNTIL_US), Action::TellPrimary(event.clone()));
            }
        }
    }

    pub(super) fn tell_primary(&mut self, event: Event) {
        if let Some(owner) = self.region.owner {
            self.after((0, 10), Action::Tell((owner, self.members[owner].life), event));
        }
    }

    /// The service of a member that starts now.
    pub(super) fn service(&mut self) -> Tally {
        let edition = match self.has_deploys && self.faulty() {
            true => Some(EDITIONS[self.random.index(EDITIONS.len())]),
            false => self.last_edition(),
        };
        let mut tally = Tally::new(edition, self.bug);
        tally.acted = self.has_effects.then(Default::default);
        tally
    }

    pub(super) fn last_edition(&self) -> Option<u8> {
        let last = self
            .region
            .sets
            .last()
            .and_then(|set| self.editions.get(&set.generation));
        self.has_deploys.then(|| last.copied().unwrap_or(EDITIONS[0]))
    }

    pub(super) fn reload(&mut self, life: Life) {
        let (journal, member) = (self.journal(), &mut self.members[life.0]);
        match member.node.as_ref().map(Node::role) {
            Some(Role::Primary) => self.summary.rollbacks += 1,
            _ => self.summary.final_snapshots += 1,
        }
        let event = match &mut member.link {
            Link::Primary(tenure) if self.region.generation == tenure.generation => {
                tenure.reader = Reader::default();
                let sets = self.region.read(&mut tenure.reader).fed;
                Event::Reloaded { sets, journal }
            }
            _ => Event::Lost { fenced: true },
        };
        member.events.push_front(event);
    }
}
