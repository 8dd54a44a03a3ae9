//! Programs whose output is stored: the output counts only if the program ends successfully, and no
//! process is left behind.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use crate::support::child_process::{self, await_gone};
use crate::support::{Serve, World, ends_well, noise};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// The exit code if the program failed.
const PRODUCER_FAILED: i32 = 17;
const INTERRUPTED: i32 = 130;

/// A world with a region that holds a state.
fn world() -> (World, Serve) {
    let world = World::new();
    let serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "16MiB"]);
    world.ok_with_input(&["save", "orders"], b"the last good state");
    (world, serve)
}

#[track_caller]
fn assert_untouched(world: &World) {
    assert_eq!(world.ok(&["load", "orders", "--all"]), b"the last good state");
    let log = world.json(&["log", "orders"]);
    let sets = log.iter().filter(|set| set["bytes"] != 0).count();
    assert_eq!(sets, 1, "{log:?}");
}

#[test]
fn what_a_program_prints_is_stored_when_it_ends_well() {
    let (world, _serve) = world();
    let path = world.path("state");
    std::fs::write(&path, noise(1, 3_000_001)).unwrap();
    world.ok(&["save", "orders", "--", "cat", path.to_str().unwrap()]);
    assert!(world.ok(&["load", "orders"]) == noise(1, 3_000_001));
    // The program gets the standard input, and keeps its own options.
    world.ok_with_input(&["save", "orders", "--", "tr", "--delete", "x"], b"pxipxe");
    assert_eq!(world.ok(&["load", "orders"]), b"pipe");
    world.ok(&["append", "orders", "--", "printf", "one"]);
    world.ok(&["append", "orders", "--lines", "--", "printf", "two\\nthree\\n"]);
    assert_eq!(
        world.ok(&["load", "orders", "--updates", "--lines"]),
        b"one\ntwo\nthree\n"
    );
}

#[test]
fn nothing_is_stored_of_a_program_that_fails() {
    let (world, _serve) = world();
    let failing = [
        ("printf half; exit 3", "sh ended with code 3: nothing was stored"),
        ("printf half; kill -KILL $$", "sh was ended by SIGKILL"),
        // A program may close its output before it ends.
        ("printf half; exec >&-; exit 4", "sh ended with code 4"),
        ("exit 5", "sh ended with code 5"),
    ];
    for (script, said) in failing {
        for command in [
            &["save", "orders"][..],
            &["append", "orders"],
            &["append", "orders", "--lines"],
        ] {
            let arguments = [command, &["--", "sh", "-c", script]].concat();
            world.fails(&arguments, PRODUCER_FAILED, said);
        }
    }
    assert_untouched(&world);
}

#[test]
fn a_pipe_replaces_nothing_unless_it_is_trusted() {
    let (world, _serve) = world();
    let shell = |script, code| {
        let mut command = world.wrapped("bash", &["-c", script], &[]);
        ends_well(command.env_remove("OUTLIVE_TRUST_PIPE"), &[code]).stderr
    };
    for script in [
        r#"printf half | "$0" save orders"#,
        r#""$0" save orders <(printf half)"#,
    ] {
        assert!(shell(script, 14).contains("save orders -- COMMAND"));
    }
    assert_untouched(&world);
    shell(r#"printf whole | "$0" save orders --trust-pipe"#, 0);
    assert_eq!(world.ok(&["load", "orders"]), b"whole");
    shell(r#""$0" save orders < /proc/version"#, 0);
    world.create_small("empty");
    shell(r#"printf first | "$0" save empty"#, 0);
}

#[test]
fn a_program_that_cannot_be_started_is_named() {
    let (world, _serve) = world();
    let file = world.path("state.tar");
    std::fs::write(&file, b"state").unwrap();
    let file = file.to_str().unwrap();
    for (command, said) in [
        ("no-such-program", "cannot start no-such-program: No such file"),
        ("tar c state | gzip", "bash -o pipefail -c"),
        (file, "to store a file, name it before"),
    ] {
        world.fails(&["save", "orders", "--", command], PRODUCER_FAILED, said);
    }
    world.fails(&["save", "orders", file, "--", "true"], 2, "cannot be used with");
    // The program is not started if the region does not exist.
    world.fails(&["save", "nowhere", "--", "touch", file], 3, "nowhere");
    assert_untouched(&world);
}

#[test]
fn a_program_that_prints_too_much_is_ended() {
    let (world, _serve) = world();
    world.fails(
        &["save", "orders", "--", "cat", "/dev/zero"],
        5,
        "the output of cat",
    );
    assert_untouched(&world);
}

#[test]
fn an_empty_state_is_stored_only_where_it_is_asked_for() {
    let (world, _serve) = world();
    let file = world.path("empty");
    std::fs::write(&file, b"").unwrap();
    for input in [&[][..], &[file.to_str().unwrap()], &["--", "true"]] {
        let arguments = [&["save", "orders"], input].concat();
        world.fails(&arguments, 2, "--allow-empty");
    }
    assert_untouched(&world);
    world.ok(&["save", "orders", "--allow-empty", "--", "true"]);
    assert_eq!(world.ok(&["load", "orders"]), b"");
}

/// A program with child processes, one of which ignores requests to end.
const STUBBORN: &str =
    "sh -c 'trap \"\" INT TERM; echo running >&2; while :; do sleep 1; done' | cat & printf half; sleep 1000";

/// Starts a save whose program is running. Returns it with all its descendants.
fn save_running(world: &World) -> (Child, BTreeSet<u32>) {
    let mut child = world
        .command(["save", "orders", "--", "sh", "-c", STUBBORN])
        .process_group(0)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut said)
        .unwrap();
    assert_eq!(said, "running\n");
    // The first child reports before the others have started.
    let below = loop {
        let below = child_process::below(child.id());
        if below.len() >= 3 {
            break below;
        }
        std::thread::yield_now();
    };
    (child, below)
}

#[test]
fn a_signal_stores_nothing_and_leaves_no_process_behind() {
    let (world, _serve) = world();
    for (signal, to_all) in [(Signal::TERM, false), (Signal::INT, true), (Signal::HUP, false)] {
        let (mut child, below) = save_running(&world);
        let id = Pid::from_child(&child);
        // Ctrl-C at a terminal reaches all processes, and an impatient user presses it twice.
        for _ in 0..2 {
            if to_all {
                kill_process_group(id, signal).unwrap();
            } else {
                kill_process(id, signal).unwrap();
            }
        }
        assert_eq!(child.wait().unwrap().code(), Some(INTERRUPTED), "{signal:?}");
        await_gone(&below);
        assert_untouched(&world);
    }
}

#[test]
fn whatever_a_failed_program_has_started_ends_with_it() {
    let (world, _serve) = world();
    let script = "sleep 1000 >/dev/null & echo $! >&2; exit 1";
    let outcome = world.run(&["save", "orders", "--", "sh", "-c", script]);
    assert_eq!(outcome.code, PRODUCER_FAILED, "{}", outcome.stderr);
    let left: u32 = outcome.stderr.lines().next().unwrap().parse().unwrap();
    await_gone(&BTreeSet::from([left]));
}

#[test]
fn what_nohup_started_outlives_its_terminal() {
    let (world, _serve) = world();
    let program = "echo running >&2; read state; echo \"$state\"";
    let mut command = world.on(
        Command::new("sh"),
        &["-c", "trap '' HUP; exec \"$0\" save orders -- sh -c \"$1\""],
    );
    let mut child = command
        .args([env!("CARGO_BIN_EXE_outlive"), program])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut said)
        .unwrap();
    kill_process(Pid::from_child(&child), Signal::HUP).unwrap();
    child.stdin.take().unwrap().write_all(b"newer\n").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(world.ok(&["load", "orders"]), b"newer\n");
}
