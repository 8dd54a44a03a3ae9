//! `outlive backup` and `outlive restore` as processes. `outlive-backup` tests their logic.

mod alarms;
mod jumps;
mod keys;
mod s3;
mod whole_site;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::time::UNIX_EPOCH;

use outlive::{Context, Session};
use rustix::process::Signal;
use serde_json::Value;

use crate::expiry::clock::Clock;
use crate::support::site::{Site, eventually};
use crate::support::{Process, World, find, flip};

/// Creates the region `shop`, and returns a place for its backup.
fn shop(world: &World) -> String {
    world.create_small("shop");
    world.ok_with_input(&["save", "shop"], b"state");
    world.path("a place#1%/shop").display().to_string()
}

/// Starts a backup that follows and logs to `log`, and waits until it has caught up.
fn following(world: &World, mut command: Command, place: &str, log: &str) -> Process {
    command.args(["backup", "shop", "--follow", "--to", place]);
    let process = Process::start_logging(command, &world.path(log));
    assert_eq!(process.json_line()["event"], "following");
    process
}

fn await_log(world: &World, log: &str, text: &str) {
    eventually(|| fs::read_to_string(world.path(log)).unwrap().contains(text));
}

fn status(world: &World) -> Value {
    world.json(&["status"]).remove(0)
}

#[test]
fn followers_take_turns_and_outlast_a_kill_and_their_server() {
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    let follow = |log| {
        following(
            &world,
            world.command(["--json", "--retry-for", "30s"]),
            place,
            log,
        )
    };
    let append = |text: &str| world.ok_with_input(&["append", "shop"], text.as_bytes());
    let killed = follow("killed.log");
    append("1");
    killed.kill();
    let (mut first, mut second) = (follow("first.log"), follow("second.log"));
    append("2");
    await_log(&world, "first.log", "another process backs up");
    second.signal(Signal::TERM);
    assert_eq!(
        (second.wait(), &first.json_line()["event"]),
        (0, &"following".into())
    );

    let _server = world.serve_again(&server.kill());
    eventually(|| status(&world)["backups"][0]["follows"] == true);
    append("3");
    first.signal(Signal::TERM);
    assert_eq!(first.wait(), 0);
    assert_eq!(
        world.json(&["backup", "verify", place])[0]["times"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    world.ok(&["restore", place, "--as", "again"]);
    assert_eq!(world.ok(&["load", "again", "--updates", "--lines"]), b"1\n2\n3\n");
}

#[test]
fn a_backup_that_fails_at_its_start_is_a_problem_however_many_others_work() {
    let world = World::new();
    let _server = world.serve();
    let place = std::path::Path::new(&shop(&world)).to_owned();
    std::fs::create_dir_all(&place).unwrap();
    std::fs::write(place.join("heads"), "").unwrap();
    let back_up = |place: &std::path::Path| {
        world
            .run(&["backup", "shop", "--to", place.to_str().unwrap()])
            .code
    };
    assert_ne!(back_up(&place), 0);
    for day in 0..5 {
        assert!(world.run(&["status"]).text().contains("OLD BACKUP"), "{day}");
        assert_eq!(back_up(&world.path(&format!("day{day}"))), 0);
    }
}

#[test]
fn no_reader_stays_on_a_mirror_that_never_learns_that_it_was_dropped() {
    for mirror in 0..2 {
        let site = Site::new(3);
        let (units, manager) = site.start();
        let (world, place) = (&site.world, &shop(&site.world));
        let follower = following(world, world.command(["--json"]), place, "backup.log");
        let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
        // Each reads whichever mirror answers it last.
        let mut readers = [(); 8].map(|()| session.backup("shop").unwrap());
        readers
            .iter_mut()
            .for_each(|reader| drop(reader.read_new().unwrap()));
        let dropped = &units[site.hosts_of("shop", false)[mirror]];
        follower.stop();
        dropped.stop();
        world.ok_with_input(&["--retry-for", "50s", "append", "shop"], b"on one mirror");
        // Nothing resyncs the mirror.
        manager.kill();
        dropped.signal(Signal::CONT);
        follower.signal(Signal::CONT);
        for reader in &mut readers {
            eventually(|| reader.read_new().is_ok_and(|fresh| !fresh.sets.is_empty()));
        }
        let now_ms = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let until_ms = || world.json(&["backup", "ls", place])[0]["times"][0]["until_unix_ms"].as_u64();
        eventually(|| until_ms() > Some(now_ms));
        let other = World::new();
        let _server = other.serve();
        other.ok(&["restore", place]);
        assert_eq!(
            other.ok(&["load", "shop", "--updates", "--lines"]),
            b"on one mirror\n"
        );
    }
}

#[test]
fn status_and_metrics_show_the_age_and_a_failure_to_those_who_see_the_region() {
    let world = World::new();
    let server = world.serve();
    let place = &shop(&world);
    world.ok(&["backup", "shop", "--to", place]);
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    assert!(
        world
            .run(&["status"])
            .text()
            .contains(&format!("the backup of shop in {place} on {host} is "))
    );
    assert!(
        server
            .scrape()
            .contains("outlive_backup_age_seconds{region=\"shop\"")
    );
    let stranger = &world.path("stranger.json").display().to_string();
    world.ok(&["access", "issue", "stranger", "--output", stranger]);
    assert_eq!(
        world.json(&["status", "--context", stranger])[0]["backups"][0],
        Value::Null
    );

    let [mut standby, mut writer] =
        ["a.log", "b.log"].map(|log| following(&world, world.command(["--json"]), place, log));
    standby.signal(Signal::TERM);
    assert_eq!(standby.wait(), 0);
    await_log(&world, "a.log", "no last commits");
    fs::remove_dir_all(format!("{place}/data/1")).unwrap();
    writer.signal(Signal::TERM);
    assert_eq!(writer.wait(), 11);
    let renewed = world.run(&["backup", "shop", "--to", place]);
    assert!(renewed.code == 11 && renewed.stderr.contains("copied again"));
    world.fails(&["backup", "shop", "--to", place], 11, "is missing");
    assert!(server.scrape().contains("outlive_problem{kind=\"backup_old\""));
}

#[test]
fn the_next_manager_misses_a_follower_that_has_died_until_it_is_forgotten() {
    let world = World::new();
    let mut server = world.serve();
    let place = &shop(&world);
    let is_missed = || status(&world)["problems"].to_string().contains("backup_old");
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let mut follower = following(&world, world.command(["--json"]), place, "backup.log");
        eventually(|| status(&world)["backups"][0]["follows"] == true);
        // The catalog's changes are durable in order.
        world.create_small(&format!("after-{}", signal.as_raw()));
        follower.signal(signal);
        eventually(|| follower.has_ended());
        server = world.serve_again(&server.kill());
        assert_eq!(is_missed(), signal != Signal::INT);
    }
    assert_eq!(
        world.json(&["backup", "forget", "shop"])[0]["forgotten"][0],
        **place
    );
    assert!(!is_missed());
    let _server = world.serve_again(&server.kill());
    assert!(!is_missed());
}

#[test]
fn a_clock_that_jumps_while_a_backup_follows_gives_it_no_wrong_time() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    let Some(clock) = Clock::new(&world, "backup") else {
        return;
    };
    let _follower = following(&world, clock.on(world.command(["--json"])), place, "backup.log");
    clock.set(1);
    world.ok_with_input(&["append", "shop"], b"late");
    await_log(&world, "backup.log", "differs from the manager's");
    clock.set(0);
    await_log(&world, "backup.log", "works again");
    let until_ms = world.json(&["backup", "ls", place])[0]["times"][0]["until_unix_ms"].as_u64();
    assert!(u128::from(until_ms.unwrap()) <= UNIX_EPOCH.elapsed().unwrap().as_millis());
}

#[test]
fn a_place_that_is_emptied_gets_a_new_backup_only_once_it_is_forgotten() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    let follower = following(&world, world.command(["--json"]), place, "backup.log");
    eventually(|| fs::exists(format!("{place}/reserve")).unwrap());
    fs::rename(place, world.path("elsewhere")).unwrap();
    world.ok_with_input(&["append", "shop"], b"later");
    eventually(|| status(&world)["problems"].to_string().contains("has vanished"));
    follower.kill();
    for _restart in 0..2 {
        let refused = world.run(&["backup", "shop", "--to", place, "--follow"]);
        assert!(refused.stderr.contains("has vanished"));
    }
    world.fails(&["backup", "shop", "--to", place], 2, "backup forget shop --to");
    world.ok(&["backup", "forget", "shop"]);
    world.ok(&["backup", "shop", "--to", place]);
}

#[test]
fn a_job_whose_disk_is_not_mounted_is_refused_under_every_manager() {
    let world = World::new();
    let mut server = world.serve();
    let (place, disk) = (&shop(&world), world.path("disk"));
    for subject in ["shop", "--all"] {
        let job = ["backup", subject, "--to", place];
        world.ok(&job);
        fs::rename(place, &disk).unwrap();
        server = world.serve_again(&server.kill());
        world.fails(&job, 2, "has vanished");
        assert!(!fs::exists(place).unwrap());
        assert!(status(&world)["problems"].to_string().contains("has vanished"));
        fs::rename(&disk, place).unwrap();
        world.ok(&job);

        fs::remove_dir_all(place).unwrap();
        server = world.serve_again(&server.kill());
        world.ok(&["backup", "forget", subject, "--to", place]);
        world.ok(&job);
        fs::remove_dir_all(place).unwrap();
    }
}

#[test]
fn another_sites_region_does_not_take_the_place_of_a_living_follower() {
    let (world, other) = (World::new(), World::new());
    let _servers = (world.serve(), other.serve());
    let place = &shop(&world);
    shop(&other);
    let _follower = following(&world, world.command(["--json"]), place, "backup.log");
    other.fails(&["backup", "shop", "--to", place], 2, "a place of its own");
}

#[test]
fn what_was_given_up_before_it_was_copied_is_a_gap() {
    for command in ["save", "append"] {
        let world = World::new();
        let _server = world.serve();
        let place = &shop(&world);
        world.ok(&["backup", "shop", "--to", place]);
        let [kept, lost] = ["first update", "second update"].map(|text| {
            world.ok_with_input(&["append", "shop"], text.as_bytes());
            format!("@{:.3}", UNIX_EPOCH.elapsed().unwrap().as_secs_f64())
        });
        flip(&world.medium(), find(&world.medium(), b"second update"));
        world.ok_with_input(&[command, "shop", "--accept-loss"], b"anew");
        assert!(
            world
                .run(&["backup", "shop", "--to", place])
                .stderr
                .contains("has a gap")
        );
        for reader in ["ls", "verify"] {
            assert_eq!(
                world.json(&["backup", reader, place])[0]["times"]
                    .as_array()
                    .unwrap()
                    .len(),
                2
            );
        }
        world.fails(
            &["restore", place, "--at", &lost, "--as", "lost"],
            15,
            "has a gap",
        );
        world.ok(&["restore", place, "--at", &kept, "--as", "kept"]);
        assert_eq!(world.ok(&["load", "kept", "--updates"]), b"first update");
        world.ok(&["restore", place, "--as", "again"]);
        assert_eq!(
            world.ok(&["load", "again", "--all"]),
            world.ok(&["load", "shop", "--all"])
        );
    }
}

#[test]
fn a_job_with_a_doubtful_folder_continues_its_backup_with_a_warning() {
    let world = World::new();
    let _server = world.serve();
    shop(&world);
    let run = |place: &str| {
        let mut command = world.command(["backup", "shop", "--to", place]);
        crate::support::ends_well(command.current_dir(world.path("")), &[0]).stderr
    };
    run("./nas:shop");
    let said = run("nas:shop");
    assert!(said.contains("on this host"), "{said}");
}

#[test]
fn mistakes_are_refused_with_advice() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    let (used, new) = (&world.path("").display().to_string(), &format!("{place}-new"));
    world.create_small("other");
    fs::create_dir_all(place).unwrap();
    world.ok(&["backup", "shop", "--to", place]);
    for inner in fs::read_dir(place).unwrap() {
        assert_eq!(inner.unwrap().metadata().unwrap().mode() & 0o077, 0);
    }
    for (line, code, text) in [
        (&["backup", "shop"][..], 2, "--to"),
        (&["backup", "none", "--to", new], 3, "no such region"),
        (&["backup", "ls", new], 15, "no complete backup"),
        (&["backup", "shop", "--to", used], 2, "holds other files"),
        (&["backup", "other", "--to", place], 2, "backup of region shop"),
        (&["backup", "shop", "--to", "tape://drive"], 2, "a folder, s3://"),
        (
            &["backup", "shop", "--to", place, "--keep-for", "30"],
            2,
            "needs a unit",
        ),
        (
            &["backup", "shop", "--to", new, "--keep-for", "6m"],
            2,
            "6min or 186d",
        ),
        (
            &["backup", "shop", "--to", place, "--keep-for", "0s"],
            14,
            "--shorten",
        ),
        (&["backup", "shop", "--to", "user@nas:backups"], 2, "HOST:PATH"),
        (&["restore", place], 4, "region shop exists"),
        (&["restore", place, "--into", new], 2, "--as"),
        (&["restore", place, "--as", "a b"], 2, "no name"),
        (
            &["restore", place, "--at", "2001-12-26 14:05 +01:00"],
            15,
            "it begins at",
        ),
        (
            &["restore", place, "--at", "2999-12-26 14:05 UTC"],
            15,
            "it ends at",
        ),
    ] {
        world.fails(line, code, text);
    }
    assert!(!fs::exists(new).unwrap());

    let heads = fs::read_dir(format!("{place}/heads")).unwrap();
    let newest = heads.map(|head| head.unwrap().path()).max().unwrap();
    flip(&newest, 30);
    world.fails(&["backup", "verify", place], 13, "move that file away");
    fs::remove_file(newest).unwrap();
    world.ok(&["backup", "verify", place]);

    fs::rename(format!("{place}/heads"), new).unwrap();
    world.fails(&["backup", "shop", "--to", place], 2, "finish copying");
    fs::rename(new, format!("{place}/heads")).unwrap();
    world.ok(&["backup", "verify", place]);
}

#[test]
fn a_directory_is_restored_as_stored_if_the_temporary_folder_cannot_take_its_compaction() {
    if !crate::run::can_run_programs() {
        return;
    }
    let world = World::with_media("2GiB");
    let _serve = world.serve();
    let [dir, place, small, out] =
        ["shop", "stored", "small", "out"].map(|it| world.path(it).display().to_string());
    let script = "head -c 6000000 /dev/urandom > data; sync data; touch written; sleep 1000";
    let run = [
        "run", "--name", "shop", "--dir", &dir, "--size", "800MiB", "--", "sh", "-c", script,
    ];
    let mut running = Process::start(world.command(run));
    eventually(|| world.path("shop/written").exists());
    world.ok(&["backup", "shop", "--to", &place]);
    world.ok(&["stop", "shop"]);
    running.wait();

    let mount = r#"mkdir "$TMPDIR" && mount -t tmpfs -o size=2m small "$TMPDIR" && exec "$@""#;
    let before = ["--mount", "sh", "-c", mount, "sh"];
    let mut restore = world.wrapped("unshare", &before, &["restore", &place, "--as", "again"]);
    let said = crate::support::ends_well(restore.env("TMPDIR", small), &[0]).stderr;
    assert!(said.contains("the size of its original"), "{said}");
    world.fails(&["region", "show", "again+restoring"], 3, "again+restoring");
    let second = world.path("second").display().to_string();
    world.ok(&["backup", "again", "--to", &second]);
    world.ok(&["restore", &second, "--into", &out]);
    let data = |folder: &str| std::fs::read(world.path(folder).join("data")).unwrap();
    assert!(data("out") == data("shop"));
}
