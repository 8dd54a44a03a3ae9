//! A copy grows like its original, and a renewal never takes commits out of it.

use outlive::{Context, OpenOptions, Primary, Session};

use crate::support::site::eventually;
use crate::support::{Process, World, noise};

const NO_SPACE: i32 = 6;
const NOT_CONFIRMED: i32 = 14;
const RENEW: [&str; 4] = ["copy", "orders", "spare", "--replace"];
const ACCEPT: &[&str] = &["--accept-loss"];

fn session(world: &World) -> Session {
    Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap()
}

/// The owner of the region `orders`, which has two snapshots and an update.
fn original(world: &World) -> Primary {
    world.ok(&["region", "create", "orders", "--size", "2MiB", "--keep", "3"]);
    let primary = session(world).primary("orders", &OpenOptions::default()).unwrap();
    for state in ["oldest", "order"] {
        primary.save(state).unwrap().wait().unwrap();
    }
    append(&primary, " paid");
    primary
}

fn append(primary: &Primary, update: &str) {
    primary.append(update).unwrap().wait().unwrap();
}

/// Expands the region, and saves a state that needs the new room.
fn outgrow(primary: &Primary, mib: usize) -> Vec<u8> {
    let (state, bytes) = (noise(1, mib << 20), (mib as u64) << 20);
    let growth = primary.room().expanded_to(bytes, bytes, primary.slots());
    primary.extender().expand(&growth).unwrap();
    primary.save(state.clone()).unwrap().wait().unwrap();
    state
}

fn size(world: &World, name: &str) -> u64 {
    session(world).describe(name).unwrap().size
}

/// The payloads of the sets that are stored in the copy by a renewal, in order.
fn stored_by_renewal(world: &World, options: &[&str]) -> Vec<String> {
    let mut copy = session(world).backup("spare").unwrap();
    let before = copy.log().unwrap().last().unwrap().sequence;
    world.ok(&[&RENEW, options].concat());
    assert_eq!(
        world.ok(&["load", "spare", "--all"]),
        world.ok(&["load", "orders", "--all"])
    );
    let sets = copy
        .log()
        .unwrap()
        .into_iter()
        .filter(|set| set.sequence > before && set.bytes > 0);
    let payload = |sequence: u64| world.ok(&["load", "spare", "--sequence", &sequence.to_string()]);
    sets.map(|set| String::from_utf8(payload(set.sequence)).unwrap())
        .collect()
}

#[test]
fn a_renewal_stores_nothing_that_is_older_than_the_copy() {
    let world = World::new();
    let _serve = world.serve();
    let primary = original(&world);
    world.ok(&["copy", "orders", "spare"]);
    assert_eq!(stored_by_renewal(&world, &[]), [""; 0]);
    append(&primary, " twice");
    assert_eq!(stored_by_renewal(&world, &[]), [" twice"]);
    primary.save("newer").unwrap().wait().unwrap();
    append(&primary, " still");
    assert_eq!(stored_by_renewal(&world, &[]), ["newer", " still"]);
    // A copy that was used gets the whole state again.
    world.ok_with_input(&["append", "spare"], b" and more");
    assert_eq!(stored_by_renewal(&world, ACCEPT), ["newer", " still"]);
}

#[test]
fn a_renewal_keeps_the_copy_of_a_region_that_was_deleted_and_filled_again() {
    // At level placed, a copy knows nothing of its original's lineage.
    for level in ["persistent", "placed"] {
        let world = World::new();
        let _serve = world.serve();
        let save = |state: &str| world.ok_with_input(&["save", "orders", "--level", level], state.as_bytes());
        world.ok(&[
            "region",
            "create",
            "orders",
            "--size",
            "4MiB",
            "--max-snapshot",
            "64KiB",
        ]);
        save("monday");
        world.ok(&RENEW);
        // The region gets another id, and keeps its state.
        world.ok(&["region", "resize", "orders", "--size", "2MiB"]);
        save("tuesday");
        world.ok(&RENEW);

        world.ok(&["region", "rm", "orders", "--yes"]);
        world.create_small("orders");
        world.fails(&[&RENEW, ACCEPT].concat(), 2, "--allow-empty");
        save("no orders");
        world.fails(&RENEW, NOT_CONFIRMED, "copy of another region");
        assert_eq!(world.ok(&["load", "spare"]), b"tuesday");
        world.ok(&[&RENEW, ACCEPT].concat());
        assert_eq!(stored_by_renewal(&world, &[]), [""; 0]);
    }
}

#[test]
fn a_renewal_keeps_what_another_owner_has_written_to_the_copy() {
    let world = World::new();
    let _serve = world.serve();
    let _primary = original(&world);
    world.ok(&RENEW);
    // An owner that writes nothing is no obstacle.
    world.ok(&["takeover", "spare"]);
    world.ok(&RENEW);

    world.ok_with_input(&["append", "spare"], b" and sent");
    world.fails(&RENEW, NOT_CONFIRMED, "has commits that were not copied");
    assert_eq!(world.ok(&["load", "spare", "--all"]), b"order paid and sent");
}

#[test]
fn a_set_of_the_same_time_and_size_is_not_taken_for_the_same() {
    let world = World::new();
    let _serve = world.serve();
    for (name, update) in [("orders", "paid"), ("spare", "open")] {
        world.create_small(name);
        let primary = session(&world).primary(name, &OpenOptions::default()).unwrap();
        primary.append_dated(update, 1_000_000).unwrap().wait().unwrap();
        primary.close().unwrap();
    }
    assert_eq!(stored_by_renewal(&world, ACCEPT), ["paid"]);
}

#[test]
fn a_renewal_grows_the_copy_first_or_leaves_it_whole() {
    let (here, there) = (World::new(), World::with_media("16MiB"));
    let (_serve, _other) = (here.serve(), there.serve());
    let (primary, to) = (original(&here), there.path("context.json"));
    let renew = ["copy", "orders", "--to", to.to_str().unwrap(), "--replace"];
    here.ok(&renew);
    there.ok(&["region", "create", "other", "--size", "10MiB"]);
    let state = outgrow(&primary, 2);
    assert_eq!(here.run(&renew).code, NO_SPACE);
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"order paid");
    there.ok(&["region", "rm", "other", "--yes"]);
    here.ok(&renew);
    assert!(there.ok(&["load", "orders", "--all"]) == state);
    assert_eq!(size(&there, "orders"), size(&here, "orders"));
}

#[test]
fn a_copy_that_follows_keeps_the_size_of_its_original() {
    let world = World::new();
    let _serve = world.serve();
    let primary = original(&world);
    let copying = Process::start(world.command(["copy", "orders", "spare", "--follow", "--json"]));
    assert_eq!(copying.json_line()["event"], "copied");
    for mib in [1, 2, 3] {
        let state = outgrow(&primary, mib);
        eventually(|| world.ok(&["load", "spare"]) == state);
        assert_eq!(size(&world, "spare"), size(&world, "orders"));
    }
    primary.resize(size(&world, "orders") + (1 << 20)).unwrap();
    append(&primary, "more");
    eventually(|| size(&world, "spare") == size(&world, "orders"));
}
