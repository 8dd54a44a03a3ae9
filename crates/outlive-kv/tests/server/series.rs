//! The reads of a pipeline pass through the pair together. A client must see no difference.

use std::io::Write;

use outlive::RegionSpec;
use outlive_kv::request::encode;

use crate::support::{Lab, Member, expect, send_and_read_to_end};

/// Encodes commands that are separated by commas.
fn requests(commands: &str) -> Vec<u8> {
    let request = |line: &str| encode(&line.split_whitespace().collect::<Vec<_>>());
    commands.split_terminator(',').flat_map(request).collect()
}

fn replies(member: &Member, commands: &str) -> String {
    send_and_read_to_end(member.socket(), &requests(commands))
}

#[test]
fn the_replies_are_those_of_single_commands() {
    let lab = Lab::start();
    let member = lab.member();
    let commands = "ECHO begin, FLUSHALL, GET a, GET a, SET a 1, GET a, get b, INCR a, GET a, LLEN a, GET a, \
        GET, GET a, NONSENSE, GET a, DEL a, GET a, HSET h f v, GET a, HGETALL h, HGETALL h, HKEYS h, PING, \
        SELECT 3, SET a 3, GET a, GET a, EXISTS h, MULTI, GET a, GET a, EXEC, GET a, outlive.watch 1 a, \
        GET a, outlive.in 0 GET a, GET a, QUIT,";
    for version in [2, 3] {
        let commands = format!("HELLO {version}, {commands}");
        // Inline commands are never joined.
        let singly = send_and_read_to_end(member.socket(), commands.replace(',', "\r\n").as_bytes());
        let [joined, singly] = [replies(&member, &commands), singly]
            .map(|all| all.split_once("begin").expect("the echo").1.to_owned());
        assert_eq!(joined, singly);
    }
}

#[test]
fn each_read_is_counted_and_a_backup_refuses_each() {
    let lab = Lab::start();
    let (primary, backup) = (lab.member(), lab.member());
    let reads = "GET a,".repeat(1000);
    assert_eq!(replies(&primary, &reads), "$-1\r\n".repeat(1000));
    let status = replies(&primary, "OUTLIVE STATUS");
    assert!(status.contains("reads\r\n$4\r\n1000\r\n"), "{status}");
    assert_eq!(replies(&backup, &reads).matches("-READONLY").count(), 1000);
}

#[test]
fn complete_reads_do_not_wait_for_an_incomplete_one() {
    let lab = Lab::start();
    let member = lab.member();
    let (mut socket, last) = (member.socket(), requests("STRLEN a"));
    for cut in 0..last.len() {
        let first = [&requests("GET a, GET a"), &last[..cut]].concat();
        socket.write_all(&first).expect("sends");
        expect(&mut socket, b"$-1\r\n$-1\r\n");
        socket.write_all(&last[cut..]).expect("sends");
        expect(&mut socket, b":0\r\n");
    }
}

#[test]
fn reads_that_fit_singly_are_not_too_large_together() {
    for batch_bytes in [600, 1 << 20] {
        let lab = Lab::start();
        let member = lab.member_with(|options| {
            options.pair.region = Some(RegionSpec::checkpoint(128 << 10));
            options.pair.flow.batch_bytes = batch_bytes;
        });
        let reads = format!("GET {},", "k".repeat(400)).repeat(100);
        assert_eq!(replies(&member, &reads), "$-1\r\n".repeat(100));
    }
}
