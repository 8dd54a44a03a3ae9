//! Units that restart without the medium of a pair, and members that start before their unit or
//! find a different one.

use std::fs;
use std::process::Command;

use crate::health::await_problem;
use crate::support::site::eventually;
use crate::support::{Process, World};
use outlive_kv::client::{SessionClient, SessionOptions};
use outlive_server::health::Kind;
use redis::cmd;
use rustix::process::Signal;
use serde_json::Value;

/// Starts a member and waits until it has this role. Also returns its listening address.
fn member(world: &World, role: &str, more: &[&str]) -> (Process, String) {
    let mut command = world.member("32MiB");
    command.args(more);
    let process = Process::start(command);
    let address = process.member_address();
    process.await_role(role);
    (process, address)
}

fn count(client: &mut SessionClient) -> i64 {
    client.request(cmd("INCR").arg("n")).unwrap()
}

/// Removes the medium and all records of it. With a record, the server would refuse to start with
/// an empty medium.
fn unmount(world: &World) {
    fs::rename(world.medium(), world.path("away.media")).unwrap();
    fs::rename(world.trust(), world.path("away.trust")).unwrap();
    fs::remove_file(world.path("context.json.served")).unwrap();
}

#[test]
fn a_pair_on_a_memory_unit_outlives_its_restart() {
    let world = World::in_memory();
    let serve = world.serve();
    let (first, one) = member(&world, "primary", &[]);
    let (second, two) = member(&world, "backup", &[]);
    let mut client = SessionClient::connect(vec![one, two], SessionOptions::default()).unwrap();
    for expected in 1..=20 {
        assert_eq!(count(&mut client), expected);
    }
    let before = serve.kill();
    let _serve = world.serve_again(&before);
    assert_eq!(count(&mut client), 21);
    second.await_role("backup");
    first.kill();
    assert_eq!(count(&mut client), 22, "the backup has it all, too");
}

#[test]
fn a_missing_medium_is_named_and_the_state_is_rewritten_on_request() {
    let world = World::new();
    let serve = world.serve();
    let (first, one) = member(&world, "primary", &[]);
    let (second, two) = member(&world, "backup", &[]);
    let mut client = SessionClient::connect(vec![one.clone(), two], SessionOptions::default()).unwrap();
    for expected in 1..=20 {
        assert_eq!(count(&mut client), expected);
    }
    let before = serve.stop();
    unmount(&world);
    let _serve = world.serve_again(&before);
    for process in [&first, &second] {
        // Until the member has read the new authority's context file, it reports that the server
        // cannot be trusted.
        let missing = loop {
            let holding = process.await_role("holding");
            let missing = holding["missing"].as_str().unwrap().to_owned();
            if !missing.contains("cannot be trusted") {
                break missing;
            }
        };
        assert!(
            missing.contains("is gone") && missing.contains("outlive rehome"),
            "{missing}"
        );
    }
    let regions: Vec<Value> = world.json(&["region", "ls"]);
    assert!(
        !regions.iter().any(|region| region["name"] == "cache"),
        "{regions:?}"
    );

    let holding = await_problem(&world, Kind::Holding);
    let remedy: Vec<_> = holding["remedies"][0]["command"]
        .as_str()
        .unwrap()
        .split(' ')
        .collect();
    let done = world.json(&remedy[1..]).remove(0);
    assert_eq!(done["primary"], one.as_str(), "the last owner has everything");
    assert_eq!(count(&mut client), 21);
    second.await_role("backup");
    world.fails(&["rehome", "cache"], 2, "is served by");
}

#[test]
fn a_member_that_finds_another_unit_after_its_restart_does_not_serve() {
    let world = World::new();
    let serve = world.serve();
    let (mut process, address) = member(&world, "primary", &[]);
    let mut client = SessionClient::connect(vec![address], SessionOptions::default()).unwrap();
    assert_eq!(count(&mut client), 1);
    let remembered = world.path("context.json.pairs").join("cache.json");
    while !remembered.exists() {
        std::thread::yield_now();
    }
    process.signal(Signal::TERM);
    assert_eq!(process.wait(), 0);
    let before = serve.stop();
    unmount(&world);
    let _serve = world.serve_again(&before);

    let (mut process, _) = member(&world, "holding", &[]);
    process.signal(Signal::TERM);
    assert_eq!(process.wait(), 0);
    member(&world, "primary", &["--discard-state"]);
}

#[test]
fn a_member_that_starts_before_its_unit_waits_for_it() {
    let world = World::new();
    let before = world.serve().stop();
    let log = world.path("member.log");
    let mut command = world.member("32MiB");
    command.args(["--retry-for", "100ms"]);
    let mut process = Process::start_logging(command, &log);
    while !fs::read_to_string(&log).unwrap().contains("waiting for it") {
        assert!(!process.has_ended(), "{}", fs::read_to_string(&log).unwrap());
        std::thread::yield_now();
    }
    let _serve = world.serve_again(&before);
    process.await_role("primary");
    assert_eq!(fs::read_to_string(&log).unwrap().lines().count(), 1, "said once");
}

#[test]
fn the_advice_for_a_pair_that_was_restored_under_its_name_works() {
    let world = World::new();
    let _serve = world.serve();
    let count_at =
        |address| count(&mut SessionClient::connect(vec![address], SessionOptions::default()).unwrap());
    let (mut process, address) = member(&world, "primary", &[]);
    assert_eq!(count_at(address), 1);
    eventually(|| world.path("context.json.pairs/cache.json").exists());
    let place = world.path("backup").display().to_string();
    world.ok(&["backup", "cache", "--to", &place]);
    process.signal(Signal::TERM);
    process.wait();
    world.ok(&["region", "rm", "cache", "--yes"]);
    world.ok(&["restore", &place, "--as", "cache"]);

    let (process, _) = member(&world, "holding", &[]);
    eventually(|| {
        world
            .run(&["status"])
            .text()
            .contains("restart each member once with --discard-state")
    });
    let said = world.run(&["status"]).text();
    assert!(
        !said.contains("do not end them") && !said.contains("outlive rehome"),
        "{said}"
    );
    process.kill();
    let (_process, address) = member(&world, "primary", &["--discard-state"]);
    assert_eq!(count_at(address), 2);
}

#[test]
fn rehome_asks_at_a_terminal_before_it_overwrites_a_region() {
    if Command::new("script").arg("--version").output().is_err() {
        return println!("SKIPPED: `script` is not installed");
    }
    let world = World::with_media("128MiB");
    let serve = world.serve();
    let (primary, address) = member(&world, "primary", &[]);
    let mut client = SessionClient::connect(vec![address], SessionOptions::default()).unwrap();
    assert_eq!(count(&mut client), 1);
    let place = world.path("backup").display().to_string();
    world.ok(&["backup", "cache", "--to", &place]);
    assert_eq!(count(&mut client), 2);
    let before = serve.stop();
    unmount(&world);
    let _serve = world.serve_again(&before);
    world.ok(&["restore", &place, "--as", "cache"]);
    await_problem(&world, Kind::Holding);

    let outlive = env!("CARGO_BIN_EXE_outlive");
    let answer = |command, word, code| {
        let line = format!("echo {word} | script -qec \"'{outlive}' {command} cache\" /dev/null");
        let mut shell = world.on(Command::new("sh"), &["-c", &line]);
        let ended = shell.env("SHELL", "/bin/sh").output().unwrap();
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    };
    world.fails(&["rehome", "cache"], 14, "outlive copy cache cache-before");
    assert!(answer("stop", "no", 14).contains("discarding the state"));
    assert!(answer("rehome", "no", 14).contains("outlive copy cache cache-before"));
    world.ok(&["copy", "cache", "cache-before"]);
    answer("rehome", "yes", 0);
    primary.await_role("primary");
    assert_eq!(count(&mut client), 3);
}

#[test]
fn a_script_needs_yes_to_stop_the_only_copy_of_a_state() {
    let world = World::with_media("128MiB");
    let serve = world.serve();
    let (mut primary, address) = member(&world, "primary", &[]);
    count(&mut SessionClient::connect(vec![address], SessionOptions::default()).unwrap());
    let before = serve.stop();
    unmount(&world);
    let _serve = world.serve_again(&before);
    await_problem(&world, Kind::Holding);
    world.fails(&["stop", "cache"], 14, "add --yes");
    assert!(!primary.has_ended());
    world.ok(&["stop", "cache", "--yes"]);
    primary.wait();
}
