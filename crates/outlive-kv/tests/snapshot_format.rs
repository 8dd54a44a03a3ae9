//! Version 1 of the snapshot format is plain maps and lists in postcard's encoding. It does not
//! depend on how the state is held in memory. Version 3 adds streams.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use indexmap::{IndexMap, IndexSet};
use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service};
use serde::{Deserialize, Serialize};

/// The content after the version byte: the time, and the keys in the order of their history.
type Written = (u64, IndexMap<Bytes, Entry>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Entry {
    value: Value,
    deadline_ms: Option<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Value {
    Text(BytesMut),
    List(VecDeque<Bytes>),
    Hash(IndexMap<Bytes, Bytes>),
    Set(IndexSet<Bytes>),
    ZSet(Vec<(Bytes, f64)>),
}

#[test]
fn a_snapshot_is_read_and_written_as_plain_collections() {
    let mut kv = Kv::default();
    let long = "long".repeat(50_000);
    let mut ask = |words: &[&str]| kv.apply(&request::encode(words), Moment { unix_ms: 1000 });
    ask(&["SET", "short", "text", "PX", "500"]);
    ask(&["SET", "long", &long]);
    for number in 0..500 {
        let number = number.to_string();
        ask(&["RPUSH", "list", &number]);
        ask(&["HSET", "hash", &number, "value"]);
        ask(&["SADD", "set", &number]);
        ask(&["ZADD", "zset", "1.5", &number]);
    }
    ask(&["SREM", "set", "0"]);
    let snapshot = kv.snapshot();
    assert_eq!(snapshot[0], 1, "the version");
    let (now_ms, keys): Written = postcard::from_bytes(&snapshot[1..]).expect("plain collections");
    assert_eq!(now_ms, 1000);
    assert!(keys.keys().eq(["short", "long", "list", "hash", "set", "zset"]));
    assert_eq!(keys["short".as_bytes()].deadline_ms, Some(1500));
    assert_eq!(keys["long".as_bytes()].value, Value::Text(long.as_bytes().into()));
    let Value::Set(set) = &keys["set".as_bytes()].value else {
        panic!("a set");
    };
    assert_eq!(
        (set.len(), &set[0][..]),
        (499, &b"499"[..]),
        "the last took its place"
    );
    let written = postcard::to_extend(&(now_ms, keys), vec![1]).expect("written");
    assert!(written == snapshot, "the same bytes");
    let mut other = Kv::default();
    other.restore(&written).expect("restored");
    assert_eq!(other, kv);
}

/// A snapshot of version 3, as `docs/internals/kv.md` describes it. Every later build must read it.
const WITH_STREAM: &[&[u8]] = &[
    b"\x03\x01\x00\x64\x01",        // One database: number 0, at time 100, with one key.
    b"\x01s\x05",                   // The key `s` is a stream.
    b"\x09\x00\x09\x00\x04\x03",    // The last and the deleted id; four entries added, three left.
    b"\x05\x01\x02\x02a\x03\x04xy", // 5-1 a xy
    b"\x02\x00\x00\x01\x19",        // 7-0 a 12
    b"\x00\x01\x02\x02b\x01\x00",   // 7-1 b, and an empty value
    b"\x01\x01g\x05\x01\x01\x01",   // The group `g` is at 5-1, and has read one entry.
    b"\x01\x01c\x64",               // Its consumer `c` was seen at 100.
    b"\x01\x05\x01\x64\x01",        // 5-1 is pending since 100, after one delivery.
    b"\x00",                        // The key has no deadline.
];

const STREAM_COMMANDS: &[&str] = &[
    "XADD s 5-1 a xy",
    "XADD s 7-0 a 12",
    "XADD s 7-1 b ",
    "XADD s 9-0 a gone",
    "XGROUP CREATE s g 0",
    "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
    "XDEL s 9-0",
];

fn run(kv: &mut Kv, lines: &[&str]) {
    for line in lines {
        let words: Vec<_> = line.split(' ').collect();
        kv.apply(&request::encode(&words), Moment { unix_ms: 100 });
    }
}

#[test]
fn only_a_snapshot_with_a_stream_has_version_3() {
    let (mut kv, mut restored) = (Kv::default(), Kv::default());
    run(&mut kv, STREAM_COMMANDS);
    assert_eq!(kv.snapshot(), WITH_STREAM.concat());
    restored.restore(&WITH_STREAM.concat()).expect("restored");
    assert_eq!(restored, kv);
    run(&mut kv, &["DEL s"]);
    assert_eq!(kv.snapshot(), [1, 100, 0]);
    run(&mut kv, &["outlive.in 2 XADD s * a b"]);
    assert_eq!(kv.snapshot()[0], 3);
}

#[test]
fn a_damaged_stream_is_refused_or_is_a_valid_one() {
    let whole = WITH_STREAM.concat();
    for (at, byte) in (0..whole.len()).flat_map(|at| [0, 1, 2, 3, 6, 127, 255].map(|byte| (at, byte))) {
        let (mut bytes, mut kv, mut again) = (whole.clone(), Kv::default(), Kv::default());
        bytes[at] = byte;
        if kv.restore(&bytes).is_ok() {
            run(&mut kv, STREAM_COMMANDS);
            run(&mut kv, &["XAUTOCLAIM s g d 0 0", "XINFO STREAM s FULL"]);
            again.restore(&kv.snapshot()).expect("its own snapshot");
            assert_eq!(again, kv, "{byte} at {at}");
        }
    }
}
