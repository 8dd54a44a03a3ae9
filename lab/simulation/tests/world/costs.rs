//! Limits for the round trips and the traffic between three hosts.

use std::process::Command;

use serde_json::json;

use crate::{counted, text};

fn report_of(workload: impl Into<serde_json::Value>) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_costs"));
    command.args(["run", "--seed", "1", "--plan", &workload.into().to_string()]);
    let output = command.output().expect("the simulation runs");
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// The handshakes of real connections add six round trips to each count.
#[test]
fn opening_committing_and_closing_take_few_round_trips() {
    let report = report_of("appends");
    let limits = [
        // The manager must first program the region on its units.
        ("in a new region", 15),
        ("after an update", 13),
        ("after a snapshot", 13),
        ("after a long journal", 16),
    ];
    for (case, most) in limits {
        assert!(
            (1..=most).contains(&counted(&report, &format!("trips {case}"))),
            "{case}: {report}"
        );
    }
}

#[test]
fn a_standby_follows_100_small_writes_a_second_with_less_than_100_kb() {
    let report = report_of("standbys");
    for standby in ["a pair", "a follower of updates", "a follower of everything"] {
        // The sets alone take the lower bound.
        let bytes = counted(&report, &format!("bytes of {standby}"));
        assert!((12_000..100_000).contains(&bytes), "{standby}: {report}");
    }
}

#[test]
fn a_read_is_answered_whenever_its_connections_are_reset_on_each_kind_of_medium() {
    for medium in ["memory", "file", "dax"] {
        assert_eq!(
            counted(&report_of(json!({ "resets": medium })), "reads answered"),
            32
        );
    }
}
