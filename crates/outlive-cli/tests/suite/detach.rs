//! Servers in the background, and the README's first commands, which start them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::child_process::await_gone;
use crate::support::site::eventually;
use crate::support::{Process, World, ends_well, serving};
use outlive_chaos::lab::Lab;
use rustix::process::{Pid, Signal, kill_process};

const MEMORY: &str = "memory:size=64MiB";

/// Ids of background processes; killed when dropped.
#[derive(Default)]
pub(crate) struct Background(BTreeSet<u32>);

impl Background {
    /// The processes that commands reported as started.
    pub(crate) fn of(said: &str) -> Self {
        let lines = said.lines().filter(|line| line.contains("in the background"));
        let processes = lines.filter_map(|line| line.split(' ').nth(1)?.parse().ok());
        Self(processes.collect())
    }

    pub(crate) fn end(&self, signal: Signal) {
        for process in &self.0 {
            let process = Pid::from_raw(i32::try_from(*process).unwrap()).unwrap();
            // The process may have ended already.
            let _ = kill_process(process, signal);
        }
        await_gone(&self.0);
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.end(Signal::KILL);
    }
}

#[test]
fn a_detached_server_is_ready_when_the_command_returns() {
    let world = World::in_memory();
    let serving = [&serving(MEMORY), &["--detach"][..]].concat();
    // This returns only when standard output and standard error are closed, which shows that the
    // server has released both.
    let said = String::from_utf8(world.ok(&serving)).unwrap();
    let background = Background::of(&said);
    assert_eq!(background.0.len(), 1, "{said}");
    world.ok(&["status", "--retry-for", "0s"]);

    let log = said.trim_end().rsplit(' ').next().unwrap();
    assert!(fs::metadata(log).unwrap().is_file(), "{said}");
    // A failed start reports its reason, as without --detach.
    world.fails(&serving, 1, "which is running");
    background.end(Signal::TERM);
    let said = world.fails(&["status", "--retry-for", "0s"], 10, "unreachable");
    assert!(said.contains("check that its server runs"), "{said}");
}

#[test]
fn a_renamed_command_stops_its_server() {
    let world = World::new();
    let renamed = |arguments: &[&str]| {
        let mut command = world.command(arguments);
        command.arg0("/opt/renamed");
        command
    };
    let mut server = Process::start(renamed(&serving(MEMORY)));
    server.line();
    ends_well(&mut renamed(&["stop", "--server"]), &[0]);
    assert_eq!(server.wait(), 0);
}

#[test]
fn programs_are_told_of_a_detached_server_or_why_there_is_none() {
    let world = World::in_memory();
    let events = world.json(&[&serving(MEMORY), &["--detach"][..]].concat());
    let process = events[1]["process"].as_u64().unwrap();
    let _background = Background(BTreeSet::from([u32::try_from(process).unwrap()]));
    assert_eq!(events[0]["event"], "ready");
    assert_eq!(events[1]["event"], "detached");
    let log = PathBuf::from(events[1]["log"].as_str().unwrap());
    assert_eq!(fs::metadata(log).unwrap().permissions().mode() & 0o777, 0o600);

    let other = World::in_memory();
    let missing = format!("file:{}", other.path("missing").display());
    let arguments = [&serving(&missing), &["--detach", "--json"][..]].concat();
    let said = other.fails(&arguments, 12, r#""code":"media_failed""#);
    assert!(said.contains("missing"), "{said}");
}

#[test]
fn a_member_that_cannot_serve_does_not_go_into_the_background() {
    let world = World::new();
    let _server = world.serve();
    let start = [
        "kv",
        "--pair",
        "cache",
        "--listen",
        "127.0.0.1:0",
        "--size",
        "8MiB",
        "--detach",
    ];
    let background = Background::of(&String::from_utf8(world.ok(&start)).unwrap());
    let remembered = world.path("context.json.pairs/cache.json");
    eventually(|| remembered.exists());
    background.end(Signal::TERM);
    world.ok(&["region", "rm", "cache", "--yes"]);
    let outcome = world.run(&start);
    let _background = Background::of(&outcome.text());
    assert_eq!(outcome.code, 1, "{}", outcome.text());
    let error = outcome.stderr.lines().last().unwrap();
    assert!(
        error.contains("cannot serve") && error.contains("--discard-state"),
        "{error}"
    );
}

#[test]
fn a_proxy_that_reaches_no_primary_does_not_go_into_the_background() {
    let world = World::in_memory();
    let _server = world.serve();
    let mut member = world.member("8MiB");
    member.args(["--advertise", &world.kept_address()]);
    let member = Process::start(member);
    member.await_role("primary");
    let outcome = world.run(&[
        "proxy",
        "cache",
        "--listen",
        "127.0.0.1:0",
        "--patience",
        "100ms",
        "--detach",
    ]);
    let _background = Background::of(&outcome.text());
    assert_eq!(outcome.code, 75, "{}", outcome.text());
    assert!(
        outcome.stderr.contains("reached no primary"),
        "{}",
        outcome.stderr
    );
}

/// The shell commands in the README.
fn first_commands() -> String {
    let parts = include_str!("../../../../README.md").split("```");
    let blocks = parts.skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix("sh\n")).collect()
}

#[test]
fn the_readmes_first_commands_work_as_they_stand() {
    // The server uses the default addresses, so it needs its own network namespace.
    let lab = match Lab::new(1, 1) {
        Ok(lab) => lab,
        Err(why) => return eprintln!("SKIPPED: {why}"),
    };
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return eprintln!("SKIPPED: redis-cli is not installed");
    }
    let world = World::new();
    // The program is already built, so `cargo` is replaced by an empty script.
    let built = world.path("target/debug");
    fs::create_dir_all(&built).unwrap();
    symlink(env!("CARGO_BIN_EXE_outlive"), built.join("outlive")).unwrap();
    let tools = world.path("tools");
    fs::create_dir(&tools).unwrap();
    fs::write(tools.join("cargo"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(tools.join("cargo"), fs::Permissions::from_mode(0o755)).unwrap();

    let path = std::env::var("PATH").unwrap();
    let script = world.path("first.sh");
    fs::write(&script, format!("set -e\n{}", first_commands())).unwrap();
    let script = script.to_str().unwrap();
    let mut shell = world.on(lab.hosts()[0].command(Path::new("bash")), &[script]);
    let output = shell
        .env_remove("OUTLIVE_CONTEXT")
        .env("PATH", format!("{}:{path}", tools.display()))
        .current_dir(world.path(""))
        .output()
        .unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    let background = Background::of(&said);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{errors}");
    assert_eq!(background.0.len(), 4, "a server, two members and a proxy: {said}");
    let counted: String = (1..=30).map(|count| format!("{count}\n")).collect();
    assert!(
        said.contains(&counted) && said.contains("NO BACKUP"),
        "{said}\n{errors}"
    );
}
