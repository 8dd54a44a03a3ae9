//! The rules that must always hold, and what they need to know about the numbers that were given
//! out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use outlive_fabric::{ConnectionId, RegionId, Ticket};

use super::actor::Actor;
use crate::machine;

/// Ends the run because a rule was broken.
pub(super) fn violation(kind: &str, text: impl AsRef<str>) -> ! {
    machine::fail(kind, text.as_ref())
}

/// Knows every number that must grow, and which connections may write.
#[derive(Default)]
pub(super) struct Judge {
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// The last incarnation of each unit.
    incarnation: BTreeMap<u8, u64>,
    /// All incarnations so far, on any medium.
    incarnations: BTreeSet<u64>,
    /// Those of them whose medium has been replaced.
    replaced: BTreeSet<u64>,
    manager_generation: u64,
    /// By region and unit.
    regions: BTreeMap<([u8; 16], u8), Owned>,
    told: u64,
}

/// Which writes are allowed in a region.
#[derive(Clone, Default)]
struct Owned {
    /// The highest generation whose owner was admitted.
    granted: u64,
    /// The owner of each generation.
    owners: BTreeMap<u64, Actor>,
    /// The newest generation that has written.
    written: u64,
    /// The newest writable connection of that generation.
    writer: Option<ConnectionId>,
    landed: u64,
    /// The highest sequence number of a set that was sent to the region.
    newest_set: u64,
}

impl Judge {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of the current state.
    pub(super) fn copy(&self) -> Self {
        let state = machine::uninterrupted(|| self.state().clone());
        Self {
            state: Mutex::new(state),
        }
    }

    /// The medium was replaced by one from the time of this copy. It may give the same generations
    /// again, but never the same incarnation.
    pub(super) fn return_to(&self, copy: &Self) {
        machine::uninterrupted(|| {
            let mut state = self.state();
            let (incarnations, told) = (std::mem::take(&mut state.incarnations), state.told);
            *state = State {
                replaced: incarnations.clone(),
                incarnations,
                told,
                ..copy.state().clone()
            };
        });
    }

    /// One of several units has an older medium. Its next incarnation is new, but may be lower.
    pub(super) fn forget_incarnation(&self, unit: u8) {
        machine::uninterrupted(|| self.state().incarnation.remove(&unit));
    }

    /// Records the incarnation of a unit that has started.
    pub(super) fn incarnation(&self, unit: u8, incarnation: u64) {
        let mut state = self.state();
        let before = state.incarnation.insert(unit, incarnation).unwrap_or(0);
        let is_new = state.incarnations.insert(incarnation);
        drop(state);
        if incarnation <= before || !is_new {
            violation(
                "incarnation-twice",
                format!("a unit started with incarnation {incarnation}, and one before with {before}"),
            );
        }
    }

    /// Records the generation of a manager that has attached.
    pub(super) fn manager_generation(&self, generation: u64) {
        let before = std::mem::replace(&mut self.state().manager_generation, generation);
        if generation <= before {
            violation(
                "manager-generation-twice",
                format!("a manager attached with generation {generation}, and one before with {before}"),
            );
        }
    }

    /// Records that a ticket was accepted. If it allows writing, the actor now owns the region. A
    /// ticket alone does not decide this, since several successors may hold one.
    pub(super) fn let_in(&self, unit: u8, incarnation: u64, ticket: &Ticket, to: Actor) {
        // The medium can be replaced while the unit's answer travels.
        let is_void = self.state().replaced.contains(&incarnation);
        if ticket.terms.rights.allows_write() && !is_void {
            self.granted(unit, ticket.terms.region, ticket.terms.generation, to);
        }
    }

    fn granted(&self, unit: u8, region: RegionId, generation: u64, to: Actor) {
        let mut state = self.state();
        state.told += 1;
        let has_others = state
            .regions
            .keys()
            .any(|(of, at)| *of == region.0 && *at != unit);
        let owned = state.regions.entry((region.0, unit)).or_default();
        let before = owned.owners.insert(generation, to);
        // Of several successors, the one that wins most units owns the region. The others write
        // nothing.
        let may_change = has_others && owned.written < generation;
        drop(state);
        if let Some(before) = before.filter(|before| *before != to && !may_change) {
            violation(
                "generation-twice",
                format!("generation {generation} of {region} was granted to {before} and then to {to}"),
            );
        }
    }

    /// Records that an actor was told of another change that must be permanent.
    pub(super) fn told(&self) {
        machine::uninterrupted(|| self.state().told += 1);
    }

    /// How often an actor was told that it owns a region, or of another change that must be
    /// permanent.
    pub(super) fn tellings(&self) -> u64 {
        machine::uninterrupted(|| self.state().told)
    }

    /// Records that a writable connection was admitted.
    pub(super) fn admitted(&self, unit: u8, region: RegionId, generation: u64, connection: ConnectionId) {
        let mut state = self.state();
        let owned = state.regions.entry((region.0, unit)).or_default();
        if generation >= owned.granted {
            owned.granted = generation;
            owned.writer = Some(connection);
        }
    }

    /// Checks a set that the owner of generation `owner` sends: it must carry this generation.
    pub(super) fn sealed(&self, unit: u8, region: RegionId, owner: u64, generation: u64, sequence: u64) {
        let newest = machine::uninterrupted(|| {
            let mut state = self.state();
            let newest = &mut state.regions.entry((region.0, unit)).or_default().newest_set;
            std::mem::replace(newest, sequence.max(*newest))
        });
        // An older set may be of another generation, since growing a region copies its sets.
        if sequence > newest && generation != owner {
            violation(
                "set-of-another-generation",
                format!(
                    "the owner of generation {owner} of {region} seals set {sequence} in generation {generation}"
                ),
            );
        }
    }

    /// Checks that this connection may still write.
    pub(super) fn landed(&self, unit: u8, region: RegionId, generation: u64, connection: ConnectionId) {
        let mut state = self.state();
        let owned = state.regions.entry((region.0, unit)).or_default();
        owned.landed += 1;
        owned.written = owned.written.max(generation);
        let (granted, writer) = (owned.granted, owned.writer);
        drop(state);
        if generation < granted {
            violation(
                "fenced-bytes-land",
                format!(
                    "bytes of generation {generation} land in {region} after generation {granted} was granted"
                ),
            );
        }
        if let Some(writer) = writer.filter(|writer| *writer > connection) {
            violation(
                "two-writers",
                format!(
                    "bytes of connection {} land in {region} after connection {} of the same generation {generation} was let in",
                    connection.0, writer.0
                ),
            );
        }
    }

    /// Number of writes in all regions.
    pub(super) fn landings(&self) -> u64 {
        self.state().regions.values().map(|owned| owned.landed).sum()
    }
}
