//! Bytes rot on the lead while a stale mirror waits to be resynced and the owner goes on writing.
//! Does a repair or the resync ever overwrite what verifies with what does not (rule R11)?
//!
//! The owner
//! 1. surveys each piece on the lead, and keeps a patch if only the stale mirror has it intact,
//! 2. writes the patches to the lead, except for the pieces that it has written since step 1 began,
//! 3. reads the patches back, and begins again if the lead has not kept them,
//! 4. copies what differs from the lead to the mirror.
//!
//! Simplified: a piece verifies if it holds what the owner wrote last, and it rots only before the
//! survey has passed it. The order of operations during step 4 is in
//! [`resyncing`](crate::resyncing).

use crate::case::{Case, Size};
use crate::search::Model;

const PIECES: usize = 3;
/// Behind the last piece. The search does not hash a `usize`.
const END: u8 = PIECES as u8;
/// No write has this value.
const ROTTEN: u8 = 0;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// The next piece to be surveyed.
    Surveying(u8),
    /// The next piece to be copied. The mirror gets every write.
    Copying(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    /// What the owner wrote last.
    right: [u8; PIECES],
    lead: [u8; PIECES],
    mirror: [u8; PIECES],
    patches: [Option<u8>; PIECES],
    phase: Phase,
    /// The value of the last write.
    last: u8,
    /// A piece that verified on one of the two was overwritten with other bytes.
    destroyed: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Write(usize),
    Rot(usize),
    Survey(usize),
    /// Whether the lead's device keeps the patches.
    Patch(bool),
    Copy(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The resync copies whatever differs.
    SpreadsDamage,
    PatchesOverLaterWrite,
    /// The resync treats the lead as intact once the patches are written.
    TrustsPatch,
}

struct Repairing {
    writes: u8,
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let model = |bug| Repairing { writes: 4, bug };
    let bug = |name, bug| Case::caught(name, model(Some(bug)));
    vec![
        Case::holds("repairing: 3 pieces, 4 writes", Size::Small, model(None)),
        bug("repairing: resync-spreads-damage", Bug::SpreadsDamage),
        bug("repairing: patch-over-later-write", Bug::PatchesOverLaterWrite),
        bug("repairing: patch-is-trusted", Bug::TrustsPatch),
    ]
}

impl Repairing {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn steps_of_repair(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut after = *now;
        match now.phase {
            Phase::Surveying(END) => {}
            Phase::Surveying(next) => {
                let piece = usize::from(next);
                let is_whole = |copy: [u8; PIECES]| copy[piece] == now.right[piece];
                if !is_whole(now.lead) && is_whole(now.mirror) && !self.has(Bug::SpreadsDamage) {
                    after.patches[piece] = Some(now.mirror[piece]);
                }
                after.phase = Phase::Surveying(next + 1);
                return visit(Step::Survey(piece), after);
            }
            Phase::Copying(END) => return,
            Phase::Copying(next) => {
                let piece = usize::from(next);
                after.destroyed |= overwrite(&mut after.mirror[piece], now.lead[piece], now.right[piece]);
                after.phase = Phase::Copying(next + 1);
                return visit(Step::Copy(piece), after);
            }
        }
        after.patches = [None; PIECES];
        if now.patches != after.patches {
            let is_noticed = !self.has(Bug::TrustsPatch);
            after.phase = if is_noticed {
                Phase::Surveying(0)
            } else {
                Phase::Copying(0)
            };
            visit(Step::Patch(false), after);
        }
        after.phase = Phase::Copying(0);
        for (piece, patch) in now.patches.into_iter().enumerate() {
            if let Some(patch) = patch {
                after.destroyed |= overwrite(&mut after.lead[piece], patch, now.right[piece]);
            }
        }
        visit(Step::Patch(true), after);
    }
}

/// Returns whether that destroys the right value.
fn overwrite(held: &mut u8, value: u8, right: u8) -> bool {
    std::mem::replace(held, value) == right && value != right
}

impl Model for Repairing {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State {
            right: [1, 2, 3],
            lead: [1, 2, 3],
            // It has missed the last write.
            mirror: [1, 2, 1],
            patches: [None; PIECES],
            phase: Phase::Surveying(0),
            last: 3,
            destroyed: false,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        self.steps_of_repair(now, visit);
        for piece in 0..PIECES {
            if matches!(now.phase, Phase::Surveying(next) if usize::from(next) <= piece) {
                let mut after = *now;
                after.lead[piece] = ROTTEN;
                visit(Step::Rot(piece), after);
            }
            if now.last < 3 + self.writes {
                let mut after = *now;
                after.last += 1;
                (after.right[piece], after.lead[piece]) = (after.last, after.last);
                if let Phase::Copying(_) = now.phase {
                    after.mirror[piece] = after.last;
                } else if !self.has(Bug::PatchesOverLaterWrite) {
                    after.patches[piece] = None;
                }
                visit(Step::Write(piece), after);
            }
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        if now.destroyed {
            return Some("a piece that verified was overwritten with one that does not".to_owned());
        }
        let lacks =
            |piece: usize| now.lead[piece] == now.right[piece] && now.mirror[piece] != now.right[piece];
        let is_behind = now.phase == Phase::Copying(END) && (0..PIECES).any(lacks);
        is_behind.then(|| "the resynced mirror lacks a piece that the lead has intact".to_owned())
    }

    fn describe(&self, _: &State, step: Step) -> String {
        match step {
            Step::Write(piece) => format!("the owner writes piece {piece}"),
            Step::Rot(piece) => format!("piece {piece} rots on the lead"),
            Step::Survey(piece) => format!("the owner verifies piece {piece}"),
            Step::Patch(true) => "the owner writes its patches to the lead".to_owned(),
            Step::Patch(false) => "the owner writes its patches, and the lead does not keep them".to_owned(),
            Step::Copy(piece) => format!("the owner resyncs piece {piece}"),
        }
    }
}
