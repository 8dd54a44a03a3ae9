//! Once the status is `ok`, a pair, a heap and a stored backup survive the loss of any host.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::{counted, text};

/// Each drill is a disturbance, and the host that dies after it.
fn run(seed: u64, drills: &[(Value, u8)], options: &[&str]) -> Output {
    let plan = drills
        .iter()
        .map(|(after, victim)| json!({ "after": after, "victim": victim }));
    let mut command = Command::new(env!("CARGO_BIN_EXE_drills"));
    command.args(["run", "--seed", &seed.to_string()]).args(options);
    command.arg("--plan").arg(plan.collect::<Value>().to_string());
    command.output().expect("the simulation runs")
}

fn assert_survives(drills: &[(Value, u8)]) -> String {
    let output = run(1, drills, &[]);
    let report = text(&output);
    assert!(output.status.success(), "{report}");
    assert_eq!(counted(&report, "hosts lost"), drills.len() as u64);
    report
}

fn each_host_after(disturbance: &str) -> [(Value, u8); 3] {
    [0, 1, 2].map(|victim| (json!(disturbance), victim))
}

#[test]
fn a_heap_and_its_backup_survive_paused_owners_and_the_loss_of_each_host() {
    let report = assert_survives(&each_host_after("paused-owner"));
    assert!(counted(&report, "owners of the heap") > 3, "{report}");
}

#[test]
fn after_a_switchover_ok_means_that_any_host_may_be_lost() {
    assert_survives(&each_host_after("switchover"));
}

#[test]
fn after_a_unit_came_back_blank_ok_means_that_another_host_may_be_lost() {
    for distance in [1, 2] {
        assert_survives(&[0, 1, 2].map(|blank| (json!({ "blank-medium": blank }), (blank + distance) % 3)));
    }
}

#[test]
fn a_region_grows_without_a_mirror_that_later_has_everything() {
    for absence in ["dead", "blank", "for-managers", "for-owner"] {
        assert_survives(&[(json!({ "growth": absence }), 0)]);
    }
}

#[test]
fn a_mirror_and_the_witness_change_places_whatever_interrupts_them() {
    for interruption in ["managers", "primary", "host", "cancel"] {
        assert_survives(&[(json!({ "move": interruption }), 0)]);
    }
}

#[test]
fn a_verdict_that_is_ok_too_early_is_caught() {
    let drills = [(json!({ "blank-medium": 0 }), 1)];
    let report = |seed| text(&run(seed, &drills, &["--bug", "verdict-is-ok-too-early"]));
    // In some seeds, the heap stops instead of the pair.
    assert!((7..=11).any(|seed| report(seed).contains("failed: pair-stops")));
}

/// In some seeds, the pair or the backup meets the stale mirror before the heap does.
#[cfg(feature = "deliberate-bugs")]
#[test]
fn a_stale_mirror_of_a_heap_is_caught() {
    let report = |seed| {
        text(&run(
            seed,
            &[(json!({ "blank-medium": 0 }), 1)],
            &["--bug", "mended-without-comparing"],
        ))
    };
    assert!((1..=10).any(|seed| report(seed).contains("failed: heap-")));
}
