//! Hosts join and leave a site, whichever of them loses power meanwhile.

use std::process::{Command, Output};

use serde_json::json;

use crate::{counted, text};

fn joins(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_joins"));
    command.args(arguments).output().expect("the simulation runs")
}

fn assert_survives(arguments: &[&str]) {
    let output = joins(arguments);
    let report = text(&output);
    assert!(output.status.success(), "{report}");
    assert!(counted(&report, "changes interrupted") > 0, "{report}");
}

#[test]
fn a_join_completes_although_either_side_loses_power() {
    let death =
        |during, victim| json!({"during": during, "victim": victim, "after_us": 25_000, "down_ms": 100});
    let deaths = [death("second-joins", 1), death("third-joins", 0)];
    let plan = json!({"leaver": 0, "is_dead": false, "is_short": true, "deaths": deaths});
    assert_survives(&["run", "--seed", "1", "--plan", &plan.to_string()]);
}

/// These seeds replace the first host alive, and the second one dead.
#[test]
fn a_living_or_dead_host_is_replaced_and_the_site_survives_the_loss_of_another() {
    assert_survives(&["campaign", "--seeds", "6..8"]);
}

#[cfg(feature = "deliberate-bugs")]
#[test]
fn a_new_medium_that_serves_an_empty_site_is_caught() {
    let report = |seed| text(&joins(&["run", "--seed", seed, "--bug", "new-medium-serves"]));
    assert!(
        ["2", "3", "4"]
            .into_iter()
            .any(|seed| report(seed).contains("failed: region-lost"))
    );
}
