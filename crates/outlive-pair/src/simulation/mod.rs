//! Simulation of whole pairs, replayable from a seed.
//!
//! The members (the real [`Node`](crate::machine::Node) and [`Output`](crate::output::Output)) run
//! over a model of the region. The faults are:
//! - Messages are late or lost.
//! - Members crash, restart, or pause for longer than any timeout.
//! - The unit loses power, or comes back without its medium or with an older copy of it.
//! - Clocks disagree, and jump in both directions.
//! - From the seed [`HANDOVERS`] to [`EFFECTS`], snapshots are slow, and handovers fall into them.
//! - From the seed [`EFFECTS`] to [`DEPLOYS`], requests journal long effects, or are undone.
//! - From the seed [`DEPLOYS`] on, members leave and return with other code, and requests panic.
//!
//! Clients repeat unanswered requests. For the checks during each run, see [`check`].
//!
//! `OUTLIVE_SEED=n` runs one seed and prints its events; `OUTLIVE_SEEDS=n` runs that many seeds.

mod check;
mod client;
mod random;
mod region;
mod tally;
mod world;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use self::world::World;
use crate::ReplyBounds;

/// Members of a pair. The third is a new backup that starts while the old one is not quite gone.
const MEMBERS: usize = 3;

/// Bounds on replies. They allow fewer sessions than the clients may open, so that some are
/// evicted.
const REPLIES: ReplyBounds = ReplyBounds {
    sessions: 6,
    replies_per_session: 2,
    bytes: 4000,
};

/// Seeds per test run.
const SEEDS: u64 = 1500;

/// The first seed with leases, partitions and clocks of different rates.
const LEASES: u64 = 125_000_000;

/// The first seed with handovers during snapshots.
const HANDOVERS: u64 = 250_000_000;

/// The first seed with effects.
const EFFECTS: u64 = 500_000_000;

/// The first seed with deploys.
const DEPLOYS: u64 = 1_000_000_000;

/// Seeds with deploys, and with effects, per test run.
const DEPLOY_SEEDS: u64 = 400;

/// Later seeds that have failed once. Every test run plays them, too.
const FAILED_ONCE: [u64; 5] = [1576, 3096, 3660, 8680, 9055];

/// Number of seeds within which each deliberate bug must be found.
const BUG_SEEDS: u64 = 3000;

/// A deliberate bug, to prove that the checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// Replies leave when their set is appended, not when it is committed.
    ReplyBeforeCommit,
    /// A new primary is granted the region while the old one's connection still works.
    GrantBeforeFence,
    /// Reads are answered without confirming ownership.
    ReadUnconfirmed,
    /// Numbered requests are carried out as if they had no number.
    NotOnce,
    /// A member uses any region that the unit has, and creates a missing one again.
    TakeWhatIsThere,
    /// New code serves from its replay of the old journal, without a snapshot or a comparison.
    ReplayUnverified,
    /// A replaced primary keeps its state although some of its sets were not committed.
    KeepUncommitted,
    /// A successor begins to serve while the last primary may have a lease.
    LeaseNotAwaited,
}

/// Events of a run, to verify that faults and recoveries really happen.
#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    acknowledged: u64,
    reads: u64,
    repeated: u64,
    takeovers: u64,
    snapshots: u64,
    power_cuts: u64,
    evicted: u64,
    ahead: u64,
    switchovers: u64,
    unknown_outcomes: u64,
    outgrown: u64,
    regions_lost: u64,
    older_copies: u64,
    written_back: u64,
    final_snapshots: u64,
    refusals: u64,
    rollbacks: u64,
    actions: u64,
    dropped_snapshots: u64,
    deferred_switchovers: u64,
    kept_after_handover: u64,
    kept_after_fence: u64,
    leased_reads: u64,
    leased_reads_after_fence: u64,
    jumps_back: u64,
    jumps_forward: u64,
}

impl Summary {
    fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.reads += other.reads;
        self.repeated += other.repeated;
        self.takeovers += other.takeovers;
        self.snapshots += other.snapshots;
        self.power_cuts += other.power_cuts;
        self.evicted += other.evicted;
        self.ahead += other.ahead;
        self.switchovers += other.switchovers;
        self.unknown_outcomes += other.unknown_outcomes;
        self.outgrown += other.outgrown;
        self.regions_lost += other.regions_lost;
        self.older_copies += other.older_copies;
        self.written_back += other.written_back;
        self.final_snapshots += other.final_snapshots;
        self.refusals += other.refusals;
        self.rollbacks += other.rollbacks;
        self.actions += other.actions;
        self.dropped_snapshots += other.dropped_snapshots;
        self.deferred_switchovers += other.deferred_switchovers;
        self.kept_after_handover += other.kept_after_handover;
        self.kept_after_fence += other.kept_after_fence;
        self.leased_reads += other.leased_reads;
        self.leased_reads_after_fence += other.leased_reads_after_fence;
        self.jumps_back += other.jumps_back;
        self.jumps_forward += other.jumps_forward;
    }
}

/// Runs seeds on all cores until one fails. Returns the lowest seed that failed, and the sum of the
/// others.
fn run_seeds(seeds: Range<u64>, bug: Bug) -> (Summary, Option<(u64, String)>) {
    let next = AtomicU64::new(seeds.start);
    let sum = Mutex::new((Summary::default(), None::<(u64, String)>));
    let threads = thread::available_parallelism().map_or(2, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let result = World::new(seed, bug, false).run();
                    let mut sum = sum.lock().unwrap_or_else(PoisonError::into_inner);
                    match result {
                        Ok(summary) => sum.0.add(&summary),
                        Err(violation) => {
                            next.store(seeds.end, Ordering::Relaxed);
                            if sum.1.as_ref().is_none_or(|(lowest, _)| seed < *lowest) {
                                sum.1 = Some((seed, violation));
                            }
                        }
                    }
                }
            });
        }
    });
    sum.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn pairs_keep_their_promises_in_every_seed() {
    if let Some(seed) = number_from_environment("OUTLIVE_SEED") {
        let result = World::new(seed, Bug::None, true).run();
        assert!(result.is_ok(), "seed {seed}: {}", result.unwrap_err());
        return;
    }
    let seeds = number_from_environment("OUTLIVE_SEEDS").unwrap_or(SEEDS);
    let (sum, failed) = run_seeds(0..seeds, Bug::None);
    if let Some((seed, violation)) = failed {
        panic!("seed {seed}: {violation}\nreplay with OUTLIVE_SEED={seed}");
    }
    eprintln!("{seeds} seeds: {sum:?}");
    if seeds < SEEDS {
        return;
    }
    for seed in FAILED_ONCE {
        let result = World::new(seed, Bug::None, false).run();
        assert!(result.is_ok(), "seed {seed}: {}", result.unwrap_err());
    }
    // Without enough of each event, the run proves nothing.
    for (what, count) in [
        ("acknowledged", sum.acknowledged / 10),
        ("reads", sum.reads / 10),
        ("repeated", sum.repeated),
        ("takeovers", sum.takeovers * 2),
        ("snapshots", sum.snapshots),
        ("power cuts", sum.power_cuts),
        ("evicted sessions", sum.evicted * 10),
        ("members ahead of the unit", sum.ahead * 500),
        ("switchovers", sum.switchovers * 10),
        ("unknown outcomes", sum.unknown_outcomes * 10),
        ("states too large for a snapshot", sum.outgrown * 4),
        ("regions lost with their unit's memory", sum.regions_lost * 20),
        ("older copies of a medium", sum.older_copies * 20),
        ("states written back", sum.written_back * 20),
        ("clocks that jump", sum.jumps_back.min(sum.jumps_forward) * 20),
    ] {
        assert!(count >= seeds, "{what}: too few to prove anything: {sum:?}");
    }
}

#[test]
#[ignore = "long"]
fn deploys_change_nothing_that_was_acknowledged() {
    let seeds = number_from_environment("OUTLIVE_SEEDS").unwrap_or(DEPLOY_SEEDS);
    let (sum, failed) = run_seeds(DEPLOYS..DEPLOYS + seeds, Bug::None);
    if let Some((seed, violation)) = failed {
        panic!("seed {seed}: {violation}\nreplay with OUTLIVE_SEED={seed}");
    }
    eprintln!("{seeds} seeds: {sum:?}");
    let rarest = sum.final_snapshots.min(sum.refusals).min(sum.rollbacks);
    assert!(rarest >= seeds / 10, "too few to prove anything: {sum:?}");
}

#[test]
#[ignore = "long"]
fn effects_are_committed_before_their_actions_run() {
    let seeds = number_from_environment("OUTLIVE_SEEDS").unwrap_or(DEPLOY_SEEDS);
    let (sum, failed) = run_seeds(EFFECTS..EFFECTS + seeds, Bug::None);
    if let Some((seed, violation)) = failed {
        panic!("seed {seed}: {violation}\nreplay with OUTLIVE_SEED={seed}");
    }
    eprintln!("{seeds} seeds: {sum:?}");
    let rarest = sum.unknown_outcomes.min(sum.actions / 100).min(sum.rollbacks);
    assert!(rarest >= seeds / 10, "too few to prove anything: {sum:?}");
}

#[test]
#[ignore = "long"]
fn handovers_during_snapshots_lose_nothing_and_kept_states_are_exact() {
    let seeds = number_from_environment("OUTLIVE_SEEDS").unwrap_or(DEPLOY_SEEDS);
    let (sum, failed) = run_seeds(HANDOVERS..HANDOVERS + seeds, Bug::None);
    if let Some((seed, violation)) = failed {
        panic!("seed {seed}: {violation}\nreplay with OUTLIVE_SEED={seed}");
    }
    eprintln!("{seeds} seeds: {sum:?}");
    let kept = sum.kept_after_handover.min(sum.kept_after_fence);
    let rarest = kept.min(sum.dropped_snapshots).min(sum.deferred_switchovers);
    assert!(rarest >= seeds / 50, "too few to prove anything: {sum:?}");
}

#[test]
fn leased_reads_never_go_back() {
    let seeds = number_from_environment("OUTLIVE_SEEDS").unwrap_or(DEPLOY_SEEDS);
    let (sum, failed) = run_seeds(LEASES..LEASES + seeds, Bug::None);
    if let Some((seed, violation)) = failed {
        panic!("seed {seed}: {violation}\nreplay with OUTLIVE_SEED={seed}");
    }
    eprintln!("{seeds} seeds: {sum:?}");
    let rarest = sum.leased_reads_after_fence.min(sum.leased_reads / 10);
    assert!(rarest >= seeds / 50, "too few to prove anything: {sum:?}");
}

#[test]
fn a_successor_that_does_not_await_the_lease_is_caught() {
    caught(Bug::LeaseNotAwaited, "went back");
}

#[test]
#[ignore = "long"]
fn a_kept_state_with_uncommitted_sets_is_caught() {
    caught(Bug::KeepUncommitted, "kept a state");
}

#[test]
fn an_unverified_replay_is_caught() {
    caught(Bug::ReplayUnverified, "rewritten");
}

#[test]
fn a_seed_replays_exactly() {
    let run = |seed| {
        let mut world = World::new(seed, Bug::None, false);
        let summary = world.run();
        (format!("{summary:?}"), world.fingerprint())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7).1, run(8).1);
}

#[test]
#[ignore = "long"]
fn a_reply_before_its_commit_is_caught() {
    caught(Bug::ReplyBeforeCommit, "before its commit");
}

#[test]
#[ignore = "long"]
fn a_grant_before_the_fence_is_caught() {
    caught(Bug::GrantBeforeFence, "");
}

#[test]
#[ignore = "long"]
fn a_read_without_confirmation_is_caught() {
    caught(Bug::ReadUnconfirmed, "went back");
}

#[test]
#[ignore = "long"]
fn a_repeated_request_is_caught() {
    caught(Bug::NotOnce, "twice");
}

#[test]
#[ignore = "long"]
fn a_member_that_takes_what_is_there_is_caught() {
    caught(Bug::TakeWhatIsThere, "");
}

fn caught(bug: Bug, how: &str) {
    let first = match bug {
        Bug::ReplayUnverified => DEPLOYS,
        Bug::LeaseNotAwaited => LEASES,
        _ => 0,
    };
    let (_, failed) = run_seeds(first..first + BUG_SEEDS, bug);
    let (seed, violation) = failed.unwrap_or_else(|| panic!("{bug:?} was not caught in {BUG_SEEDS} seeds"));
    assert!(
        violation.contains(how),
        "seed {seed}: {bug:?} was caught as: {violation}"
    );
}
