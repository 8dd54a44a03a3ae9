//! What must be true in every state.

use super::bounds::{Bounds, Bug};
use super::state::{MEMBERS, NAMES, OWNERS, Stage, State, View, bit, each, names};

impl Bounds {
    pub(super) fn broken_rule(&self, now: &State) -> Option<String> {
        if now.acknowledged_late {
            return Some(
                "an older owner acknowledged a set after a newer one (which has that set, too)".into(),
            );
        }
        if self.has(Bug::ExpectsNoVainFence) {
            let vain = (1..self.generations.len()).find(|who| self.has_fenced_in_vain(now, *who));
            if let Some(who) = vain {
                return Some(format!(
                    "owner {who} finds no source, and owner 0 can post no view any more"
                ));
            }
        }
        for new in (0..OWNERS).filter(|new| now.acknowledged[*new] > 0) {
            for old in (0..OWNERS).filter(|old| *old != new) {
                let wrong = self.conflict(now, old, new);
                if wrong.is_some() {
                    return wrong;
                }
            }
        }
        self.successor_would_lose(now)
    }

    fn has_fenced_in_vain(&self, now: &State, who: usize) -> bool {
        let (successor, first) = (&now.owners[who], &now.owners[0]);
        successor.stage == Stage::Connecting
            && successor.counted.count_ones() >= 2
            && self.sources(now, who) == 0
            && first.stage == Stage::Working
            && self.awaited(first) & !first.joined == 0
    }

    fn conflict(&self, now: &State, old: usize, new: usize) -> Option<String> {
        let (old_generation, new_generation) = (self.generation(old), self.generation(new));
        if old_generation == new_generation && now.acknowledged[old] > 0 {
            return Some(format!(
                "two owners acknowledge sets in generation {new_generation}"
            ));
        }
        if old_generation >= new_generation {
            return None;
        }
        if now.acknowledged[old] > now.owners[new].base[old] {
            return Some(format!(
                "owner {new} continued without a set that owner {old} acknowledged"
            ));
        }
        let is_sure = self.believes_to_be_owner(now, old);
        is_sure.then(|| format!("owner {old} is sure to be the owner, and owner {new} has taken over"))
    }

    /// Whether all mirrors that the owner asks would confirm that it still is the owner.
    fn believes_to_be_owner(&self, now: &State, who: usize) -> bool {
        let owner = &now.owners[who];
        if owner.stage != Stage::Working || owner.settled == 0 {
            return false;
        }
        let asked = match self.bug {
            Some(Bug::ConfirmsAtSettled) => owner.views[usize::from(owner.settled) - 1].0,
            _ => self.awaited(owner),
        };
        let confirms = |at: usize| usize::from(now.members[at].writer) == who && owner.joined & bit(at) != 0;
        match self.bug {
            Some(Bug::ConfirmsAtLead) => each(asked).any(confirms),
            _ => each(asked).all(confirms),
        }
    }

    /// Whichever majority a successor reaches now, it must find all acknowledged sets on each
    /// mirror from which it may continue.
    fn successor_would_lose(&self, now: &State) -> Option<String> {
        for reached in [0b011, 0b101, 0b110, 0b111] {
            let views = || each(reached).map(|at| now.members[at].placed.view);
            if views().any(|view| view.generation == 0) {
                continue;
            }
            let highest = views().map(|view| view.rank()).max();
            // Two views with the same number would be a mistake, and either might be believed.
            for view in views().filter(|view| Some(view.rank()) == highest) {
                let lacks = |at: &usize| self.is_source(now, &view, *at) && !has_all_acknowledged(now, *at);
                if let Some(at) = MEMBERS.into_iter().find(lacks) {
                    let (reached, name) = (names(reached), NAMES[at]);
                    return Some(format!(
                        "on {reached}, view {view} counts, and {name} lacks an acknowledged set"
                    ));
                }
                let differs = |at: &usize| self.is_source(now, &view, *at) && self.has_another_base(now, *at);
                if let Some(at) = MEMBERS.into_iter().find(differs) {
                    let name = NAMES[at];
                    return Some(format!(
                        "view {view} counts, and on {name} an acknowledged set follows other sets than it was written for"
                    ));
                }
            }
        }
        None
    }

    /// Whether a mirror has other sets of earlier owners than an owner has built on.
    fn has_another_base(&self, now: &State, at: usize) -> bool {
        let history = now.members[at].placed.history;
        let differs = |new: usize| {
            let base = now.owners[new].base;
            let earlier = (0..OWNERS).filter(|old| self.generation(*old) < self.generation(new));
            // A base that no longer matters is forgotten.
            earlier
                .filter(|old| base[*old] != u8::MAX)
                .any(|old| history[old] != base[old])
        };
        (0..OWNERS).any(|new| now.acknowledged[new] > 0 && differs(new))
    }

    fn is_source(&self, now: &State, view: &View, at: usize) -> bool {
        let member = &now.members[at];
        let is_current = !self.is_placed || view.incarnations[at] == member.incarnation;
        view.in_sync & bit(at) != 0 && member.placed.view.generation != 0 && is_current
    }
}

fn has_all_acknowledged(now: &State, at: usize) -> bool {
    let content = &now.members[at].placed;
    !content.is_resyncing && (0..OWNERS).all(|owner| content.history[owner] >= now.acknowledged[owner])
}
