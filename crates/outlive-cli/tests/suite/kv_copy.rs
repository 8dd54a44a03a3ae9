//! The output and exit codes of `outlive kv-copy`. The tests of `outlive-kv` check what it copies.

use redis::Commands;
use serde_json::Value;

use crate::support::{Process, World};

#[test]
fn a_target_with_keys_is_only_compared_unless_it_is_replaced() {
    let worlds = [(); 2].map(|()| World::with_media("128MiB"));
    let _units = worlds.each_ref().map(World::serve);
    // The target's journal is smaller, so it takes only shorter items.
    let members = [(&worlds[0], "64MiB"), (&worlds[1], "32MiB")]
        .map(|(world, size)| Process::start(world.member(size)));
    let [from, to] = &members.each_ref().map(|member| {
        let address = format!("redis://{}", member.member_address());
        member.await_role("primary");
        address
    });
    let world = &worlds[0];
    let mut source = redis::Client::open(from.as_str()).unwrap();
    let () = source.set(b"\xff", 1).unwrap();
    world.fails(&["kv-copy", to, from, "--replace"], 2, "the source is empty");
    world.fails(&["kv-copy", from, from, "--replace"], 2, "the same server");
    for copied in [true, false] {
        let result = world.json(&["kv-copy", from, to]).remove(0);
        assert!(
            result["ok"] == true && result["keys"] == 1 && result["copied"] == copied,
            "{result}"
        );
    }
    let () = source.set(b"\xff", 2).unwrap();
    let refused = world.run(&["kv-copy", from, to, "--json"]);
    let first: Value = serde_json::from_str(refused.text().lines().next().unwrap()).unwrap();
    assert_eq!(refused.code, 4);
    assert!(first["event"] == "differs" && first["key"] == r"\xff", "{first}");
    let events = world.json(&["kv-copy", &format!("{from}/1"), to]);
    assert!(events[0]["event"] == "left_out" && events[0]["database"] == 0 && events[0]["keys"] == 1);
    let () = source.rpush("visitors", "x".repeat(3_000_000)).unwrap();
    let partial = world.run(&["kv-copy", from, to, "--replace"]);
    assert_eq!(partial.code, 13);
    assert!(partial.stderr.contains("deleted 1 key"));
    assert!(
        partial
            .text()
            .starts_with("not copied: \"visitors\" in database 0")
    );
}

#[test]
fn a_wrong_address_is_refused_without_showing_its_password() {
    let world = World::new();
    for address in [
        "http://:secret@a",
        "redis://:secret@a/x",
        "redis://secret:1/2@a",
        "secret:1#2@a",
        ":secret@a:b",
        "",
    ] {
        let line = world.fails(&["kv-copy", address, ""], 2, "the source's address is invalid");
        assert!(!line.contains("secret"), "{line}");
    }
}
