//! The rules that an owner follows.

use super::Step;
use super::bounds::{Bounds, Bug};
use super::state::{MEMBERS, Member, Owner, Stage, State, View, bit, each};

type Visit<'a> = &'a mut dyn FnMut(Step, State);

impl Bounds {
    /// R1: the mirrors of the settled view, and of all views posted since.
    pub(super) fn awaited(&self, owner: &Owner) -> u8 {
        let settled = usize::from(owner.settled.max(owner.first)) - 1;
        let since = &owner.views[settled..usize::from(owner.posted)];
        match self.bug {
            Some(Bug::ActsOnPostedView) => since[since.len() - 1].0,
            Some(Bug::AwaitsAfterNaming) => since[0].0,
            _ => since.iter().fold(0, |all, view| all | view.0),
        }
    }

    /// R1 and R2: which views are settled, and which sets are acknowledged.
    pub(super) fn settle_and_acknowledge(&self, state: &mut State, who: usize) {
        let owner = &mut state.owners[who];
        if owner.stage != Stage::Working {
            return;
        }
        let needed = if self.has(Bug::SettlesAtOne) || owner.is_alone {
            1
        } else {
            2
        };
        for number in owner.settled.max(owner.first - 1) + 1..=owner.posted {
            if owner.has_view.iter().filter(|has| **has >= number).count() >= needed {
                owner.settled = number;
            }
        }
        let acknowledges_early =
            self.has(Bug::ActsOnPostedView) || (self.has(Bug::AcknowledgesAfterReconnect) && owner.first > 1);
        if owner.settled == 0 && !acknowledges_early {
            return;
        }
        let owner = state.owners[who];
        let has = each(self.awaited(&owner)).map(|mirror| owner.has_sets[mirror]);
        let has = if self.has(Bug::AcknowledgesAtOne) {
            has.max()
        } else {
            has.min()
        };
        let sets = has.unwrap_or(0).saturating_sub(1);
        if sets > state.acknowledged[who] {
            let is_newer = |other: usize| self.generation(other) > self.generation(who);
            let newer_began =
                (0..state.owners.len()).any(|other| is_newer(other) && state.acknowledged[other] > 0);
            state.acknowledged_late |= self.has(Bug::ExpectsNothingLate) && newer_began;
            state.acknowledged[who] = sets;
        }
    }

    /// R3: the member has confirmed that the fence is persistent, on the connection on which the
    /// owner has read its view.
    pub(super) fn count(&self, owner: &mut Owner, at: usize, view: View) {
        owner.counted |= bit(at);
        let ignores_view = self.has(Bug::ReadsBeforeFence) || self.has(Bug::IgnoresLateMember);
        if !ignores_view && view.rank() > owner.found.rank() {
            owner.found = view;
        }
    }

    /// The member admits the owner, if its fence allows that, and stops the connection before.
    pub(super) fn admit(&self, now: &State, who: usize, at: usize) -> Option<State> {
        let me = (self.generation(who), who as u8);
        let Member { writer, placed, .. } = now.members[at];
        if usize::from(writer) == who || (me.0 <= placed.fence.0 && me != placed.fence) {
            return None;
        }
        let mut after = *now;
        disconnect(&mut after, at);
        after.members[at].writer = who as u8;
        after.members[at].placed.fence = me;
        let owner = &mut after.owners[who];
        if placed.view.generation == 0 && !self.blank_votes() {
            owner.votes_from[at] = owner.posted + 1;
        } else if owner.stage != Stage::Working {
            owner.asked |= bit(at);
            if self.has(Bug::IgnoresLateMember) && !owner.has_chosen {
                owner.has_chosen = owner.asked.count_ones() >= 2;
                if placed.view.rank() > owner.found.rank() {
                    owner.found = placed.view;
                }
            }
            if self.has(Bug::FenceOnlyPlaced) {
                self.count(owner, at, placed.view);
            }
        }
        if owner.stage == Stage::Waiting {
            owner.stage = Stage::Connecting;
        }
        Some(after)
    }

    pub(super) fn blank_votes(&self) -> bool {
        self.has(Bug::BlankVotes) || self.has(Bug::BlankWitnessVotes)
    }

    /// R4: the mirrors from which the owner may continue.
    pub(super) fn sources(&self, now: &State, who: usize) -> u8 {
        let owner = &now.owners[who];
        let there = owner.asked & owner.counted;
        if self.has(Bug::AnySource) {
            return there & self.mirrors;
        }
        let is_current = |mirror: &usize| {
            let incarnation = now.members[*mirror].incarnation;
            !self.is_placed
                || self.has(Bug::IgnoresIncarnation)
                || owner.found.incarnations[*mirror] == incarnation
        };
        let sources = each(owner.found.in_sync & there).filter(is_current);
        sources.fold(0, |all, mirror| all | bit(mirror))
    }

    /// R9: the mirrors that the owner's first view may name.
    fn keepable(&self, now: &State, who: usize) -> u8 {
        let owner = &now.owners[who];
        match self.has(Bug::KeepsStaleMirror) {
            true => owner.asked & owner.counted & self.mirrors,
            false => self.sources(now, who),
        }
    }

    /// The owner continues from one mirror, and posts a view that names it and the others of
    /// `in_sync`. R9: those get what was in flight as the source has it, and nothing else.
    pub(super) fn take_over(&self, now: &State, who: usize, from: usize, in_sync: u8) -> State {
        let mut after = *now;
        let mut incarnations = [0; 3];
        for at in each(in_sync) {
            incarnations[at] = now.members[at].incarnation;
            let history = after.members[at].placed.history.iter_mut();
            for (of, sets) in history.enumerate().filter(|_| !self.has(Bug::AlignsNothing)) {
                if *sets >= now.acknowledged[of] {
                    *sets = now.members[from].placed.history[of];
                }
            }
        }
        let owner = &mut after.owners[who];
        if self.has(Bug::ReusesNumber) {
            let is_own = usize::from(owner.found.owner) == who && owner.found.generation > 0;
            owner.posted = if is_own { owner.found.number } else { 0 };
        }
        owner.views[usize::from(owner.posted)] = (in_sync, incarnations);
        owner.posted += 1;
        *owner = Owner {
            stage: Stage::Working,
            base: now.members[from].placed.history,
            views: owner.views,
            posted: owner.posted,
            first: owner.posted,
            joined: in_sync,
            votes_from: owner.votes_from,
            ..Owner::default()
        };
        after
    }

    /// The owner gives up all its connections. It keeps its generation, and the number of its last
    /// view: members that it does not reach now may have that view.
    ///
    /// What was on its way either arrives before this step or never. That covers later arrivals,
    /// since a member stops the old connection before an owner reads anything there.
    pub(super) fn reconnect(&self, now: &State, who: usize) -> State {
        let mut after = *now;
        for at in MEMBERS
            .into_iter()
            .filter(|at| usize::from(now.members[*at].writer) == who)
        {
            disconnect(&mut after, at);
        }
        let Owner {
            views,
            posted,
            votes_from,
            base,
            ..
        } = now.owners[who];
        let stage = Stage::Connecting;
        after.owners[who] = Owner {
            stage,
            views,
            posted,
            votes_from,
            base,
            ..Owner::default()
        };
        after
    }

    /// R5: the newest view names the mirror already, or the mirror has all acknowledged sets.
    pub(super) fn may_name(&self, now: &State, who: usize, mirror: usize) -> bool {
        let owner = &now.owners[who];
        let newest = owner.views[usize::from(owner.posted) - 1].0;
        newest & bit(mirror) != 0 || is_complete(now, who, mirror) || self.has(Bug::NamesIncomplete)
    }

    pub(super) fn post(&self, now: &State, who: usize, in_sync: u8) -> State {
        let mut after = *now;
        let owner = &mut after.owners[who];
        let mut incarnations = owner.views[usize::from(owner.posted) - 1].1;
        for mirror in each(self.mirrors) {
            if in_sync & bit(mirror) == 0 {
                incarnations[mirror] = 0;
            } else if is_complete(now, who, mirror) {
                incarnations[mirror] = now.members[mirror].incarnation;
            }
        }
        owner.views[usize::from(owner.posted)] = (in_sync, incarnations);
        owner.posted += 1;
        after
    }

    /// R6: whether this view may be written to a blank member.
    pub(super) fn may_readmit(&self, owner: &Owner, at: usize, number: u8) -> bool {
        if self.blank_votes() || owner.is_alone {
            return true;
        }
        let is_confirmed = |other: usize| owner.has_view[other] >= number;
        let names_it = owner.views[usize::from(number) - 1].0 & bit(at) != 0;
        (number >= owner.votes_from[at] || self.has(Bug::OldViewReadmits))
            && (!names_it || self.has(Bug::EmptyNamedInSync))
            && MEMBERS
                .into_iter()
                .all(|other| other == at || is_confirmed(other))
    }

    /// Begins or ends the resync of a mirror. R5: only when a settled view leaves it out, and no
    /// view posted since names it.
    pub(super) fn resync(&self, now: &State, who: usize, at: usize) -> Option<State> {
        let owner = &now.owners[who];
        let newest = owner.views[usize::from(owner.posted) - 1].0;
        let lead = each(newest & owner.joined & !bit(at)).find(|mirror| owner.has_sets[*mirror] > 0)?;
        let is_left_out = owner.settled > 0 && self.awaited(owner) & bit(at) == 0;
        if !is_left_out && !self.has(Bug::ResyncsNamed) {
            return None;
        }
        let mut after = *now;
        let content = &mut after.members[at].placed;
        content.is_resyncing = !content.is_resyncing;
        if !content.is_resyncing {
            content.history = now.members[lead].placed.history;
            after.owners[who].has_sets[at] = 0;
            after.owners[who].joined |= bit(at);
        }
        Some(after)
    }

    pub(super) fn steps_of_owner(&self, now: &State, who: usize, visit: Visit<'_>) {
        for at in MEMBERS {
            if let Some(after) = self.admit(now, who, at) {
                visit(Step::Admit { owner: who, at }, after);
            }
        }
        match now.owners[who].stage {
            Stage::Working => self.steps_of_working_owner(now, who, visit),
            _ => self.steps_of_successor(now, who, visit),
        }
    }

    fn steps_of_successor(&self, now: &State, who: usize, visit: Visit<'_>) {
        let owner = &now.owners[who];
        for at in MEMBERS.into_iter().filter(|_| self.has(Bug::ReadsBeforeFence)) {
            let view = now.members[at].placed.view;
            if view.rank() > owner.found.rank() {
                let mut after = *now;
                after.owners[who].found = view;
                visit(Step::ReadView { owner: who, at }, after);
            }
        }
        let needed = if self.has(Bug::MinorityOwns) { 1 } else { 2 };
        // Bounds apply to the views after a reconnect, too.
        let may_post = owner.posted < self.views.max(1);
        if owner.stage == Stage::Connecting && owner.counted.count_ones() >= needed && may_post {
            for from in each(self.sources(now, who)) {
                let keepable = self.keepable(now, who);
                for in_sync in (1..=keepable).filter(|set| set & !keepable == 0 && set & bit(from) != 0) {
                    let step = Step::TakeOver {
                        owner: who,
                        from,
                        in_sync,
                    };
                    visit(step, self.take_over(now, who, from, in_sync));
                }
            }
        }
        if self.has(Bug::NoViewIsOneMember) && owner.stage == Stage::Connecting {
            for from in each(self.mirrors) {
                let Member { writer, placed, .. } = now.members[from];
                if usize::from(writer) == who && placed.view.generation == 0 {
                    let in_sync = bit(from);
                    let mut after = self.take_over(now, who, from, in_sync);
                    after.owners[who].is_alone = true;
                    visit(
                        Step::TakeOver {
                            owner: who,
                            from,
                            in_sync,
                        },
                        after,
                    );
                }
            }
        }
    }

    fn steps_of_working_owner(&self, now: &State, who: usize, visit: Visit<'_>) {
        let owner = &now.owners[who];
        if now.reconnects > 0 {
            let mut after = self.reconnect(now, who);
            after.reconnects -= 1;
            visit(Step::Reconnect { owner: who }, after);
        }
        let (newest, incarnations) = owner.views[usize::from(owner.posted) - 1];
        for in_sync in (1..=self.mirrors).filter(|_| owner.posted < self.views) {
            let is_useful = in_sync != newest
                || MEMBERS.iter().any(|at| owner.votes_from[*at] > owner.posted)
                || each(in_sync).any(|mirror| incarnations[mirror] != now.members[mirror].incarnation);
            if is_useful && each(in_sync).all(|mirror| self.may_name(now, who, mirror)) {
                visit(Step::Post { owner: who, in_sync }, self.post(now, who, in_sync));
            }
        }
        for at in each(self.mirrors & !owner.joined) {
            let Member { writer, placed, .. } = now.members[at];
            let is_blank = placed.view.generation == 0;
            if usize::from(writer) == who
                && !is_blank
                && let Some(after) = self.resync(now, who, at)
            {
                visit(Step::Resync { owner: who, at }, after);
            }
        }
    }
}

/// The connection between the member and its owner breaks.
pub(super) fn disconnect(state: &mut State, at: usize) {
    let writer = std::mem::replace(&mut state.members[at].writer, super::NO_OWNER);
    if let Some(owner) = state.owners.get_mut(usize::from(writer)) {
        owner.joined &= !bit(at);
        owner.asked &= !bit(at);
    }
}

/// The mirror gets all sets, and has those that are acknowledged.
fn is_complete(now: &State, who: usize, mirror: usize) -> bool {
    let owner = &now.owners[who];
    owner.joined & bit(mirror) != 0 && owner.has_sets[mirror] > now.acknowledged[who]
}
