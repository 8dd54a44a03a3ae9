//! Hosts join and leave a site, whichever of them loses power meanwhile.

use std::process::{Command, Output};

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
fn a_site_grows_and_replaces_a_host_while_hosts_lose_power() {
    assert_survives(&["run", "--seed", "6"]);
}

/// Any six seeds in a row replace each of three hosts, both alive and dead.
#[test]
fn any_living_or_dead_host_is_replaced_and_the_site_survives_the_loss_of_another() {
    assert_survives(&["campaign", "--seeds", "7..13"]);
}

#[cfg(feature = "deliberate-bugs")]
#[test]
fn a_new_medium_that_serves_an_empty_site_is_caught() {
    let report = |seed| text(&joins(&["run", "--seed", seed, "--bug", "new-medium-serves"]));
    assert!(["1", "2", "3"].into_iter().any(|seed| report(seed).contains("failed: region-lost")));
}
