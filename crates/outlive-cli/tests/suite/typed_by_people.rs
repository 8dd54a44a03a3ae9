//! Values as people type them, and answers as people read them.

use std::process::Command;

use crate::support::{World, ends_well, noise};

const NO_SUCH_REGION: i32 = 3;
const NO_SPACE: i32 = 6;
const OUTLIVE: &str = env!("CARGO_BIN_EXE_outlive");

#[test]
fn a_time_that_may_be_meant_otherwise_is_spelled_out() {
    let world = World::new();
    let _serve = world.serve();
    let create = ["region", "create", "orders", "--size", "4MiB", "--keep", "4"];
    world.fails(&[&create[..], &["--keep-for", "30"]].concat(), 2, "needs a unit");
    world.ok(&create);
    assert_eq!(
        world
            .run(&["region", "resize", "orders", "--keep-for", "7y"])
            .stderr,
        ""
    );
    assert_eq!(
        world.json(&["region", "show", "orders"])[0]["keep_for_s"],
        7 * 365 * 86_400
    );
    world.ok_with_input(&["save", "orders"], b"state");
    let load = |zone, time, code| {
        let mut load = world.command(["load", "orders", "--at", time]);
        ends_well(load.env("TZ", zone), &[code]).stderr
    };
    let refusal = load("CET-1", "2200-01-01 18:00", 2);
    for spelling in ["2200-01-01T18:00:00+01:00", "2200-01-01T18:00:00Z"] {
        assert!(refusal.contains(spelling), "{refusal}");
        assert_eq!(load("CET-1", spelling, 0), "");
    }
    assert_eq!(load("UTC", "2200-01-01 18:00", 0), "");
}

#[test]
fn a_region_without_members_is_not_called_missing() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    for command in ["switchover", "pause", "resume", "rehome"] {
        world.fails(
            &[command, "orders"],
            NO_SUCH_REGION,
            "region orders exists, but has no ",
        );
    }
}

#[test]
fn a_single_unit_is_not_called_full_when_a_mirror_needs_another() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    world.fails(
        &["region", "mirror", "orders"],
        NO_SPACE,
        "on another host: add one",
    );
}

#[test]
fn load_change_save_keeps_any_bytes() {
    let world = World::new();
    let _serve = world.serve();
    world.create_sized("orders", "4MiB", "1MiB");
    let state = noise(7, 10_000);
    world.ok_with_input(&["save", "orders"], &state);
    let sequence = world.json(&["load", "orders"])[0]["sequence"].to_string();
    let change = format!("'{OUTLIVE}' load orders --sequence {sequence} && printf more");
    world.ok(&[
        "save",
        "orders",
        "--if-sequence",
        &sequence,
        "--",
        "sh",
        "-c",
        &change,
    ]);
    assert_eq!(world.ok(&["load", "orders"]), [&state[..], b"more"].concat());
}

#[test]
fn no_payload_controls_a_terminal() {
    if Command::new("script").arg("--version").output().is_err() {
        return println!("SKIPPED: `script` is not installed");
    }
    let world = World::new();
    let _serve = world.serve();
    let payload = "\u{1b}]0;title\u{7}\u{9b}2J".as_bytes();
    world.create_small("orders");
    world.ok_with_input(&["save", "orders"], payload);
    world.ok(&["region", "create", "raw", "--raw", "--size", "1MiB"]);
    world.ok_with_input(&["region", "write", "raw", "--offset", "0"], payload);
    assert_eq!(world.ok(&["load", "orders"]), payload);
    for words in [
        "load orders",
        "load orders --json",
        "watch orders --payload --count 1",
        "watch orders --payload --count 1 --json",
        "region read raw --length 20",
    ] {
        let line = format!("'{OUTLIVE}' {words} 2> /dev/null");
        let mut on_terminal = world.on(Command::new("script"), &["-qec", &line, "/dev/null"]);
        let shown = ends_well(on_terminal.env("SHELL", "/bin/sh"), &[0]).text();
        assert!(
            shown.contains(r"\u001b]0;title\u0007\u009b2J"),
            "{words}: {shown:?}"
        );
    }
}
