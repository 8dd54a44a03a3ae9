//! A follower that copies nothing keeps the status from `ok`, whatever else happens.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use outlive_server::health::Kind;
use rustix::process::Signal;

use super::{await_log, following, shop, status};
use crate::health::paste_remedy;
use crate::support::site::eventually;
use crate::support::{Process, World};

fn wrapped(program: &str, args: &[&str], inner: &Command) -> Command {
    let mut outer = Command::new(program);
    outer
        .args(args)
        .arg(inner.get_program())
        .args(inner.get_args())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    outer
}

fn has_alarm(world: &World, text: &str) -> bool {
    let problems = status(world)["problems"].to_string();
    problems.contains("backup_old") && problems.contains(text)
}

#[test]
fn a_follower_without_a_grant_on_the_restored_region_is_missed_by_every_manager() {
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    let context = &world.path("keeper.json").display().to_string();
    world.ok(&["access", "issue", "keeper", "--output", context]);
    let grant = || world.ok(&["region", "grant", "shop", "--reader", "keeper"]);
    grant();
    let follower = following(
        &world,
        world.command(["--json", "--context", context]),
        place,
        "backup.log",
    );
    world.ok(&["region", "rm", "shop", "--yes"]);
    assert!(has_alarm(&world, "no region has that name"));
    world.ok(&["restore", place]);
    assert!(has_alarm(&world, "--reader keeper"));
    await_log(&world, "backup.log", "keeps trying");
    let _server = world.serve_again(&server.kill());
    assert!(has_alarm(&world, "may not read"));
    grant();
    await_log(&world, "backup.log", "works again");
    eventually(|| !has_alarm(&world, ""));

    follower.kill();
    world.ok(&["region", "rename", "shop", "other"]);
    assert!(has_alarm(&world, "no region has that name"));
    world.ok(&["backup", "forget", "shop"]);
    assert!(!has_alarm(&world, ""));
}

#[test]
fn the_remedy_for_a_dead_follower_leaves_the_regions_other_backup_alone() {
    let world = World::new();
    let server = world.serve();
    let healthy = &shop(&world);
    let retired = &world.path("NAME's folder").display().to_string();
    let follower = following(&world, world.command(["--json"]), retired, "backup.log");
    eventually(|| status(&world)["backups"][0]["follows"] == true);
    // The catalog's changes are durable in order.
    world.create_small("later");
    follower.kill();
    let _server = world.serve_again(&server.kill());
    world.ok(&["backup", "shop", "--to", healthy]);

    paste_remedy(&world, Kind::BackupOld);
    assert!(!has_alarm(&world, ""));
    assert_eq!(status(&world)["backups"][0]["target"], **healthy);
}

#[test]
fn a_single_run_does_not_stand_in_for_a_dead_follower() {
    let world = World::new();
    let mut server = world.serve();
    let place = &shop(&world);
    following(&world, world.command(["--json"]), place, "backup.log").kill();
    for _ in 0..2 {
        server = world.serve_again(&server.kill());
        world.ok(&["backup", "shop", "--to", place]);
        assert!(has_alarm(&world, "has not reported"));
    }
}

#[test]
fn the_same_path_on_another_host_is_another_place() {
    let can_unshare = Command::new("unshare")
        .args(["--uts", "hostname", "far"])
        .output();
    if !can_unshare.is_ok_and(|it| it.status.success()) {
        return eprintln!("SKIPPED: it takes root and `unshare`");
    }
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    let near = world.command(["--json"]);
    let script = r#"hostname far && exec "$0" "$@""#;
    let far = wrapped("unshare", &["--uts", "sh", "-c", script], &near);
    following(&world, far, place, "far.log").kill();
    fs::remove_dir_all(place).unwrap();
    let _server = world.serve_again(&server.kill());
    let _near = following(&world, near, place, "near.log");
    assert!(has_alarm(&world, "on far"));
}

#[test]
fn a_follower_that_is_refused_at_its_start_is_missed_until_one_works() {
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    fs::create_dir_all(place).unwrap();
    fs::write(format!("{place}/stray"), "file").unwrap();
    world.fails(&["backup", "shop", "--follow", "--to", place], 2, "other files");
    assert!(has_alarm(&world, "other files"));
    let _server = world.serve_again(&server.kill());
    assert!(has_alarm(&world, ""));
    fs::remove_dir_all(place).unwrap();
    let mut follower = following(&world, world.command(["--json"]), place, "backup.log");
    follower.signal(Signal::INT);
    assert_eq!(follower.wait(), 0);
    assert!(!has_alarm(&world, ""));
}

#[test]
fn a_follower_finds_objects_that_were_cut_and_copies_the_state_anew() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    world.ok(&["backup", "shop", "--to", place]);
    let entries = |path| fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
    for object in entries(format!("{place}/data/1").into()).flat_map(entries) {
        fs::write(&object, &fs::read(&object).unwrap()[..30]).unwrap();
    }
    let _follower = following(&world, world.command(["--json"]), place, "backup.log");
    await_log(&world, "backup.log", "copied again");
    eventually(|| has_alarm(&world, "is damaged"));
    assert!(world.run(&["backup", "ls", place]).stderr.contains("damaged"));
    eventually(|| world.run(&["restore", place, "--as", "again"]).code == 0);
    assert_eq!(world.ok(&["load", "again"]), b"state");
}

#[test]
fn a_follower_that_stands_by_for_another_sites_writer_has_failed() {
    let (world, other) = (World::new(), World::new());
    let _servers = (world.serve(), other.serve());
    let place = &shop(&world);
    shop(&other);
    let follower = following(&world, world.command(["--json"]), place, "backup.log");
    follower.stop();
    other.ok(&["backup", "shop", "--to", place, "--take-over"]);
    let _rival = following(&other, other.command(["--json"]), place, "backup.log");
    follower.signal(Signal::CONT);
    eventually(|| has_alarm(&world, "a place of its own"));
}

#[test]
fn a_follower_that_loses_its_terminal_sends_the_last_commits_and_is_missed() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    // The tests themselves may run under `nohup`.
    let command = wrapped("env", &["--default-signal=HUP"], &world.command(["--json"]));
    let mut follower = following(&world, command, place, "backup.log");
    world.ok_with_input(&["append", "shop"], b"last");
    follower.signal(Signal::HUP);
    assert_eq!(follower.wait(), 0);
    assert!(has_alarm(&world, "SIGHUP"));
    world.ok(&["restore", place, "--as", "again"]);
    assert_eq!(world.ok(&["load", "again", "--updates", "--lines"]), b"last\n");
}

#[test]
fn a_follower_that_is_ended_while_its_store_is_silent_is_missed() {
    let world = World::new();
    let _server = world.serve();
    shop(&world);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = world.command(["backup", "shop", "--follow", "--to", "s3://bucket/shop"]);
    command
        .env(
            "AWS_ENDPOINT_URL",
            format!("http://{}", silent.local_addr().unwrap()),
        )
        .env("AWS_ALLOW_HTTP", "true")
        .env("AWS_ACCESS_KEY_ID", "key")
        .env("AWS_SECRET_ACCESS_KEY", "secret");
    let mut follower = Process::start_logging(command, &world.path("backup.log"));
    let _request = silent.accept().unwrap();
    follower.signal(Signal::TERM);
    assert_ne!(follower.wait(), 0);
    assert!(has_alarm(&world, "without the last commits"));
}

#[test]
fn a_periodic_backup_that_is_refused_has_failed() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    world.ok(&["backup", "shop", "--to", place]);
    std::fs::remove_dir_all(format!("{place}/heads")).unwrap();
    assert_ne!(world.run(&["backup", "shop", "--to", place]).code, 0);
    assert!(has_alarm(&world, "holds other files"));
}

#[test]
fn a_reader_ends_only_the_watches_that_it_has_set() {
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    let [context, own] = &["viewer.json", "own"].map(|it| world.path(it).display().to_string());
    world.ok(&["access", "issue", "viewer", "--output", context]);
    world.ok(&["region", "grant", "shop", "--reader", "viewer"]);
    let as_viewer = |line: &[&str]| {
        world
            .run(&[&["--context", context, "backup"], line].concat())
            .code
    };
    let job = |age| as_viewer(&["shop", "--to", own, "--max-age", age]);
    let watch = || crate::purposes::purpose(&world, "shop")["max_backup_age_s"].as_u64();
    assert_eq!(job("1h"), 0);
    let _server = world.serve_again(&server.kill());
    assert_eq!((job("2h"), as_viewer(&["forget", "shop"]), watch()), (0, 0, None));

    world.ok(&["backup", "shop", "--to", place, "--max-age", "2h"]);
    assert_eq!([job("2h"), job("1h"), job("2h"), job("0s")], [0, 0, 9, 9]);
    assert_eq!(as_viewer(&["forget", "shop"]), 9);
    assert_eq!(as_viewer(&["forget", "shop", "--to", place]), 9);
    assert_eq!(as_viewer(&["forget", "shop", "--to", own]), 0);
    assert_eq!(status(&world)["backups"][0]["target"], **place);
    assert_eq!(watch(), Some(3600));
    world.ok(&["region", "grant", "shop", "--owner", "viewer"]);
    assert_eq!((as_viewer(&["forget", "shop"]), watch()), (0, None));
}
