//! Real processes under faults for a few seconds; `cargo xtask chaos` runs the same for longer.
//! Proves U7, C1, P3, P4.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use outlive_chaos::{Kind, Lie, Options, Report, Verdict, Workload, run};

/// The plan for this seed has a slow disk, a lost medium and an outdated one, each alone, and also
/// kills, stops and network partitions.
const SEED: u64 = 66_368;

#[test]
fn a_pair_under_faults_keeps_every_promise() {
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), SEED);
    options.time = Duration::from_secs(12);
    options.clients = 4;
    options.least_replies = 300;
    let report = perform(options);
    assert!(report.holds(), "{report}");
    for kind in [Kind::SlowDisk, Kind::LostMedium, Kind::OlderMedium] {
        assert!(report.faults.contains_key(kind.name()), "{kind}: {report}");
    }
    // The number of takeovers depends on timing.
    assert!(report.faults.len() > 4, "{report}");
}

/// The plan for this seed destroys one unit's medium, and kills units, a manager and members, also
/// while the network is split.
const MIRRORED_SEED: u64 = 12_356;

#[test]
fn a_pair_with_two_copies_goes_on_without_any_unit_or_manager() {
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), MIRRORED_SEED);
    options.mirrored = true;
    // The next test has that fault.
    options.faults.retain(|kind| *kind != Kind::OlderMedium);
    options.time = Duration::from_secs(12);
    options.clients = 4;
    options.least_replies = 300;
    let report = perform(options);
    assert!(report.holds(), "{report}");
    for kind in [Kind::LostMedium, Kind::KillUnit, Kind::KillManager] {
        assert!(report.faults.contains_key(kind.name()), "{kind}: {report}");
    }
}

#[test]
fn mirrored_regions_lose_nothing_when_a_unit_returns_with_an_older_medium() {
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), MIRRORED_SEED);
    options.mirrored = true;
    options.faults = vec![Kind::OlderMedium];
    options.time = Duration::from_secs(6);
    options.clients = 4;
    let report = perform(options);
    assert!(report.holds(), "{report}");
    assert!(report.faults.contains_key(Kind::OlderMedium.name()), "{report}");
}

/// The plan for this seed has each fault of a whole host, and a byte that rots.
const HOSTS_SEED: u64 = 5171;

#[test]
fn a_pair_does_not_wait_for_a_host_that_fails() {
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), HOSTS_SEED);
    options.mirrored = true;
    options.faults = [&Kind::OF_HOSTS[..], &[Kind::Rot]].concat();
    options.time = Duration::from_secs(10);
    options.clients = 4;
    options.workloads = vec![Workload::Registers, Workload::Counters, Workload::Sets];
    // Enough for a loaded machine, and less than a connection's time-out.
    options.back_within = Duration::from_secs(8);
    let report = perform(options);
    assert!(report.holds(), "{report}");
    assert!(report.faults.contains_key(Kind::HostDeath.name()), "{report}");
    let is_on_time = |verdict: &Verdict| verdict.what.contains("in time");
    assert!(report.verdicts.iter().any(is_on_time), "{report}");
}

/// The plan for this seed kills etcd and a manager.
const ETCD_SEED: u64 = 1;

#[test]
fn a_pair_goes_on_while_etcd_is_killed_and_cut_off() {
    if let Err(why) = outlive_chaos::etcd::program() {
        return eprintln!("SKIPPED: etcd: {why}");
    }
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), ETCD_SEED);
    options.etcd = true;
    options.faults = vec![
        Kind::KillEtcd,
        Kind::KillManager,
        Kind::KillMember,
        Kind::Partition,
    ];
    options.time = Duration::from_secs(12);
    options.clients = 4;
    options.least_replies = 300;
    let report = perform(options);
    assert!(report.holds(), "{report}");
    for kind in [Kind::KillEtcd, Kind::KillManager] {
        assert!(report.faults.contains_key(kind.name()), "{kind}: {report}");
    }
}

#[test]
fn a_client_that_is_told_the_past_is_caught() {
    let wrong = wrong_with(Lie::StaleRead);
    assert!(wrong.contains("no order explains"), "{wrong}");
}

#[test]
fn an_increment_that_is_done_twice_is_caught() {
    let wrong = wrong_with(Lie::DoubledIncrement);
    assert!(wrong.contains("no order explains"), "{wrong}");
}

#[test]
fn an_addition_that_is_acknowledged_and_lost_is_caught() {
    let wrong = wrong_with(Lie::LostAddition);
    assert!(
        wrong.contains("missing_meanwhile") && wrong.contains("lost: ["),
        "{wrong}"
    );
}

/// The errors found without any faults, but with occasional false replies.
fn wrong_with(lie: Lie) -> String {
    let mut options = Options::new(env!("CARGO_BIN_EXE_outlive"), SEED);
    options.time = Duration::from_secs(1);
    options.members = 2;
    options.network = false;
    options.disk = false;
    options.faults = Vec::new();
    options.least_replies = 300;
    options.workloads = vec![Workload::Registers, Workload::Counters, Workload::Sets];
    options.lie = Some(lie);
    options.keep_failures = false;
    let report = perform(options);
    assert!(!report.holds(), "{report}");
    report.to_string()
}

/// Without root, runs only the faults that do not need it.
fn perform(mut options: Options) -> Report {
    let interrupted = AtomicBool::new(false);
    match run(&options, &interrupted) {
        Err(error) if error.is_missing_something() => {
            eprintln!("SKIPPED: hosts of their own and a disk that can be filled: {error}");
            options.network = false;
            options.disk = false;
            run(&options, &interrupted).unwrap()
        }
        performed => performed.unwrap(),
    }
}
