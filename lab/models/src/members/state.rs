//! What units and owners know.

use super::NAMES;

pub(super) const A: usize = 0;
pub(super) const B: usize = 1;
pub(super) const W: usize = 2;
const D: usize = 3;
pub(super) const UNITS: [usize; 4] = [A, B, W, D];
const NO_OWNER: u8 = 9;

/// Sets of units are bit sets.
pub(super) fn bit(unit: usize) -> u8 {
    1 << unit
}

pub(super) fn names(set: u8) -> String {
    let named = UNITS.into_iter().filter(|unit| set & bit(*unit) != 0);
    named.map(|unit| NAMES[unit]).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct View {
    /// 0: the unit has no view.
    pub(super) generation: u8,
    pub(super) number: u8,
    pub(super) members: u8,
    pub(super) in_sync: u8,
}

impl View {
    pub(super) fn rank(&self) -> (u8, u8) {
        (self.generation, self.number)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Unit {
    /// The owner whose connection may write.
    pub(super) writer: u8,
    /// The highest generation that was admitted.
    pub(super) fence: u8,
    pub(super) view: View,
    /// The number of sets of each owner.
    pub(super) history: [u8; 3],
}

impl Unit {
    pub(super) fn blank() -> Self {
        Self {
            writer: NO_OWNER,
            fence: 0,
            view: View::default(),
            history: [0; 3],
        }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.view.generation == 0
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Owner {
    pub(super) is_working: bool,
    /// Units that have admitted it, and whose view it has read, on a connection that still works.
    pub(super) asked: u8,
    /// The history from which it continued.
    pub(super) base: [u8; 3],
    /// The members and the in-sync mirrors of each view that it has posted.
    pub(super) views: [(u8, u8); 4],
    pub(super) posted: u8,
    pub(super) settled: u8,
    /// The newest view that each unit has confirmed.
    pub(super) has_view: [u8; 4],
    /// What each mirror has confirmed. 0: nothing, 1: the base, 2: the base and one set.
    pub(super) has_sets: [u8; 4],
    /// Mirrors that get its sets.
    pub(super) joined: u8,
    /// Blank members that were sent a view.
    pub(super) given: u8,
    /// The first view that may be written to each unit that was found blank.
    pub(super) votes_from: [u8; 4],
}

impl Owner {
    /// The view that it has posted last.
    pub(super) fn newest(&self, who: usize) -> View {
        let (members, in_sync) = self.views[usize::from(self.posted) - 1];
        View {
            generation: who as u8 + 1,
            number: self.posted,
            members,
            in_sync,
        }
    }

    pub(super) fn settled_members(&self) -> u8 {
        self.views[usize::from(self.settled.max(1)) - 1].0
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(super) units: [Unit; 4],
    pub(super) owners: [Owner; 3],
    pub(super) acknowledged: [u8; 3],
    // What may still happen.
    pub(super) replacements: u8,
    pub(super) memory_losses: u8,
    pub(super) lost_answers: u8,
}

impl State {
    pub(super) fn disconnect(&mut self, at: usize) {
        let writer = std::mem::replace(&mut self.units[at].writer, NO_OWNER);
        if let Some(owner) = self.owners.get_mut(usize::from(writer)) {
            owner.joined &= !bit(at);
            owner.asked &= !bit(at);
        }
    }

    /// The same state with A and B exchanged.
    pub(super) fn exchanged(&self) -> Self {
        let exchange = |set: &mut u8| *set = (*set & 0b1100) | (*set & 1) << 1 | (*set >> 1 & 1);
        let mut state = *self;
        state.units.swap(A, B);
        for unit in &mut state.units {
            exchange(&mut unit.view.members);
            exchange(&mut unit.view.in_sync);
        }
        for owner in &mut state.owners {
            for set in [&mut owner.asked, &mut owner.joined, &mut owner.given] {
                exchange(set);
            }
            for (members, in_sync) in &mut owner.views {
                exchange(members);
                exchange(in_sync);
            }
            owner.has_view.swap(A, B);
            owner.has_sets.swap(A, B);
            owner.votes_from.swap(A, B);
        }
        state
    }
}
