//! Commands of several kinds and sizes, directly and through `outlive proxy`, against a Redis that
//! flushes before it answers. HAProxy before that Redis shows what any further hop costs.

use std::net::SocketAddr;

use outlive_harness::{Row, Target, Unit as Counts};

use super::proxy::haproxy;
use super::redis::compare;
use crate::error::Result;
use crate::redis_server::{Load, RedisServer};
use crate::stage::Stage;
use crate::unit::Unit;

const SCRIPT: &str = "redis.call('incr', KEYS[1]); return redis.call('expire', KEYS[1], ARGV[1])";
const READS_JOBS: &str = "return #redis.call('lrange', KEYS[1], 0, -1)";
const KEY: &str = "key:__rand_int__";
const XADD: &[&str] = &["XADD", "stream", "MAXLEN", "~", "1000", "*", "job", KEY];

/// A name, the clients, the words for `redis-benchmark`, and the targets directly and by the proxy.
type Case = (&'static str, usize, &'static [&'static str], [Option<f64>; 2]);

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("SET", 50, &["-t", "set"], [Some(1.2), Some(0.8)]),
    ("SET of 64 KiB", 10, &["-d", "65536", "-r", "100", "-t", "set"], [None; 2]),
    ("XADD", 50, XADD, [Some(1.2), Some(0.8)]),
    ("a short script", 50, &["EVAL", SCRIPT, "1", "count:__rand_int__", "60"], [Some(1.2), Some(0.8)]),
    ("a script over 10,000 similar jobs", 1, &["EVAL", READS_JOBS, "1", "jobs"], [None; 2]),
    ("LRANGE of 10", 50, &["LRANGE", "list", "0", "9"], [None; 2]),
    ("LRANGE of 600", 50, &["LRANGE", "list", "0", "599"], [Some(1.2), None]),
    ("ZRANGE of 1,000", 50, &["ZRANGE", "ranks", "0", "999"], [Some(1.2), None]),
    ("ZRANGE of 100 with scores", 50, &["ZRANGE", "ranks", "0", "99", "WITHSCORES"], [None; 2]),
    ("HGETALL of 1,000", 50, &["HGETALL", "hash"], [None; 2]),
    ("GET of 256 KiB", 50, &["GET", "large"], [None, Some(0.8)]),
    ("a connection for each GET", 50, &["-k", "0", "-t", "get"], [None, Some(0.7)]),
    ("a connection for each SET", 50, &["-k", "0", "-t", "set"], [None, Some(0.7)]),
];

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let unit = Unit::start(stage, "commands", "600MiB")?;
    let (members, proxy) = (unit.pair()?, stage.address()?);
    let _proxy = unit.proxy(proxy)?;
    let redis = RedisServer::start(stage, "beside-commands", "always", &[])?;
    unit.await_zeroed()?;
    let hop = haproxy(stage, redis.address)?;
    let addresses = [members[0].listens.clients, proxy, hop.address, redis.address];
    fill(proxy).and_then(|()| fill(redis.address))?;
    let mut rows = Vec::new();
    for &(command, clients, words, [directly, by_proxy]) in CASES {
        let load = Load {
            words,
            ..Load::new(command, clients, 1)
        };
        let [direct, proxied, hopped, theirs] = compare(stage, load, addresses)?;
        let routes = [
            ("directly", direct, directly),
            ("by the proxy", proxied, by_proxy),
            ("Redis itself by HAProxy", hopped, None),
        ];
        rows.extend(routes.map(|(route, ours, target)| Row {
            group: "commands",
            case: format!("{command}, {clients} clients, {route}"),
            unit: Counts::PerSecond,
            ours,
            baseline: Some(("Redis, appendfsync always", theirs)),
            target: target.map(Target::times),
        }));
    }
    Ok(rows)
}

/// Stores what the cases read.
fn fill(address: SocketAddr) -> Result<()> {
    let mut writes = redis::pipe();
    writes.set("large", vec![b'x'; 256 << 10]);
    for number in 0..1000 {
        let item = format!("item:{number}");
        writes
            .rpush("list", &item)
            .zadd("ranks", &item, f64::from(number) * 1.5)
            .hset("hash", &item, number);
    }
    for number in 0..10_000 {
        writes.rpush("jobs", format!(r#"{{"id":{number:6},"args":"{:x<275}"}}"#, ""));
    }
    Ok(writes.exec(&mut RedisServer::connect(address)?)?)
}
