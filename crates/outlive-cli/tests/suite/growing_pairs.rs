//! The region of a key-value pair grows with its state.

use redis::cmd;

use crate::joined_hosts::{self, ask, await_safe};
use crate::support::host::Host;
use crate::support::site::{Site, eventually};
use crate::support::{Process, World, noise};

const VALUE_BYTES: usize = 20_000;

/// A member with a region of 2 MiB at first, and a client of it.
fn member(world: &World, more: &[&str], role: &str) -> (Process, redis::Connection) {
    let mut command = world.member("2MiB");
    command.args(more);
    let member = Process::start(command);
    let client = redis::Client::open(format!("redis://{}", member.member_address())).unwrap();
    member.await_role(role);
    (member, client.get_connection().unwrap())
}

fn set(client: &mut redis::Connection, key: u64) -> redis::RedisResult<()> {
    cmd("SET").arg(key).arg(noise(key, VALUE_BYTES)).query(client)
}

fn assert_has(client: &mut redis::Connection, keys: u64) {
    for key in 0..keys {
        assert!(cmd("GET").arg(key).query::<Vec<u8>>(client).unwrap() == noise(key, VALUE_BYTES));
    }
}

fn status(world: &World) -> String {
    world.run(&["status"]).text()
}

#[test]
fn a_mirrored_pair_takes_ten_times_its_first_limit_and_its_backup_and_a_copy_have_it_all() {
    let mut site = Site::new(3);
    site.size = "128MiB";
    let (mut units, _manager) = site.start();
    let (first, mut client) = member(&site.world, &[], "primary");
    let (second, mut other) = member(&site.world, &[], "backup");
    (0..260).for_each(|key| set(&mut client, key).unwrap());
    eventually(|| site.status().starts_with("ok "));
    site.world.ok(&["scrub"]);
    site.world.ok(&["copy", "cache", "spare", "--copies", "1"]);
    units.remove(site.host_of("cache", false)).kill();
    first.kill();
    second.await_role("primary");
    assert_has(&mut other, 260);
}

#[test]
fn the_first_limit_for_snapshots_is_not_shown_as_the_present_one() {
    let world = World::new();
    let _serve = world.serve();
    let (_member, mut client) = member(&world, &[], "primary");
    (0..50).for_each(|key| set(&mut client, key).unwrap());
    // Only `region show` reads the region itself.
    let read = world.run(&["region", "show", "cache"]).text();
    assert!(read.contains(" MiB at most each\n"), "{read}");
    let told = world.run(&["status", "cache"]).text();
    assert!(
        told.contains("512 KiB at most each, unless the region has grown"),
        "{told}"
    );
}

#[test]
fn a_pair_grows_without_a_host_whose_mirror_later_has_every_key() {
    let mut hosts = [1, 2, 3].map(Host::new);
    // The smallest unit gets the witness.
    hosts[0].set_size("16MiB");
    hosts[1].set_size("128MiB");
    hosts[2].set_size("8MiB");
    let [lost, other, _witness] = joined_hosts::site(&hosts);
    let [small, _, Host { world, .. }] = &mut hosts;
    let patient = ["--retry-for", "50s", "--copies", "2"];
    let (first, mut client) = member(world, &patient, "primary");
    let (second, mut successor) = member(world, &patient, "backup");
    await_safe(world);
    lost.kill();
    eventually(|| status(world).contains("ONE COPY"));
    (0..260).for_each(|key| set(&mut client, key).unwrap());

    let (without_room, _) = small.start(&[]);
    eventually(|| status(world).contains("its unit lacks"));
    first.kill();
    second.await_role("primary");
    (260..520).for_each(|key| set(&mut successor, key).unwrap());
    without_room.kill();
    small.set_size("128MiB");
    let _returned = small.start(&[]);
    let (third, _) = member(world, &patient, "backup");
    await_safe(world);
    ask(world, &["scrub"]);

    // Only the mirror that has returned is left, and no member's memory.
    for process in [other, third, second] {
        process.kill();
    }
    let (_last, mut client) = member(world, &patient, "primary");
    assert_has(&mut client, 520);
}

#[test]
fn a_primary_uses_the_space_that_an_earlier_one_has_added() {
    let world = World::with_media("64MiB");
    let _serve = world.serve();
    member(&world, &[], "primary").0.kill();
    let context = outlive::Context::load(&world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    let session = session.declaring(outlive::layers::Declaration::maintenance());
    let options = outlive::OpenOptions {
        take_over: true,
        ..Default::default()
    };
    let earlier = session.primary("cache", &options).unwrap();
    earlier.extender().extend(32 << 20).unwrap();
    earlier.close().unwrap();
    let (_member, mut client) = member(&world, &[], "primary");
    (0..100).for_each(|key| set(&mut client, key).unwrap());
}

#[test]
fn status_warns_before_a_pair_is_full_and_its_remedy_works() {
    let world = World::with_media("64MiB");
    let _serve = world.serve();
    let (mut first, mut client) = member(&world, &["--max-size", "4MiB"], "primary");
    let refused = (0..).find(|key| set(&mut client, *key).is_err()).unwrap();
    assert!(refused > 50, "it has grown once: {refused}");
    eventually(|| status(&world).contains("a larger --max-size"));
    let (second, mut client) = member(&world, &[], "backup");
    first.signal(rustix::process::Signal::TERM);
    first.wait();
    second.await_role("primary");
    (refused..refused + 100).for_each(|key| set(&mut client, key).unwrap());
    eventually(|| !status(&world).contains("WARNING"));
}

#[test]
fn other_identities_grow_their_regions_up_to_the_administrators_limit() {
    for (limit, grows) in [(&[][..], true), (&["--owners-grow=2MiB"], false)] {
        let world = World::with_media("64MiB");
        let _serve = world.serve_with(limit);
        let context = world.path("carol.json");
        let context = context.to_str().unwrap();
        world.ok(&["access", "issue", "carol", "--output", context]);
        world.ok(&["region", "create", "cache", "--size", "2MiB", "--owner", "carol"]);
        let (_member, mut client) = member(&world, &["--context", context], "primary");
        assert_eq!((0..100).all(|key| set(&mut client, key).is_ok()), grows);
        eventually(|| status(&world).contains("--owners-grow") != grows);
    }
}

#[test]
fn an_owner_leaves_a_reserve_that_smaller_regions_and_administrators_can_use() {
    let world = World::with_media("64MiB");
    let _serve = world.serve_with(&["--owners-grow"]);
    let context = world.path("carol.json");
    let context = context.to_str().unwrap();
    world.ok(&["access", "issue", "carol", "--output", context]);
    for name in ["large", "small"] {
        let owners = ["--owner", "carol", "--owner", "administrator"];
        world.ok(&[&["region", "create", name, "--size", "1MiB"], &owners[..]].concat());
    }
    let resize = |name, size| ["region", "resize", name, "--size", size, "--context", context];
    world.fails(&resize("large", "58MiB"), 6, "leaves a reserve");
    world.ok(&resize("large", "52MiB"));
    world.ok(&resize("small", "3MiB"));
    world.ok(&["region", "resize", "large", "--size", "58MiB"]);
}

#[test]
fn a_full_unit_is_announced_before_a_pair_refuses_and_its_remedy_works() {
    let world = World::with_media("64MiB");
    let _serve = world.serve();
    let (_member, mut client) = member(&world, &[], "primary");
    let free = world.json(&["status"])[0]["units"][0]["free_bytes"]
        .as_u64()
        .unwrap();
    let rest = (free - (1 << 20)).to_string();
    world.ok(&["region", "create", "other", "--raw", "--size", &rest]);
    let snapshot = world.json(&["region", "show", "cache"])[0]["max_snapshot"].as_u64();
    let keys = snapshot.unwrap() / 16 * 15 / VALUE_BYTES as u64;
    (0..keys).for_each(|key| set(&mut client, key).unwrap());
    eventually(|| status(&world).contains("delete other regions"));
    world.ok(&["region", "delete", "other", "--yes"]);
    // A member rests after a growth that has failed.
    (keys..3 * keys).for_each(|key| eventually(|| set(&mut client, key).is_ok()));
    eventually(|| !status(&world).contains("delete other regions"));
}

#[test]
fn a_full_pair_is_still_full_after_a_takeover_without_requests() {
    let world = World::with_media("64MiB");
    let _serve = world.serve();
    let limit = ["--max-size", "2MiB"];
    let (first, mut client) = member(&world, &limit, "primary");
    let (second, _) = member(&world, &limit, "backup");
    (0..).find(|key| set(&mut client, *key).is_err());
    first.kill();
    second.await_role("primary");
    let _third = member(&world, &limit, "backup");
    eventually(|| status(&world).starts_with("FULL") && status(&world).contains("a larger --max-size"));
}

#[test]
fn a_growth_that_failed_in_silence_does_not_delay_the_warning() {
    let world = World::with_media("64MiB");
    let _serve = world.serve();
    let (_member, mut client) = member(&world, &["--max-size", "2MiB"], "primary");
    let snapshot = world.json(&["region", "show", "cache"])[0]["max_snapshot"].as_u64();
    for percent in [57, 80] {
        let keys = snapshot.unwrap() * percent / 100 / VALUE_BYTES as u64;
        // Enough for several snapshots.
        (0..4 * keys).for_each(|key| set(&mut client, key % keys).unwrap());
    }
    eventually(|| status(&world).contains("a larger --max-size"));
}

#[test]
fn a_large_pair_stays_below_four_times_its_state_is_ok_and_saves_itself_once_it_is_emptied() {
    let world = World::with_media("512MiB");
    let _serve = world.serve();
    let (first, mut client) = member(&world, &[], "primary");
    let (second, mut other) = member(&world, &[], "backup");
    let (keys, value) = (1000, noise(1, 80_000));
    for key in 0..keys {
        cmd("SET").arg(key).arg(&value).exec(&mut client).unwrap();
    }
    eventually(|| status(&world).starts_with("ok ") && !status(&world).contains("FULL"));
    let size = world.json(&["region", "show", "cache"])[0]["size"]
        .as_u64()
        .unwrap();
    assert!(size < 4 * keys * value.len() as u64, "{size}");

    first.kill();
    second.await_role("primary");
    assert_eq!(cmd("DBSIZE").query::<u64>(&mut other).unwrap(), keys);
    let saved_bytes = |client: &mut redis::Connection| {
        let info: redis::InfoDict = cmd("INFO").query(client).unwrap();
        info.get::<u64>("state_bytes").unwrap()
    };
    cmd("DEL")
        .arg(Vec::from_iter(350..keys))
        .exec(&mut other)
        .unwrap();
    eventually(|| saved_bytes(&mut other) / value.len() as u64 == 350);
    cmd("FLUSHALL").exec(&mut other).unwrap();
    eventually(|| (1..1000).contains(&saved_bytes(&mut other)));
}
