//! Connections that stall, as lost packets make them, cause no takeover.

use serde_json::{Value, json};

use crate::{hosts, text};

fn assert_endures(seed: u64, events: &Value) {
    let plan = json!({ "copies": 2, "events": events }).to_string();
    let output = hosts(&["run", "--seed", &seed.to_string(), "--plan", &plan]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn heartbeats_that_reach_any_other_member_prevent_a_takeover() {
    for idle in [true, false] {
        for for_ms in [200, 400, 800] {
            assert_endures(for_ms, &json!([{ "stall": { "for_ms": for_ms, "idle": idle } }]));
        }
    }
}

#[test]
fn a_lossy_network_costs_no_primary_and_no_mirror_and_a_later_death_only_half_a_second() {
    for (seed, idle) in [(1, true), (2, false)] {
        let loss = json!({ "loss": { "for_ms": 30_000, "idle": idle } });
        let death = json!({ "death": { "victim": "primary", "down_ms": 1500 } });
        assert_endures(seed, &json!([loss, death]));
    }
}
