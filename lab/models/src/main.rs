//! The rules of mirrored regions as small models. The search tries every order of events within
//! their bounds. `docs/internals/mirroring.md` explains the rules R1 to R14.
//!
//! | model | question |
//! |---|---|
//! | [`views`] | Which sets may an owner acknowledge, and where does its successor continue? |
//! | [`members`] | Which units vote after one was replaced or has lost its memory? |
//! | [`growing`] | In which order does a region on one unit become a mirrored one? |
//! | [`record`] | Which view does a member have after a power cut? |
//! | [`reading`] | Does a reader ever take old data for current? |
//! | [`hearing`] | When may an owner leave a silent mirror out? |
//! | [`resyncing`] | When is a resynced mirror equal to the other one? |
//! | [`returning`] | What may an owner take a returning mirror to have? |
//! | [`repairing`] | Does a resync ever overwrite what verifies with what does not? |
//! | [`reverting`] | Which mirror may a client read after a member has returned with an older medium? |
//! | [`leasing`] | When may a pair's new primary serve, if the last one answers reads during a lease? |
//!
//! The models rely on each other: `views` assumes what `record`, `resyncing` and `returning`
//! prove.
//!
//! Change a rule here first. Each rule has deliberate bugs that break it, and the search must catch
//! them all. It says nothing about time-outs, larger bounds, or the code that follows the rules.

#![allow(
    clippy::cast_possible_truncation,
    reason = "bounds keep all numbers below ten, and small states make the search fast"
)]

mod case;
mod growing;
mod hearing;
mod leasing;
mod members;
mod reading;
mod record;
mod repairing;
mod resyncing;
mod returning;
mod reverting;
mod search;
mod views;

use std::process::ExitCode;

use case::{Case, Size};
use clap::Parser;

/// Checks the rules of mirrored regions in every order of events, within bounds
///
/// Exit codes: 0 all as expected, 1 a rule is broken or a deliberate bug was missed, 2 wrong usage.
#[derive(Parser)]
struct Options {
    /// Only the bounds that every test run checks, some seconds instead of half an hour
    #[arg(long)]
    small: bool,
    /// Only cases whose names contain it, such as `views:` or `ack-at-one`
    #[arg(default_value = "", hide_default_value = true)]
    name: String,
}

fn main() -> ExitCode {
    let Options { small, name } = Options::parse();
    let is_selected = |case: &Case| case.name.contains(&name) && (!small || case.size == Size::Small);
    let selected: Vec<Case> = cases().into_iter().filter(is_selected).collect();
    if selected.is_empty() {
        eprintln!("error: no case has {name} in its name");
        return ExitCode::from(2);
    }
    let mut unexpected = 0;
    for case in &selected {
        let (text, is_expected) = case.run();
        println!("{text}");
        unexpected += usize::from(!is_expected);
    }
    println!(
        "{} cases, {unexpected} with an unexpected outcome",
        selected.len()
    );
    ExitCode::from(u8::from(unexpected > 0))
}

fn cases() -> Vec<Case> {
    let models = [
        record::cases,
        reading::cases,
        resyncing::cases,
        returning::cases,
        repairing::cases,
        growing::cases,
        hearing::cases,
        leasing::cases,
        reverting::cases,
        members::cases,
        views::cases,
    ];
    models.into_iter().flat_map(|cases| cases()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Expected;

    fn all_are_as_expected(expected: Expected) {
        let is_selected = |case: &Case| case.expected == expected && case.size == Size::Small;
        let mut unexpected = String::new();
        for case in cases().into_iter().filter(is_selected) {
            let (text, is_expected) = case.run();
            println!("{text}");
            if !is_expected {
                unexpected += &format!("{text}\n");
            }
        }
        assert!(unexpected.is_empty(), "{unexpected}");
    }

    #[test]
    fn the_rules_hold_in_small_bounds() {
        all_are_as_expected(Expected::Holds);
    }

    #[test]
    fn every_deliberate_bug_is_caught() {
        all_are_as_expected(Expected::Caught);
    }
}
