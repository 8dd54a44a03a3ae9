//! A snapshot of the key-value service. State that is restored from it must save the same snapshot
//! again, and must accept commands.

use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service};

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "kv_snapshot",
    about: "a snapshot of the key-value service",
    run,
    seeds,
    // Maps reserve up to a mebibyte at each level of nesting before they know that a count is true.
    allowance_bytes: 8 << 20,
};

fn run(input: &[u8]) {
    let mut kv = Kv::default();
    if kv.restore(input).is_err() {
        return;
    }
    let saved = kv.snapshot();
    let mut again = Kv::default();
    again.restore(&saved).expect("its own snapshot");
    assert_eq!(again, kv);
    assert_eq!(again.snapshot(), saved);
    let commands: [&[&str]; 14] = [
        &["KEYS", "*"],
        &["SCAN", "0"],
        &["DBSIZE"],
        &["SPOP", "s"],
        &["SADD", "s", "x"],
        &["ZADD", "z", "1", "x"],
        &["ZPOPMIN", "z"],
        &["ZRANGE", "z", "0", "-1", "WITHSCORES"],
        &["HSET", "h", "x", "1"],
        &["LPUSH", "l", "x"],
        &["APPEND", "a", "x"],
        &["XADD", "x", "MAXLEN", "1", "*", "f", "v"],
        &["XAUTOCLAIM", "x", "g", "d", "0", "0"],
        &["FLUSHALL"],
    ];
    for words in commands {
        let (request, at) = (request::encode(words), Moment { unix_ms: 2_000_000 });
        assert_eq!(kv.apply(&request, at), again.apply(&request, at));
        assert_eq!(kv, again);
    }
}

fn seeds() -> Vec<Seed> {
    let scripts: [(&'static str, &[&[&str]]); 5] = [
        ("strings", &[&["SET", "a", "1"], &["SET", "b", "2", "PX", "5000"]]),
        (
            "sets-and-hashes",
            &[&["SADD", "s", "a", "b"], &["HSET", "h", "f", "v"]],
        ),
        (
            "streams",
            &[
                &["XADD", "x", "*", "f", "1"],
                &["XGROUP", "CREATE", "x", "g", "0"],
                &["XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"],
            ],
        ),
        ("lists", &[&["RPUSH", "l", "a", "b"]]),
        ("zsets", &[&["ZADD", "z", "1", "a", "2.5", "b", "-inf", "c"]]),
    ];
    let snapshot = |(name, script): (&'static str, &[&[&str]])| {
        let mut kv = Kv::default();
        for words in script {
            kv.apply(&request::encode(words), Moment { unix_ms: 1_000_000 });
        }
        (name, kv.snapshot())
    };
    scripts.into_iter().map(snapshot).collect()
}
