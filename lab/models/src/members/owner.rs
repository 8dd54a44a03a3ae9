//! The rules that an owner follows.

use super::state::{Owner, State, UNITS, Unit, W, bit};
use super::{Bug, Members, Step};

type Visit<'a> = &'a mut dyn FnMut(Step, State);

impl Members {
    /// What the owners conclude from the answers that they have.
    pub(super) fn conclude(&self, state: &mut State) {
        for who in 0..self.owners {
            let owner = &mut state.owners[who];
            for number in owner.settled + 1..=owner.posted {
                let (members, _) = owner.views[usize::from(number) - 1];
                let has = |at: &usize| members & bit(*at) != 0 && owner.has_view[*at] >= number;
                if UNITS.into_iter().filter(has).count() >= 2 {
                    owner.settled = number;
                }
            }
            if owner.settled > 0 {
                let since = &owner.views[usize::from(owner.settled) - 1..usize::from(owner.posted)];
                let awaited = since.iter().fold(0, |all, view| all | view.1);
                let has = UNITS.into_iter().filter(|at| awaited & bit(*at) != 0);
                let sets = has.map(|at| owner.has_sets[at]).min().unwrap_or(0);
                state.acknowledged[who] = state.acknowledged[who].max(sets.saturating_sub(1));
            }
        }
        if state.memory_losses == 0 && state.replacements == 0 {
            self.forget(state);
        }
    }

    /// Drops what owners know that no voting unit will ever admit again, so that states which
    /// differ only in that become one.
    fn forget(&self, state: &mut State) {
        for who in 0..self.owners {
            let refuses = |unit: &Unit| {
                let has_no_vote = unit.is_blank() && !self.has(Bug::NewMemberVotesImmediately);
                has_no_vote || (usize::from(unit.writer) != who && usize::from(unit.fence) > who + 1)
            };
            if state.units.iter().all(refuses) {
                for at in UNITS {
                    if usize::from(state.units[at].writer) == who {
                        state.disconnect(at);
                    }
                }
                state.owners[who] = Owner {
                    base: state.owners[who].base,
                    ..Owner::default()
                };
            }
        }
    }

    /// R6: whether the newest view may be written to the unit. A blank one gets it only when both
    /// other members have it.
    pub(super) fn may_store_view(&self, now: &State, who: usize, at: usize) -> bool {
        let owner = &now.owners[who];
        let view = owner.newest(who);
        if view.members & bit(at) == 0 {
            return false;
        }
        if !now.units[at].is_blank() || self.has(Bug::NewMemberVotesImmediately) {
            return true;
        }
        let mut others = UNITS
            .into_iter()
            .filter(|other| *other != at && view.members & bit(*other) != 0);
        owner.posted >= owner.votes_from[at]
            && view.in_sync & bit(at) == 0
            && others.all(|other| owner.has_view[other] >= owner.posted)
    }

    pub(super) fn steps_of_owner(&self, now: &State, who: usize, visit: Visit<'_>) {
        let owner = &now.owners[who];
        for at in UNITS {
            let unit = &now.units[at];
            if usize::from(unit.writer) == who || who + 1 < usize::from(unit.fence) {
                continue;
            }
            let mut after = *now;
            after.disconnect(at);
            after.units[at].writer = who as u8;
            after.units[at].fence = who as u8 + 1;
            let owner = &mut after.owners[who];
            if unit.is_blank() {
                owner.votes_from[at] = owner.posted + 1;
            } else if !owner.is_working {
                owner.asked |= bit(at);
            }
            visit(Step::Admit { owner: who, at }, after);
        }
        if owner.is_working {
            self.posts(now, who, visit);
            resyncs(now, who, visit);
            return;
        }
        let (view, sources) = self.sources(&now.units, owner.asked);
        for from in UNITS.into_iter().filter(|at| sources & bit(*at) != 0) {
            let mut after = *now;
            let mut next = Owner {
                is_working: true,
                base: now.units[from].history,
                posted: 1,
                joined: bit(from),
                votes_from: owner.votes_from,
                ..Owner::default()
            };
            next.views[0] = (view.members, bit(from));
            after.owners[who] = next;
            visit(Step::TakeOver { owner: who, from }, after);
        }
    }

    fn posts(&self, now: &State, who: usize, visit: Visit<'_>) {
        let owner = &now.owners[who];
        let view = owner.newest(who);
        if owner.posted >= self.views[usize::from(who > 0)] {
            return;
        }
        let with = |members, in_sync| {
            let mut after = *now;
            let owner = &mut after.owners[who];
            owner.views[usize::from(owner.posted)] = (members, in_sync);
            owner.posted += 1;
            after
        };
        let is_named = |at: &usize| view.members & bit(*at) != 0;
        let is_complete =
            |at: usize| owner.joined & bit(at) != 0 && owner.has_sets[at] > now.acknowledged[who];
        let has_blank = UNITS
            .into_iter()
            .filter(is_named)
            .any(|at| owner.votes_from[at] > owner.posted);
        for in_sync in (1..16).filter(|set| set & !view.members == 0 && set & bit(W) == 0) {
            let mut added = UNITS
                .into_iter()
                .filter(|at| in_sync & !view.in_sync & bit(*at) != 0);
            if (in_sync != view.in_sync || has_blank) && added.all(is_complete) {
                visit(Step::Post { owner: who, in_sync }, with(view.members, in_sync));
            }
        }
        // Until the new member has been given a view, the owner may return to the members before.
        // Otherwise the loss of one more member would stop it.
        let before = owner.settled_members();
        let new = view.members & !before;
        if new != 0 && owner.given & new == 0 && owner.settled > 0 {
            visit(Step::TakeBack { owner: who }, with(before, view.in_sync & before));
        }
        // One replacement at a time: the view before must be settled.
        if now.replacements == 0 || owner.settled < owner.posted {
            return;
        }
        let may_join = |at: &usize| now.units[*at].is_blank() || self.has(Bug::FormerMemberNotBlank);
        for by in UNITS.into_iter().filter(|at| !is_named(at) && may_join(at)) {
            for out in UNITS
                .into_iter()
                .filter(|at| is_named(at) && view.in_sync != bit(*at))
            {
                let mut after = with(view.members & !bit(out) | bit(by), view.in_sync & !bit(out));
                after.replacements -= 1;
                visit(Step::Replace { owner: who, out, by }, after);
            }
        }
    }
}

fn resyncs(now: &State, who: usize, visit: Visit<'_>) {
    let owner = &now.owners[who];
    let view = owner.newest(who);
    for at in UNITS
        .into_iter()
        .filter(|at| view.members & !owner.joined & !bit(W) & bit(*at) != 0)
    {
        let is_lead =
            |lead: &usize| view.in_sync & owner.joined & bit(*lead) != 0 && owner.has_sets[*lead] > 0;
        let Some(lead) = UNITS.into_iter().find(is_lead) else {
            continue;
        };
        if usize::from(now.units[at].writer) == who && !now.units[at].is_blank() {
            let mut after = *now;
            let history = now.units[lead].history;
            after.units[at].history = history;
            after.owners[who].joined |= bit(at);
            after.owners[who].has_sets[at] = history[who] + 1;
            visit(Step::Resync { owner: who, at }, after);
        }
    }
}
