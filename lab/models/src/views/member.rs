//! What happens at a member: writes arrive, and faults.

use super::bounds::{Bounds, Bug};
use super::owner::disconnect;
use super::state::{Content, Member, NO_OWNER, State, View, W, bit};
use super::{Stage, Step};

type Visit<'a> = &'a mut dyn FnMut(Step, State);

impl Bounds {
    pub(super) fn steps_of_member(&self, now: &State, at: usize, visit: Visit<'_>) {
        if now.members[at].writer != NO_OWNER {
            self.steps_of_connection(now, at, visit);
        }
        if now.power_cuts > 0 {
            let Member {
                placed, persistent, ..
            } = now.members[at];
            let history = |content: &Content| (content.history, content.is_resyncing);
            for survives in 0..8u8 {
                // Each part survives or not. Without a difference there is nothing to survive.
                let is_same = (survives & 1 != 0 && placed.fence == persistent.fence)
                    || (survives & 2 != 0 && placed.view == persistent.view)
                    || (survives & 4 != 0 && history(&placed) == history(&persistent));
                if !is_same {
                    visit(Step::PowerCut { at }, self.cut_power(now, at, survives));
                }
            }
        }
        if now.memory_losses > 0 && (at == W || !self.has(Bug::BlankWitnessVotes)) {
            let mut after = *now;
            disconnect(&mut after, at);
            let incarnation = now.members[at].incarnation;
            after.members[at] = Member {
                writer: NO_OWNER,
                incarnation,
                ..Member::default()
            };
            after.memory_losses -= 1;
            visit(Step::LoseMemory { at }, after);
        }
    }

    fn steps_of_connection(&self, now: &State, at: usize, visit: Visit<'_>) {
        let Member {
            writer,
            placed,
            persistent,
            ..
        } = now.members[at];
        let who = usize::from(writer);
        let owner = &now.owners[who];
        // A unit accepts no writes before the fence is persistent.
        let may_write = persistent.fence == placed.fence;
        if may_write && owner.joined & bit(at) != 0 && placed.history[who] < self.sets {
            let mut after = *now;
            after.members[at].placed.history[who] += 1;
            if self.is_placed && owner.has_sets[at] > 0 {
                after.owners[who].has_sets[at] += 1;
            }
            visit(Step::StoreSet { at }, after);
        }
        if may_write && owner.stage == Stage::Working {
            let is_own = usize::from(placed.view.owner) == who && placed.view.generation != 0;
            let stored = if is_own { placed.view.number } else { 0 };
            for number in (stored + 1).max(owner.first)..=owner.posted {
                if placed.view.generation != 0 || self.may_readmit(owner, at, number) {
                    visit(Step::StoreView { at, number }, self.store_view(now, at, number));
                }
            }
        }
        let after = self.persist(now, at);
        if after != *now {
            visit(Step::Persist { at }, after);
        }
        if now.disconnects > 0 {
            let mut after = *now;
            disconnect(&mut after, at);
            after.disconnects -= 1;
            visit(Step::Disconnect { at }, after);
        }
    }

    pub(super) fn store_view(&self, now: &State, at: usize, number: u8) -> State {
        let mut after = *now;
        let owner = now.members[at].writer;
        let (in_sync, incarnations) = now.owners[usize::from(owner)].views[usize::from(number) - 1];
        let generation = self.generation(usize::from(owner));
        after.members[at].placed.view = View {
            generation,
            number,
            owner,
            in_sync,
            incarnations,
        };
        if self.has(Bug::ViewOnlyPlaced) {
            after.owners[usize::from(owner)].has_view[at] = number;
        }
        after
    }

    /// The member makes persistent what it has placed, and its writer gets the answer.
    pub(super) fn persist(&self, now: &State, at: usize) -> State {
        let mut after = *now;
        let Member { writer, placed, .. } = now.members[at];
        after.members[at].persistent = placed;
        let who = usize::from(writer);
        let owner = &mut after.owners[who];
        let View {
            generation,
            number,
            in_sync,
            ..
        } = placed.view;
        let is_own = usize::from(placed.view.owner) == who && generation != 0;
        // A view from before the last reconnect is no answer to this one.
        if is_own && owner.stage == Stage::Working && number >= owner.first {
            let is_this = owner.views[usize::from(number) - 1].0 == in_sync;
            owner.has_view[at] = owner.has_view[at].max(if is_this { number } else { 0 });
        }
        if owner.joined & bit(at) != 0 {
            owner.has_sets[at] = placed.history[who] + 1;
        }
        if owner.asked & bit(at) != 0 {
            self.count(owner, at, placed.view);
        }
        after
    }

    fn cut_power(&self, now: &State, at: usize, survives: u8) -> State {
        let mut after = *now;
        disconnect(&mut after, at);
        let member = &mut after.members[at];
        if survives & 1 == 0 {
            member.placed.fence = member.persistent.fence;
        }
        if survives & 2 == 0 {
            member.placed.view = member.persistent.view;
        }
        if survives & 4 == 0 {
            member.placed.history = member.persistent.history;
            member.placed.is_resyncing = member.persistent.is_resyncing;
        }
        member.persistent = member.placed;
        member.incarnation += u8::from(self.is_placed);
        after.power_cuts -= 1;
        after
    }
}
