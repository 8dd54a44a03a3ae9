//! Cuts the power at every store and every persist of whole scenarios, and of the recoveries that
//! follow.
//!
//! Each scenario writes a region to simulated memory with the layout's own writer. It records what
//! was promised at each event. Then the power is cut at every event, and the real recovery and the
//! real reader read what is left. They check that
//! - everything acknowledged is there, equal byte for byte,
//! - no state is a mix,
//! - no floor is above the last acknowledged sequence,
//! - the last verified checkpoint loads.
//!
//! Some of the crash states are taken over, and the trace of the takeover is cut as well.
//!
//! A cut with few possible outcomes is tested exhaustively. Any other cut is tested with the
//! patterns of `Survival::ADVERSARIAL` and with seeded samples.
//!
//! There is one writer at a time, and its fence is assumed. Backups that follow while primaries
//! crash are tested in `outlive-layout/tests/suite/crashes.rs`. `docs/internals/testing.md` says
//! what all of this proves.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod bug;
mod campaign;
mod content;
mod long;
mod primary;
mod region;
mod superblock;

use outlive_layout::catalog::{EXTENT_ALIGN, Extent};
use outlive_media::redo::with_log;
use outlive_media::simulated::Image;

use bug::Bug;
use campaign::{Campaign, Effort, Failure, QUICK, random_steps, small_region};
use content::{Numbers, Regions};
use primary::{Primary, Setting, Step};

const UNIT_SPACE: Extent = Extent {
    start: 1 << 20,
    len: 4096 * EXTENT_ALIGN,
};

const WHOLE_SEED: u64 = 1;
/// A seed of the same scenario in which a primary crashes between the two control blocks of a
/// growth, and the power fails during the repair.
const REPAIRED_SEED: u64 = 18;

/// Explores the checkpoint scenario of a seed.
fn checkpoints(
    campaign: &mut Campaign,
    effort: Effort,
    seed: u64,
    steps: &[Step],
    bug: Option<Bug>,
) -> Result<(), Failure> {
    let (setting, geometry, image) = small_region(seed, bug);
    let primary = Primary::create(setting, &geometry, image, Numbers::none(1500), seed);
    let primary = primary.and_then(|primary| primary.run(steps));
    campaign.explore(&primary.map_err(Failure::without_crash)?, effort, seed)
}

/// Like [`checkpoints`], on a medium with a redo log.
fn logged_checkpoints(
    campaign: &mut Campaign,
    effort: Effort,
    seed: u64,
    steps: &[Step],
) -> Result<(), Failure> {
    let (setting, geometry, image) = small_region(seed, None);
    let setting = Setting {
        logged: true,
        ..setting
    };
    let image = Image::zeroed(with_log(image.len()));
    let primary = Primary::create(setting, &geometry, image, Numbers::none(1500), seed);
    let primary = primary.and_then(|primary| primary.run(steps));
    campaign.explore(&primary.map_err(Failure::without_crash)?, effort, seed)
}

/// Explores the catalog scenario of a seed.
fn catalogs(campaign: &mut Campaign, effort: Effort, seed: u64, steps: &[Step]) -> Result<(), Failure> {
    let (setting, geometry, image) = small_region(seed, None);
    let primary = Primary::create(setting, &geometry, image, Regions::none(UNIT_SPACE), seed);
    let primary = primary.and_then(|primary| primary.run(steps));
    campaign.explore(&primary.map_err(Failure::without_crash)?, effort, seed)
}

/// All operations on a region: pipelined appends, several laps of the journal, saves into every
/// slot, clears, growth while the journal is wrapped, and takeovers.
fn whole_scenario() -> Vec<Step> {
    use Step::{Append, Beat, Clear, Commit, Grow, Reopen, Save};
    let lap = [
        Append, Append, Append, Commit, Append, Beat, Append, Append, Commit, Append,
    ];
    let parts: [&[Step]; 14] = [
        &lap,
        &[Save],
        &lap,
        &[Clear, Append, Commit, Beat],
        &[Save, Append, Commit],
        &lap,
        &[Grow(2), Append, Commit],
        &[Reopen, Append, Beat],
        &lap,
        &lap,
        &[Clear, Commit, Grow(3)],
        &[Append, Save, Reopen],
        &lap,
        &[Clear, Save, Clear, Commit],
    ];
    parts.concat()
}

#[test]
fn a_region_survives_a_cut_at_every_event_of_its_life() {
    let mut campaign = Campaign::default();
    for seed in [WHOLE_SEED, REPAIRED_SEED] {
        let outcome = checkpoints(&mut campaign, QUICK, seed, &whole_scenario(), None);
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
    println!("checkpoint region: {campaign}");
    assert!(campaign.states.len() > 2000, "{campaign}");
}

#[test]
fn a_region_survives_a_cut_at_every_event_of_its_expansions_and_a_bug_in_them_is_caught() {
    use Step::{Append, Beat, Commit, Expand, Grow, Reopen, Save};
    let sets = [Append; 12];
    let parts: [&[Step]; 8] = [
        &sets,
        &[Save],
        &sets,
        &[Expand { ring: 1, slot: 1 }, Append, Beat, Reopen],
        &sets,
        &[Expand { ring: 1, slot: 0 }, Append, Save],
        &sets,
        &[Grow(1), Append, Commit],
    ];
    let explore = |bug| checkpoints(&mut Campaign::default(), QUICK, WHOLE_SEED, &parts.concat(), bug);
    explore(None).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(explore(Some(Bug::BothControlBlocks)).is_err());
}

#[test]
fn a_region_on_a_medium_with_a_redo_log_survives_a_cut_at_every_event() {
    let mut campaign = Campaign::default();
    let effort = Effort {
        exhaustive: 16,
        samples: 1,
        one_taken_over_of: 256,
        depth: 1,
    };
    let outcome = logged_checkpoints(&mut campaign, effort, WHOLE_SEED, &whole_scenario());
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
    println!("checkpoint region, logged: {campaign}");
    assert!(campaign.states.len() > 1000, "{campaign}");
}

#[test]
fn seeded_regions_survive_a_cut_at_every_event() {
    let mut campaign = Campaign::default();
    for seed in 100..108 {
        let outcome = checkpoints(&mut campaign, QUICK, seed, &random_steps(seed, true), None);
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
    println!("checkpoint regions by seed: {campaign}");
    assert!(campaign.states.len() > 8000, "{campaign}");
}

#[test]
fn a_catalog_survives_a_cut_at_every_event() {
    let mut campaign = Campaign::default();
    for seed in 200..204 {
        let steps = [random_steps(seed, false), random_steps(seed + 1000, false)].concat();
        let outcome = catalogs(&mut campaign, QUICK, seed, &steps);
        outcome.unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
    println!("catalogs: {campaign}");
    assert!(campaign.states.len() > 2000, "{campaign}");
}

/// A campaign without findings proves something only if it finds deliberate bugs.
#[test]
#[ignore = "long"]
fn every_deliberate_bug_is_caught() {
    for bug in Bug::ALL {
        let mut campaign = Campaign::default();
        let seed = match bug {
            Bug::RepairUnpersisted => REPAIRED_SEED,
            _ => WHOLE_SEED,
        };
        // The same scenario succeeds without the bug.
        let outcome = checkpoints(&mut campaign, QUICK, seed, &whole_scenario(), Some(bug));
        let Err(failure) = outcome else {
            panic!("{bug:?} went unnoticed in {campaign}")
        };
        println!("{bug:?}: {failure}");
    }
}
