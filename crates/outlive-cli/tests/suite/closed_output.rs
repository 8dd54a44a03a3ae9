//! A reader that closes the output changes neither what a command does nor its exit code.

use crate::health::member;
use crate::support::{Outcome, World, ends_well};

/// Runs a command whose output has no reader from the start.
fn unread(world: &World, arguments: &[&str], code: i32) -> Outcome {
    let (_, output) = std::io::pipe().unwrap();
    ends_well(world.command(arguments).stdout(output), &[code])
}

#[test]
fn append_stores_every_line() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "16MiB"]);
    let (file, lines) = (world.path("lines"), "order\n".repeat(10_000));
    std::fs::write(&file, &lines).unwrap();
    unread(
        &world,
        &[
            "append",
            "orders",
            file.to_str().unwrap(),
            "--lines",
            "--receipts",
        ],
        0,
    );
    assert!(world.ok(&["load", "orders", "--updates", "--lines"]) == lines.as_bytes());
}

#[test]
fn a_verdict_decides_the_exit_code() {
    let world = World::new();
    let _serve = world.serve();
    unread(&world, &["status", "--check"], 0);
    let _only_member = member(&world, "primary");
    unread(&world, &["status", "--check"], 13);
}

#[test]
fn commands_that_only_print_end_and_load_keeps_its_position() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    world.ok_with_input(&["append", "orders"], b"order 17");
    unread(&world, &["watch", "orders"], 0);
    unread(&world, &["status", "--watch"], 0);
    let position = world.path("position");
    let since = ["load", "orders", "--since", position.to_str().unwrap()];
    assert!(
        unread(&world, &since, 1)
            .stderr
            .contains("loads these sets again")
    );
    assert_eq!(world.ok(&since), b"order 17");
}
