//! The benchmark gives complete rows for every group and leaves nothing behind. The figures
//! themselves are not tested.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::child_process::{await_gone, children};
use crate::support::{Process, World};
use rustix::process::Signal;
use serde_json::Value;

/// The groups that run unless others are named, in the order of measurement.
const GROUPS: [&str; 14] = [
    "commit",
    "pipelined",
    "persistent",
    "persistent-writers",
    "snapshot",
    "restore",
    "delta",
    "heap",
    "backups",
    "takeover",
    "deploy",
    "mirrored",
    "scale",
    "cpu",
];

fn bench(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive"));
    command
        .arg("bench")
        .args(arguments)
        .env("TMPDIR", folder)
        .env_remove("OUTLIVE_CONTEXT")
        .env_remove("RUST_LOG")
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::piped());
    command
}

fn figure(row: &Value, name: &str) -> f64 {
    row[name].as_f64().unwrap_or_else(|| panic!("{name} in {row}"))
}

/// Checks the order of minimum, percentiles and maximum, for both directions of better.
fn check_side(row: &Value, side: &str) {
    let [min, p50, p99, max] =
        ["min", "p50", "p99", "max"].map(|name| figure(row, &format!("{side}_{name}")));
    assert!(min <= p50.min(p99) && p50.max(p99) <= max, "{row}");
}

#[test]
fn every_group_gives_whole_rows_and_nothing_stays_behind() {
    let (folder, pictures) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut command = bench(folder.path(), &["--touch", "--json", "--plot"]);
    let output = command.arg(pictures.path()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).expect("one array");
    let mut groups: Vec<&str> = rows.iter().map(|row| row["group"].as_str().unwrap()).collect();
    groups.dedup();
    assert_eq!(groups, GROUPS);
    for row in &rows {
        let case = row["case"].as_str().unwrap();
        assert!(!case.is_empty() && row["unit"].is_string(), "{row}");
        check_side(row, "ours");
        if row["baseline"].is_string() {
            check_side(row, "baseline");
        }
        assert_eq!(row["target"].is_string(), row["met"].is_boolean(), "{row}");
    }
    // A time of zero would mean that no work was done.
    for row in rows.iter().filter(|row| row["group"] == "commit") {
        assert!(
            figure(row, "ours_min") > 0.0 && figure(row, "ratio_p50") > 0.0,
            "{row}"
        );
    }
    assert!(pictures.path().join("takeover.svg").exists());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn idle_pairs_are_measured_on_request_and_serve_after_each_silence() {
    let folder = tempfile::tempdir().unwrap();
    let output = bench(folder.path(), &["--touch", "--json", "idle"])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).expect("one array");
    for row in &rows {
        check_side(row, "ours");
        assert_eq!(row["target"].is_string(), row["met"].is_boolean(), "{row}");
    }
    assert_eq!(rows.iter().filter(|row| row["unit"] == "us").count(), 2);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_named_unit_is_measured_without_what_it_cannot_answer_and_left_as_it_was() {
    let world = World::in_memory();
    let _serve = world.serve();
    let rows = world.json(&["bench", "--touch", "commit"]);
    let rows = rows[0].as_array().unwrap();
    assert_eq!(rows.len(), 3);
    for row in rows {
        figure(row, "ours_p50");
        assert_eq!((&row["baseline"], &row["met"]), (&Value::Null, &Value::Null));
    }
    assert_eq!(world.json(&["region", "ls"]), [Value::Array(Vec::new())]);
}

#[test]
fn ctrl_c_leaves_no_process_and_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut bench = Process::start(bench(folder.path(), &["commit"]));
    let deadline = Instant::now() + Duration::from_secs(60);
    // The unit, and the peer for the baselines.
    while children(bench.id()).len() < 2 {
        assert!(Instant::now() < deadline, "its processes never came");
        std::thread::sleep(Duration::from_millis(5));
    }
    let parts = children(bench.id());
    bench.signal(Signal::INT);
    assert_eq!(bench.wait(), 130);
    await_gone(&parts);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_group_that_does_not_exist_is_named_beside_those_that_do() {
    World::in_memory().fails(&["bench", "speed"], 2, "pipelined");
}
