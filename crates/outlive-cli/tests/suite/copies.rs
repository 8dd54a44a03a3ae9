//! How many copies regions get on three hosts, how that is changed, and what `status` says about
//! it.

use std::fs;
use std::io::Write;
use std::time::Duration;

use outlive::group::Group;
use outlive::{Bytes, Context, OpenOptions, Session};
use serde_json::Value;

use crate::run::can_run_programs;
use crate::support::Process;
use crate::support::site::{Site, eventually};
use crate::three_mirrors::rule;

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 10;
const PATIENCE: Duration = Duration::from_secs(60);

fn await_ok(site: &Site) {
    eventually(|| site.status().starts_with("ok "));
}

#[test]
fn a_pair_is_mirrored_by_default_and_a_member_that_asks_for_other_copies_is_told() {
    let site = Site::new(3);
    let (_units, _manager) = site.start();
    let first = Process::start(site.world.member("8MiB"));
    first.await_role("primary");
    assert_eq!(rule(&site.world, "cache"), (3, 2));
    let (mut second, log) = (site.world.member("8MiB"), site.world.path("second.log"));
    second.args(["--copies", "2"]);
    let second = Process::start_logging(second, &log);
    second.await_role("backup");
    let said = fs::read_to_string(log).unwrap();
    assert!(
        said.contains("`outlive region mirror cache --copies 2`"),
        "{said}"
    );
    await_ok(&site);
}

#[test]
fn the_directory_of_a_program_gets_the_copies_that_are_asked_for() {
    if !can_run_programs() {
        return;
    }
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let run = |name: &str, dir: &str, more: &[&str], script: &str| {
        let dir = site.world.path(dir);
        fs::create_dir(&dir).unwrap();
        let dir = dir.to_str().unwrap();
        let run = ["run", "--name", name, "--size", "24MiB", "--dir", dir];
        let program = ["--", "sh", "-c", script, "sh", dir];
        site.world.ok(&[&run[..], more, &program].concat())
    };
    // Enough for a snapshot, so that the file lies in the region's raw part.
    let write = r#"for _ in 1 2 3; do seq 300000 > "$1/f" && sync "$1/f"; done"#;
    run("two", "a", &["--copies", "2"], write);
    run("three", "b", &[], write);
    assert_eq!(
        [rule(&site.world, "two"), rule(&site.world, "three")],
        [(2, 1), (3, 2)]
    );
    site.await_whole("two");
    units.remove(site.host_of("two", false)).kill();
    for (name, dir) in [("two", "c"), ("three", "d")] {
        assert_eq!(run(name, dir, &[], r#"tail -n 1 "$1/f""#), b"300000\n");
    }
}

#[test]
fn a_region_keeps_its_copies_and_its_sets_when_it_is_resized_renamed_and_copied() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    let cases = [
        ("two", &["--copies", "2"][..], (2, 1)),
        ("one", &["--copies", "1"], (1, 1)),
        ("three", &["--min-copies", "1"], (3, 1)),
    ];
    for (name, copies, expected) in cases {
        world.ok(&[&["region", "create", "new", "--size", "1MiB"], copies].concat());
        world.ok_with_input(&["save", "new"], b"kept");
        world.ok(&["region", "resize", "new", "--size", "2MiB"]);
        world.ok(&["region", "resize", "new", "--slots", "3"]);
        world.ok(&["region", "rename", "new", name]);
        assert_eq!(rule(&site.world, name), expected);
    }
    world.ok(&["copy", "one", "spare"]);
    assert_eq!(rule(&site.world, "spare"), (3, 2));
    await_ok(&site);
    units.remove(site.host_of("two", false)).kill();
    for name in ["two", "three", "spare"] {
        assert_eq!(world.ok(&["load", name, "--retry-for", "60s"]), b"kept");
    }
}

#[test]
fn a_group_is_mirrored_by_default() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let session = Session::connect(&Context::load(&site.world.path("context.json")).unwrap()).unwrap();
    let group = Group::new(&session, "model");
    let mut coordinator = group.coordinator().unwrap();
    let save = |rank| group.member(rank).save([Bytes::from_static(b"shard")]).unwrap();
    coordinator.commit([0, 1].map(save).into(), b"step 1").unwrap();
    let rules = ["model", "model.0", "model.1"].map(|region| rule(&site.world, region));
    assert_eq!(rules, [(3, 2); 3]);
    for region in ["model", "model.1"] {
        let take_over = ["append", region, "--take-over"];
        site.world
            .fails_with_input(&take_over, b"x", 14, "a group's checkpoints");
    }
    await_ok(&site);
    units.remove(0).kill();
    assert_eq!(group.manifest().unwrap().unwrap().shards.len(), 2);
}

#[test]
fn status_names_a_single_copy_and_is_ok_only_if_that_is_intended() {
    let site = Site::new(3);
    let (_units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["unit", "drain", &site.address(2)]);
    for name in ["old", "scratch"] {
        world.ok(&["region", "create", name, "--size", "1MiB"]);
    }
    world.ok(&["region", "create", "plain", "--size", "1MiB", "--raw"]);
    let status = site.status();
    assert!(
        status.starts_with("ONE COPY ") && status.contains("End the drain"),
        "{status}"
    );
    world.ok(&["region", "mirror", "scratch", "--copies", "1"]);
    let status = site.status();
    assert!(
        status.starts_with("ONE COPY    region old: the only copy is on 127."),
        "{status}"
    );
    world.ok(&["unit", "add", &site.address(2)]);
    eventually(|| world.json(&["region", "show", "old"])[0]["copies"] == 3);
    assert!(site.status().starts_with("ONE COPY "), "the second copy is empty");
    world.ok_with_input(&["save", "old"], b"fills it");
    await_ok(&site);
    eventually(|| rule(world, "old") == (3, 2));
    let status = site.status();
    let noted = |name| {
        status
            .lines()
            .any(|line| line.starts_with("NOTE ") && line.contains(name))
    };
    assert!(noted("scratch") && noted("plain") && !noted("old"), "{status}");
}

/// On three hosts the witness must leave before its unit can join as a mirror, and the reverse.
#[test]
fn a_region_in_use_goes_from_two_copies_to_three_and_back() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "2MiB", "--copies=2"]);
    let witness = site.host_of("orders", true);
    let (mut writer, mut lines) = site.writer();
    let mut append = |line: &str| {
        writeln!(lines, "{line}").unwrap();
        writer.json_line()["copies"].clone()
    };
    append("one");
    world.ok(&["region", "mirror", "orders", "--copies", "3"]);
    assert!(!site.status().starts_with("ok "));
    await_ok(&site);
    assert_eq!(rule(&site.world, "orders"), (3, 2));
    assert_eq!(site.hosts_of("orders", false)[2], witness);
    assert_ne!(append("two"), Value::Null);
    world.ok(&["region", "mirror", "orders", "--copies", "2"]);
    eventually(|| site.hosts_of("orders", true) == [witness]);
    await_ok(&site);
    assert_eq!(rule(&site.world, "orders"), (2, 1));
    units.remove(site.host_of("orders", false)).kill();
    append("three");
    drop(lines);
    assert_eq!(writer.wait(), 0);
    assert_eq!(
        world.ok(&["load", "orders", "--updates", "--lines"]),
        b"one\ntwo\nthree\n"
    );
}

#[test]
fn one_of_three_copies_moves_to_a_fourth_host() {
    let site = Site::new(4);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&["region", "create", "orders", "--size", "2MiB", "--copies", "1"]);
    let (writer, mut lines) = site.writer();
    writeln!(lines, "kept").unwrap();
    writer.json_line();
    let three = ["region", "mirror", "orders", "--copies", "3"];
    world.fails(&three, USAGE, "--min-copies 1");
    world.ok(&[&three[..], &["--min-copies", "1"]].concat());
    await_ok(&site);
    world.ok(&["region", "mirror", "orders", "--min-copies", "2"]);
    assert_eq!(rule(&site.world, "orders"), (3, 2));
    // The refusal leaves the folder for the new unit.
    world.run(&["unit", "add", &site.address(3), "--retry-for", "0s"]);
    let _new = site.unit(3);
    world.ok(&["unit", "add", &site.address(3)]);
    world.ok(&["unit", "drain", &site.address(0)]);
    eventually(|| world.run(&["unit", "rm", &site.address(0)]).code == 0);
    assert_eq!(site.hosts_of("orders", false), [1, 2, 3]);
    units.drain(..2).for_each(Process::kill);
    assert_eq!(
        world.ok(&["load", "orders", "--updates", "--retry-for", "60s"]),
        b"kept"
    );
}

#[test]
fn commits_wait_for_the_minimum_of_copies_until_it_is_lowered_as_status_says() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    world.ok(&[
        "region",
        "create",
        "orders",
        "--size",
        "2MiB",
        "--copies=2",
        "--min-copies=2",
    ]);
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let options = OpenOptions {
        retry_for: Some(PATIENCE),
        ..OpenOptions::default()
    };
    let primary = session.primary("orders", &options).unwrap();
    assert_eq!(primary.append(b"one").unwrap().wait().unwrap().copies, 2);
    await_ok(&site);
    assert!(
        site.status()
            .contains("NOTE        region orders: a commit needs every copy")
    );
    let committed = primary.committed();
    units.remove(site.host_of("orders", false)).kill();
    let waiting = primary.append(b"two").unwrap();
    eventually(|| site.status().contains("NO COMMITS  region orders: "));
    assert!(
        site.status()
            .contains("`outlive region mirror orders --min-copies 1`")
    );
    assert_eq!(primary.committed(), committed);
    world.ok(&["region", "mirror", "orders", "--min-copies", "1"]);
    assert_eq!(waiting.wait_for(PATIENCE).unwrap().unwrap().copies, 1);
}

#[test]
fn the_owner_goes_by_another_minimum_as_soon_as_the_command_has_returned() {
    let site = Site::new(3);
    let (mut units, manager) = site.start();
    let world = &site.world;
    world.ok(&[
        "region",
        "create",
        "orders",
        "--size",
        "2MiB",
        "--copies=2",
        "--min-copies=2",
    ]);
    let mirror = site.host_of("orders", false);
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    await_ok(&site);
    world.ok(&["region", "mirror", "orders", "--min-copies", "1"]);
    // No manager is left to tell it.
    manager.kill();
    units.remove(mirror).kill();
    let committed = primary.append(b"one").unwrap().wait_for(PATIENCE);
    assert_eq!(committed.unwrap().unwrap().copies, 1);
}

#[test]
fn three_copies_go_on_without_one_and_two_that_are_both_needed_wait_for_it() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let world = &site.world;
    for (name, copies) in [("orders", "--copies=2"), ("three", "--copies=3")] {
        world.ok(&[
            "region",
            "create",
            name,
            "--size",
            "2MiB",
            copies,
            "--min-copies=2",
        ]);
    }
    let (mut writer, mut lines) = site.writer();
    writeln!(lines, "one").unwrap();
    writer.json_line();
    let lost = site.host_of("orders", false);
    units.remove(lost).kill();
    writeln!(lines, "two").unwrap();
    let append = ["append", "three", "--retry-for", "60s"];
    assert_eq!(world.json_with_input(&append, b"one")[0]["copies"], 2);
    units.insert(lost, site.unit(lost));
    assert_eq!(writer.json_line()["copies"], 2, "it was not acknowledged on one");
    drop(lines);
    assert_eq!(writer.wait(), 0);

    // A command does not wait for ever, and stores nothing.
    await_ok(&site);
    units.remove(lost).kill();
    let save = ["save", "orders", "--retry-for", "1s"];
    let said = world.fails_with_input(&save, b"no", UNREACHABLE, "orders --min-copies 1");
    assert!(said.contains(&site.hosts[lost].ip().to_string()), "{said}");
    assert_eq!(world.ok(&["load", "orders", "--updates"]), b"onetwo");
}
