//! The numbers in `INFO`.

use std::io::Write;

use outlive_kv::request;

use crate::redis_server::Connection;
use crate::support::{Lab, ask, eventually, expect};
use crate::wire::Wire;

/// The number behind this text.
fn number(info: &str, before: &str) -> usize {
    let (_, rest) = info
        .split_once(before)
        .unwrap_or_else(|| panic!("no {before} in {info}"));
    let digits = rest.split(['\r', ',']).next();
    digits.and_then(|digits| digits.parse().ok()).expect("a number")
}

#[test]
fn both_members_report_their_memory_as_it_grows_and_shrinks() {
    let lab = Lab::start();
    let members = [lab.member(), lab.member()];
    let [mut primary, mut backup] = members.each_ref().map(|member| Connection::new(member.socket()));
    let mut used_after = |line: &str| {
        ask(&mut primary, line);
        let used = number(&ask(&mut primary, "INFO memory"), "used_memory:");
        eventually(|| (number(&ask(&mut backup, "INFO"), "used_memory:") == used).then_some(()));
        used
    };
    let pairs: String = (100..400).map(|n| format!(" k{n} {n:050}")).collect();
    let small = used_after(&format!("MSET{pairs}"));
    let large = used_after(&format!("HSET hash field {}", "x".repeat(500_000)));
    assert!((500_000..501_000).contains(&(large - small)), "{small} {large}");
    assert_eq!(used_after("HDEL hash field"), small);
    let one = number(&ask(&mut primary, "MEMORY USAGE k100 SAMPLES 0"), ":");
    assert!(small.abs_diff(300 * one) < small / 20, "{small} {one}");
    ask(&mut primary, "FLUSHALL");
    assert_eq!(ask(&mut primary, "MEMORY USAGE k100"), "$-1\r\n");
    let info = ask(&mut primary, "INFO");
    let peak = format!("used_memory_peak_human:{:.2}K", large as f64 / 1024.0);
    assert!(
        info.contains("used_memory_human:0B") && info.contains(&peak),
        "{info}"
    );
}

#[test]
fn commands_lookups_expiries_and_bytes_are_counted() {
    let lab = Lab::start();
    let member = lab.member();
    let mut socket = member.socket();
    let lines = "SET old 1 PXAT 1,SET a 1 EX 1000,GET a,GET a,GET b,STRLEN a,MULTI,INCR a,GET b,EXEC";
    let encode = |line: &str| request::encode(&line.split(' ').collect::<Vec<_>>());
    let sent: Vec<u8> = lines.split(',').flat_map(encode).collect();
    socket.write_all(&sent).expect("sends");
    let replies = "+OK +OK $1 1 $1 1 $-1 :1 +OK +QUEUED +QUEUED *2 :2 $-1 ".replace(' ', "\r\n");
    expect(&mut socket, replies.as_bytes());
    let mut connection = Connection::new(socket);
    let info = ask(&mut connection, "INFO all");
    for (field, expected) in [
        ("cmdstat_get:calls=", 4),
        ("cmdstat_set:calls=", 2),
        ("cmdstat_incr:calls=", 1),
        ("cmdstat_exec:calls=", 1),
        ("total_commands_processed:", 11),
        ("keyspace_hits:", 3),
        ("keyspace_misses:", 2),
        ("expired_keys:", 1),
        ("total_connections_received:", 1),
        ("total_net_input_bytes:", sent.len() + encode("INFO all").len()),
        ("db0:keys=1,expires=", 1),
        ("uptime_in_days:", 0),
        ("loading:", 0),
    ] {
        assert_eq!(number(&info, field), expected, "{field}");
    }
    assert!((1..=1_000_000).contains(&number(&info, "avg_ttl=")));
    // The last write may be counted only after its bytes have arrived.
    let output = number(&ask(&mut connection, "INFO stats"), "total_net_output_bytes:");
    assert!((replies.len()..=replies.len() + info.len()).contains(&output));
    assert!(!ask(&mut connection, "INFO").contains("cmdstat"));
    ask(&mut connection, "CONFIG RESETSTAT");
    let info = ask(&mut connection, "INFO all");
    assert!(info.contains("keyspace_hits:0") && !info.contains("cmdstat_get"));
}

#[test]
fn errors_are_counted_even_if_their_replies_are_off() {
    let lab = Lab::start();
    let member = lab.member();
    let mut client = Wire::to(&member);
    client.send("CLIENT REPLY OFF;SET a 1;LPOP a;LPOP;CLIENT REPLY SKIP;NOTHING;INCR a;CLIENT REPLY ON");
    client.send("CLIENT REPLY SKIP;GET b;GET a");
    client.gets(&["+OK", "2"]);
    let info = client.ask("INFO all");
    for part in [
        "errorstat_ERR:count=2 errorstat_WRONGTYPE:count=1 ",
        "rejected_calls=1,failed_calls=1 ",
        "total_error_replies:3 ",
    ] {
        assert!(info.contains(part), "{part}: {info}");
    }
    client.ask("CONFIG RESETSTAT");
    let invented: String = (0..200)
        .map(|n| format!("EVAL \"return {{err='E{n} x'}}\" 0;"))
        .collect();
    client.ask(&(invented + "PING"));
    assert!(client.ask("INFO errorstats").contains("errorstat_ERR:count=72"));
}

#[test]
fn missing_commands_of_operators_name_the_other_way() {
    let lab = Lab::start();
    let member = lab.member();
    let mut client = Wire::to(&member);
    for (command, start, advice) in [
        ("BGSAVE", "-ERR unknown command 'BGSAVE'", "outlive backup"),
        ("slowlog get", "-ERR unknown command", "INFO commandstats"),
        ("SENTINEL FAILOVER a", "-ERR unknown sub", "outlive switchover"),
        ("MEMORY STATS", "-ERR unknown sub", "INFO memory"),
        (
            "CONFIG SET timeout 0 appendonly no",
            "-ERR Unknown",
            "'appendonly' (see",
        ),
        ("CONFIG SET timeout 0 save", "-ERR Unknown", "'save'"),
        ("CONFIG SET maxmemory-policy noeviction", "+OK", ""),
    ] {
        let reply = client.ask(command);
        assert!(reply.starts_with(start) && reply.contains(advice), "{reply}");
    }
}

#[test]
fn the_fields_that_libraries_read_at_their_start_are_there() {
    let lab = Lab::start();
    let member = lab.member();
    let info = ask(&mut Connection::new(member.socket()), "INFO");
    assert_eq!(number(&info, "arch_bits:"), usize::BITS as usize);
    assert_eq!(number(&info, "# Cluster\r\ncluster_enabled:"), 0);
}
