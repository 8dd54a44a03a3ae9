//! A program that never uses its directory is reported, and no other program is.

use std::fs;
use std::time::{Duration, Instant};

use super::{Hosts, IDLES, eventually};

const NEVER_USED: &str = "has never used";

#[test]
fn only_a_program_that_ends_without_any_use_is_reported() {
    let Some(hosts) = Hosts::new() else { return };
    let project = hosts.world.path("project");
    fs::create_dir(&project).unwrap();
    for (script, warnings) in [
        ("echo paid > orders", 1),
        (r#"test ! -e "$1/orders""#, 0),
        (r#"ls "$1""#, 0),
        (r#"echo paid > "$1/orders""#, 0),
        (r#"cat "$1/orders""#, 0),
        (r#"cd "$1""#, 1),
    ] {
        let mut command = hosts.command("a", &["--workdir", project.to_str().unwrap()], script);
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {said}");
        assert_eq!(said.matches(NEVER_USED).count(), warnings, "{script}: {said}");
    }
}

#[test]
fn a_stopped_program_is_reported_although_its_check_ran_in_the_directory() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host_with("a", &["--check", "true"], IDLES);
    host.await_event("ready", 1);
    host.end();
    assert!(hosts.read("a.log").contains(NEVER_USED));
}

#[test]
fn a_service_is_reported_after_a_minute_until_its_first_use() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"until [ -e "$OUT/request" ]; do sleep 0.2; done; touch orders; exec sleep 1000"#;
    let (first, _second) = hosts.pair(&[], script);
    let deadline = Instant::now() + Duration::from_secs(180);
    while !first.said().contains(NEVER_USED) {
        assert!(Instant::now() < deadline, "{}", first.said());
        std::thread::sleep(Duration::from_millis(100));
    }
    hosts.await_warning("has served for a minute");
    hosts.write("request", "");
    eventually(|| hosts.status().starts_with("ok"));
}
