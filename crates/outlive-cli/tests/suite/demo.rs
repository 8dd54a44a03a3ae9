//! The demo: real processes, real kills, no lost writes, and nothing left behind.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::run::can_run_programs;
use crate::support::Process;
use crate::support::child_process::{await_gone, children};
use rustix::process::Signal;

fn demo(folder: &std::path::Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive"));
    command
        .arg("demo")
        .args(arguments)
        .env("TMPDIR", folder)
        .env_remove("RUST_LOG");
    command
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::piped());
    command
}

/// Runs the demo successfully. Returns its report and its messages.
fn played(folder: &std::path::Path, arguments: &[&str]) -> (serde_json::Value, String) {
    let output = demo(folder, arguments).arg("--json").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(0), "{said}");
    let report = serde_json::from_slice(&output.stdout).expect("one object");
    (report, said)
}

#[test]
fn nothing_is_lost_and_nothing_done_twice() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["--kills", "2", "--seconds", "3", "--slow-disk", "0"];
    let (report, said) = played(folder.path(), &arguments);
    assert_eq!((&report["lost"], &report["duplicated"]), (&0.into(), &0.into()));
    assert_eq!(report["acknowledged"], report["recovered"]);
    assert!(report["acknowledged"].as_u64().unwrap() > 0);
    let takeovers = report["takeovers"].as_array().unwrap();
    assert_eq!(takeovers.len(), 2);
    for takeover in takeovers {
        let figure = |name: &str| {
            takeover[name]
                .as_u64()
                .unwrap_or_else(|| panic!("{name} in {takeover}"))
        };
        let sum: u64 = ["detect_us", "fence_us", "read_us", "resume_us"]
            .map(figure)
            .iter()
            .sum();
        assert_eq!(figure("total_us"), sum);
        assert!(figure("fence_us") > 0);
        figure("unread_sets");
        figure("unread_bytes");
    }
    assert!(said.contains("kill 2 of 2"), "progress is visible: {said}");
    assert_eq!(
        std::fs::read_dir(folder.path()).unwrap().count(),
        0,
        "no file stays behind"
    );
}

#[test]
fn with_two_copies_the_loss_of_a_unit_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["--mirrored", "--rounds", "0", "--kills", "3", "--seconds", "2"];
    let (report, said) = played(folder.path(), &arguments);
    assert_eq!((&report["lost"], &report["duplicated"]), (&0.into(), &0.into()));
    assert_eq!(report["acknowledged"], report["recovered"]);
    // A primary, a unit, both; then one unit permanently, and the primary with the last old unit.
    assert_eq!(report["takeovers"].as_array().unwrap().len(), 3, "{said}");
    assert_eq!(report["units"].as_array().unwrap().len(), 2, "{said}");
    let disaster = |figure: &str| report["disaster"][figure].as_u64().unwrap();
    assert!(
        (1..disaster("checked")).contains(&disaster("missed_by_old_disk")),
        "{said}"
    );
    assert_eq!(disaster("lost"), 0, "{said}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_pair_goes_on_without_any_one_of_three_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let (report, said) = played(folder.path(), &["--mirrored", "--kills", "0"]);
    assert_eq!((&report["lost"], &report["duplicated"]), (&0.into(), &0.into()));
    let hosts = &report["hosts"];
    for fault in ["silent", "rebooted"] {
        let outages = hosts[fault].as_array().unwrap();
        let names: BTreeSet<_> = outages.iter().map(|outage| outage["host"].as_str()).collect();
        assert_eq!(names.len(), 3, "{said}");
        assert!(outages.iter().all(|outage| outage["served"] == true), "{said}");
    }
    assert_eq!(hosts["silent"][0]["was_primary"], true, "{said}");
    assert!(hosts["silent"][0]["opened_us"].is_u64(), "{said}");
    assert!(hosts["longest_silence_us"].as_u64().unwrap() > 0);
    assert_eq!(hosts["damaged"]["repaired"], true, "{said}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_slow_disk_is_no_dead_primary() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = [
        "--kills",
        "0",
        "--seconds",
        "1",
        "--slow-disk",
        "4",
        "--save",
        "32MiB",
    ];
    let (report, said) = played(folder.path(), &arguments);
    assert_eq!((&report["lost"], &report["duplicated"]), (&0.into(), &0.into()));
    let act = &report["slow_disk"];
    assert_eq!(act["takeovers_from_living_primaries"], 0, "{said}");
    assert_eq!(
        (&act["saved_bytes"], &act["saved_intact"]),
        (&(32 << 20).into(), &true.into())
    );
    assert!(act["acknowledged"].as_u64().unwrap() > 0);
    assert!(act["takeover"]["fence_us"].as_u64().unwrap() > 0);
}

#[test]
fn what_is_to_be_kept_is_kept_and_can_be_checked() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["--kills", "1", "--seconds", "1", "--slow-disk", "0", "--keep"];
    let (report, _) = played(folder.path(), &arguments);
    let medium = std::path::Path::new(report["folder"].as_str().unwrap()).join("unit.media");
    assert!(medium.starts_with(folder.path()));
    let check = Command::new(env!("CARGO_BIN_EXE_outlive"))
        .arg("fsck")
        .arg(&medium)
        .output()
        .unwrap();
    assert_eq!(
        check.status.code(),
        Some(0),
        "{}",
        String::from_utf8_lossy(&check.stdout)
    );
}

#[test]
fn ctrl_c_leaves_no_process_and_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut play = Process::start(demo(folder.path(), &["--kills", "1", "--seconds", "600"]));
    let servers = await_servers(play.id());
    play.signal(Signal::INT);
    assert_eq!(play.wait(), 130);
    await_gone(&servers);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn servers_die_with_a_demo_that_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let play = Process::start(demo(folder.path(), &["--kills", "1", "--seconds", "600"]));
    let servers = await_servers(play.id());
    play.kill();
    await_gone(&servers);
}

/// Waits until the server and both members run, and returns their process ids.
fn await_servers(demo: u32) -> BTreeSet<u32> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let servers = children(demo);
        if servers.len() == 3 {
            return servers;
        }
        assert!(Instant::now() < deadline, "the servers never came");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn an_unmodified_redis_loses_nothing() {
    let is_installed = Command::new("redis-server").arg("--version").output().is_ok();
    if !is_installed {
        eprintln!("SKIPPED: redis-server is not installed");
    }
    if !is_installed || !can_run_programs() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (report, said) = played(
        folder.path(),
        &["--program", "redis", "--kills", "2", "--seconds", "2"],
    );
    assert_eq!((&report["kills"], &report["lost"]), (&2.into(), &0.into()));
    assert!(report["acknowledged"].as_u64().unwrap() > 0);
    assert_eq!(report["silence_us"].as_array().unwrap().len(), 2);
    assert!(said.contains("kill 2 of 2"), "progress is visible: {said}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_program_that_is_not_installed_is_named() {
    if !can_run_programs() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut demo = demo(folder.path(), &["--program", "valkey"]);
    let output = demo.env("PATH", folder.path()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(said.contains("valkey-server was not found"), "{said}");
}

#[test]
fn each_successor_of_the_order_book_equals_the_model() {
    if Command::new("c++").arg("--version").output().is_err() {
        eprintln!("SKIPPED: it takes a C++ compiler");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut demo = demo(
        folder.path(),
        &["--program", "book", "--kills", "3", "--seconds", "3", "--json"],
    );
    // The library was built for this test already.
    demo.envs([
        ("CARGO", "true"),
        ("CARGO_MANIFEST_DIR", env!("CARGO_MANIFEST_DIR")),
    ]);
    let output = demo.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&report["kills"], &report["lost"]), (&3.into(), &0.into()));
    assert!(report["acknowledged"].as_u64().unwrap() > 0);
}
