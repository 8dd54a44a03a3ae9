//! Simulation of `outlive run` on two and three hosts, replayable from a seed.
//!
//! Each host runs the real [`Machine`](crate::machine::Machine), and the real smaller machines for
//! volumes, parts, doubts and executables. The region, the manager, systemd, the engine and the
//! disks are models. A run has three phases:
//!
//! 1. For a minute or two, [faults](faults) and operators' commands come at random.
//! 2. The faults end, except that the program may stay broken on some hosts, and a sidecar may go
//!    on failing. Some host must then serve within a bounded time.
//! 3. An operator does what the status says. Whenever that is `ok`, the owner loses power, and
//!    another host must take over.
//!
//! After each effect, no file may have lost its last copy, and at most one host may answer, with
//! the service's data.
//!
//! `OUTLIVE_SEED=n` runs one seed and prints its events; `OUTLIVE_SEEDS=n` runs that many seeds.

mod faults;
mod region;
mod service;
mod supervisor;
mod volume;
mod world;

use std::ops::Range;

use self::world::{Rule, Violation, World};
use crate::machine::bugs::{Bug, PLANTED};

/// Seeds of the quick test, and of the long one.
const SEEDS: [u64; 2] = [200, 5000];
/// Seeds within which each deliberate bug is found.
const BUG_SEEDS: u64 = 3000;

fn number_from_environment(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().expect("a number"))
}

fn first_violation(mut seeds: Range<u64>) -> Option<(u64, Violation)> {
    seeds.find_map(|seed| Some((seed, World::new(seed, false).run().err()?)))
}

fn assert_rules(seeds: Range<u64>) {
    if let Some((seed, violation)) = first_violation(seeds) {
        panic!("seed {seed}: {violation:?}\nreplay with OUTLIVE_SEED={seed}");
    }
}

#[test]
fn the_four_rules_hold() {
    match number_from_environment("OUTLIVE_SEED") {
        Some(seed) => World::new(seed, true).run().unwrap(),
        None => assert_rules(0..number_from_environment("OUTLIVE_SEEDS").unwrap_or(SEEDS[0])),
    }
}

#[test]
fn the_four_rules_hold_in_further_seeds() {
    assert_rules(SEEDS[0]..SEEDS[1]);
}

#[test]
fn every_deliberate_bug_is_caught() {
    for (bug, rule) in [
        (Bug::TrustsAnyVolume, Rule::KeepsLastCopy),
        (Bug::ServesWithoutVolume, Rule::OneServesWithData),
        (Bug::ClearsLaterDoubt, Rule::OneServesWithData),
        (Bug::RunsReplacedProgram, Rule::OneServesWithData),
        (Bug::IgnoresLease, Rule::OneServesWithData),
        (Bug::TrustsEngineList, Rule::OkMeansTakeover),
        (Bug::DoubtsOneOffJob, Rule::OkMeansTakeover),
        (Bug::LimitsCopy, Rule::ServesAgain),
        (Bug::GivesServiceUp, Rule::ServesAgain),
        (Bug::NeverTriesAgainElsewhere, Rule::ServesAgain),
        (Bug::FailsWithSidecar, Rule::ServesAgain),
    ] {
        PLANTED.set(Some(bug));
        let is_caught = |seed: &u64| World::new(*seed, false).run().is_err_and(|it| it.rule == rule);
        let seed = (0..BUG_SEEDS).find(is_caught);
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} broke {rule:?} in none of {BUG_SEEDS} seeds"));
        PLANTED.set(None);
        assert_rules(seed..seed + 1);
        println!("{bug:?} is caught by seed {seed}");
    }
}
