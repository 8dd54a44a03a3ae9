//! `outlive status` says `ok` only where that is true, and its remedies work as printed.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use outlive_server::health::Kind;
use redis::Commands;
use serde_json::Value;

use crate::support::site::{Site, eventually};
use crate::support::{Process, World, ends_well};

const UNREACHABLE: i32 = 10;
const FOUND: i32 = 13;

pub(crate) fn await_ok(world: &World) {
    world.ok(&["status", "--wait", "50s"]);
}

/// The kinds of the problems that a status names now.
pub(crate) fn kinds(world: &World) -> Vec<String> {
    let status = world.json(&["status"]).remove(0);
    let problems = status["problems"].as_array().unwrap().iter();
    problems
        .map(|it| it["kind"].as_str().unwrap().to_owned())
        .collect()
}

/// Waits until the status names a problem of this kind, and returns it.
pub(crate) fn await_problem(world: &World, kind: Kind) -> Value {
    let mut found = None;
    eventually(|| {
        let status = world.json(&["status"]).remove(0);
        let mut problems = status["problems"].as_array().unwrap().iter();
        found = problems.find(|problem| problem["kind"] == kind.name()).cloned();
        found.is_some()
    });
    found.unwrap()
}

/// Waits for a problem, and gives the command of its remedy to a shell.
pub(crate) fn paste_remedy(world: &World, kind: Kind) {
    let problem = await_problem(world, kind);
    paste(world, problem["remedies"][0]["command"].as_str().unwrap());
}

fn paste(world: &World, command: &str) {
    let folder = Path::new(env!("CARGO_BIN_EXE_outlive")).parent().unwrap();
    let mut shell = world.on(Command::new("/bin/sh"), &["-c", command]);
    ends_well(shell.env("PATH", folder), &[0]);
}

pub(crate) fn member(world: &World, role: &str) -> (Process, redis::Client) {
    let member = Process::start(world.member("8MiB"));
    let address = member.member_address();
    member.await_role(role);
    (member, redis::Client::open(format!("redis://{address}")).unwrap())
}

/// The commands that change a site are pasted where their problems arise, in the tests below and in
/// `medium_missing`. This one makes a new command fail until it has such a test.
#[test]
fn every_command_that_a_kind_offers_is_complete() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    let commands: BTreeSet<_> = Kind::ALL.into_iter().filter_map(Kind::command).collect();
    let only_looks = ["outlive region ls", "outlive scrub", "outlive status NAME"];
    let changes = [
        "outlive backup forget NAME",
        "outlive region mirror NAME",
        "outlive region mirror NAME --min-copies 1",
        "outlive region move NAME",
        "outlive rehome NAME",
        "outlive resume NAME",
        "outlive takeover NAME",
        "outlive upgrade finish",
    ];
    assert_eq!(commands, only_looks.into_iter().chain(changes).collect());
    for command in only_looks {
        paste(&world, &command.replace("NAME", "orders"));
    }
}

#[test]
fn check_and_wait_fail_unless_it_is_ok_and_a_plain_status_does_not() {
    let world = World::new();
    let serve = world.serve();
    world.ok(&["status", "--check"]);
    let _primary = member(&world, "primary");
    let problem = await_problem(&world, Kind::NoBackup);
    assert_eq!(
        (&problem["label"], &problem["severity"]),
        (&"NO BACKUP".into(), &"warning".into())
    );
    assert_eq!(problem["subjects"][0], "cache");
    assert_eq!(world.json(&["status"])[0]["ok"], false);
    world.fails(&["status", "--check"], FOUND, "only member");
    world.fails(&["status", "--wait", "300ms"], FOUND, "only member");
    let series = "outlive_problem{kind=\"no_backup\",severity=\"warning\",subject=\"cache\"} 1\n";
    assert!(serve.scrape().contains(series));

    let before = serve.kill();
    world.fails(
        &["status", "--wait", "300ms", "--retry-for", "0s"],
        UNREACHABLE,
        "",
    );
    let mut waiting =
        Process::start(world.command(["status", "--json", "--wait", "50s", "--retry-for", "0s"]));
    let _serve = world.serve_again(&before);
    let _other = Process::start(world.member("8MiB"));
    let status = waiting.json_line();
    assert_eq!((waiting.wait(), &status["ok"]), (0, &true.into()));
    assert_eq!(
        status["pairs"][0]["members"].as_array().unwrap().len(),
        2,
        "{status}"
    );
}

#[test]
fn members_and_the_manager_are_listed_with_their_hosts() {
    let world = World::new();
    let serve = world.serve();
    let _primary = member(&world, "primary");
    await_problem(&world, Kind::NoBackup);
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    let status = world.json(&["status"]).remove(0);
    let (member, manager) = (&status["pairs"][0]["members"][0], &status["managers"][0]);
    assert_eq!([&member["host_name"], &member["kind"]], [host.as_str(), "kv"]);
    assert_eq!(
        [&manager["host_name"], &manager["role"]],
        [host.as_str(), "active"]
    );
    assert_eq!(manager["address"], serve.ready["control"]);
    let text = world.run(&["status"]).text();
    for role in [" primary ", " active "] {
        assert!(
            text.lines()
                .any(|line| line.contains(role) && line.contains(&host)),
            "{text}"
        );
    }
}

#[test]
fn a_backup_with_another_password_is_not_ready() {
    let world = World::new();
    let _serve = world.serve();
    let member = |password: &str, role| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(password.as_bytes()).unwrap();
        let mut command = world.member("8MiB");
        command.arg("--password-file").arg(file.path());
        let member = Process::start(command);
        member.member_address();
        member.await_role(role);
        member
    };
    let (_primary, other) = (member("new", "primary"), member("old", "backup"));
    eventually(|| world.run(&["status"]).text().contains("another password"));
    world.fails(&["status", "--check"], FOUND, "");
    other.kill();
    let _same = member("new\n", "backup");
    await_ok(&world);
}

#[test]
fn a_pair_that_never_comes_back_after_a_power_cut_is_missed() {
    let world = World::new();
    let serve = world.serve();
    let (primary, _) = member(&world, "primary");
    primary.kill();
    let _serve = world.serve_again(&serve.kill());
    // Also while the manager is new, and while the owner has time to reconnect.
    eventually(|| {
        let kinds = kinds(&world);
        assert!(!kinds.is_empty());
        kinds == [Kind::NoPrimary.name()]
    });
    let remedy = await_problem(&world, Kind::NoPrimary)["remedies"][0].clone();
    assert_eq!(remedy["command"], "outlive status cache");
    world.ok(&["stop", "cache"]);
    await_ok(&world);
}

#[test]
fn an_administrator_who_is_no_owner_can_retire_a_dead_service() {
    let (world, operator) = (World::new(), World::new());
    let serve = world.serve();
    let token = world
        .run(&["access", "invite", "alice", "--administrator"])
        .text();
    operator.ok(&["login", token.trim()]);
    world.create_small("bills");
    let mut service = world.command(["append", "bills", "--lines", "--owner", "billing"]);
    service.stdin(std::process::Stdio::piped());
    let service = Process::start(service);
    eventually(|| world.json(&["region", "show", "bills"])[0]["generation"] == 1);
    service.kill();
    let _serve = world.serve_again(&serve.kill());
    paste_remedy(&operator, Kind::NoOwner);
    await_ok(&operator);
}

#[test]
fn a_resync_by_the_manager_does_not_hide_that_a_pair_is_gone() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let (primary, mut client) = member(&site.world, "primary");
    let behind = site.host_of("cache", false);
    units.remove(behind).kill();
    // The outcome of a write is unknown if the member has to open its region again.
    eventually(|| client.set::<_, _, ()>("count", 1).is_ok());
    manager.kill();
    primary.kill();
    units.insert(behind, site.unit(behind));
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    let is_resynced = || site.world.json(&["region", "show", "cache"])[0]["generation"] != 1;
    eventually(|| is_resynced() && kinds(&site.world) == [Kind::NoPrimary.name()]);
    let (_again, mut client) = member(&site.world, "primary");
    assert_eq!(client.incr("count", 1), Ok(2));
}

#[test]
fn the_next_manager_misses_a_pair_that_ended_in_good_order_unless_it_was_stopped() {
    let site = Site::new(3);
    let (_units, mut manager) = site.start();
    for is_stopped in [false, true, false] {
        let (mut primary, mut client) = member(&site.world, "primary");
        eventually(|| client.set::<_, _, ()>("count", 1).is_ok());
        await_problem(&site.world, Kind::NoBackup);
        primary.signal(rustix::process::Signal::TERM);
        assert_eq!(primary.wait(), 0);
        eventually(|| site.world.json(&["region", "show", "cache"])[0]["purpose"]["members"] == 1);
        if is_stopped {
            site.world.ok(&["stop", "cache"]);
        }
        manager.kill();
        manager = site.manager();
        assert_eq!(manager.json_line()["event"], "ready");
        match is_stopped {
            true => await_ok(&site.world),
            false => eventually(|| kinds(&site.world) == [Kind::NoPrimary.name()]),
        }
    }
    paste_remedy(&site.world, Kind::NoPrimary);
    await_ok(&site.world);
}

#[test]
fn a_primary_that_keeps_its_region_and_does_not_report_is_unknown() {
    let world = World::new();
    let _serve = world.serve();
    let (primary, _) = member(&world, "primary");
    await_problem(&world, Kind::NoBackup);
    primary.stop();
    await_problem(&world, Kind::PrimaryUnheard);
    let text = world.run(&["status"]).text();
    assert!(
        text.starts_with("UNKNOWN ") && !text.contains("not served"),
        "{text}"
    );
    primary.kill();
    paste_remedy(&world, Kind::NoPrimary);
}

#[test]
fn a_pair_that_has_ended_is_a_problem_unless_an_operator_has_stopped_it() {
    let world = World::new();
    let _serve = world.serve();
    let is_noted = || {
        await_ok(&world);
        world
            .run(&["status"])
            .text()
            .contains("pair cache was stopped by an operator")
    };
    let (mut primary, _) = member(&world, "primary");
    await_problem(&world, Kind::NoBackup);
    world.ok(&["stop", "cache"]);
    assert_eq!(primary.wait(), 0);
    assert!(is_noted());

    let (mut primary, _) = member(&world, "primary");
    await_problem(&world, Kind::NoBackup);
    primary.signal(rustix::process::Signal::TERM);
    assert_eq!(primary.wait(), 0);
    eventually(|| world.run(&["status"]).text().contains("outlive stop cache"));
    paste_remedy(&world, Kind::NoPrimary);
    assert!(is_noted());
}

#[test]
fn a_dead_copy_is_a_problem_until_its_region_is_released() {
    let (here, there) = (World::new(), World::new());
    let _servers = (here.serve(), there.serve());
    here.create_small("orders");
    here.ok_with_input(&["save", "orders"], b"whole");
    let context = there.path("it's there.json");
    std::fs::copy(there.path("context.json"), &context).unwrap();
    let context = context.to_str().unwrap();
    let copying = Process::start(here.command(["copy", "orders", "--to", context, "--follow", "--json"]));
    assert_eq!(copying.json_line()["event"], "copied");
    await_ok(&there);
    copying.kill();
    await_problem(&there, Kind::CopyStopped);
    there.fails(&["status", "--check"], FOUND, "nothing copies");
    // From the text, and in a shell whose own context is another site's.
    let text = here.run(&["status", "--context", context]).text();
    paste(&here, text.split('`').nth(1).unwrap());
    await_ok(&there);
    assert_eq!(there.ok(&["load", "orders"]), b"whole");
}

#[test]
fn a_paused_pair_is_resumed_by_its_remedy() {
    let world = World::new();
    let _serve = world.serve();
    let _members = [member(&world, "primary"), member(&world, "backup")];
    eventually(|| world.json(&["status"])[0]["pairs"][0]["members"][1].is_object());
    world.ok(&["pause", "cache"]);
    paste_remedy(&world, Kind::Paused);
    await_ok(&world);
}

#[test]
fn a_region_gets_a_mirror_and_its_commits_back_by_the_remedies() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["unit", "drain", &site.address(2)]);
    world.create_small("orders");
    world.ok(&["unit", "add", &site.address(2)]);
    paste_remedy(world, Kind::Unmirrored);
    let (writer, mut lines) = site.writer();
    await_ok(world);
    world.ok(&["region", "mirror", "orders", "--min-copies", "2"]);
    units.remove(site.host_of("orders", false)).kill();
    writeln!(lines, "waits").unwrap();
    paste_remedy(world, Kind::NoCommits);
    assert!(writer.json_line()["sequence"].is_u64());
}

#[test]
fn draining_a_unit_that_the_manager_has_never_reached_names_its_regions() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let (world, lost) = (&site.world, site.address(2));
    world.ok(&["region", "create", "orders", "--size", "1MiB", "--copies", "3"]);
    world.ok_with_input(&["save", "orders"], b"state");
    await_ok(world);
    manager.kill();
    units.remove(2).kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    assert_eq!(world.json(&["unit", "drain", &lost])[0]["regions"][0], "orders");
    assert!(
        world
            .run(&["unit", "drain", &lost])
            .text()
            .contains("--accept-loss")
    );
    assert!(world.run(&["unit", "rm", &lost]).stderr.contains("holds regions"));
}
