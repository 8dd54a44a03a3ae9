//! Upgrades: builds in the status, the format gate, and media of other releases.

mod joining;
mod kv;
mod newer_formats;
mod previous_release;
mod reading;
mod released_level_2;
mod released_level_3;
mod released_media;
mod released_mirrors;

use std::path::{Path, PathBuf};

use outlive_proto::formats::NEWEST;
use serde_json::{Value, json};

use crate::support::site::eventually;
use crate::support::{Process, World};

/// The format level of release 0.4.0.
const PREVIOUS_LEVEL: u32 = 4;
const NO_ACCESS: i32 = 9;
const MEDIA_FAILED: i32 = 12;
const FOUND: i32 = 13;
const NOT_CONFIRMED: i32 = 14;
const FINISH: [&str; 5] = ["--retry-for", "50s", "upgrade", "finish", "--yes"];

/// The previous release's sources, with its built command `outlive`. `None` skips the test.
pub(crate) fn previous_release() -> Option<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/previous-release");
    if !folder.join("outlive").exists() {
        eprintln!("SKIPPED: `cargo verify --all upgrade` provides the previous release");
        return None;
    }
    Some(folder)
}

/// Waits until the status is `ok`, and returns it.
fn await_ok(world: &World) -> Value {
    world.json(&["status", "--wait", "50s"]).remove(0)
}

fn has_notice(status: &Value) -> bool {
    let mut problems = status["problems"].as_array().unwrap().iter();
    problems.any(|problem| problem["kind"] == "upgrade_unfinished")
}

#[test]
fn a_new_site_has_the_newest_formats_and_shows_every_build() {
    let world = World::new();
    let said = world.run(&["--version"]).text();
    let version = said.trim().strip_prefix("outlive ").unwrap();
    let server = world.serve();
    assert_eq!(server.ready["version"], version);
    let log = world.medium().with_extension("log");
    let mut command = world.member("4MiB");
    command.arg("-v");
    let member = Process::start_logging(command, &log);
    member.await_role("primary");

    let build = json!({"version": version, "format_level": NEWEST});
    let status = || world.json(&["status"]).remove(0);
    eventually(|| status()["pairs"][0]["members"][0]["build"] == build);
    let status = status();
    assert_eq!(status["units"][0]["build"], build);
    assert_eq!(status["format_level"], NEWEST);
    assert!(!has_notice(&status), "{status}");

    let verbose = world.run(&["status", "-v"]);
    eventually(|| {
        let logged = std::fs::read_to_string(&log).unwrap();
        logged.lines().next().is_some_and(|it| it.ends_with(said.trim()))
    });
    assert!(verbose.text().contains(&format!("\nbuild       {version}\n")));
    let metrics = server.scrape();
    let end = format!("version=\"{version}\"}} 1");
    for label in [
        "outlive_build_info{",
        "component=\"unit\"",
        "component=\"member\"",
    ] {
        assert!(
            metrics.lines().any(|it| it.contains(label) && it.ends_with(&end)),
            "{metrics}"
        );
    }
    assert!(
        world
            .run(&["upgrade", "finish"])
            .text()
            .starts_with("nothing to finish")
    );
}
