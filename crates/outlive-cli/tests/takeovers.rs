//! One takeover of each product, for a plain `cargo test`. None needs root or a real timeout.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod support;

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use outlive::{Context, Session};
use outlive_heap::{Heap, Options};
use redis::{Client, Commands};

use self::support::site::eventually;
use self::support::{Process, World};

#[test]
fn a_key_value_pair_keeps_its_keys() {
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let [(primary, mut old), (backup, mut new)] = ["primary", "backup"].map(|role| {
        let member = Process::start(world.member("64MiB"));
        let client = Client::open(format!("redis://{}", member.member_address())).unwrap();
        member.await_role(role);
        (member, client)
    });
    assert_eq!(old.incr("visits", 1), Ok(1));
    primary.kill();
    backup.await_role("primary");
    assert_eq!(new.incr("visits", 1), Ok(2));
}

#[test]
fn a_heap_keeps_what_was_committed_and_nothing_later() {
    let world = World::new();
    let _serve = world.serve();
    let [first, second] = ["first", "second"].map(|owner| {
        let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
        let mut options = Options::new(4 << 20);
        (options.owner, options.suspect_after) = (owner.to_owned(), Duration::ZERO);
        move || Heap::open(&session, "heap", &options).unwrap()
    });
    let mut heap = first().own().unwrap();
    let standby = second();
    heap.slice::<u8>("data", 2).unwrap()[0] = 1;
    heap.commit().unwrap().wait().unwrap();
    heap.slice::<u8>("data", 2).unwrap()[1] = 2;
    drop(heap);
    assert_eq!(standby.own().unwrap().slice::<u8>("data", 2).unwrap(), [1, 0]);
}

#[test]
fn a_program_finds_what_it_has_synced_on_the_next_host() {
    const COUNTS: &str = "echo x >> starts && sync starts && wc -l < starts && exec sleep 1000";
    let unshared = Command::new("unshare")
        .args(["--map-root-user", "--mount", "true"])
        .status();
    if File::options().write(true).open("/dev/fuse").is_err() || !unshared.is_ok_and(|it| it.success()) {
        return eprintln!("SKIPPED: it needs /dev/fuse and user namespaces");
    }
    let world = World::with_media("160MiB");
    let _serve = world.serve();
    let host = |name: &str, event: &str| {
        let (mut run, log) = (
            world.command(["run", "--json"]),
            world.path(&format!("{name}.log")),
        );
        run.args([
            "--name",
            "counter",
            "--size",
            "64MiB",
            "--suspect-after",
            "10s",
            "--dir",
        ]);
        run.arg(world.path(name)).args(["--", "sh", "-c", COUNTS]);
        let host = Process::start_logging(run, &log);
        eventually(|| fs::read_to_string(&log).unwrap().contains(event));
        host
    };
    let (first, second) = (host("a", r#""running""#), host("b", r#""standing_by""#));
    assert_eq!(first.line(), "1");
    first.kill();
    assert_eq!(second.line(), "2");
}
