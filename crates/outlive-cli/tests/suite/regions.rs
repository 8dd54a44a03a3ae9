//! Regions: create, list, show, resize, delete, and their mapping to the medium.

use crate::support::{World, noise};
use serde_json::json;

#[test]
fn a_region_is_made_shown_and_deleted_with_consent() {
    let world = World::new();
    let _serve = world.serve();
    let made = &world.json(&["region", "create", "orders", "--size", "5MB", "--slots", "3"])[0];
    assert_eq!(made["name"], "orders");
    assert_eq!(made["size"], 5_001_216, "rounded up to 4 KiB");
    assert_eq!(made["slots"], 3);
    assert_eq!(&world.json(&["region", "show", "orders"])[0]["id"], &made["id"]);
    world.ok(&["region", "create", "scratch", "--size", "1MiB", "--raw"]);
    let listed = world.json(&["region", "ls"]).remove(0);
    let names: Vec<&str> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|region| region["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["orders", "scratch"]);
    world.fails(&["region", "rm", "orders"], 14, "--yes");
    world.ok(&["region", "show", "orders"]);
    world.ok(&["region", "rm", "orders", "--yes"]);
    world.fails(&["region", "show", "orders"], 3, "orders");
    world.fails(&["save", "scratch"], 2, "scratch");
    world.fails(&["save", "absent"], 3, "`outlive region create`");
}

#[test]
fn the_lists_of_a_region_are_set_shown_and_checked() {
    let world = World::new();
    let serve = world.serve();
    let made = world.json(&[
        "region", "create", "orders", "--size", "1MiB", "--owner", "alice", "--owner", "bob", "--reader",
        "eve",
    ]);
    assert_eq!(made[0]["may_own"], json!(["alice", "bob"]));
    assert_eq!(made[0]["may_read"], json!(["eve"]));
    // An administrator who creates a region for other identities gets no right to it.
    world.fails_with_input(
        &["save", "orders"],
        b"state",
        9,
        "region grant orders --owner administrator",
    );
    let granted =
        String::from_utf8(world.ok(&["region", "grant", "orders", "--owner", "administrator"])).unwrap();
    assert!(
        granted.contains("administrator is now listed as owner"),
        "{granted}"
    );
    let denied = world.json(&["region", "deny", "orders", "--owner", "bob"]);
    assert_eq!(denied[0]["may_own"], json!(["administrator", "alice"]));
    world.ok_with_input(&["save", "orders"], b"state");
    let shown = String::from_utf8(world.ok(&["region", "show", "orders"])).unwrap();
    assert!(shown.contains("may own     administrator, alice"), "{shown}");
    assert!(shown.contains("may read    eve"), "{shown}");
    let listed = world.json(&["region", "ls", "--catalog"]);
    assert_eq!(listed[0][0]["may_own"], json!(["administrator", "alice"]));

    world.fails(&["region", "grant", "orders"], 2, "--owner");
    world.fails(
        &["region", "grant", "orders", "--owner", "a", "--reader", "b"],
        2,
        "--reader",
    );
    world.fails(&["region", "grant", "orders", "--reader", "a b"], 2, "identity");
    world.fails(
        &["region", "grant", "orders", "--reader", "system/unit"],
        2,
        "own processes",
    );
    world.fails(&["region", "deny", "nowhere", "--reader", "eve"], 3, "nowhere");
    serve.stop();
    world.ok(&["fsck", world.medium().to_str().unwrap()]);
}

#[test]
fn the_catalog_is_read_one_sidedly_and_says_the_same() {
    let world = World::new();
    let _serve = world.serve();
    for name in ["a", "b", "c"] {
        world.ok(&["region", "create", name, "--size", "1MiB"]);
    }
    world.ok_with_input(&["save", "b"], b"state");
    world.ok(&["region", "rm", "a", "--yes"]);
    let (manager, catalog) = (
        world.json(&["region", "ls"]).remove(0),
        world.json(&["region", "ls", "--catalog"]).remove(0),
    );
    for (one, other) in manager
        .as_array()
        .unwrap()
        .iter()
        .zip(catalog.as_array().unwrap())
    {
        for field in [
            "name",
            "id",
            "kind",
            "size",
            "slots",
            "generation",
            "extents",
            "created_unix_ms",
        ] {
            assert_eq!(one[field], other[field], "{field}");
        }
    }
    assert_eq!(catalog.as_array().unwrap().len(), 2);
}

#[test]
fn a_region_grows_and_keeps_what_it_holds() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], &noise(1, 100_000));
    world.ok_with_input(&["append", "orders", "--lines"], b"one\ntwo\n");
    world.fails_with_input(&["append", "orders"], &noise(2, 1 << 20), 5, "orders");
    world.ok(&["region", "resize", "orders", "--size", "8MiB"]);
    assert_eq!(world.json(&["region", "show", "orders"])[0]["size"], 8 << 20);
    assert!(world.ok(&["load", "orders"]) == noise(1, 100_000));
    world.ok_with_input(&["append", "orders"], &noise(2, 1 << 20));
    let updates = world.ok(&["load", "orders", "--updates"]);
    assert!(updates.starts_with(b"onetwo") && updates[6..] == noise(2, 1 << 20));
    world.fails(&["region", "resize", "orders", "--size", "1MiB"], 2, "");
}

#[test]
fn a_region_takes_larger_and_more_snapshots_and_keeps_those_it_has() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    let large = noise(1, 3 << 20);
    world.fails_with_input(
        &["save", "orders"],
        &large,
        5,
        "region resize orders --max-snapshot",
    );
    for state in ["first", "second"] {
        world.ok_with_input(&["save", "orders"], state.as_bytes());
    }
    world.ok_with_input(&["append", "orders"], b" and more");
    let log = world.json(&["log", "orders"]);
    let newest = log.last().unwrap()["sequence"].to_string();
    let first = log.iter().find(|set| set["kind"] == "snapshot").unwrap();

    let resize = ["region", "resize", "orders"];
    let laid_out = [&resize[..], &["--max-snapshot", "4MiB", "--keep", "4"]].concat();
    let resized = &world.json(&laid_out)[0];
    assert_eq!(
        (&resized["slots"], &resized["max_snapshot"]),
        (&json!(5), &json!(4 << 20))
    );
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"second and more");
    let at = format!("@{}", first["unix_ms"].as_f64().unwrap() / 1000.0);
    assert_eq!(world.ok(&["load", "orders", "--at", &at]), b"first");
    // The resized region's sets have new sequences, so they cannot be mistaken for the old ones.
    world.fails_with_input(
        &["save", "orders", "--if-sequence", &newest],
        b"x",
        18,
        "load it again",
    );
    world.ok_with_input(&["save", "orders"], &large);
    assert!(world.ok(&["load", "orders"]) == large);
    assert_eq!(world.json(&["region", "ls"])[0].as_array().unwrap().len(), 1);

    // Sets that were cleared by mistake can still be loaded after a resize.
    world.ok_with_input(&["save", "orders"], b"needed");
    world.ok_with_input(&["append", "orders"], b" again");
    world.ok(&["clear", "orders", "--yes"]);
    world.ok(&[&resize[..], &["--keep", "3"]].concat());
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"");
    assert_eq!(
        world.ok(&["load", "orders", "--all", "--cleared"]),
        b"needed again"
    );
}

#[test]
fn a_region_that_cannot_get_a_new_layout_is_unchanged() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    world.ok_with_input(&["save", "orders"], b"state");
    let before = world.json(&["region", "show", "orders"]).remove(0);
    let resize = |options: &[&'static str]| [&["region", "resize", "orders"], options].concat();
    world.fails(&resize(&["--max-snapshot", "1TiB"]), 6, "beside the region");
    world.fails(
        &resize(&["--max-snapshot", "4MiB", "--size", "5MiB"]),
        2,
        "too small",
    );
    world.fails(
        &resize(&["--keep-for", "30d"]),
        2,
        "to keep some for a time it needs 3",
    );
    world.fails(&resize(&[]), 2, "--size");
    // An interrupted resize left a region behind. It may hold data, so it is not replaced.
    world.create_small("orders+resized");
    world.fails(&resize(&["--keep", "3"]), 4, "region rm orders+resized");
    world.ok(&["region", "rm", "orders+resized", "--yes"]);

    let after = world.json(&["region", "show", "orders"]).remove(0);
    assert_eq!((&before["id"], &before["size"]), (&after["id"], &after["size"]));
    assert_eq!(world.ok(&["load", "orders"]), b"state");
    assert_eq!(world.json(&["region", "ls"])[0].as_array().unwrap().len(), 1);
}

#[test]
fn the_time_that_snapshots_are_spread_over_is_set_changed_and_copied() {
    let world = World::new();
    let _serve = world.serve();
    let create = ["region", "create", "orders", "--size", "4MiB", "--keep", "5"];
    world.ok(&[&create[..], &["--keep-for", "30d"]].concat());
    let spread = |region: &str| world.json(&["region", "show", region])[0]["keep_for_s"].clone();
    assert_eq!(spread("orders"), 30 * 86_400);
    let shown = String::from_utf8(world.ok(&["region", "show", "orders"])).unwrap();
    assert!(shown.contains("spread over 30d"), "{shown}");
    world.ok_with_input(&["save", "orders"], b"state");
    world.ok(&["region", "resize", "orders", "--keep-for", "36h"]);
    assert_eq!(spread("orders"), 36 * 3600);
    world.ok(&["region", "resize", "orders", "--size", "8MiB"]);
    world.ok(&["copy", "orders", "copy"]);
    world.ok(&["region", "resize", "orders", "--keep", "6"]);
    assert_eq!(
        (spread("orders"), spread("copy")),
        (json!(36 * 3600), json!(36 * 3600))
    );
    world.ok(&["region", "resize", "orders", "--keep-for", "0"]);
    assert_eq!(spread("orders"), json!(null));
    assert_eq!(world.ok(&["load", "orders"]), b"state");
}

#[test]
fn a_region_is_renamed_and_replaces_another_only_when_told_to() {
    let world = World::new();
    let _serve = world.serve();
    for region in ["orders", "restored"] {
        world.create_small(region);
        world.ok_with_input(&["save", region], region.as_bytes());
    }
    let rename = ["region", "rename", "restored", "orders"];
    world.fails(&rename, 4, "--replace");
    world.fails(&[&rename[..], &["--replace"]].concat(), 14, "--yes");
    world.fails(
        &["region", "rename", "nothing", "orders", "--replace", "--yes"],
        3,
        "nothing",
    );
    assert_eq!(world.ok(&["load", "orders"]), b"orders");
    world.ok(&[&rename[..], &["--replace", "--yes"]].concat());
    assert_eq!(world.ok(&["load", "orders"]), b"restored");
    world.ok(&["region", "mv", "orders", "bookings"]);
    assert_eq!(world.ok(&["load", "bookings"]), b"restored");
    assert_eq!(world.json(&["region", "ls"])[0].as_array().unwrap().len(), 1);
}

#[test]
fn the_address_context_names_who_may_do_what() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    let watch = crate::support::Process::start(world.command(["watch", "orders"]));
    watch.line();
    let context = &world.json(&["region", "show", "orders", "--address-context"])[0];
    let mapped: u64 = context["mappings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|mapping| mapping["len"].as_u64().unwrap())
        .sum();
    assert!(mapped >= 1 << 20);
    let connections = context["connections"].as_array().unwrap();
    assert_eq!(connections.len(), 1, "{context}");
    assert_eq!(connections[0]["writable"], false);
    assert_eq!(connections[0]["identity"], "administrator");
    drop(watch);
}

#[test]
fn regions_in_several_extents_hold_what_is_put_into_them() {
    let world = World::new();
    let _serve = world.serve();
    // Delete every second region to fragment the free space.
    let names: Vec<String> = (0..12).map(|number| format!("r{number}")).collect();
    for name in &names {
        world.ok(&["region", "create", name, "--size", "4MiB"]);
    }
    for name in names.iter().step_by(2) {
        world.ok(&["region", "rm", name, "--yes"]);
    }
    let made = &world.json(&[
        "region",
        "create",
        "wide",
        "--size",
        "24MiB",
        "--slots",
        "2",
        "--max-snapshot",
        "10MiB",
    ])[0];
    assert!(made["extents"].as_u64().unwrap() > 1, "{made}");
    let state = noise(7, 9_999_999);
    world.ok_with_input(&["save", "wide"], &state);
    assert!(world.ok(&["load", "wide"]) == state);
    for name in names.iter().skip(1).step_by(2) {
        world.fails(&["load", name], 15, "no snapshot");
    }
}
