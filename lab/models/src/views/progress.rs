//! When faults stop, the region must be usable again, with any one member unreachable.

use super::bounds::Bounds;
use super::state::{LAST_OWNER, MEMBERS, NAMES, Stage, State, bit, each};

impl Bounds {
    /// Lets a new owner and the present one continue, from this state and without further faults.
    /// Both only take steps that every owner may take.
    pub(super) fn no_progress(&self, now: &State) -> Option<String> {
        for absent in [None, Some(0), Some(1), Some(2)] {
            let there: Vec<usize> = MEMBERS.into_iter().filter(|at| Some(*at) != absent).collect();
            let without = absent.map_or("nobody", |at| NAMES[at]);
            match self.go_on(now, LAST_OWNER, &there) {
                Err(Stuck) => return Some(format!("no successor can go on without {without}")),
                Ok(Some(state)) if absent.is_none() && !self.becomes_whole(state) => {
                    return Some("all members are there, and not all become in sync".to_owned());
                }
                Ok(_) => {}
            }
            for who in 0..self.generations.len() {
                // An owner that has not acknowledged anything may give up instead.
                let is_needed = who == 0 || now.acknowledged[who] > 0;
                if now.owners[who].stage == Stage::Working && is_needed {
                    let again = self.reconnect(now, who);
                    if self.go_on(&again, who, &there).is_err() {
                        return Some(format!("owner {who} cannot go on without {without}"));
                    }
                }
            }
        }
        None
    }

    /// Connects the owner to these members, and has its sets acknowledged. `None`: there were more
    /// faults than the region survives.
    fn go_on(&self, now: &State, who: usize, there: &[usize]) -> Result<Option<State>, Stuck> {
        let mut state = *now;
        for at in there {
            let Some(admitted) = self.admit(&state, who, *at) else {
                // A newer owner has fenced this one.
                return Ok(None);
            };
            state = self.persist(&admitted, *at);
        }
        let owner = &state.owners[who];
        if owner.counted.count_ones() < 2 {
            // One member is unreachable and another one is blank: two faults.
            let is_blank = |at: &usize| state.members[*at].placed.view.generation == 0;
            let is_excused = there.len() < 3 && there.iter().any(is_blank);
            return is_excused.then_some(None).ok_or(Stuck);
        }
        let Some(from) = each(self.sources(&state, who)).next() else {
            // The only mirrors that have everything are unreachable or have lost it.
            let is_lost = |at: usize| {
                let member = &state.members[at];
                !there.contains(&at)
                    || member.placed.view.generation == 0
                    || (self.is_placed && member.incarnation != owner.found.incarnations[at])
            };
            let is_excused = each(owner.found.in_sync).all(is_lost);
            return is_excused.then_some(None).ok_or(Stuck);
        };
        let state = self.take_over(&state, who, from, bit(from));
        let state = self.carry_out(state, who, there);
        let is_done = state.acknowledged[who] == self.sets;
        is_done.then_some(Some(state)).ok_or(Stuck)
    }

    /// All members can be reached: blank ones get a view, and all mirrors are resynced and named.
    fn becomes_whole(&self, mut state: State) -> bool {
        let source = state.owners[LAST_OWNER].joined;
        for in_sync in [source, self.mirrors] {
            state = self.carry_out(self.post(&state, LAST_OWNER, in_sync), LAST_OWNER, &MEMBERS);
            for at in each(self.mirrors & !state.owners[LAST_OWNER].joined) {
                // Begins, and ends. A mirror may have been half resynced before.
                for _ in 0..2 {
                    if state.owners[LAST_OWNER].joined & bit(at) == 0 {
                        state = self.resync(&state, LAST_OWNER, at).unwrap_or(state);
                    }
                }
            }
            state = self.carry_out(state, LAST_OWNER, &MEMBERS);
        }
        let owner = &state.owners[LAST_OWNER];
        let newest = owner.views[usize::from(owner.posted) - 1].0;
        newest == self.mirrors && owner.has_view.iter().all(|has| *has == owner.posted)
    }

    /// Everything that was posted arrives and is confirmed.
    fn carry_out(&self, mut state: State, who: usize, there: &[usize]) -> State {
        // Twice, since blank members get a view only when the others have it.
        for _ in 0..2 {
            for at in there {
                let owner = state.owners[who];
                if owner.joined & bit(*at) != 0 {
                    state.members[*at].placed.history[who] = self.sets;
                }
                let is_blank = state.members[*at].placed.view.generation == 0;
                if !is_blank || self.may_readmit(&owner, *at, owner.posted) {
                    state = self.store_view(&state, *at, owner.posted);
                }
                state = self.persist(&state, *at);
                self.conclude(&mut state);
            }
        }
        state
    }
}

/// The region cannot be used, although it should survive the faults so far.
struct Stuck;
