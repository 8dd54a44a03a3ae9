//! Slow storage slows a program's writes, and nothing else. Changes of role leave no memory behind.

use super::{Hosts, IDLES, can_run_programs, eventually};
use crate::support::World;

/// Writes when it is told to. Beside that it answers ten times a second, without its directory.
const WRITES_AND_ANSWERS: &str = r#"cd "$OUT"
while true; do echo $HOST >> answers; sleep 0.1; done &
until [ -e go ]; do sleep 0.05; done
head -c 1000000 /dev/urandom > "$1/file" && sync "$1/file" && echo $HOST > synced; wait"#;

#[test]
fn a_program_runs_during_a_flush_that_outlasts_its_lease_unless_its_host_falls_silent() {
    if !can_run_programs() {
        return;
    }
    let world = World::with_media("160MiB");
    let disk = world.path("disk");
    std::fs::write(&disk, "").unwrap();
    let serve = world.serve_with(&["--rehearse-disk", disk.to_str().unwrap()]);
    let name = format!("slow-{}", serve.process.id());
    let hosts = Hosts { world, serve, name };
    let (first, _second) = hosts.pair(&[], WRITES_AND_ANSWERS);
    let answers = |host| hosts.read("answers").matches(host).count();
    let await_answers = |more| {
        let wanted = answers('a') + more;
        eventually(|| answers('a') >= wanted || first.said().contains("is frozen"));
    };
    hosts.write("disk", "flush=60s");
    await_answers(10);
    hosts.write("go", "");
    await_answers(40);
    assert!(!first.said().contains("is frozen"), "{}", first.said());
    assert_eq!(hosts.read("synced"), "");

    first.process.stop();
    hosts.write("disk", "flush=0ms");
    eventually(|| answers('b') > 5);
    let answers = hosts.read("answers");
    assert!(answers.rfind('a') < answers.find('b'), "{answers}");
}

#[test]
fn a_supervisor_does_not_grow_with_its_switchovers() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], IDLES);
    let resident_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", first.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        line.unwrap().trim_end_matches("kB").trim().parse().unwrap()
    };
    let before = resident_kib();
    for round in 1..=2 {
        hosts.switch_over();
        second.await_event("running", round);
        hosts.switch_over();
        first.await_event("running", round + 1);
    }
    // That is less than the buffer of one thread of a mount.
    let after = resident_kib();
    assert!(after < before + (16 << 10), "from {before} to {after} KiB");
}
