//! What a region has declared outlasts its members and its managers.

use std::process::Stdio;
use std::time::Duration;

use outlive::layers::{Content, Declaration, Duty};
use outlive::{Context, OpenOptions, Session};
use outlive_server::health::Kind;
use rustix::process::Signal;
use serde_json::Value;

use crate::health::{await_ok, await_problem, kinds, member, paste_remedy};
use crate::support::site::{Site, eventually};
use crate::support::{Process, World};

pub(crate) fn purpose(world: &World, region: &str) -> Value {
    world.json(&["region", "show", region])[0]["purpose"].clone()
}

/// Declares a parent and a longest backup age for a region of plain checkpoints. Returns its
/// purpose.
pub(crate) fn declare(world: &World, region: &str) -> Value {
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let declaration = Declaration::default().part_of("whole").duty(Duty::Service);
    let owner = session
        .declaring(declaration)
        .primary(region, &OpenOptions::default());
    owner.unwrap().close().unwrap();
    session.expect_backups(region, Duration::from_secs(3600)).unwrap();
    let declared = purpose(world, region);
    assert!(
        declared["parent"] == "whole" && declared["max_backup_age_s"] == 3600,
        "{declared}"
    );
    declared
}

fn await_members(world: &World, count: u64) {
    eventually(|| purpose(world, "cache")["members"] == count);
}

fn end(mut member: Process) {
    member.signal(Signal::TERM);
    assert_eq!(member.wait(), 0);
}

#[test]
fn an_owner_that_has_named_itself_is_missed_whatever_its_name_is() {
    let world = World::new();
    let serve = world.serve();
    for (region, named) in [("script", &[][..]), ("bills", &["--owner", "billing process 1"])] {
        world.create_small(region);
        let mut command = world.command(["append", region, "--lines"]);
        command.args(named).stdin(Stdio::piped());
        let owner = Process::start(command);
        eventually(|| world.json(&["region", "show", region])[0]["generation"] == 1);
        owner.kill();
    }
    await_problem(&world, Kind::NoOwner);
    let _serve = world.serve_again(&serve.kill());
    eventually(|| kinds(&world) == [Kind::NoOwner.name()]);
    world.ok(&["stop", "bills"]);
    await_ok(&world);
}

#[test]
fn the_expected_members_follow_a_deploy_and_end_with_a_stop() {
    let world = World::new();
    let serve = world.serve();
    let [first, second, third, fourth] =
        ["primary", "backup", "backup", "backup"].map(|role| member(&world, role).0);
    await_members(&world, 4);
    end(fourth);
    await_members(&world, 3);
    third.kill();
    let serve = world.serve_again(&serve.kill());
    await_ok(&world);
    eventually(|| world.run(&["status"]).text().contains("has 2 of its 3 members"));
    world.ok(&["pause", "cache"]);
    world.ok(&["resume", "cache"]);
    world.ok(&["resume", "cache"]);
    world.ok(&["takeover", "cache"]);
    await_ok(&world);
    assert_eq!(purpose(&world, "cache")["members"], 3);
    world.ok(&["stop", "cache", "--missing"]);
    await_members(&world, 2);
    end(second);
    end(first);
    let serve = world.serve_again(&serve.kill());
    await_problem(&world, Kind::NoPrimary);
    world.ok(&["stop", "cache"]);
    let _serve = world.serve_again(&serve.kill());
    await_ok(&world);
}

#[test]
fn a_stop_succeeds_after_all_members_were_killed() {
    let world = World::new();
    let _serve = world.serve();
    let members = ["primary", "backup"].map(|role| member(&world, role).0);
    await_members(&world, 2);
    members.into_iter().rev().for_each(Process::kill);
    await_problem(&world, Kind::NoPrimary);
    world.ok(&["stop", "cache"]);
    await_ok(&world);
}

#[test]
fn a_pairs_pause_outlasts_all_processes_and_a_new_layout() {
    let world = World::new();
    let serve = world.serve();
    let (first, _) = member(&world, "primary");
    await_members(&world, 1);
    world.ok(&["pause", "cache"]);
    end(first);
    let before = purpose(&world, "cache");
    let _serve = world.serve_again(&serve.kill());
    world.ok(&["region", "resize", "cache", "--slots", "3"]);
    assert_eq!(purpose(&world, "cache"), before);
    assert!(
        world
            .run(&["status", "cache"])
            .text()
            .contains("process pair, 1 member expected, paused")
    );
    let mut command = world.member("8MiB");
    command.arg("--discard-state");
    let _again = Process::start(command);
    paste_remedy(&world, Kind::Paused);
    eventually(|| purpose(&world, "cache")["paused"] == false);
}

#[test]
fn a_scheduled_backup_that_stays_away_is_missed_by_every_manager() {
    let world = World::new();
    let serve = world.serve();
    end(member(&world, "primary").0);
    world.ok(&["stop", "cache"]);
    let place = &world.path("backup").display().to_string();
    world.ok(&["backup", "cache", "--to", place, "--max-age", "1h"]);
    let serve = world.serve_again(&serve.kill());
    await_ok(&world);
    world.ok(&["backup", "cache", "--to", place, "--max-age", "1s"]);
    let _serve = world.serve_again(&serve.kill());
    paste_remedy(&world, Kind::BackupOld);
    world.ok(&["restore", place, "--as", "restored"]);
    world.ok(&["copy", "cache", "copied"]);
    await_ok(&world);
    for region in ["restored", "copied"] {
        assert_eq!(purpose(&world, region)["content"], "pair");
    }
}

#[test]
fn a_purpose_reaches_the_units_of_a_new_mirror() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "cache", "--size", "8MiB", "--copies", "1"]);
    let (primary, _) = member(world, "primary");
    await_members(world, 1);
    let before = world.json(&["region", "show", "cache"]).remove(0);
    let host = format!("{}:", before["single_copy"]["host"].as_str().unwrap());
    let first = (0..3).find(|at| site.address(*at).starts_with(&host)).unwrap();
    world.ok(&["region", "mirror", "cache"]);
    site.await_whole("cache");
    manager.kill();
    primary.kill();
    units.remove(first).kill();
    let manager = site.manager();
    assert_eq!(manager.json_line()["event"], "ready");
    assert_eq!(purpose(world, "cache"), before["purpose"]);
}

#[test]
fn a_process_that_is_refused_for_the_content_is_no_member() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("cache");
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let heap = session.declaring(Declaration::of(Content::Heap));
    let _owner = heap.primary("cache", &OpenOptions::default()).unwrap();
    assert_ne!(Process::start(world.member("8MiB")).wait(), 0);
    assert_eq!(session.status().unwrap().pairs, []);
}

#[test]
fn a_rename_and_a_restore_keep_the_purpose() {
    let world = World::new();
    let _serve = world.serve();
    let (primary, _) = member(&world, "primary");
    await_members(&world, 1);
    end(primary);
    let place = &world.path("backup").display().to_string();
    world.ok(&["backup", "cache", "--to", place, "--max-age", "1h"]);
    let before = purpose(&world, "cache");
    assert_eq!(before["max_backup_age_s"], 3600);
    assert_eq!(world.run(&["region", "rename", "cache", "old"]).stderr, "");
    assert_eq!(purpose(&world, "old"), before);
    world.ok(&["restore", place]);
    assert_eq!(purpose(&world, "cache")["inactive"], true);
    world.ok(&["activate", "cache"]);
    assert_eq!(purpose(&world, "cache"), before);
    world.ok(&["restore", place, "--as", "trial"]);
    assert_eq!(purpose(&world, "trial")["members"], 0);
    world.ok(&["region", "rename", "trial", "cache", "--replace", "--yes"]);
    for expected in ["content", "members", "max_backup_age_s"] {
        assert_eq!(purpose(&world, "cache")[expected], before[expected]);
    }
}
