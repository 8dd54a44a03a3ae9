//! Sends the same commands to this service and to a real `redis-server`. The replies must be the
//! same bytes.
//!
//! If `redis-server` is not installed, the test says so and checks nothing.

mod redis;
mod streams;

use std::time::{SystemTime, UNIX_EPOCH};

use outlive_kv::{Kv, request};
use outlive_pair::{Moment, Service};
use proptest::prelude::*;
use proptest::strategy::Union;
use proptest::string::string_regex;
use proptest::test_runner::TestRunner;
use redis::Redis;
use streams::words;

#[test]
fn replies_are_those_of_redis() {
    compare(&commands());
}

#[test]
fn combined_and_sorted_collections_are_those_of_redis() {
    let key = "([x-z]|[x-z]|[sldn])";
    let keys = format!("(1 {key}|2 {key} {key}|2 [x-z] [x-z]|3 [x-z] [sx-z] [x-z]|(0|-1|9|x) x)");
    let weight = "(-?[1-3]|0|0\\.5|inf|x)";
    let options =
        format!("( WITHSCORES| WEIGHTS {weight} {weight}| AGGREGATE (SUM|MIN|MAX|X)| LIMIT -?[0-2]){{0,2}}");
    let number = "([1-3]|-[1-3]|[1-3]|0|9223372036854775807|x)";
    compare(&lines(&[
        "ZADD [x-z]( (-?[1-5](\\.5)?|[0-9]|-?inf) [1-6]){1,4}".into(),
        "ZADD t 1800000000000 a|ZSCORE t a".into(),
        "(RPUSH [lm]|SADD s)( [1-6]){1,6}|RPUSH m a|EXPIRE d 100000".into(),
        "MSET w1 6 w2 -1 w3 10 w5 2 n 1|HSET h[1-6] f [1-9]".into(),
        format!("Z(UNION|INTER|DIFF|INTERCARD) {keys}{options}"),
        format!("Z(UNION|INTER) 2 [x-z] [sx-z] WEIGHTS {weight} {weight} AGGREGATE (SUM|MIN|MAX) WITHSCORES"),
        format!("Z(UNION|INTER|DIFF)STORE [dx] {keys}{options}"),
        format!("ZRANGESTORE [dx] {key} {number} {number}( BYSCORE( LIMIT [01] [12])?)?( REV| WITHSCORES)?"),
        "ZRANGE [dx] 0 -1 WITHSCORES|LRANGE d 0 -1|PERSIST d".into(),
        format!("ZMPOP {keys} (MIN|MAX|LEFT)( COUNT {number}){{0,2}}"),
        format!("LMPOP [0-3] [lmd] [lmx] (LEFT|RIGHT|MIN)( COUNT( {number})?)?"),
        format!("LPOS [lmd] [1-3]( (RANK|COUNT|MAXLEN) {number}){{0,3}}( RANK)?"),
        format!(
            "SORT(_RO)? ([lmsxn]( ALPHA| BY w\\*| BY h\\*->f)?|[lx] BY none)( DESC| ASC| STORE d| LIMIT {number} {number}| GET (#|w\\*|h\\*->f|h\\*->|n)){{0,3}}"
        ),
        // These have at most one member, so there is nothing to choose.
        "(HRANDFIELD (h1|n)|ZRANDMEMBER [tn])( (-?[1-3]|0|x)( WITHVALUES| WITHSCORES)?)?".into(),
    ]));
}

#[test]
fn bit_fields_are_those_of_redis() {
    let field = "[iu]([1-9]|[1-5][0-9]|6[2-4]|16|32) ([0-9]|[1-9][0-9]|#[0-3])";
    let value = "(0|-?[1-9][0-9]{0,2}|-?[1-9][0-9]{3,17})";
    let operation = format!("GET {field}|(SET|INCRBY) {field} {value}|OVERFLOW (WRAP|SAT|FAIL)");
    compare(&lines(&[
        format!("BITFIELD [ab]( ({operation})){{0,6}}"),
        format!("BITFIELD(_RO)? [abl]( ({operation})){{1,2}}"),
        "BITFIELD a OVERFLOW (WRAP|SAT|FAIL|X) INCRBY (i64|u63) [07] -?9223372036854775807".into(),
        "BITFIELD a (GET|SET) (i0|i65|u|x8|u8) (-1|#|0|4294967296)( x)?".into(),
        "(GET|STRLEN|DEL) [ab]|RPUSH l x".into(),
    ]));
}

#[test]
fn bitmaps_are_those_of_redis() {
    let index = "(0|-?[1-9]|-?[1-9][0-9]|-?[1-9][0-9]{2}|-?9223372036854775807|-?[1-9][0-9]{4})";
    compare(&lines(&[
        "SETBIT [a-c] ([0-9]|[1-9][0-9]{1,2}) [01]|SET [a-c] (ÿ{1,12}|[a-z]{1,20})".into(),
        "SETBIT c (524287|524288|600000) [01]|SETRANGE e 0 x|BITFIELD b SET i64 (0|8|64) -1".into(),
        format!("BITCOUNT [a-dl]( {index} {index}( BIT| BYTE)?)?"),
        format!("BITPOS [a-dl] [01]( {index}( {index}( BIT| BYTE)?)?)?"),
        "(BITCOUNT [adl]|BITPOS [adl] (0|1|2|x))( 0| -1| -2| x| bit){0,4}".into(),
        "BITOP (AND|OR|xor|NOT|NAND) [adl]( [a-el]){1,3}|BITOP NOT [ab] [a-c]".into(),
        "(GET|TYPE|DEL|PERSIST) [abd]|BITCOUNT [cd]|EXPIRE [ad] 100000|RPUSH l x".into(),
    ]));
}

#[test]
fn hyperloglogs_count_as_those_of_redis() {
    compare(&lines(&[
        "PFADD [a-c]( [a-z]{1,2}| [a-z0-9]{3,30}){0,8}".into(),
        "PFCOUNT( [a-dls]){0,3}|PFCOUNT [a-d]".into(),
        "PFMERGE( [a-d]){0,3}|PFMERGE [adls] [adls]|PFADD [ls] x".into(),
        "SET s (x|HYLL|HYLL[a-z]{12,20})|RPUSH l x".into(),
        "(TYPE|DEL|PERSIST) [a-d]|EXPIRE [ad] 100000|GETRANGE [a-d] 0 7".into(),
    ]));
}

/// Redis's sparse runs depend on the order of the additions, so only dense strings are compared.
#[test]
fn a_growing_hyperloglog_has_the_counts_and_registers_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let (mut kv, mut connection) = (Kv::default(), redis.connect());
    let mut both = |line: &str| {
        let ours = ask(&mut kv, &words(line));
        assert!(ours == connection.ask(&words(line)), "{line:.40}");
        ours
    };
    let mut added = 0;
    for round in 1..=100 {
        let elements: String = (added..added + round * round)
            .map(|n| format!(" user:{n}"))
            .collect();
        added += round * round;
        for key in ["all", ["even", "odd"][round % 2]] {
            both(&format!("PFADD {key}{elements}"));
            both(&format!("PFCOUNT {key}"));
        }
        both("PFCOUNT even odd");
        both("DEL merged");
        both("PFMERGE merged odd even");
        assert_eq!(both("PFCOUNT merged"), both("PFCOUNT all"));
        both("GETRANGE all 0 7");
    }
    assert_eq!(both("STRLEN all"), b":12304\r\n");
    assert_eq!(both("GETRANGE all 16 -1"), both("GETRANGE merged 16 -1"));
    both("PFADD damaged x");
    both("APPEND damaged hello");
    assert!(both("PFCOUNT damaged").starts_with(b"-INVALIDOBJ "));
}

/// Commands that match one of these regular expressions.
fn lines(patterns: &[String]) -> impl Strategy<Value = Vec<Vec<String>>> + use<> {
    let line = |pattern: &String| string_regex(pattern).expect("a regular expression");
    let command = Union::new(patterns.iter().map(line)).prop_map(|line| words(&line));
    proptest::collection::vec(command, 1..80)
}

#[test]
fn streams_are_those_of_redis() {
    let filling = prop_oneof![4 => streams::filling(20), 1 => streams::filling(320)];
    let commands = (filling, proptest::collection::vec(streams::command(), 1..100));
    let all = vec![words("XINFO STREAM s FULL COUNT 0")];
    compare(&commands.prop_map(|(first, then)| [first, then, all.clone()].concat()));
}

fn compare(commands: &impl Strategy<Value = Vec<Vec<String>>>) {
    let Some(redis) = Redis::start() else { return };
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        ..Default::default()
    });
    let result = runner.run(commands, |commands| {
        let mut connection = redis.connect();
        connection.ask(&words("FLUSHALL"));
        let mut kv = Kv::default();
        for command in &commands {
            let ours = ask(&mut kv, command);
            let theirs = connection.ask(command);
            prop_assert_eq!(
                comparable(command, ours),
                comparable(command, theirs),
                "{:?}",
                command
            );
        }
        Ok(())
    });
    result.expect("all replies are the same");
}

fn ask(kv: &mut Kv, command: &[String]) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    let at = Moment {
        unix_ms: u64::try_from(now.as_millis()).expect("fits"),
    };
    let request = request::encode(command);
    if kv.is_read_only(&request) {
        kv.query(&request, at)
    } else {
        kv.apply(&request, at)
    }
}

/// Redis returns these items in its own order, so they are compared without their order.
fn comparable(command: &[String], reply: Vec<u8>) -> Vec<String> {
    let mut text: String = reply.into_iter().map(char::from).collect();
    // A sorted set has no negative zero here. In Redis, one that is not stored may have it.
    if matches!(&command[0][..], "ZUNION" | "ZINTER") {
        text = text.replace("$2\r\n-0\r\n", "$1\r\n0\r\n");
    }
    let mut lines: Vec<String> = text.split("\r\n").map(str::to_owned).collect();
    let unordered = [
        "SMEMBERS", "HGETALL", "HKEYS", "HVALS", "KEYS", "SCAN", "SINTER", "SUNION", "SDIFF", "HSCAN",
        "SSCAN", "ZSCAN",
    ];
    if command
        .first()
        .is_some_and(|name| unordered.contains(&name.as_str()))
    {
        lines.sort();
    }
    if matches!(&command[0][..], "XINFO" | "XPENDING") {
        hide_times_and_nodes(&mut lines);
    }
    lines
}

/// The time of a delivery is the only number that another one follows: the count of deliveries.
fn hide_times_and_nodes(lines: &mut [String]) {
    for at in 1..lines.len() - 1 {
        let is_named = ["idle", "seen-time", "radix-tree-"]
            .iter()
            .any(|name| lines[at - 1].starts_with(name));
        if is_named || lines[at..at + 2].iter().all(|line| line.starts_with(':')) {
            lines[at].clear();
        }
    }
}

/// Commands whose replies depend only on the previous commands. Scores are multiples of one half,
/// which Redis 7.0 and later versions format alike. Time-outs are too long to expire during the
/// test.
fn commands() -> impl Strategy<Value = Vec<Vec<String>>> {
    let key = "[a-f]";
    let value = "|x|[a-c]{1,3}|-?[1-9][0-9]{0,2}|9223372036854775807|-9223372036854775808|\\+1|01|1\\.5";
    let int = "-?[0-3]|[5-9]|9223372036854775807|-9223372036854775808|x";
    let score = "-?[0-9](\\.5)?|inf|-inf|\\+inf|nan|x";
    let member = "[m-p]";
    let border = "\\(?-?[0-9](\\.5)?|-inf|\\+inf|\\(x";
    let lex = "[\\[(][m-p]?|-|\\+|m";
    let seconds = "1000|5000|0|-1|x|9223372036854775807";
    let join = |parts: Vec<String>| {
        parts
            .join(" ")
            .split(' ')
            .filter(|word| *word != "~")
            .map(str::to_owned)
            .collect()
    };
    let command = prop_oneof![
        ("GET|STRLEN|INCR|DECR|GETDEL|LPOP|RPOP|LLEN|HLEN|HGETALL|HKEYS|HVALS|SCARD|SMEMBERS|ZCARD|TYPE|TTL|PERSIST|DEL|ZPOPMIN|ZPOPMAX|EXISTS", key)
            .prop_map(move |(c, k)| join(vec![c, k])),
        ("SETNX|GETSET|APPEND", key, value).prop_map(|(c, k, v)| vec![c, k, v]),
        (key, value, "(NX |XX |GET |KEEPTTL |EX 1000 |PX 900000 |EX 0 |EX x |PX |FOO ){0,2}")
            .prop_map(|(k, v, o)| [vec!["SET".into(), k, v], o.split_whitespace().map(str::to_owned).collect()].concat()),
        ("INCRBY|DECRBY|LINDEX|LPOP|RPOP", key, int).prop_map(|(c, k, n)| vec![c, k, n]),
        ("LRANGE|GETRANGE|LTRIM", key, int, int).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("LPUSH|RPUSH|LPUSHX|RPUSHX|SADD|SREM|HDEL", key, value, value).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("LREM|LSET", key, int, value).prop_map(|(c, k, n, v)| vec![c, k, n, v]),
        (key, "BEFORE|AFTER|BESIDE", value, value).prop_map(|(k, w, a, b)| vec!["LINSERT".into(), k, w, a, b]),
        ("HSET|HSETNX|HMSET|SMISMEMBER|HMGET", key, member, value).prop_map(|(c, k, f, v)| vec![c, k, f, v]),
        ("HGET|HEXISTS|HSTRLEN|SISMEMBER|ZSCORE|ZRANK|ZREVRANK|ZREM|ZMSCORE", key, member).prop_map(|(c, k, m)| vec![c, k, m]),
        (key, member, int).prop_map(|(k, f, n)| vec!["HINCRBY".into(), k, f, n]),
        (key, "(NX |XX |GT |LT |CH |INCR ){0,2}", proptest::collection::vec((score, member), 1..3)).prop_map(|(k, o, pairs)| {
            let options = o.split_whitespace().map(str::to_owned).collect();
            let pairs = pairs.into_iter().flat_map(|(score, member)| [score, member]).collect();
            [vec!["ZADD".into(), k], options, pairs].concat()
        }),
        ("ZINCRBY", key, score, member).prop_map(|(c, k, s, m)| vec![c, k, s, m]),
        ("ZRANGE", key, int, int, "~|REV|WITHSCORES|REV WITHSCORES|LIMIT 0 1|FOO").prop_map(move |(c, k, a, b, o)| join(vec![c, k, a, b, o])),
        ("ZRANGE", key, border, border, "BYSCORE", "~|REV|WITHSCORES|LIMIT 0 2|LIMIT 1 -1|LIMIT -1 1|LIMIT 1")
            .prop_map(move |(c, k, a, b, o, p)| join(vec![c, k, a, b, o, p])),
        // Ranges by bytes only where all scores are equal: otherwise Redis's result is undefined.
        ("[yz]", proptest::collection::vec(member, 1..4)).prop_map(|(k, members)| {
            let pairs = members.into_iter().flat_map(|member| ["0".to_owned(), member]).collect();
            [vec!["ZADD".into(), k], pairs].concat()
        }),
        ("ZRANGE", "[yz]", lex, lex, "BYLEX", "~|REV|WITHSCORES|LIMIT 0 2")
            .prop_map(move |(c, k, a, b, o, p)| join(vec![c, k, a, b, o, p])),
        ("ZRANGEBYSCORE|ZREVRANGEBYSCORE", key, border, border, "~|WITHSCORES|LIMIT 0 2|FOO").prop_map(move |(c, k, a, b, o)| join(vec![c, k, a, b, o])),
        ("ZREVRANGE", key, int, int, "~|WITHSCORES|LIMIT 0 1|REV|FOO").prop_map(move |(c, k, a, b, o)| join(vec![c, k, a, b, o])),
        ("ZCOUNT", key, border, border).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("EXPIRE", key, seconds, "~|NX|XX|GT|LT|NX XX|GT LT|FOO").prop_map(move |(c, k, n, o)| join(vec![c, k, n, o])),
        ("PEXPIRE", key, "900000|-5|x").prop_map(|(c, k, n)| vec![c, k, n]),
        ("SETEX|PSETEX", key, seconds, value).prop_map(|(c, k, n, v)| vec![c, k, n, v]),
        (key, "~|PERSIST|EX 1000|EX 0|PX x|FOO").prop_map(move |(k, o)| join(vec!["GETEX".into(), k, o])),
        ("RENAME|RENAMENX|MGET|DEL|EXISTS", key, key).prop_map(|(c, a, b)| vec![c, a, b]),
        ("MSET|MSETNX", key, value, key, value).prop_map(|(c, a, b, d, e)| vec![c, a, b, d, e]),
        Just(words("DBSIZE")),
        "\\*|[a-f]|\\?|\\[a-c\\]|\\[\\^a\\]|\\\\a".prop_map(|p| vec!["KEYS".into(), p]),
        (key, "(COUNT 1000 |MATCH \\* |MATCH a |TYPE string |COUNT 0 |FOO 1 |MATCH ){0,2}")
            .prop_map(|(_, o)| [words("SCAN 0 COUNT 1000"), o.split_whitespace().map(str::to_owned).collect()].concat()),
        ("SINTER|SUNION|SDIFF|SINTERSTORE|SUNIONSTORE|SDIFFSTORE", key, key, key).prop_map(|(c, a, b, d)| vec![c, a, b, d]),
        ("SINTERCARD", "0|1|2|3|x", key, key, "~|LIMIT 1|LIMIT 0|LIMIT -1|LIMIT|FOO 1").prop_map(move |(c, n, a, b, o)| join(vec![c, n, a, b, o])),
        ("SMOVE", key, key, value).prop_map(|(c, a, b, m)| vec![c, a, b, m]),
        ("HSCAN|SSCAN|ZSCAN", key, "0|x", "~|MATCH \\*|MATCH a\\*|COUNT 3|COUNT 0|TYPE set|FOO").prop_map(move |(c, k, n, o)| join(vec![c, k, n, o])),
        ("ZREMRANGEBYSCORE", key, border, border).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("ZREMRANGEBYRANK", key, int, int).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("ZREMRANGEBYLEX|ZLEXCOUNT|ZRANGEBYLEX|ZREVRANGEBYLEX", "[yz]", lex, lex).prop_map(|(c, k, a, b)| vec![c, k, a, b]),
        ("ZRANGEBYLEX|ZREVRANGEBYLEX", "[yz]", lex, lex, "LIMIT 0 2|LIMIT 1 -1|WITHSCORES|FOO").prop_map(move |(c, k, a, b, o)| join(vec![c, k, a, b, o])),
        ("LMOVE", key, key, "LEFT|RIGHT|UP", "LEFT|RIGHT").prop_map(|(c, a, b, f, t)| vec![c, a, b, f, t]),
        ("RPOPLPUSH", key, key).prop_map(|(c, a, b)| vec![c, a, b]),
        ("COPY", key, key, "~|REPLACE|FOO").prop_map(move |(c, a, b, o)| join(vec![c, a, b, o])),
        ("SETRANGE", key, "[0-9]|2[0-9]|-1|x", value).prop_map(|(c, k, n, v)| vec![c, k, n, v]),
        ("SETBIT", key, "[0-9]|[1-9][0-9]|-1|4294967296|x", "0|1|2").prop_map(|(c, k, n, b)| vec![c, k, n, b]),
        ("GETBIT", key, "[0-9]|[1-9][0-9]|-1|x").prop_map(|(c, k, n)| vec![c, k, n]),
        // Small sums, which Redis's binary format holds to the last of its digits.
        ("INCRBYFLOAT|SET", "[uv]", "-?0\\.[1-5]|[+]?\\.25|5e-1|1|x|1 ").prop_map(|(c, k, n)| vec![c, k, n]),
        ("HINCRBYFLOAT|HSET", "w", member, "-?0\\.[1-5]|\\.25|5e-1|1|x").prop_map(|(c, k, f, n)| vec![c, k, f, n]),
        // Valid names with a wrong number of arguments, and unknown names.
        ("SINTER|SMOVE|COPY|LMOVE|SETRANGE|GETBIT|HSCAN|ZREMRANGEBYRANK|SRANDMEMBER|GET|SET|INCR|INCRBY|MSET|LPUSH|LPOP|LRANGE|HSET|HGET|SADD|ZADD|ZRANGE|EXPIRE|DBSIZE|FLUSHALL|KEYS|SCAN|NONSENSE|TTL", proptest::collection::vec("[a-c]", 0..5))
            .prop_map(|(c, args)| [vec![c], args].concat()),
    ];
    proptest::collection::vec(command, 1..80)
}
