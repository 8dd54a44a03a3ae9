//! The region of a key-value pair grows with its state.

use redis::cmd;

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

fn status(world: &World) -> String {
    world.run(&["status"]).text()
}

#[test]
fn a_mirrored_pair_takes_ten_times_its_first_limit_and_its_backup_and_a_copy_have_it_all() {
    let site = Site::new(3);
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
    for key in 0..260 {
        assert!(cmd("GET").arg(key).query::<Vec<u8>>(&mut other).unwrap() == noise(key, VALUE_BYTES));
    }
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
fn only_a_manager_that_allows_it_lets_other_identities_grow_their_regions() {
    for (allowed, grows) in [(&[][..], false), (&["--owners-grow"], true)] {
        let world = World::with_media("64MiB");
        let _serve = world.serve_with(allowed);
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
