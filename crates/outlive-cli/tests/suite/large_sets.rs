//! `save`, `load` and `copy` of more data than they keep in memory.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use crate::support::{Process, Serve, World, ends_well, find, flip, noise};

/// A little more than the commands keep in memory.
const LARGE_BYTES: usize = 34 << 20;

/// No two of its mebibytes are equal.
fn large(seed: u64, bytes: usize) -> Vec<u8> {
    noise(seed, 100_003).repeat(bytes / 100_003)
}

fn served() -> (World, Serve) {
    let world = World::with_media("96MiB");
    let serve = world.serve();
    world.create_sized("dump", "80MiB", "35MiB");
    (world, serve)
}

#[test]
fn neither_a_snapshot_nor_a_journal_is_held_in_memory() {
    const BYTES: usize = 160 << 20;
    let world = World::with_media("1GiB");
    let _serve = world.serve();
    world.create_sized("dump", "490MiB", "160MiB");
    // The limit is on private memory, also on what is reserved and never used.
    let limited = |line: &str| {
        let script = format!("ulimit -d {} && {line}", (BYTES >> 10) - 1024);
        let mut command = world.wrapped("bash", &["-o", "pipefail", "-c", &script], &[]);
        ends_well(command.current_dir(world.path("")), &[0]);
    };
    fs::write(world.path("state"), large(1, BYTES)).unwrap();
    fs::write(
        world.path("lines"),
        ("x".repeat(65_535) + "\n").repeat(BYTES >> 16),
    )
    .unwrap();
    limited(r#""$0" save dump state && "$0" load dump | cmp - state"#);
    limited(r#"cat state | "$0" save dump && "$0" append dump --lines lines"#);
    limited(r#""$0" copy dump second && "$0" load second | cmp - state"#);
    limited(r#""$0" load second --since position --lines | cmp - <(cat state; echo; cat lines)"#);
}

#[test]
fn input_that_fails_late_changes_neither_snapshots_nor_owner() {
    let (world, _serve) = served();
    for state in ["older", "newer"] {
        world.ok_with_input(&["save", "dump"], state.as_bytes());
    }
    let look = || {
        (
            world.json(&["log", "dump"]),
            world.json(&["region", "show", "dump"])[0]["generation"].clone(),
        )
    };
    let before = look();
    world.fails(&["save", "dump", "/dev/zero"], 5, "holds more than");
    for end in ["exit 3", "kill $PPID; exec sleep 60"] {
        let script = format!("head -c {LARGE_BYTES} /dev/zero; {end}");
        let outcome = world.run(&["save", "dump", "--", "sh", "-c", &script]);
        assert!(
            outcome.stderr.contains("nothing was stored"),
            "{}",
            outcome.stderr
        );
    }
    assert_eq!(look(), before);
}

#[test]
fn a_file_that_changes_between_its_two_reads_is_not_stored() {
    let (world, _serve) = served();
    world.ok_with_input(&["save", "dump"], b"state");
    let (mut owner, mut input) =
        Process::start_fed(world.command(["append", "dump", "--lines", "--receipts"]));
    std::io::Write::write_all(&mut input, b"owned\n").unwrap();
    owner.line();
    let (path, log) = (world.path("state"), world.path("log"));
    fs::write(&path, large(1, LARGE_BYTES)).unwrap();
    let save = world.command(["save", "dump", path.to_str().unwrap(), "--wait", "60s"]);
    let mut save = Process::start_logging(save, &log);
    let read_bytes = |id| {
        let counts = fs::read_to_string(format!("/proc/{id}/io")).unwrap();
        counts
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse::<usize>()
            .unwrap()
    };
    while read_bytes(save.id()) < LARGE_BYTES / 2 {
        assert!(!save.has_ended());
        std::thread::yield_now();
    }
    flip(&path, 1 << 20);
    drop(input);
    assert_eq!((owner.wait(), save.wait()), (0, 1));
    assert!(fs::read_to_string(log).unwrap().contains("it was changed"));
    assert_eq!(world.ok(&["load", "dump", "--all"]), b"stateowned");
}

#[test]
fn a_load_prints_a_whole_state_or_nothing() {
    let (world, _serve) = served();
    let state = [large(1, LARGE_BYTES), b"its last bytes".to_vec()].concat();
    world.ok_with_input(&["save", "dump"], &state);
    let mut slow = world
        .command(["load", "dump"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    slow.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    world.ok(&["clear", "dump", "--yes"]);
    world.ok_with_input(&["append", "dump"], b"after");
    assert_eq!(world.ok(&["load", "dump", "--all"]), b"after");
    assert!(world.ok(&["load", "dump", "--all", "--cleared"]) == state);

    flip(&world.medium(), find(&world.medium(), b"its last bytes"));
    let damaged = world.run(&["load", "dump", "--cleared"]);
    assert_eq!((damaged.code, damaged.stdout.len()), (11, 0));
    for _ in 0..2 {
        world.ok_with_input(&["save", "dump", "--accept-loss"], b"later");
    }
    let slow = slow.wait_with_output().unwrap();
    assert!(slow.status.success() && slow.stdout == state[1..]);
}

#[test]
fn without_a_temporary_folder_the_data_stays_in_memory() {
    let (world, _serve) = served();
    let (path, state) = (world.path("state"), large(1, LARGE_BYTES));
    fs::write(&path, &state).unwrap();
    let run = |arguments: &[&str]| {
        world
            .command(arguments)
            .env("TMPDIR", world.path("missing"))
            .output()
            .unwrap()
    };
    assert_eq!(run(&["save", "dump", path.to_str().unwrap()]).stderr, b"");
    let loaded = run(&["load", "dump"]);
    assert!(loaded.status.success() && loaded.stdout == state);
    assert!(String::from_utf8_lossy(&loaded.stderr).contains("TMPDIR"));
}

#[test]
fn json_has_characters_whole_that_lie_across_its_pieces() {
    let (world, _serve) = served();
    let text = "€".repeat(400_000) + "\"\n";
    world.ok_with_input(&["save", "dump"], text.as_bytes());
    assert!(!text.is_char_boundary(1 << 20));
    assert!(world.json(&["load", "dump"])[0]["text"] == text);
    world.ok_with_input(&["save", "dump"], &"a€".as_bytes()[..3]);
    assert_eq!(world.json(&["load", "dump"])[0]["hex"], "61e282");
}
