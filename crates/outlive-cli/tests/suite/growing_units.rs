//! A unit's file grows when it is told a larger size, or by itself.

use serde_json::Value;

use crate::support::site::{Site, eventually};
use crate::support::{Process, World, noise, serving};

/// Starts a server on the world's medium with this size.
fn serve(world: &World, size: &str, more: &[&str]) -> Process {
    let media = format!("file:{},size={size}", world.medium().display());
    let server = Process::start(world.command([&serving(&media), more].concat()));
    assert!(server.line().starts_with("ready"));
    server
}

fn unit(world: &World) -> Value {
    world.json(&["status"])[0]["units"][0].clone()
}

const CREATE: [&str; 5] = ["region", "create", "large", "--size", "24MiB"];
const NO_SPACE: i32 = 6;

#[test]
fn a_given_size_is_a_limit_until_a_larger_one_is_given() {
    let world = World::new();
    let state = noise(1, 10_000);
    let server = serve(&world, "16MiB", &[]);
    world.create_small("kept");
    world.ok_with_input(&["save", "kept"], &state);
    world.fails(&CREATE, NO_SPACE, "--grow");
    assert!(unit(&world)["growable_bytes"].is_null());
    server.kill();

    let _server = serve(&world, "48MiB", &[]);
    assert_eq!(unit(&world)["media_bytes"], 48 << 20);
    world.ok(&CREATE);
    assert_eq!(world.ok(&["load", "kept"]), state);
}

#[test]
fn a_unit_grows_by_itself_while_its_disk_has_room() {
    let world = World::new();
    let server = serve(&world, "16MiB", &["--grow"]);
    if unit(&world)["growable_bytes"].as_u64().unwrap() < 1 << 30 {
        return println!("SKIPPED: the temporary folder's disk is nearly full");
    }
    world.ok(&CREATE);
    let state = noise(2, 1 << 20);
    world.ok_with_input(&["save", "large"], &state);
    // Regions that are created together each get their own new space.
    std::thread::scope(|scope| {
        for name in ["a", "b", "c", "d"] {
            let world = &world;
            scope.spawn(move || world.ok(&["region", "create", name, "--size", "8MiB"]));
        }
    });
    let status = String::from_utf8(world.ok(&["status"])).unwrap();
    assert!(!status.contains("NEARLY FULL"), "{status}");
    let grown = unit(&world)["media_bytes"].clone();
    let too_large = ["region", "create", "huge", "--size", "1000TiB"];
    world.fails(&too_large, NO_SPACE, "its disk can spare");
    server.kill();

    world.ok(&["fsck", world.medium().to_str().unwrap()]);
    let _server = serve(&world, "16MiB", &["--grow"]);
    assert_eq!(unit(&world)["media_bytes"], grown);
    assert_eq!(world.ok(&["load", "large"]), state);
}

#[test]
fn a_region_is_created_while_a_unit_is_down_that_must_grow_for_it() {
    let mut site = Site::new(3);
    (site.size, site.unit_arguments) = ("16MiB", vec!["--grow"]);
    let (world, (mut units, _manager)) = (&site.world, site.start());
    if unit(world)["growable_bytes"].as_u64().unwrap() < 1 << 30 {
        return println!("SKIPPED: the temporary folder's disk is nearly full");
    }
    // A unit grows only by what is missing, so this leaves them without free space.
    world.ok(&CREATE);
    let lost = site.host_of("large", false);
    units.remove(lost).kill();
    eventually(|| site.members("large").iter().any(|it| it["reachable"] == false));

    world.ok(&["region", "create", "orders", "--size", "8MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    assert_eq!(site.hosts_of("orders", false)[2], lost);
    let _returned = site.unit(lost);
    world.ok(&["status", "--check", "--wait", "50s"]);
    units.remove(0).kill();
    assert_eq!(world.ok(&["load", "orders"]), b"state");
}

#[test]
fn only_a_file_grows() {
    let arguments = [&serving("memory:size=16MiB")[..], &["--grow"]].concat();
    World::in_memory().fails(&arguments, 2, "only a medium in a file");
}
