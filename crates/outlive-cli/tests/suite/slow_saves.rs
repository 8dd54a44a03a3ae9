//! A long save shows its progress to a person at a terminal, but not to a program. One that is
//! killed costs no kept snapshot.

use std::process::Command;

use crate::support::site::eventually;
use crate::support::{Process, World, ends_well, noise};

/// At this rate the state below takes at least two seconds.
const DISK: &str = "rate=2MB/s";
const STATE_BYTES: usize = 4 << 20;

#[test]
fn a_person_sees_how_far_a_save_is_and_a_program_does_not() {
    let world = World::new();
    let disk = world.path("disk");
    std::fs::write(&disk, "").unwrap();
    let _serve = world.serve_with(&["--rehearse-disk", disk.to_str().unwrap()]);
    world.ok(&["region", "create", "orders", "--size", "32MiB"]);
    let state = world.path("state");
    std::fs::write(&state, noise(1, STATE_BYTES)).unwrap();
    std::fs::write(&disk, DISK).unwrap();

    let save = ["save", "orders", state.to_str().unwrap()];
    let outcome = world.run(&save);
    assert_eq!((outcome.code, outcome.stderr.as_str()), (0, ""));
    // `script` runs the command on a terminal of its own and prints what appears there.
    let at_terminal = "command -v script >/dev/null || exit 77; exec script -qec \"'$0' $*\" /dev/null";
    let mut command = world.on(Command::new("sh"), &["-c", at_terminal]);
    command.arg(env!("CARGO_BIN_EXE_outlive")).args(save);
    // Without it, the terminal counts as one that cannot redraw a line.
    command.env("TERM", "xterm");
    let outcome = ends_well(&mut command, &[0, 77]);
    if outcome.code == 77 {
        println!("SKIPPED: there is no `script` to make a terminal with");
        return;
    }
    let shown = outcome.text();
    assert!(
        shown.contains("committing [") && shown.contains("/4.00 MiB"),
        "{shown:?}"
    );
    assert!(shown.contains("is persistent"), "{shown:?}");
}

#[test]
fn a_killed_save_leaves_both_kept_snapshots() {
    let world = World::new();
    let (disk, state) = (world.path("disk"), world.path("state"));
    std::fs::write(&disk, "").unwrap();
    let serve = world.serve_with(&["--rehearse-disk", disk.to_str().unwrap()]);
    world.ok(&["region", "create", "orders", "--size", "16MiB"]);
    let [_, monday, tuesday] = ["sunday", "monday", "tuesday"]
        .map(|day| world.json_with_input(&["save", "orders"], day.as_bytes())[0]["sequence"].to_string());

    std::fs::write(&disk, format!("{DISK} stores-wait")).unwrap();
    std::fs::write(&state, noise(1, STATE_BYTES)).unwrap();
    let save = Process::start(world.command(["save", "orders", state.to_str().unwrap()]));
    eventually(|| serve.bytes_written() > 256 << 10);
    save.kill();
    assert_eq!(world.ok(&["load", "orders", "--sequence", &monday]), b"monday");
    assert_eq!(world.ok(&["load", "orders", "--sequence", &tuesday]), b"tuesday");
}
