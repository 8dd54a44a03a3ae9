//! Limits for the costs of operations that do not depend on the machine: system calls, bytes sent
//! and stored, flushes, and allocations.
//!
//! The program in `src/main.rs` runs as a child that is stopped at each system call. For each
//! quantity the cheapest of many rounds counts, so that a busy machine or an occasional background
//! thread does not change the result.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod budget;
mod call;
mod counts;
mod ptrace;
mod trace;

use budget::Budget::{self, Is, Most};
use counts::QUANTITIES;

/// The cost of one operation of each case. A change that makes an operation cheaper must lower its
/// budget. A change that makes one more expensive must raise it, and its commit message must say
/// what this gains.
///
/// `Most` is for numbers that vary:
/// - The system decides how it splits bytes, and how much of what is sent together arrives
///   together.
/// - Every 10 s, a backup reads the whole head in one request instead of its records in five.
/// - Tasks make a few allocations when they start.
/// - A flush is delayed for a moment to cover more commits. On a busy machine some commits miss it.
///   Without this delay, most runs would need half as many flushes again.
#[rustfmt::skip]
const BUDGETS: &[(&str, [Budget; QUANTITIES.len()])] = &[
    //                                   the client's              the unit's
    //                                   calls     bytes sent      calls     bytes sent      bytes stored    flushes allocations of both
    ("a placed commit",                  [Is(2),    Is(208),        Is(2),    Is(16),         Is(0),          Is(0),  Is(0)]),
    ("1,000 placed commits together",    [Most(8),  Is(176_128),    Most(12), Most(64),       Is(0),          Is(0),  Is(0)]),
    ("a placed snapshot",                [Most(10), Is(1_048_976),  Most(16), Is(200),        Is(0),          Is(0),  Is(5)]),
    ("a restore",                        [Most(12), Is(128),        Most(6),  Is(1_073_216),  Is(0),          Is(0),  Most(18)]),
    ("a backup reads a new set",         [Most(8),  Most(192),      Is(4),    Is(1_120),      Is(0),          Is(0),  Most(24)]),
    ("a backup looks for a new set",     [Is(2),    Is(32),         Is(2),    Is(128),        Is(0),          Is(0),  Is(0)]),
    ("a backup reads 1,000 sets",        [Most(20), Most(320),      Most(14), Is(220_560),    Is(0),          Is(0),  Most(20)]),
    ("a persistent commit",              [Is(2),    Is(240),        Is(5),    Is(32),         Is(176),        Is(1),  Is(0)]),
    ("100 persistent commits together",  [Is(2),    Is(17_664),     Is(5),    Is(32),         Is(17_600),     Is(1),  Is(0)]),
    ("8 tasks, 10 persistent commits each", [Most(22), Most(14_816), Most(55), Most(352),     Is(14_080),     Most(11), Most(1)]),
    ("a persistent snapshot",            [Most(14), Is(1_049_072),  Most(60), Is(248),        Is(1_048_752),  Is(3),  Is(5)]),
];

#[test]
fn no_operation_costs_more_than_its_budget() {
    let rounds = match trace::run(env!("CARGO_BIN_EXE_outlive-costs")) {
        Ok(rounds) => rounds,
        Err(refused) => {
            println!(
                "SKIPPED: nothing was counted, since this system lets nobody trace a child (ptrace): {refused}"
            );
            return;
        }
    };
    let found = budget::compare(BUDGETS, &counts::of(&rounds));
    let advice =
        "If that is meant, change BUDGETS in lab/costs/tests/costs/main.rs, and say why in the commit.";
    assert!(found.is_empty(), "\n{}\n\n{advice}\n", found.join("\n"));
}
