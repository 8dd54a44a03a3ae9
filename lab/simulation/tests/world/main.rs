//! The whole system keeps its guarantees under the faults of the first seeds, and a seed gives the
//! same run again.

#![cfg(all(
    target_os = "linux",
    target_env = "gnu",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]

mod costs;
mod drills;
mod joins;
mod loss;

use std::process::{Command, Output};

/// The fixed seeds of a world. `cargo xtask simulate campaign` runs as many as requested.
struct Seeds {
    /// Few, because each takes seconds and every check runs them.
    quick: &'static str,
    /// The following ones, which the long tier runs.
    long: &'static str,
}

const OF_ONE_UNIT: Seeds = Seeds {
    quick: "1..11",
    long: "11..41",
};
const OF_MIRRORS: Seeds = Seeds {
    quick: "1..4",
    long: "4..11",
};
/// For power cuts while the copies of a region change. The first seeds are spread over all events.
const OF_COPIES: Seeds = Seeds {
    quick: "1..4",
    long: "4..31",
};
const OF_HOSTS: Seeds = Seeds {
    quick: "1..3",
    long: "3..9",
};

fn simulation(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive-simulation"));
    command.args(arguments).output().expect("the simulation runs")
}

fn mirrored(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mirrored"));
    command.args(arguments).output().expect("the simulation runs")
}

fn copies(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_copies"));
    command.args(arguments).output().expect("the simulation runs")
}

fn hosts(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hosts"));
    command.args(arguments).output().expect("the simulation runs")
}

fn text(output: &Output) -> String {
    let bytes = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8(bytes).expect("text")
}

#[test]
fn nothing_is_lost_whatever_the_seed_does() {
    let output = simulation(&["campaign", "--seeds", OF_ONE_UNIT.quick]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn regions_with_two_copies_lose_nothing_with_any_unit_away() {
    let output = mirrored(&["campaign", "--seeds", OF_MIRRORS.quick]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn nothing_is_lost_with_pinned_memory_in_front_of_the_media() {
    for output in [
        simulation(&["campaign", "--seeds", "801..805"]),
        mirrored(&["campaign", "--seeds", "806..808"]),
    ] {
        let said = text(&output);
        assert!(output.status.success(), "{said}");
        assert!(counted(&said, "writes to pinned memory") > 0, "{said}");
        assert!(counted(&said, "losses of power") > 0, "{said}");
    }
}

#[test]
fn nothing_is_lost_in_further_seeds() {
    for output in [
        simulation(&["campaign", "--seeds", OF_ONE_UNIT.long]),
        mirrored(&["campaign", "--seeds", OF_MIRRORS.long]),
    ] {
        assert!(output.status.success(), "{}", text(&output));
    }
}

/// In this seed, a command opens and closes a region just after the host of a mirror has died.
#[test]
fn closing_a_region_waits_for_no_silent_mirror() {
    let output = hosts(&["run", "--seed", "12"]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn the_service_returns_in_time_whichever_host_fails() {
    let output = hosts(&["campaign", "--seeds", OF_HOSTS.quick]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn the_service_returns_in_time_in_further_seeds() {
    let output = hosts(&["campaign", "--seeds", OF_HOSTS.long]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn a_takeover_waits_for_no_election() {
    for (ms, hidden) in [(2700, false), (3000, false), (3300, false), (4000, true)] {
        let events = format!(r#"[{{"election":{{"hidden":{hidden}}}}}]"#);
        let plan = format!(r#"{{"copies":2,"suspect_after_ms":{ms},"events":{events}}}"#);
        let output = hosts(&["run", "--seed", "1", "--plan", &plan]);
        assert!(output.status.success(), "{plan}: {}", text(&output));
    }
}

/// In one of the two runs, the backup reads that very mirror.
#[test]
fn a_primary_that_reaches_only_one_mirror_is_replaced_in_time() {
    for mirror in 0..2 {
        let plan = format!(r#"{{"copies":2,"events":[{{"one-mirror":{{"mirror":{mirror}}}}}]}}"#);
        let output = hosts(&["run", "--seed", "1", "--plan", &plan]);
        assert!(output.status.success(), "{plan}: {}", text(&output));
    }
}

/// No client opens the region again, so only the resync of `outlive-server` can fill the mirror.
#[test]
fn the_manager_resyncs_a_mirror_of_an_unused_region() {
    for mirror in 0..2 {
        let plan = format!(r#"{{"copies":2,"events":[{{"unused":{{"mirror":{mirror}}}}}]}}"#);
        let output = hosts(&["run", "--seed", "1", "--plan", &plan]);
        let said = text(&output);
        assert!(output.status.success(), "{said}");
        assert_eq!(counted(&said, "unused regions resynced"), 1, "{said}");
    }
}

#[cfg(feature = "deliberate-bugs")]
#[test]
fn every_deliberate_bug_of_hosts_is_caught() {
    let output = hosts(&["teeth"]);
    assert!(output.status.success(), "{}", text(&output));
    println!("{}", text(&output));
}

#[test]
fn copies_change_though_the_power_fails() {
    assert!(power_cuts_while_copies_change(OF_COPIES.quick) >= 3);
}

#[test]
fn copies_change_though_the_power_fails_in_further_seeds() {
    assert!(power_cuts_while_copies_change(OF_COPIES.long) > 27);
}

fn power_cuts_while_copies_change(seeds: &str) -> u64 {
    let output = copies(&["campaign", "--seeds", seeds]);
    assert!(output.status.success(), "{}", text(&output));
    counted(&text(&output), "losses of power")
}

/// Only one seed in some hundred catches `view-before-persist`, since the next commit flushes the
/// view too. `cargo xtask simulate --copies teeth` searches for it, and a test in the client's
/// `mirror/tests/keeping.rs` checks the rule directly.
#[cfg(feature = "deliberate-bugs")]
#[test]
fn a_deliberate_bug_is_caught_while_copies_change() {
    let output = copies(&["teeth", "--bug", "catalog-reply-before-persist"]);
    assert!(output.status.success(), "{}", text(&output));
    println!("{}", text(&output));
}

#[cfg(feature = "deliberate-bugs")]
#[test]
fn every_deliberate_bug_of_mirrors_is_caught() {
    let output = mirrored(&["teeth"]);
    assert!(output.status.success(), "{}", text(&output));
    println!("{}", text(&output));
}

#[cfg(feature = "deliberate-bugs")]
#[test]
fn every_deliberate_bug_is_caught() {
    let output = simulation(&["teeth"]);
    assert!(output.status.success(), "{}", text(&output));
    println!("{}", text(&output));
}

#[test]
fn a_seed_gives_the_same_run_again() {
    for seed in ["8", "9"] {
        let [first, second] = [(); 2].map(|()| simulation(&["run", "--seed", seed]));
        assert!(first.status.success(), "{}", text(&first));
        assert!(text(&first).contains("digest"), "{}", text(&first));
        assert_eq!(first.stdout, second.stdout);
    }
}

/// Without other faults, a pair gets a second primary only by a takeover. So the number of
/// primaries shows whether a slow disk causes one.
#[test]
fn a_slow_disk_is_no_dead_primary() {
    for flush_us in [100_000, 290_000] {
        let plan = format!(
            r#"{{"work_us":1500000,"events":[{{"at_us":100000,"fault":{{"slow-disk":{{"flush_us":{flush_us},"for_us":1300000}}}}}}]}}"#
        );
        for seed in ["1", "2", "3"] {
            let output = simulation(&["run", "--seed", seed, "--plan", &plan]);
            let said = text(&output);
            assert!(output.status.success(), "{said}");
            let primaries = counted(&said, "primaries of the pair");
            assert_eq!(primaries, 1, "flushes of {flush_us} us, seed {seed}");
        }
    }
}

/// The members have the pair's whole state in memory, and write it to the unit's new medium.
#[test]
fn a_pair_outlives_its_medium() {
    let killed = r#"{"at_us":50000,"fault":{"kill-unit":{"and_manager":false,"down_us":1000}}}"#;
    for (fault, counter) in [("lost-medium", "media lost"), ("older-medium", "older media")] {
        let plan = format!(
            r#"{{"work_us":400000,"events":[{killed},{{"at_us":200000,"fault":{{"{fault}":{{"down_us":1000}}}}}}]}}"#
        );
        for seed in ["1", "2", "3"] {
            let output = simulation(&["run", "--seed", seed, "--plan", &plan]);
            let said = text(&output);
            assert!(output.status.success(), "{said}");
            assert_eq!(counted(&said, counter), 1, "{said}");
        }
    }
}

/// A mirror or the witness comes back empty, immediately or after the owners continued without it.
#[test]
fn regions_with_two_copies_outlive_the_medium_of_any_unit() {
    for unit in 0..3 {
        for down_us in [100, 200_000] {
            let fault = format!(r#"{{"end-unit":{{"unit":{unit},"how":"medium","down_us":{down_us}}}}}"#);
            let plan =
                format!(r#"{{"units":3,"work_us":600000,"events":[{{"at_us":200000,"fault":{fault}}}]}}"#);
            // Right after a takeover one mirror has the only complete copy, and keeps its medium.
            let is_lost = (1..=20).any(|seed| {
                let output = mirrored(&["run", "--seed", &seed.to_string(), "--plan", &plan]);
                assert!(output.status.success(), "{plan}: {}", text(&output));
                counted(&text(&output), "media lost") == 1
            });
            assert!(is_lost, "{plan}");
        }
    }
}

/// The copy is a few commits old, or a few owners. With `site`, no process remembers anything.
#[test]
fn any_unit_may_return_with_an_older_medium() {
    for unit in 0..3 {
        for (copied_us, site) in [(190_000, true), (20_000, true), (20_000, false)] {
            let copy = format!(r#"{{"at_us":{copied_us},"fault":{{"copy-medium":{{"unit":{unit}}}}}}}"#);
            let revert =
                format!(r#"{{"at_us":200000,"fault":{{"revert":{{"site":{site},"down_us":100}}}}}}"#);
            let plan = format!(r#"{{"units":3,"work_us":300000,"events":[{copy},{revert}]}}"#);
            let has_returned = (1..=20).any(|seed| {
                let output = mirrored(&["run", "--seed", &seed.to_string(), "--plan", &plan]);
                assert!(output.status.success(), "{plan}: {}", text(&output));
                counted(&text(&output), "older media") == 1
            });
            assert!(has_returned, "{plan}");
        }
    }
}

/// The value of this counter in a run's report.
fn counted(said: &str, counter: &str) -> u64 {
    let line = said.lines().find(|line| line.contains(counter));
    let line = line.unwrap_or_else(|| panic!("no {counter:?} in {said}"));
    let number = line.split_whitespace().find_map(|word| word.parse().ok());
    number.unwrap_or_else(|| panic!("no number in {line:?}"))
}
