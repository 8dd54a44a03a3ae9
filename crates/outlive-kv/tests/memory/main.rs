//! Small values take little memory, and the store knows how much. The allocator is the judge.

mod shapes;

use std::alloc::System;

use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

use shapes::{Command, SHAPES, Shape};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const COMMANDS: usize = 6000;
/// The mean cost of an allocation's header and padding in glibc.
const OVERHEAD_BYTES: usize = 16;

/// Values that grow large, each with a command that removes what the one with this number added.
const LARGE: &[(Shape, Command)] = &[
    (("hash", 150, |n| format!("HSET key {n} {n:030}")), |n| {
        format!("HDEL key {n}")
    }),
    (("set", 60, |n| format!("SADD key {n}")), |n| {
        format!("SREM key {n}")
    }),
    (("sorted set", 180, |n| format!("ZADD key {n} {n:030}")), |n| {
        format!("ZREM key {n:030}")
    }),
    (("list", 680, |n| format!("RPUSH key {n:0600}")), |_| {
        "LPOP key".into()
    }),
    (
        ("stream", 150, |n| format!("XADD key 1-{n} data {n:0100}")),
        |n| format!("XTRIM key MINID 1-{}", n * 9 / 10),
    ),
    (
        ("groups", 400, |n| match n % 2 {
            0 => format!("XGROUP CREATE key {} 0 MKSTREAM", n / 2),
            _ => format!("XGROUP CREATECONSUMER key {} worker", n / 2),
        }),
        |n| format!("XGROUP DESTROY key {n}"),
    ),
];

fn ask(kv: &mut Kv, line: &str) -> String {
    let request = request::encode(&line.split(' ').collect::<Vec<_>>());
    let reply = String::from_utf8(kv.apply(&request, Moment { unix_ms: 1 })).expect("text");
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    reply
}

/// The bytes that were allocated in `region`. Checks that the store reports about as many.
fn checked_bytes(kv: &mut Kv, region: &Region<'_, System>, name: &str) -> usize {
    let change = region.change();
    let live = change.allocations - change.deallocations;
    let truth = change.bytes_allocated - change.bytes_deallocated + live * OVERHEAD_BYTES;
    let keys = ask(kv, "KEYS *");
    let usage = |key| {
        ask(kv, &format!("MEMORY USAGE {key}"))[1..]
            .trim()
            .parse::<usize>()
            .expect("bytes")
    };
    let told: usize = keys.lines().skip(2).step_by(2).map(usage).sum();
    println!(
        "{name}: {} bytes a command; {told} of {truth} reported",
        truth / COMMANDS
    );
    assert!(told.abs_diff(truth) < truth / 5, "{name}: {told} of {truth}");
    truth
}

fn check(&(name, most_bytes, add): &Shape, remove: impl Fn(usize) -> String) {
    let mut kv = Kv::default();
    // The first call builds the table of commands.
    ask(&mut kv, "DBSIZE");
    let region = Region::new(ALLOCATOR);
    (0..COMMANDS).for_each(|n| drop(ask(&mut kv, &add(n))));
    let full = checked_bytes(&mut kv, &region, name);
    assert!(full <= most_bytes * COMMANDS, "{name}");
    let snapshot = kv.snapshot();
    kv.restore(&snapshot).expect("it is read back");
    drop(snapshot);
    assert!(
        checked_bytes(&mut kv, &region, name) <= most_bytes * COMMANDS,
        "{name}"
    );
    (0..COMMANDS)
        .filter(|n| n % 10 > 0)
        .for_each(|n| drop(ask(&mut kv, &remove(n))));
    assert!(checked_bytes(&mut kv, &region, name) < full / 3, "{name}");
}

/// This is one test, because the allocator counts for all threads.
#[test]
fn values_are_compact_and_their_memory_is_known_after_growth_and_deletion() {
    for shape in SHAPES {
        check(shape, |n| match shape.2(n).split(' ').collect::<Vec<_>>()[1..] {
            ["queue", ref items @ ..] => format!("LTRIM queue {} -1", items.len()),
            ref words => format!("DEL {}", words[0]),
        });
    }
    LARGE.iter().for_each(|(shape, remove)| check(shape, remove));
}
