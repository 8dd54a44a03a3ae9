//! A write copies only a small part of the state while a snapshot holds it, whatever the state's
//! size. A pipelined `GET` allocates nothing of its own.

use std::alloc::System;
use std::sync::Mutex;

use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The allocator counts for all threads, so one test runs at a time.
static ALONE: Mutex<()> = Mutex::new(());

const MEMBERS: usize = 30_000;
/// Most bytes that a request may allocate: some pages of a few kilobytes each, and the longest
/// piece of a string.
const MOST_BYTES: usize = 256 << 10;

const READ_GROUP: &[&str] = &["XREADGROUP", "GROUP", "group", "one", "STREAMS", "stream", ">"];

const NOW: Moment = Moment { unix_ms: 1 };

fn ask(kv: &mut Kv, words: &[&str]) {
    let reply = kv.apply(&request::encode(words), NOW);
    assert!(
        !reply.starts_with(b"-"),
        "{words:?}: {}",
        String::from_utf8_lossy(&reply)
    );
}

/// A state with 30,000 items of each type, and a string of some megabytes.
fn large() -> Kv {
    let mut kv = Kv::default();
    let text = "x".repeat(1000);
    for number in 0..MEMBERS {
        let number = number.to_string();
        ask(&mut kv, &["SET", &number, "value"]);
        ask(&mut kv, &["HSET", "hash", &number, "value"]);
        ask(&mut kv, &["SADD", "set", &number]);
        ask(&mut kv, &["ZADD", "zset", &number, &number]);
        ask(&mut kv, &["RPUSH", "list", &number]);
        ask(
            &mut kv,
            &["XADD", "stream", "*", "field", &format!("the value {number}")],
        );
        if number.ends_with("00") {
            (0..10).for_each(|_| ask(&mut kv, &["APPEND", "text", &text]));
        }
    }
    ask(&mut kv, &["XGROUP", "CREATE", "stream", "group", "0"]);
    ask(&mut kv, READ_GROUP);
    kv
}

#[test]
fn one_request_copies_little_of_a_state_that_is_being_saved() {
    let _alone = ALONE.lock();
    let mut kv = large();
    let before = kv.snapshot();
    let requests: &[&[&str]] = &[
        &["SET", "5000", "other"],
        &["DEL", "20000"],
        &["EXPIRE", "8000", "100"],
        &["HSET", "hash", "5000", "other"],
        &["HDEL", "hash", "20000"],
        &["SADD", "set", "new"],
        &["SREM", "set", "20000"],
        &["ZADD", "zset", "0.5", "5000"],
        &["ZREM", "zset", "20000"],
        &["LPUSH", "list", "first"],
        &["LSET", "list", "5000", "other"],
        &["LINSERT", "list", "BEFORE", "20000", "new"],
        &["LREM", "list", "1", "25000"],
        &["APPEND", "text", "more"],
        &["XADD", "stream", "MAXLEN", "~", "29000", "*", "field", "value"],
        READ_GROUP,
        &["XDEL", "stream", "1-20000"],
        &["XACK", "stream", "group", "1-5000"],
        &["XCLAIM", "stream", "group", "other", "0", "1-8000"],
    ];
    for words in requests {
        let region = Region::new(ALLOCATOR);
        let frozen = kv.freeze().expect("it can");
        let bytes = region.change().bytes_allocated;
        assert!(bytes < MOST_BYTES, "to freeze it allocates {bytes} bytes");
        let region = Region::new(ALLOCATOR);
        ask(&mut kv, words);
        let bytes = region.change().bytes_allocated;
        assert!(bytes < MOST_BYTES, "{words:?} allocates {bytes} bytes");
        drop(frozen);
    }
    let frozen = kv.freeze().expect("it can");
    let after = kv.snapshot();
    assert!(after != before);
    requests.iter().for_each(|words| ask(&mut kv, words));
    ask(&mut kv, &["FLUSHALL"]);
    let mut written = Vec::new();
    frozen.write_to(&mut written).expect("written");
    assert!(written == after, "the state changed under its snapshot");
}

#[test]
fn no_request_rebuilds_an_index_while_keys_come_and_go() {
    let _alone = ALONE.lock();
    let mut kv = Kv::default();
    for line in ["SET {} 1 EX 1000", "DEL {}"] {
        for key in 0..MEMBERS {
            let line = line.replace("{}", &key.to_string());
            let region = Region::new(ALLOCATOR);
            ask(&mut kv, &Vec::from_iter(line.split(' ')));
            let bytes = region
                .change()
                .bytes_allocated
                .max(region.change().bytes_deallocated);
            assert!(bytes < MOST_BYTES, "{line} allocates or frees {bytes} bytes");
        }
    }
}

#[test]
fn a_long_series_of_gets_allocates_as_often_as_a_short_one() {
    let _alone = ALONE.lock();
    let mut kv = Kv::default();
    ask(&mut kv, &["SET", "key", "value"]);
    let allocations = |reads: usize| {
        let series = [b"R\0".to_vec(), request::encode(&["GET", "key"]).repeat(reads)].concat();
        let count = |_| {
            let region = Region::new(ALLOCATOR);
            let replies = kv.query(&series, NOW);
            let change = region.change();
            assert_eq!(replies, b"$5\r\nvalue\r\n".repeat(reads));
            change.allocations + change.reallocations
        };
        // The test harness may allocate meanwhile.
        (0..100).map(count).min()
    };
    assert_eq!(allocations(32), allocations(2));
}

/// The allocations of the last command and their bytes, after the other commands.
fn cost(kv: &mut Kv, lines: &str) -> Option<(usize, usize)> {
    let mut run = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        let region = Region::new(ALLOCATOR);
        ask(kv, &words);
        (region.change().allocations, region.change().bytes_allocated)
    };
    // The test harness may allocate meanwhile.
    (0..20)
        .filter_map(|_| lines.split(';').map(&mut run).reduce(|_, last| last))
        .min()
}

#[test]
fn a_command_rebuilds_a_pack_once() {
    let _alone = ALONE.lock();
    let mut kv = Kv::default();
    for (one, several) in [
        ("HSET k a 1", "HSET k a 1 b 2 a 3"),
        ("SADD k a", "SADD k a b c"),
        ("ZADD k 1 a", "ZADD k 1 a 2 b 3 c"),
    ] {
        let mut allocations = |line| cost(&mut kv, &format!("DEL k;{line}")).map(|(count, _)| count);
        assert_eq!(allocations(one), allocations(several), "{several}");
    }
}

#[test]
fn finding_the_next_due_job_costs_the_same_in_a_longer_queue() {
    let _alone = ALONE.lock();
    let mut kv = Kv::default();
    let [short, long] = [200, 5000].map(|len| {
        (0..len).for_each(|n| ask(&mut kv, &["ZADD", "k", &n.to_string(), &n.to_string()]));
        cost(&mut kv, "ZRANGEBYSCORE k -inf inf LIMIT 0 1")
    });
    assert_eq!(short, long);
}

#[test]
fn small_entries_of_a_stream_take_at_most_half_as_much_again_as_in_redis() {
    let _alone = ALONE.lock();
    // With the bytes of an entry in Redis 7.0, by `MEMORY USAGE`.
    for (fields, in_redis) in [
        ("event completed jobId 12345 prev active", 41),
        ("a 1700000000 b 1700000001 c 1700000002", 35),
    ] {
        let words: Vec<_> = ["XADD", "stream", "*"]
            .into_iter()
            .chain(fields.split(' '))
            .collect();
        let (mut kv, region) = (Kv::default(), Region::new(ALLOCATOR));
        (0..10_000).for_each(|_| ask(&mut kv, &words));
        let each = (region.change().bytes_allocated - region.change().bytes_deallocated) / 10_000;
        println!("{fields}: {each} bytes");
        assert!(each * 2 <= in_redis * 3);
    }
}

/// 24 tables stand for 16 million items.
#[test]
fn a_scripts_reply_is_stopped_before_it_takes_more_than_its_limit() {
    let _alone = ALONE.lock().unwrap();
    let script = "local t = {1} for _ = 1, 24 do t = {t, t} end return t";
    let (mut kv, region) = (Kv::default(), Region::new(ALLOCATOR));
    let reply = kv.apply(&request::encode(&["EVAL", script, "0"]), NOW);
    assert!(
        reply.starts_with(b"-"),
        "{:.100}",
        reply.escape_ascii().to_string()
    );
    let stats = region.change();
    assert!(stats.bytes_allocated < 64 << 20, "{stats:?}");
}
