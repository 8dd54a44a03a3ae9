//! A primary killed at any moment of a save leaves either the previous set or the new one, never a
//! mix and never nothing.

use std::path::Path;
use std::time::Instant;

use crate::support::{Process, World, noise};

const ROUNDS: u32 = 12;
const STATE_BYTES: usize = 12 << 20;

#[test]
fn a_save_that_is_killed_leaves_the_old_state_or_the_new() {
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    world.create_sized("orders", "48MiB", "16MiB");
    let mut held = noise(0, STATE_BYTES);
    world.ok_with_input(&["save", "orders"], &held);
    let file = world.path("state");
    std::fs::write(&file, &held).unwrap();
    let started = Instant::now();
    assert_eq!(save(&world, &file).wait(), 0);
    let whole = started.elapsed();
    for round in 1..=ROUNDS {
        let new = noise(round.into(), STATE_BYTES + usize::try_from(round).unwrap());
        std::fs::write(&file, &new).unwrap();
        let mut process = save(&world, &file);
        // Each round kills at a different moment: before the region is open, during the write, and
        // near its end.
        std::thread::sleep(whole * round / 10);
        let was_done = process.has_ended();
        process.kill();
        let found = world.ok(&["load", "orders"]);
        assert!(
            found == new || (found == held && !was_done),
            "round {round}: neither the old nor the new"
        );
        held = found;
    }
}

fn save(world: &World, file: &Path) -> Process {
    Process::start(world.command([
        "save",
        "orders",
        file.to_str().unwrap(),
        // The previous process was killed, and the manager may not have noticed yet.
        "--take-over",
        "--level",
        "placed",
    ]))
}
