//! The default of three mirrors, the ways to it, and a third host that only votes.

use std::fs;
use std::io::Write;

use serde_json::Value;

use crate::joined_hosts::{ask, await_safe, store};
use crate::support::World;
use crate::support::host::Host;
use crate::support::site::{Site, eventually};

const FAILURE: i32 = 1;
const USAGE: i32 = 2;
const NO_SPACE: i32 = 6;
const NO_ACCESS: i32 = 9;

/// The copies that a region should have, and those that a commit needs.
pub(crate) fn rule(world: &World, region: &str) -> (u64, u64) {
    let region: Value = serde_json::from_str(&ask(world, &["--json", "region", "show", region])).unwrap();
    let number = |field: &str| region[field].as_u64().unwrap_or(1);
    (number("copies"), number("min_copies"))
}

#[test]
fn a_commit_while_one_host_is_down_survives_the_loss_of_another_disk() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    store(&site.world);
    units.pop().unwrap().kill();
    site.world
        .ok_with_input(&["--retry-for", "50s", "save", "orders"], b"sent");
    units.remove(0).kill();
    let _back = site.unit(2);
    assert_eq!(ask(&site.world, &["load", "orders"]), "sent");
}

#[test]
fn commits_leave_a_steadily_slow_mirror_out_until_it_keeps_up() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let disk = site.slow_down(&mut units, 1);
    store(&site.world);
    await_safe(&site.world);
    let (writer, mut lines) = site.writer();
    let mut copies = || {
        writeln!(lines, "order").unwrap();
        writer.json_line()["copies"].as_u64().unwrap()
    };
    eventually(|| copies() == 3);
    // Too little for a mirror to be late.
    fs::write(&disk, "flush=30ms").unwrap();
    eventually(|| (0..20).all(|_| copies() == 2));
    eventually(|| copies() == 2 && site.status().contains("is slower than the others"));
    fs::write(&disk, "flush=0ms").unwrap();
    eventually(|| copies() == 3);
}

#[test]
fn one_command_gives_three_mirrors_to_all_regions_that_fit() {
    let site = Site::new(3);
    let (_units, _manager) = site.start();
    let world = &site.world;
    let create = |name, size, copies| {
        ask(
            world,
            &["region", "create", name, "--size", size, "--copies", copies],
        )
    };
    create("orders", "1MiB", "2");
    create("single", "1MiB", "1");
    create("wide", "32MiB", "2");
    // Only the witness of that region has room for this one, and then none for a mirror.
    create("ballast", "36MiB", "1");
    assert!(site.status().contains("`outlive region mirror --all`"));
    let (writer, mut lines) = site.writer();
    writeln!(lines, "order").unwrap();
    writer.json_line();

    let converted = world.run(&["region", "mirror", "--all"]);
    assert_eq!(converted.code, FAILURE, "{}", converted.stderr);
    assert!(converted.stderr.ends_with("not changed: wide\n"));
    eventually(|| rule(world, "orders") == (3, 2));
    assert_eq!([rule(world, "single"), rule(world, "wide")], [(1, 1), (2, 1)]);
    writeln!(lines, "order").unwrap();
    assert_eq!(writer.json_line()["copies"], 3);
}

#[test]
fn a_unit_that_is_marked_as_a_witness_says_which_data_it_keeps_and_loses_it_first() {
    let mut site = Site::new(3);
    let manager = site.manager();
    let _large = [1, 2].map(|host| site.unit(host));
    site.size = "16MiB";
    let _small = site.unit(0);
    assert_eq!(manager.json_line()["event"], "ready");
    let world = &site.world;
    store(world);
    let wide = ["region", "create", "wide", "--size", "24MiB"];
    world.fails(&wide, NO_SPACE, "two copies (--copies 2)");
    let said = ask(world, &["unit", "add", &site.address(0), "--witness"]);
    assert!(said.contains("keeps the data of 1 region"), "{said}");
    assert!(site.status().contains("mirror NAME --copies 2"));
    ask(world, &wide);
    let (_writer, _lines) = site.writer();
    ask(world, &["region", "mirror", "--all", "--copies", "2"]);
    eventually(|| site.hosts_of("orders", true) == [0]);
}

#[test]
fn a_witness_joins_without_the_authoritys_key_and_keeps_the_site_going() {
    let [a, b, mut small] = [1, 2, 3].map(Host::new);
    small.set_size("8MiB");
    let (first, ready) = a.start(&["--site", &a.name]);
    let token = |at: usize| ready["token_files"][at].as_str().unwrap();
    let _second = b.join(token(0));
    let join = ["--site", &small.name, "--join", token(1), "--witness"];
    let (witness, _) = small.start(&join);
    store(&b.world);
    await_safe(&b.world);
    assert_eq!(rule(&b.world, "orders"), (2, 1));
    let keys = fs::read_dir(small.world.trust())
        .unwrap()
        .map(|it| it.unwrap().file_name());
    let keys = Vec::from_iter(keys.filter(|it| it.to_string_lossy().contains("key")));
    assert_eq!(keys, ["unit.key.pem"]);

    let other = Host::new(4);
    other.world.fails(
        &other.line(&["--site", &other.name, "--join", token(1)]),
        NO_ACCESS,
        "has been used",
    );
    witness.kill();
    small
        .world
        .fails(&small.line(&["--site", &other.name]), USAGE, "cannot move");
    // A service repeats its command line, and a person leaves the options out.
    small.start(&join).0.kill();
    let _witness = small.start(&[]);
    await_safe(&b.world);
    first.kill();
    b.world
        .ok_with_input(&["--retry-for", "50s", "save", "orders"], b"sent");
    assert_eq!(ask(&b.world, &["load", "orders"]), "sent");
    a.world.fails(&a.line(&["--witness"]), USAGE, "not of a witness");
}

#[test]
fn a_region_of_one_host_gets_three_mirrors_and_then_their_minimum() {
    let [a, b, c] = [1, 2, 3].map(Host::new);
    let (_first, ready) = a.start(&["--site", &a.name]);
    store(&a.world);
    let _others =
        [(b, 0), (c, 1)].map(|(host, at)| (host.join(ready["token_files"][at].as_str().unwrap()), host));
    eventually(|| rule(&a.world, "orders") == (3, 2));
    assert_eq!(ask(&a.world, &["load", "orders"]), "paid");
}
