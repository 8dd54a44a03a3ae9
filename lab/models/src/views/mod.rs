//! Which sets may an owner acknowledge, and where does its successor continue? Fences, views,
//! majorities, broken connections, power cuts and lost memory (rules R1 to R6, and R9).
//!
//! There are three members: the mirrors A and B, and the witness W (or a third mirror). The first
//! owner works. Others take over at any time, also while it continues.
//!
//! Simplified:
//! - A history is the number of sets of each owner. What they look like in slots and journal is in
//!   [`resyncing`](crate::resyncing).
//! - A member has one view, which is replaced whole or not at all. See [`record`](crate::record).
//! - Views and sets arrive in any order.
//! - An owner acts as soon as it gets an answer. An answer that is late or lost is a member that
//!   persists later or never.
//! - A member that is unreachable is one that takes no steps.

mod bounds;
mod check;
mod member;
mod owner;
mod progress;
mod state;

use crate::search::Model;
use bounds::{Bounds, Bug};
use state::{MEMBERS, NAMES, NO_OWNER, Stage, State, names};

pub(crate) use bounds::cases;

#[derive(Clone, Copy)]
enum Step {
    ReadView { owner: usize, at: usize },
    Admit { owner: usize, at: usize },
    TakeOver { owner: usize, from: usize, in_sync: u8 },
    Reconnect { owner: usize },
    Post { owner: usize, in_sync: u8 },
    Resync { owner: usize, at: usize },
    StoreSet { at: usize },
    StoreView { at: usize, number: u8 },
    Persist { at: usize },
    Disconnect { at: usize },
    PowerCut { at: usize },
    LoseMemory { at: usize },
}

impl Bounds {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// What the owners conclude from the answers that they have.
    fn conclude(&self, state: &mut State) {
        for who in 0..state.owners.len() {
            self.settle_and_acknowledge(state, who);
        }
        self.forget(state);
    }

    /// Drops what cannot matter any more, so that states which differ only in that become one.
    fn forget(&self, state: &mut State) {
        if state.power_cuts == 0 {
            for member in &mut state.members {
                member.persistent = member.placed;
            }
            for owner in &mut state.owners {
                for at in state::each(owner.asked) {
                    self.count(owner, at, state.members[at].placed.view);
                }
            }
        }
        if state.memory_losses > 0 {
            return;
        }
        let mut older_are_gone = true;
        for who in 0..self.generations.len() {
            let me = (self.generation(who), who as u8);
            let is_shut_out = state.members.iter().all(|member| {
                let refuses = |fence: (u8, u8)| fence != me && fence.0 >= me.0;
                let is_connected = usize::from(member.writer) == who;
                !is_connected && refuses(member.placed.fence) && refuses(member.persistent.fence)
            });
            if is_shut_out {
                // Its base is compared with sets that older owners may still acknowledge.
                let base = match older_are_gone {
                    true => [u8::MAX; state::OWNERS],
                    false => state.owners[who].base,
                };
                state.owners[who] = state::Owner {
                    stage: Stage::Gone,
                    base,
                    ..state::Owner::default()
                };
            }
            older_are_gone &= is_shut_out;
        }
    }
}

impl Model for Bounds {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State::new(self)
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut concluded = |step, mut after: State| {
            self.conclude(&mut after);
            visit(step, after);
        };
        for who in (0..self.generations.len()).filter(|who| now.owners[*who].stage != Stage::Gone) {
            self.steps_of_owner(now, who, &mut concluded);
        }
        for at in MEMBERS {
            self.steps_of_member(now, at, &mut concluded);
        }
    }

    fn exchanged(&self, now: &State) -> Option<State> {
        Some(now.exchanged())
    }

    fn violation(&self, now: &State) -> Option<String> {
        self.broken_rule(now).or_else(|| {
            let also = self.checks_progress.then(|| self.no_progress(now));
            also.flatten()
        })
    }

    fn describe(&self, before: &State, step: Step) -> String {
        let writer = |at: usize| match before.members[at].writer {
            NO_OWNER => "nobody".to_owned(),
            owner => format!("owner {owner}"),
        };
        match step {
            Step::ReadView { owner, at } => format!("owner {owner} reads the view on {}", NAMES[at]),
            Step::Admit { owner, at } => {
                let (name, view) = (NAMES[at], before.members[at].placed.view);
                let generation = self.generation(owner);
                format!("{name} admits owner {owner} in generation {generation}, and has view {view}")
            }
            Step::TakeOver { owner, from, in_sync } => {
                let (name, named) = (NAMES[from], names(in_sync));
                format!("owner {owner} continues from {name}, and posts a view {{{named}}}")
            }
            Step::Reconnect { owner } => format!("owner {owner} loses all connections, and begins again"),
            Step::Post { owner, in_sync } => {
                let number = before.owners[owner].posted + 1;
                format!("owner {owner} posts view {number} {{{}}}", names(in_sync))
            }
            Step::Resync { owner, at } => {
                let does = match before.members[at].placed.is_resyncing {
                    true => "has resynced",
                    false => "begins to resync",
                };
                format!("owner {owner} {does} {}", NAMES[at])
            }
            Step::StoreSet { at } => format!("{} places a set of {}", NAMES[at], writer(at)),
            Step::StoreView { at, number } => {
                format!("{} places view {number} of {}", NAMES[at], writer(at))
            }
            Step::Persist { at } => {
                format!("{} confirms to {} that all is persistent", NAMES[at], writer(at))
            }
            Step::Disconnect { at } => format!("the connection of {} to {} breaks", writer(at), NAMES[at]),
            Step::PowerCut { at } => format!("{} loses power, and restarts", NAMES[at]),
            Step::LoseMemory { at } => format!("{} loses its memory, and restarts blank", NAMES[at]),
        }
    }
}

impl std::fmt::Display for state::View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}.{} {{{}}}",
            self.generation,
            self.number,
            names(self.in_sync)
        )
    }
}
