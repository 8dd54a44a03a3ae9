//! Typical small values. `cargo xtask peers memory` measures the same ones beside Redis.

/// A name, the most bytes that a command may add, and the command with a given number.
pub(crate) type Shape = (&'static str, usize, Command);
pub(crate) type Command = fn(usize) -> String;

pub(crate) const SHAPES: &[Shape] = &[
    ("counter", 80, |n| format!("INCR visits:{n}")),
    ("counter, long key, expiry", 150, |n| {
        format!("SET limit:{} 1 EX 9999", uuid(n))
    }),
    ("string of 16 bytes", 80, |n| format!("SET name:{n} {n:016}")),
    ("string of 36 bytes, expiry", 180, |n| {
        format!("SET lock:{n} {} EX 9999", uuid(n))
    }),
    ("hash of 5", 180, |n| {
        format!("HSET user:{n} name Ada mail {n}@b.org age 36 city London plan free")
    }),
    ("job with 300 bytes", 470, |n| {
        format!("HSET job:{n} name mail data {n:0300} at 1800000000000 delay 0 tries 3")
    }),
    ("list of 5", 150, |n| {
        format!("RPUSH list:{n} one two three four five")
    }),
    ("set of 5", 150, |n| {
        format!("SADD tags:{n} one two three four five")
    }),
    ("set of 5 integers", 130, |n| {
        format!("SADD ids:{n}{}", integers(5))
    }),
    ("set of 30 integers", 210, |n| {
        format!("SADD ids:{n}{}", integers(30))
    }),
    ("sorted set of 5", 165, |n| {
        format!("ZADD top:{n} 1 one 2 two 3 three 4 four 5 five")
    }),
    ("10 UUIDs in one queue", 420, |n| {
        format!("LPUSH queue{}", format!(" {}", uuid(n)).repeat(10))
    }),
    ("20 integers in one queue", 95, |n| {
        format!("LPUSH queue{}", format!(" {}", n + 100_000).repeat(20))
    }),
];

fn uuid(n: usize) -> String {
    format!("f47ac10b-58cc-4372-a567-{n:012x}")
}

fn integers(count: usize) -> String {
    (1..=count).map(|n| format!(" {}", n * 1000)).collect()
}
