//! A pair's state cannot be replaced by accident, even while no member runs.

use std::time::{Duration, Instant};

use crate::support::{Process, World, noise};
use outlive::layers::{Content, Declaration};
use outlive::{Context, OpenOptions, RegionSpec, Session};
use redis::cmd;

const OWNED: i32 = 7;
const NOT_CONFIRMED: i32 = 14;

/// Starts a member, sets `key` to each of these values in turn, and returns the member.
fn serve_pair(world: &World, values: &[&[u8]]) -> Process {
    let member = Process::start(world.member("4MiB"));
    let listening = member.json_line();
    member.await_role("primary");
    let address = listening["address"].as_str().unwrap();
    let mut client = redis::Client::open(format!("redis://{address}"))
        .unwrap()
        .get_connection()
        .unwrap();
    for value in values {
        let () = cmd("SET").arg("key").arg(*value).query(&mut client).unwrap();
    }
    member
}

/// Sends SIGKILL, and waits until the manager knows that the region has no owner.
fn kill_member(world: &World, member: Process) {
    member.kill();
    let deadline = Instant::now() + Duration::from_secs(30);
    while world.json(&["region", "show", "cache"])[0]["owner_alive"] != false {
        assert!(Instant::now() < deadline, "a killed owner counts as alive");
    }
}

/// Checks that every command that would change the region is refused.
#[track_caller]
fn assert_refused(world: &World, region: &str) {
    for command in [
        &["save", region][..],
        &["append", region],
        &["append", region, "--lines"],
        &["clear", region, "--yes"],
        &["save", region, "--take-over"],
        &["copy", "orders", region, "--replace"],
        // The program is not started if its output would be refused.
        &["save", region, "--", "false"],
    ] {
        world.fails_with_input(
            command,
            b"other",
            NOT_CONFIRMED,
            &format!("--replace-pair {region}"),
        );
    }
    let other = ["save", region, "--replace-pair", "orders"];
    world.fails_with_input(&other, b"other", 2, "--replace-pair names orders");
}

#[test]
fn a_pairs_region_is_changed_only_when_it_is_named_for_that() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    // Without a snapshot, the journal shows that the region belongs to a pair.
    let member = serve_pair(&world, &[b"value"]);
    world.fails_with_input(&["save", "cache"], b"other", OWNED, "store in another region");
    for change in [
        &["resize", "cache", "--size", "1GiB"][..],
        &["rm", "cache", "--yes"],
    ] {
        world.fails(&[&["region"], change].concat(), OWNED, "`outlive stop cache`");
    }
    let take_over = ["save", "cache", "--take-over"];
    world.fails_with_input(&take_over, b"other", NOT_CONFIRMED, "--replace-pair cache");
    kill_member(&world, member);
    assert!(
        world
            .json(&["log", "cache"])
            .iter()
            .all(|set| set["kind"] != "snapshot")
    );
    assert_refused(&world, "cache");

    // With a snapshot, the beginning of the snapshot shows it.
    let large = noise(1, 200_000);
    let member = serve_pair(&world, &[&large[..]; 12]);
    kill_member(&world, member);
    assert!(
        world
            .json(&["log", "cache"])
            .iter()
            .any(|set| set["kind"] == "snapshot")
    );
    assert_refused(&world, "cache");

    // A copy of a pair also counts as a pair's state, and can still be renewed by copying again.
    world.ok(&["copy", "cache", "copied"]);
    assert_refused(&world, "copied");
    let renewed = world.run(&["copy", "cache", "copied", "--replace"]);
    assert_eq!((renewed.code, &*renewed.stderr), (0, ""));
    let back = world.run(&["copy", "copied", "cache", "--replace"]);
    assert_eq!(
        (back.code, &*back.stderr),
        (0, ""),
        "the copy has all of its commits"
    );

    // The pair's state is unchanged.
    drop(serve_pair(&world, &[]));
    world.ok_with_input(&["save", "cache", "--replace-pair", "cache"], b"other");
    assert_eq!(world.ok(&["load", "cache"]), b"other");
}

#[test]
fn a_restarted_manager_that_knows_no_members_refuses_as_well() {
    let world = World::new();
    let serve = world.serve();
    kill_member(&world, serve_pair(&world, &[b"value"]));
    let before = serve.kill();
    let _serve = world.serve_again(&before);
    // The manager still waits for the owner to reconnect.
    let save = ["save", "cache", "--take-over"];
    world.fails_with_input(&save, b"other", NOT_CONFIRMED, "--replace-pair cache");
}

#[test]
fn what_only_begins_like_a_pairs_state_is_replaced_as_ever() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    for state in [
        &[1][..],
        &[1; 5000],
        &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        b"\x01\x02\x05",
    ] {
        world.ok_with_input(&["append", "orders"], state);
        world.ok_with_input(&["save", "orders"], state);
        assert_eq!(world.ok(&["load", "orders"]), state);
    }
}

#[test]
fn a_stopped_pair_shrinks_and_starts_with_its_usual_command() {
    let world = World::new();
    let _serve = world.serve();
    let start = || {
        let member = Process::start(world.member("16MiB"));
        let client = redis::Client::open(format!("redis://{}", member.member_address())).unwrap();
        member.await_role("primary");
        (member, client.get_connection().unwrap())
    };
    let (mut member, mut client) = start();
    let resize = |size| ["region", "resize", "cache", "--take-over", "--size", size];
    world.fails(&resize("8MiB"), OWNED, "outlive stop cache");
    let () = cmd("SET").arg("key").arg("kept").query(&mut client).unwrap();
    world.ok(&["stop", "cache"]);
    assert_eq!(member.wait(), 0);
    world.ok(&["copy", "cache", "copy", "--size", "4MiB"]);
    assert_eq!(
        world.ok(&["load", "copy", "--all"]),
        world.ok(&["load", "cache", "--all"])
    );
    world.fails(&resize("100KiB"), 2, "at least --size 2MiB");
    // The member remembers the region from before both changes.
    world.ok(&resize("8MiB"));
    assert_eq!(world.json(&resize("2MiB"))[0]["size"], 2 << 20);
    let (mut member, mut client) = start();
    assert_eq!(
        cmd("GET").arg("key").query::<String>(&mut client).unwrap(),
        "kept"
    );

    // A copy may lack commits, so it is still refused, also after a resize of its own.
    world.ok(&["stop", "cache"]);
    assert_eq!(member.wait(), 0);
    world.ok(&["region", "rename", "copy", "cache", "--replace", "--yes"]);
    for size in ["3500KiB", "3000KiB", "2500KiB", "2000KiB"] {
        world.ok(&resize(size));
    }
    Process::start(world.member("16MiB")).await_role("holding");
}

#[test]
fn a_shrink_asks_before_it_drops_an_earlier_snapshot() {
    let world = World::new();
    let _serve = world.serve();
    let context = Context::load(&world.path("context.json")).unwrap();
    let session = Session::connect(&context)
        .unwrap()
        .declaring(Declaration::of(Content::Pair));
    session
        .create("cache", &RegionSpec::checkpoint(16 << 20))
        .unwrap();
    let primary = session.primary("cache", &OpenOptions::default()).unwrap();
    for bytes in [3 << 20, 100] {
        primary.save(noise(1, bytes)).unwrap().wait().unwrap();
    }
    primary.close().unwrap();
    let snapshots = || session.backup("cache").unwrap().snapshots().unwrap().len();

    let shrink = ["region", "resize", "cache", "--size", "4MiB"];
    world.fails(&shrink, NOT_CONFIRMED, "outlive copy cache cache-before");
    assert_eq!(snapshots(), 2);
    world.ok(&[&shrink[..], &["--yes"]].concat());
    assert_eq!(snapshots(), 1);
}
