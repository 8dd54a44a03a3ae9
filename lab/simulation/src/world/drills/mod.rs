//! Failure drills: a host dies at the moment when the health verdict says that any host may.
//!
//! The site is that of [`Hosts`](super::Hosts). Each host also runs a process of one heap, and a
//! backup follows that heap into a store in memory. A drill disturbs the site, waits until the
//! verdict of `outlive status` is `ok`, and cuts the power of a host. The rules are:
//! - The verdict becomes `ok` again without an operator, and stops being `ok` while a host is dead.
//! - The pair, the heap and the backup all continue without the dead host.
//! - The history of the pair's clients is linearizable.
//! - Each owner of the heap finds exactly the bytes of one commit, and no commit is lost.
//! - The backup verifies, and restores the heap as it was during each outage.
//! - A region grows without one mirror, and later loses nothing with the other one.
//! - A mirror and the witness change places without costing a copy, whatever interrupts that.

mod backup;
mod growth;
mod heap;
mod moving;
mod script;

use outlive_media::simulated::Random;
use serde::{Deserialize, Serialize};

use super::actor::UNITS;
use super::{LIMIT, bugs};
use crate::campaign::{Bug, Report, Subject};
use crate::machine;

/// Drills in a run. Each begins while the site still recovers from the one before.
const DRILLS: usize = 3;
/// Seeds that are multiples of this have only [`Disturbance::Growth`].
const GROWTH_EVERY: u64 = 8;
/// Seeds that leave this remainder have only [`Disturbance::Move`].
const MOVES_AT: u64 = 7;
const ALWAYS_OK: &str = "verdict-is-ok-too-early";
const BUGS: &[Bug] = &[
    Bug {
        name: ALWAYS_OK,
        what: "the verdict is ok as soon as a manager answers",
        seed: 1,
    },
    #[cfg(feature = "deliberate-bugs")]
    Bug {
        name: "mended-without-comparing",
        what: "a mirror that was unreachable counts as in sync without a resync",
        seed: 1,
    },
];

/// Runs of failure drills.
#[derive(Clone, Copy, Debug)]
pub struct Drills;

/// The death of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    after: Disturbance,
    victim: u8,
}

/// What the site must recover from before the host dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Disturbance {
    /// Only the site's start, or the previous drill.
    Nothing,
    /// The pair's primary hands over.
    Switchover,
    /// This host's unit is killed, and comes back with an empty medium.
    BlankMedium(u8),
    /// The heap's owner is paused until a standby has taken over, and then runs again.
    PausedOwner,
    /// Another region grows while one of its mirrors is absent.
    Growth(growth::Absence),
    /// A mirror of the pair's region changes places with the witness.
    Move(moving::Interruption),
}

impl Subject for Drills {
    type Plan = Vec<Drill>;

    fn command(&self) -> &'static str {
        "cargo xtask simulate --drills"
    }

    fn draw(&self, seed: u64) -> Vec<Drill> {
        let mut chance = Random::new(seed);
        let mut below = |bound: u8| u8::try_from(chance.below(bound.into())).expect("it is below the bound");
        let drill = |_| Drill {
            after: match below(4) {
                kind if seed.is_multiple_of(GROWTH_EVERY) => {
                    Disturbance::Growth(growth::ABSENCES[usize::from(kind)])
                }
                kind if seed % GROWTH_EVERY == MOVES_AT => {
                    Disturbance::Move(moving::INTERRUPTIONS[usize::from(kind)])
                }
                0 => Disturbance::Nothing,
                1 => Disturbance::Switchover,
                2 => Disturbance::BlankMedium(below(UNITS)),
                _ => Disturbance::PausedOwner,
            },
            victim: below(UNITS),
        };
        (0..DRILLS).map(drill).collect()
    }

    fn events(&self, plan: &Vec<Drill>) -> usize {
        plan.len()
    }

    fn keep(&self, plan: &Vec<Drill>, kept: &[bool]) -> Vec<Drill> {
        let drills = plan.iter().zip(kept);
        drills
            .filter_map(|(drill, kept)| kept.then_some(*drill))
            .collect()
    }

    fn bugs(&self) -> &'static [Bug] {
        BUGS
    }

    fn run(&self, seed: u64, plan: &Vec<Drill>, bug: Option<&str>) -> Report {
        if let Some(bug) = bug {
            bugs::make(bug);
        }
        let (plan, is_always_ok) = (plan.clone(), bug == Some(ALWAYS_OK));
        let options = machine::Options::new(seed).limit(LIMIT);
        Report::of(machine::run(options, move || {
            script::play(seed, &plan, is_always_ok)
        }))
    }
}
