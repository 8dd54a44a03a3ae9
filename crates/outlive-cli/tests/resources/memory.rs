//! Running out of memory.

use std::io::{Read, Write};
use std::process::{Command, Stdio};

use crate::support::{Process, World, ends_well, noise};

/// A set that does not fit into a process's memory is an error of that command. The command ends in
/// an orderly way, and no other process is affected.
#[test]
fn a_set_larger_than_memory_is_refused() {
    let world = World::with_media("192MiB");
    let mut serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "64MiB", "--slots", "2"]);
    let state = noise(1, 16 << 20);
    std::fs::write(world.path("state"), &state).unwrap();
    let path = world.path("state");
    let path = path.to_str().unwrap();
    world.ok(&["save", "orders", path]);
    let mut refused = 0;
    // At first enough address space to start, then less and less for the set.
    for kib in [360_000, 180_000, 150_000, 135_000, 120_000] {
        let limit = format!("-v {kib}");
        let arguments = ["--retry-for", "500ms", "load", "orders"];
        let mut command = world.limited(&limit, &arguments);
        let outcome = ends_well(
            command.env("MALLOC_ARENA_MAX", "1").env("RUST_BACKTRACE", "0"),
            &[0, 1, 10],
        );
        if outcome.code == 0 {
            assert!(outcome.stdout == state, "{kib} KiB");
        } else {
            refused += 1;
            assert!(
                outcome.stdout.is_empty(),
                "nothing of a set that was not read whole"
            );
        }
    }
    println!("{refused} of 5 were refused");
    assert!(!serve.process.has_ended());
    assert!(world.ok(&["load", "orders"]) == state);
    world.ok_with_input(&["append", "orders"], &state[..14 << 20]);
    serve.stop();

    // The offline check does not report a lack of memory as damage. An update is read as a whole.
    let outcome = ends_well(&mut check_with_8_mb(&world), &[1]);
    assert!(outcome.stderr.contains("no memory"), "{}", outcome.stderr);
}

/// `outlive fsck`, with so much more memory than it needs to start.
fn check_with_8_mb(world: &World) -> Command {
    let check = |limit: u32, arguments: &[&str]| {
        let mut command = world.limited(&format!("-v {limit}"), arguments);
        command.env("MALLOC_ARENA_MAX", "1").env("RUST_BACKTRACE", "0");
        command
    };
    let starts = |kib: &u32| check(*kib, &["--version"]).output().unwrap().status.success();
    let least = (10_000..1_000_000).step_by(1000).find(starts).unwrap();
    check(least + 8_000, &["fsck", world.medium().to_str().unwrap()])
}

#[test]
fn a_check_needs_no_memory_for_the_state_of_a_region() {
    let world = World::with_media("128MiB");
    let serve = world.serve();
    world.create_sized("orders", "80MiB", "17MiB");
    world.ok_with_input(&["save", "orders"], &noise(1, (16 << 20) + 1));
    let lines = ("x".repeat(256 << 10) + "\n").repeat(64);
    world.ok_with_input(&["append", "orders", "--lines"], lines.as_bytes());
    serve.stop();
    ends_well(&mut check_with_8_mb(&world), &[0]);
}

#[test]
fn a_takeover_holds_the_state_once_and_little_for_each_set() {
    const STATE_KIB: usize = 32 << 10;
    const SETS: usize = 50_000;
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    world.create_sized("orders", "96MiB", "33MiB");
    let peak_kib = |sets: usize| {
        world.ok_with_input(&["append", "orders", "--lines"], "x\n".repeat(sets).as_bytes());
        let mut takeover = world.command(["takeover", "orders", "--json"]);
        let mut takeover = takeover.stdout(Stdio::piped()).spawn().unwrap();
        // The result does not fit into the pipe, so the process waits.
        takeover.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let status = std::fs::read_to_string(format!("/proc/{}/status", takeover.id())).unwrap();
        assert!(takeover.wait_with_output().unwrap().status.success());
        let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
        words.nth(1).unwrap().parse::<usize>().unwrap()
    };
    let at_first = peak_kib(SETS / 10);
    world.ok_with_input(&["save", "orders"], &vec![1; STATE_KIB << 10]);
    let more = peak_kib(SETS) - at_first;
    assert!(more < STATE_KIB + SETS / 2, "{more} KiB more");
}

#[test]
fn appending_needs_no_memory_for_the_updates_that_are_there() {
    const UPDATES_KIB: u64 = 64 << 10;
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    world.create_sized("orders", "80MiB", "1MiB");
    let peak_kib = || {
        let append = world.command(["append", "orders", "--lines", "--receipts"]);
        let (mut append, mut input) = Process::start_fed(append);
        input.write_all(b"one more\n").unwrap();
        append.line();
        let peak = append.status_field("VmHWM:");
        drop(input);
        assert_eq!(append.wait(), 0);
        peak
    };
    let when_empty = peak_kib();
    let lines = ("x".repeat(256 << 10) + "\n").repeat(256);
    world.ok_with_input(&["append", "orders", "--lines"], lines.as_bytes());
    let when_filled = peak_kib();
    assert!(
        when_filled < when_empty + UPDATES_KIB / 2,
        "{when_filled} KiB, at first {when_empty}"
    );
}

/// Endless input is refused at the region's limit, before memory runs out.
#[test]
fn endless_input_is_refused_at_what_the_region_takes() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.fails(&["save", "orders", "/dev/zero"], 5, "/dev/zero holds more than");
    world.fails(&["append", "orders", "/dev/zero"], 5, "/dev/zero holds more than");
    world.fails(&["append", "orders", "/dev/zero", "--lines"], 5, "");
}
