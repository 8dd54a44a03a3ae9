//! Copies between a real `redis-server` and a pair.

use std::fmt::Display;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use outlive::RegionSpec;
use outlive_kv::request::{Framer, MAX_REQUEST_BYTES};
use outlive_kv::transfer::{ClientTls, Endpoint, Transfer, TransferError};
use outlive_kv::{Password, Tls};
use redis::{Connection, Value, cmd};

use crate::redis_server::Redis;
use crate::support::Lab;

const PATIENCE: Duration = Duration::from_secs(60);
const NOTHING: [&str; 0] = [];

#[test]
fn every_type_moves_in_and_out_unchanged() {
    let Some((first, second)) = Redis::start_with(&["--enable-debug-command", "yes"])
        .zip(Redis::start_with(&["--enable-debug-command", "yes"]))
    else {
        return;
    };
    let mut source = client(first.address());
    script(
        &mut source,
        r"local c, long = redis.call, string.rep('x', 2000)
        c('SET', '\0\255\r\n', '\0\254') c('SET', '', '')
        c('SET', 'long', string.rep('0123456', 700000)) c('SET', 'even', string.rep('x', 2^18))
        c('RPUSH', 'wide', 'a', string.rep('x', 2^20 - 200))
        for i = 1, 768 do
            c('SET', i, i) c('RPUSH', 'list', i % 7 .. long) c('SADD', 'set', i .. long)
            c('HSET', 'hash', i, long) c('ZADD', 'zset', 1 / i, i .. long)
        end
        c('SELECT', 15) c('SADD', 'numbers', 3, 1, 2) c('EXPIRE', 'numbers', 100000)
        c('ZADD', 'z', 'inf', 'a', '-inf', 'b', '5e-324', 'c', '1.7976931348623157e308', 'd')",
    );
    let lab = Lab::start();
    let (_primary, backup) = (lab.member(), lab.member());
    assert_eq!(copy(first.address(), backup.address), NOTHING);
    assert_eq!(copy(backup.address, second.address()), NOTHING);
    let mut target = client(second.address());
    assert_eq!(run(&mut source, "DEBUG DIGEST"), run(&mut target, "DEBUG DIGEST"));
    let [before, after] =
        [source, target].map(|mut it| number(run(&mut it, "SELECT 15; PEXPIRETIME numbers")));
    // Each server rounds to milliseconds.
    assert!((-4..1_000_000).contains(&(after - before)), "{before} {after}");
}

#[test]
fn hyperloglogs_move_in_and_out_and_go_on_counting() {
    let Some((first, second)) = Redis::start().zip(Redis::start()) else {
        return;
    };
    let add = |from: u32, to: u32| {
        format!(
            "for i = {from}, {to} do redis.call('PFADD', 'dense', i, -i) \
             redis.call('PFADD', 'sparse', math.floor(i / 10)) end"
        )
    };
    let counts = |connection: &mut Connection| {
        ["dense", "sparse", "dense sparse"].map(|keys| number(run(connection, &format!("PFCOUNT {keys}"))))
    };
    let mut source = client(first.address());
    script(&mut source, &add(1, 2000));
    // This also fills Redis's caches, which the pair must not trust after its next addition.
    let before = counts(&mut source);
    let lab = Lab::start();
    let member = lab.member();
    assert_eq!(copy(first.address(), member.address), NOTHING);
    let mut pair = member.connect();
    assert_eq!(counts(&mut pair), before);
    script(&mut pair, &add(2001, 2500));
    assert_eq!(copy(member.address, second.address()), NOTHING);
    let mut target = client(second.address());
    script(&mut source, &add(2001, 2500));
    assert_eq!([counts(&mut pair), counts(&mut target)], [counts(&mut source); 2]);
    for connection in [&mut source, &mut target] {
        script(connection, &add(2501, 3000));
    }
    assert_eq!(counts(&mut target), counts(&mut source));
}

#[test]
fn streams_keep_their_ids_groups_and_pending_entries() {
    let Some((first, second)) = Redis::start().zip(Redis::start()) else {
        return;
    };
    let mut source = client(first.address());
    script(
        &mut source,
        "for i = 1, 900 do redis.call('XADD', 's', i .. '-7', 'f', i, 'f', '') end",
    );
    run(
        &mut source,
        "XGROUP CREATE s new 0; XGROUP CREATE s late 500; XGROUP CREATECONSUMER s late idle; \
         XREADGROUP GROUP new a COUNT 700 STREAMS s >; XREADGROUP GROUP late b STREAMS s >; \
         XACK s new 400-7; XCLAIM s new c 0 401-7 IDLE 5000000 RETRYCOUNT 9; XTRIM s MAXLEN 600; \
         COPY s holes; XDEL holes 600-7 900-7; COPY s drained; XTRIM drained MAXLEN 0; \
         XGROUP CREATE unused g $ MKSTREAM; XADD last 18446744073709551615-18446744073709551615 f v",
    );
    let lab = Lab::start();
    let member = lab.member();
    assert_eq!(copy(first.address(), member.address), NOTHING);
    assert_eq!(copy(member.address, second.address()), NOTHING);
    let mut target = client(second.address());
    for key in ["s", "holes", "drained", "unused", "last"] {
        let line = format!("XINFO STREAM {key} FULL COUNT 0");
        let [before, after] = [&mut source, &mut target].map(|it| {
            let mut fields = run(it, &line).into_sequence().unwrap();
            // These describe Redis's radix tree.
            fields.drain(2..6);
            without_times(Value::Array(fields))
        });
        assert!(before == after, "{key}");
    }
    let idle = run(&mut target, "XPENDING s new IDLE 4000000 - + 10");
    assert_eq!(idle.into_sequence().unwrap().len(), 1);
    run(&mut source, "XACK s late 800-7");
    let found = compare(&mut connect(first.address(), member.address).unwrap());
    assert_eq!(found, ["differs s: the values differ"]);
}

#[test]
fn each_change_is_found_and_a_new_copy_replaces_the_old_one() {
    let Some(redis) = Redis::start_with(&["--rename-command", "FLUSHALL", ""]) else {
        return;
    };
    let lab = Lab::start();
    let member = lab.member();
    let mut source = member.connect();
    run(
        &mut source,
        "MSET gone 1 text 1 kind 1 timed 1; RPUSH list a b; HSET hash a 1 b 2; ZADD zset 1 a; SET later 1 EX 9000",
    );
    let mut transfer = connect(member.address, redis.address()).unwrap();
    assert!(transfer.copy().unwrap());
    run(
        &mut source,
        "DEL gone kind; SADD kind 1; INCR text; EXPIRE timed 9000; EXPIRE later 99000; RPOPLPUSH list list; \
         HSET hash a 2 b 1; ZADD zset 1.0000000000000002 a; SELECT 3; SET new 1",
    );
    assert!(!transfer.copy().unwrap(), "the target has keys");
    let expected = [
        "gone: only the target has it",
        "hash: the values differ",
        "kind: the values differ",
        "later: the expiry times differ",
        "list: the values differ",
        "new: only the source has it",
        "text: the values differ",
        "timed: the expiry times differ",
        "zset: the values differ",
    ];
    assert_eq!(compare(&mut transfer), expected.map(|it| format!("differs {it}")));
    assert_eq!(transfer.clear_target().unwrap(), 8);
    assert!(transfer.copy().unwrap());
    assert_eq!(compare(&mut transfer), NOTHING);
    run(&mut source, "FLUSHALL");
    assert!(matches!(transfer.clear_target(), Err(TransferError::EmptySource)));
}

#[test]
fn one_database_moves_into_a_pair_that_others_use() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let (member, backup) = (lab.member(), lab.member());
    let (mut source, mut target) = (client(redis.address()), member.connect());
    run(
        &mut source,
        "MSET a 1 b 1; SELECT 2; RPUSH jobs x; SELECT 5; SET c 1",
    );
    run(&mut target, "SET session 1; SELECT 5; SET old 1");
    let between = |from, to| {
        connect(
            format!("{}{from}", redis.address()),
            format!("{}{to}", backup.address),
        )
    };
    let mut transfer = between("/2", "").unwrap();
    assert_eq!(transfer.left_out().unwrap(), [(0, 2), (5, 1)].into());
    assert!(transfer.copy().unwrap());
    assert_eq!(compare(&mut transfer), NOTHING);
    let mut transfer = between("/2", "/5").unwrap();
    assert!(!transfer.copy().unwrap());
    assert_eq!(compare(&mut transfer).len(), 2);
    assert_eq!(transfer.clear_target().unwrap(), 1);
    assert!(transfer.copy().unwrap());
    assert_eq!(compare(&mut transfer), NOTHING);
    assert!(matches!(
        between("/3", "/0").unwrap().clear_target(),
        Err(TransferError::EmptySource)
    ));
    for (database, key) in [(0, "session"), (2, "jobs"), (5, "jobs")] {
        let keys = run(&mut target, &format!("SELECT {database}; KEYS *"));
        assert_eq!(keys, Value::Array(vec![Value::BulkString(key.into())]));
    }
    for (refused, expected) in [
        (between("", "/5"), "name the source's too"),
        (between("/2", "/16"), "has no database 16"),
        (
            connect(format!("{}/2", member.address), backup.address),
            "the same server",
        ),
    ] {
        assert!(
            refused.err().unwrap().to_string().contains(expected),
            "{expected}"
        );
    }
}

#[test]
fn usual_addresses_are_understood_or_refused_with_a_reason() {
    for address in [
        "a:1/2",
        "REDIS://a/2/",
        "rediss://u:p%2F@[::1]:1/2",
        "valkey://a?db=2",
        "redis://a/?db=2",
    ] {
        assert_eq!(endpoint(address).database, Some(2), "{address}");
    }
    assert_eq!(endpoint("redis://a/").database, None);
    for (address, reason) in [
        ("sentinel://a", "not sentinels"),
        ("unix:///a", "socket"),
        ("redis://u:1/2@a", "percent-encoded"),
        ("rediss://a/0?ssl_cert_reqs=none", "options"),
        ("redis://a/1?db=2", "options"),
        ("redis://a/-1", "not a number"),
        ("redis:///0", "host"),
    ] {
        let error = address.parse::<Endpoint>().err().unwrap().to_string();
        assert!(error.contains(reason), "{address}: {error}");
    }
}

#[test]
fn keys_that_expire_meanwhile_are_no_difference() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let fill = "for i = 1, 2000 do redis.call('RPUSH', i, i) redis.call('PEXPIRE', i, i) end";
    script(&mut client(redis.address()), fill);
    assert_eq!(copy(redis.address(), member.address), NOTHING);
}

#[test]
fn what_cannot_be_copied_is_named_and_left_out_whole() {
    let Some(redis) = Redis::start_with(&["--databases", "20"]) else {
        return;
    };
    let mut source = client(redis.address());
    let library = "#!lua name=tools\nredis.register_function('f', function() end)";
    cmd("FUNCTION").arg(("LOAD", library)).exec(&mut source).unwrap();
    script(
        &mut source,
        "local c, large = redis.call, string.rep('x', 2^20)
        for i = 1, 300 do c('RPUSH', 'list', i) end
        c('RPUSH', 'list', large) c('SET', large, 1)",
    );
    run(&mut source, "SET plain 1; SELECT 16; SET far 1");
    // These replies are those of a server with a module, and with expiry times for fields.
    run(&mut source, "SELECT 0; SET document 1; HSET tokens a 1");
    let (newer, _) = relay(&redis, |words| match words {
        ["TYPE", "document"] => Some("+ReJSON-RL\r\n"),
        ["HPTTL", ..] => Some("*1\r\n:5000\r\n"),
        ["FT._LIST"] => Some("*1\r\n+products\r\n"),
        _ => None,
    });
    let lab = Lab::start();
    let member = lab.member();
    let found = copy(newer, member.address);
    let expected = [
        "the function library tools",
        "the search index products",
        "the target has no such database",
        "document: its type ReJSON-RL",
        "list: its name and one item",
        "tokens: some of its fields",
        "xxx: its name and one item",
    ];
    assert_eq!(found.len(), expected.len());
    for (line, expected) in found.iter().zip(expected) {
        assert!(
            line.starts_with("unsupported") && line.contains(expected),
            "{expected}"
        );
    }
    assert_eq!(number(run(&mut member.connect(), "DBSIZE")), 1);
}

#[test]
fn long_items_are_copied_as_far_as_the_journal_allows() {
    let Some(redis) = Redis::start() else { return };
    let fill = "for i = 2, 3 do redis.call('RPUSH', i, string.rep('x', i * 1e6)) end";
    script(&mut client(redis.address()), fill);
    let lab = Lab::start();
    let member = lab.member_with(|options| options.pair.long_request_bytes = MAX_REQUEST_BYTES);
    let found = copy(redis.address(), member.address);
    assert!(
        matches!(&found[..], [line] if line.contains("3: its name and one item")),
        "{found:?}"
    );
    assert_eq!(number(run(&mut member.connect(), "LLEN 2")), 1);
}

#[test]
fn requests_are_pipelined_and_use_no_time_of_day() {
    let Some((first, second)) = Redis::start().zip(Redis::start()) else {
        return;
    };
    let fill = "for i = 1, 1000 do redis.call('HSET', i, i, i) redis.call('EXPIRE', i, 9000) end";
    script(&mut client(first.address()), fill);
    let [source, target] = [&first, &second].map(|redis| {
        relay(redis, |words| {
            let is_absolute = |word: &&str| word.ends_with("TIME") || word.ends_with("AT");
            words.iter().any(is_absolute).then_some("-WRONGCLOCK\r\n")
        })
    });
    assert_eq!(copy(source.0, target.0), NOTHING);
    for (_, reads) in [source, target] {
        assert!(reads.load(Ordering::Relaxed) < 100, "{reads:?}");
    }
}

#[test]
fn a_copy_waits_for_the_region_to_grow() {
    let Some(redis) = Redis::start() else { return };
    let fill = "for i = 1, 600 do redis.call('RPUSH', i, string.rep('x', 5000)) end";
    script(&mut client(redis.address()), fill);
    let lab = Lab::start();
    let small = RegionSpec::checkpoint(4 << 20).max_snapshot(256 << 10);
    let member = lab.member_with(|options| options.pair.region = Some(small));
    assert_eq!(copy(redis.address(), member.address), NOTHING);
}

#[test]
fn unsuitable_servers_are_refused() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let cluster = relay(&redis, |_| Some("$17\r\ncluster_enabled:1\r\n")).0;
    let replica = relay(&redis, |_| Some("$10\r\nrole:slave\r\n")).0;
    for (source, target, expected) in [
        (primary.address, backup.address, "the same server"),
        (redis.address(), relay(&redis, |_| None).0, "the same server"),
        (redis.address(), primary.sentinel(), "is a sentinel"),
        (cluster, primary.address, "part of a cluster"),
        (replica, primary.address, "is a replica"),
    ] {
        let error = connect(source, target).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(number(run(&mut primary.connect(), "DBSIZE")), 0);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (silent, tls) = (
        endpoint(listener.local_addr().unwrap()),
        ClientTls::from_pem(None, None).unwrap(),
    );
    let error = Transfer::connect(&silent, &silent, &tls, Duration::from_millis(50))
        .err()
        .unwrap();
    assert!(error.to_string().contains("did not answer in time"), "{error}");
}

#[test]
fn users_passwords_and_certificates_are_checked() {
    let Some(redis) = Redis::start() else { return };
    // The rights that the manual names.
    run(
        &mut client(redis.address()),
        "SET k v; ACL SETUSER mover on >se/cret ~* +@read +info +select +function|list; ACL SETUSER default off",
    );
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (pem, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let lab = Lab::start();
    let members = [(); 2].map(|()| {
        lab.member_with(|options| {
            options.tls = Some(Tls::from_pem(pem.as_bytes(), key.as_bytes()).unwrap());
            options.password = Some(Password::new("secret"));
        })
    });
    let source = format!("redis://mover:se%2Fcret@{}", redis.address());
    let target = format!("rediss://:secret@{}", members[1].address);
    for (source, expected) in [
        (source.clone(), "UnknownIssuer"),
        (source.replace("%2F", ""), "WRONGPASS"),
        (redis.address().to_string(), "NOAUTH"),
    ] {
        let error = connect(source, &target).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("cret"), "{error}");
    }
    let tls = ClientTls::from_pem(Some(pem.as_bytes()), None).unwrap();
    let mut transfer = Transfer::connect(&endpoint(source), &endpoint(target), &tls, PATIENCE).unwrap();
    assert!(transfer.copy().unwrap());
    assert_eq!(compare(&mut transfer), NOTHING);
}

fn endpoint(address: impl Display) -> Endpoint {
    address.to_string().parse().expect("an address")
}

fn connect(source: impl Display, target: impl Display) -> Result<Transfer, TransferError> {
    Transfer::connect(
        &endpoint(source),
        &endpoint(target),
        &ClientTls::from_pem(None, None)?,
        PATIENCE,
    )
}

fn copy(source: SocketAddr, target: SocketAddr) -> Vec<String> {
    let mut transfer = connect(source, target).expect("connects");
    assert!(transfer.copy().expect("copies"));
    compare(&mut transfer)
}

/// The findings, sorted.
fn compare(transfer: &mut Transfer) -> Vec<String> {
    let mut lines = Vec::new();
    let summary = transfer.compare(|finding| {
        let kind = if finding.is_unsupported {
            "unsupported"
        } else {
            "differs"
        };
        let key = finding.key.unwrap_or_default();
        lines.push(format!("{kind} {}: {}", key.escape_ascii(), finding.reason));
    });
    let summary = summary.expect("compares");
    assert_eq!(summary.unsupported + summary.different, lines.len() as u64);
    lines.sort();
    lines
}

fn client(address: SocketAddr) -> Connection {
    let client = redis::Client::open(format!("redis://{address}")).expect("an address");
    client.get_connection().expect("connects")
}

/// Runs commands that are separated by semicolons, and returns the last reply.
fn run(connection: &mut Connection, lines: &str) -> Value {
    lines.split("; ").fold(Value::Nil, |_, line| {
        let words: Vec<_> = line.split(' ').collect();
        cmd(words[0]).arg(&words[1..]).query(connection).expect(line)
    })
}

fn script(connection: &mut Connection, text: &str) {
    cmd("EVAL").arg((text, 0)).exec(connection).expect("runs");
}

fn number(reply: Value) -> i64 {
    redis::from_redis_value(reply).expect("a number")
}

fn without_times(reply: Value) -> Value {
    match reply {
        Value::Array(items) => Value::Array(items.into_iter().map(without_times).collect()),
        Value::Int(1_000_000_000_000..) => Value::Nil,
        other => other,
    }
}

/// Passes one client's requests to `redis`, unless `answer` has a reply. Returns its address, and
/// how many reads the requests have taken.
fn relay(redis: &Redis, answer: fn(&[&str]) -> Option<&'static str>) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (mut redis, reads) = (redis.connect(), Arc::new(AtomicUsize::new(0)));
    let result = (listener.local_addr().expect("an address"), reads.clone());
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().expect("a client");
        socket.set_nodelay(true).expect("sets");
        let (mut framer, mut input, mut piece) = (Framer::default(), BytesMut::new(), vec![0; 1 << 20]);
        while let Ok(len @ 1..) = socket.read(&mut piece) {
            reads.fetch_add(1, Ordering::Relaxed);
            input.extend_from_slice(&piece[..len]);
            while let Some(request) = framer.next(&mut input).expect("a request") {
                let text = String::from_utf8_lossy(&request);
                let words: Vec<_> = text.lines().step_by(2).skip(1).collect();
                let owned: Vec<_> = words.iter().map(ToString::to_string).collect();
                let reply = answer(&words).map_or_else(|| redis.ask(&owned), Vec::from);
                socket.write_all(&reply).expect("sends");
            }
        }
    });
    result
}
