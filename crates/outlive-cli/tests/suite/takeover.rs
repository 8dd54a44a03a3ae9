//! Takeover from a live primary: it is fenced at the unit, and not one more byte of its writes
//! arrives.

use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::{Process, Serve, World, noise};
use rustix::process::Signal;

/// Size of a large state.
const STATE_BYTES: usize = 40 << 20;

#[test]
fn a_takeover_certifies_what_it_found() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok_with_input(&["save", "orders"], b"whole");
    world.ok_with_input(&["append", "orders", "--lines"], b"one\ntwo\n");
    let before = world.json(&["region", "show", "orders"])[0]["generation"]
        .as_u64()
        .unwrap();
    let certificate = &world.json(&["takeover", "orders"])[0];
    assert_eq!(certificate["fenced_generation"], before);
    assert_eq!(certificate["generation"], before + 1);
    assert_eq!(certificate["unread_sets"], 3);
    assert_eq!(certificate["unread_bytes"], 11);
    for field in [
        "last_sequence",
        "torn_sets",
        "detect_us",
        "fence_us",
        "read_us",
        "resume_us",
        "total_us",
    ] {
        assert!(certificate[field].is_u64(), "{field}: {certificate}");
    }
    // The takeover command closes the region when it is done.
    world.ok_with_input(&["append", "orders"], b"three");
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"wholeonetwothree");
}

#[test]
fn a_takeover_stops_at_corruption_unless_the_loss_is_accepted() {
    let world = World::new();
    let serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok_with_input(
        &["append", "orders", "--lines"],
        b"first update\nsecond update\nthird update\n",
    );
    let before = serve.stop();
    crate::support::flip(
        &world.medium(),
        crate::support::find(&world.medium(), b"second update"),
    );
    let _serve = world.serve_again(&before);
    world.fails(&["takeover", "orders"], 11, "orders");
    world.fails_with_input(&["append", "orders"], b"fourth", 11, "orders");
    let certificate = &world.json(&["takeover", "orders", "--accept-loss"])[0];
    // The sets after the damaged one are given up as well, and reported: they would be applied to a
    // different state.
    let lost = &certificate["accepted_loss"];
    assert_eq!(
        lost["to"].as_u64().unwrap(),
        lost["from"].as_u64().unwrap() + 1,
        "{certificate}"
    );
    assert_eq!(certificate["torn_sets"], 0, "{certificate}");
    world.ok_with_input(&["append", "orders"], b"fourth");
    assert_eq!(
        world.ok(&["load", "orders", "--all", "--lines"]),
        b"first update\nfourth\n"
    );
}

#[test]
fn a_primary_that_slept_through_the_takeover_changes_nothing() {
    let world = World::with_media("256MiB");
    let serve = world.serve();
    world.create_sized("orders", "128MiB", "48MiB");
    let old_state = noise(1, STATE_BYTES);
    world.ok_with_input(&["save", "orders"], &old_state);
    let state = world.path("state");
    std::fs::write(&state, noise(2, STATE_BYTES)).unwrap();
    // The old primary runs in slices of this length until it is stopped in the middle of a large
    // write. If it finished the write too early, the next attempt uses shorter slices.
    let mut slice = Duration::from_millis(8);
    for _ in 0..20 {
        let before = serve.bytes_written();
        let mut old = Process::start(world.command([
            "save",
            "orders",
            state.to_str().unwrap(),
            "--take-over",
            "--level",
            "placed",
        ]));
        await_writing(&serve, before, &old, slice);
        // Bytes in flight when it was stopped have arrived by the second check.
        if old_is_owner(&world) && serve.bytes_written() < before + STATE_BYTES as u64 {
            fence_it(&world, old);
            return;
        }
        old.signal(Signal::CONT);
        old.wait();
        slice /= 2;
    }
    panic!("the old primary was always faster");
}

/// Takes over from a stopped primary, and then lets that primary continue.
fn fence_it(world: &World, mut old: Process) {
    world.ok(&["takeover", "orders"]);
    let new_state = noise(3, 1000);
    world.ok_with_input(&["save", "orders"], &new_state);
    let (log, held) = (world.ok(&["log", "orders"]), region_bytes(world));
    old.signal(Signal::CONT);
    assert_eq!(old.wait(), 8, "it learns that it is fenced");
    assert!(region_bytes(world) == held, "not one byte changed");
    assert_eq!(world.ok(&["log", "orders"]), log);
    assert_eq!(world.ok(&["load", "orders"]), new_state);
}

/// The medium without superblock and catalog, which other commands change.
fn region_bytes(world: &World) -> Vec<u8> {
    let mut bytes = std::fs::read(world.medium()).unwrap();
    bytes.drain(..8 << 20);
    bytes
}

/// Lets the old primary run in slices until a good part of its save has arrived or it has ended.
/// Then leaves it stopped.
fn await_writing(serve: &Serve, before: u64, old: &Process, slice: Duration) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while old.stop_if_it_runs() && serve.bytes_written() < before + (4 << 20) {
        assert!(Instant::now() < deadline, "the old primary never wrote");
        old.signal(Signal::CONT);
        std::thread::sleep(slice);
    }
}

/// Whether a connection with write access is open.
fn old_is_owner(world: &World) -> bool {
    let context = world
        .json(&["region", "show", "orders", "--address-context"])
        .remove(0);
    context["connections"]
        .as_array()
        .unwrap()
        .iter()
        .any(|connection| connection["writable"] == true)
}

#[test]
fn both_of_two_concurrent_takeovers_report_what_happened() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    let mut owner = world
        .command(["append", "orders", "--lines"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let watch = Process::start(world.command(["watch", "orders", "--json"]));
    let mut stdin = owner.stdin.take().unwrap();
    stdin.write_all(b"one\n").unwrap();
    watch.line();
    let mut rivals: Vec<Process> = (0..4)
        .map(|_| Process::start(world.command(["takeover", "orders"])))
        .collect();
    let codes: Vec<i32> = rivals.iter_mut().map(Process::wait).collect();
    assert!(codes.contains(&0), "{codes:?}");
    assert!(codes.iter().all(|code| [0, 7, 8].contains(code)), "{codes:?}");
    drop(stdin);
    let output = owner.wait_with_output().unwrap();
    assert!([0, 8].contains(&output.status.code().unwrap()));
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"one");
}
