//! Scripts on a real pair: their replies beside those of Redis, and their atomicity.

use std::sync::atomic::{AtomicU64, Ordering};

use outlive_pair::Role;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::redis_server::{Connection, Redis};
use crate::support::{Lab, ask, eventually};

fn send(connection: &mut Connection, words: &[&str]) -> String {
    let words: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
    connection.ask(&words).escape_ascii().to_string()
}

/// Sends the commands to a member and to Redis, in both protocols.
fn compare(commands: &[Vec<&str>]) {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let mut both = [Connection::new(member.socket()), redis.connect()];
    let mut differences = Vec::new();
    for hello in ["HELLO 2", "HELLO 3"] {
        both.iter_mut()
            .for_each(|connection| drop(ask(connection, hello)));
        for words in commands {
            let [ours, theirs] = both.each_mut().map(|connection| send(connection, words));
            if ours != theirs {
                differences.push(format!("{hello}: {words:?}\n  here:  {ours}\n  Redis: {theirs}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// `scripts.txt` has one script in each line.
#[test]
fn scripts_and_their_libraries_reply_as_in_redis() {
    let scripts = include_str!("scripts.txt").lines();
    compare(&Vec::from_iter(
        scripts.map(|script| vec!["EVAL", script, "1", "key", "argument"]),
    ));
}

#[test]
fn the_commands_for_scripts_reply_as_in_redis() {
    let commands = [
        "SCRIPT|LOAD|return 1",
        "SCRIPT|EXISTS|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|other",
        "EVALSHA_RO|E0E1F9FABFC9D4800C877A703B823AC0578FF8DB|0",
        "SCRIPT|FLUSH|ASYNC",
        "EVALSHA|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|0",
        "SCRIPT|FLUSH|other",
        "SCRIPT|KILL",
        "SCRIPT|LOAD",
        "SCRIPT|other",
        "EVAL||-1",
        "EVAL||1",
        "EVAL||x",
        "EVAL_RO|redis.call('del', 'key')|0",
        "EVAL_RO|#!lua\n|0",
        "EVAL|#!lua flags=no-writes,allow-stale\n\nreturn redis.call('del', 'key')|0",
        "EVAL|#!lua flags=\nreturn redis.call('incr', 'key')|0",
        "EVAL|#!lua flags=other\n|0",
        "EVAL|#!lua other\n|0",
        "EVAL|#!other\n|0",
        "EVAL|#!lua|0",
        "SELECT|2",
        "MULTI",
        "SCRIPT|LOAD|return 1",
        "EVALSHA|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|0",
        "EVAL|return {double = redis.call('incr', 'key')}|0",
        "EVAL|redis.call('incr', 'key') redis.call('select', 1) error('late')|0",
        "GET|key",
        "EXEC",
        "WATCH|key",
        "EVAL|redis.call('incr', 'key')|0",
        "MULTI",
        "EVAL|return 1|0",
        "EXEC",
    ];
    compare(&commands.map(|command| command.split('|').collect()));
}

#[test]
fn patterns_match_as_in_lua() {
    const SCRIPT: &str = "local s, p, all = ARGV[1], ARGV[2], {}
        for a, b in s:gmatch(p) do all[#all + 1] = {a, b} end
        local function join(...) return '<' .. table.concat({...}, ',') .. '>' end
        return {all, {s:find(p, ARGV[3])}, {s:match(p)}, {s:gsub(p, '<%1>')}, {s:gsub(p, join)}}";
    let item = r"(([ab.]|%[aAdswp.]|\[\^?(a|a-c|%d|\]1|b-)\])[*+?-]?|%b<>|%f\[%w\]|\(\))";
    let pattern = format!(r"\^?{item}?(\({item}{{1,2}}\)(%1)?)?{item}?\$?");
    let case = ("([ab]{1,3}|[1 <>.^-]){0,6}", pattern.as_str(), "-?[0-9]");
    let cases = prop::collection::vec(case, 500).new_tree(&mut TestRunner::default());
    let cases = cases.expect("any case will do").current();
    compare(&Vec::from_iter(cases.iter().map(|(text, pattern, start)| {
        vec!["EVAL", SCRIPT, "0", text, pattern, start]
    })));
}

#[test]
fn a_random_script_is_whole_and_the_same_after_a_takeover() {
    const DRAW: &str = "local drawn = math.random(1e6)
        redis.call('incrby', 'sum', drawn) redis.call('rpush', KEYS[1], drawn) return drawn";
    let lab = Lab::start();
    let (mut first, second) = (lab.member(), lab.member());
    let replies = AtomicU64::new(0);
    let acknowledged = std::thread::scope(|scope| {
        let clients = ["a", "b", "c", "d"].map(|list| {
            let (mut connection, replies) = (first.connect(), &replies);
            scope.spawn(move || {
                let mut drawn: Vec<u64> = Vec::new();
                while let Ok(number) = redis::cmd("EVAL").arg((DRAW, 1, list)).query(&mut connection) {
                    drawn.push(number);
                    replies.fetch_add(1, Ordering::Relaxed);
                }
                (list, drawn)
            })
        });
        eventually(|| (replies.load(Ordering::Relaxed) > 200).then_some(()));
        first.kill();
        clients.map(|client| client.join().expect("a client ends"))
    });
    second.wait_for(Role::Primary);
    let (mut connection, mut sum) = (second.connect(), 0);
    for (list, drawn) in acknowledged {
        let stored: Vec<u64> = redis::cmd("LRANGE")
            .arg((list, 0, -1))
            .query(&mut connection)
            .expect("a list");
        assert!(stored.starts_with(&drawn) && stored.len() <= drawn.len() + 1);
        sum += stored.iter().sum::<u64>();
    }
    assert_eq!(
        redis::cmd("GET").arg("sum").query::<u64>(&mut connection).ok(),
        Some(sum)
    );
}

#[test]
fn a_script_that_exceeds_a_bound_changes_nothing_and_the_primary_stays() {
    let lab = Lab::start();
    // A script's time is longer than this.
    let member = || lab.member_with(|options| options.pair.suspect_after = std::time::Duration::from_secs(3));
    let (mut first, second) = (member(), member());
    let mut connection = Connection::new(first.socket());
    let failed = send(
        &mut connection,
        &["EVAL", "redis.call('incr', 'n') error('late')", "0"],
    );
    assert!(failed.contains("late"), "{failed}");
    for (excess, expected) in [
        ("while true do end", "ran for more than 5s"),
        ("pcall(string.rep, 'x', 2 ^ 27)", "bytes of memory"),
        (
            "local s = ('x'):rep(1e5) while true do redis.pcall('set', 'long', s) end",
            "TOOLARGE",
        ),
    ] {
        ask(&mut connection, "MULTI");
        ask(&mut connection, "INCR n");
        send(
            &mut connection,
            &["EVAL", &format!("redis.call('incr', 'n') {excess}"), "0"],
        );
        let reply = ask(&mut connection, "EXEC");
        assert!(reply.starts_with('-') && reply.contains(expected), "{reply}");
        assert_eq!(ask(&mut connection, "MGET n long"), "*2\r\n$1\r\n1\r\n$-1\r\n");
    }
    assert_eq!(
        ask(&mut connection, "EVAL return(redis.call('incr','n')) 0"),
        ":2\r\n"
    );
    first.kill();
    second.wait_for(Role::Primary);
    assert_eq!(
        ask(&mut Connection::new(second.socket()), "MGET n long"),
        "*2\r\n$1\r\n2\r\n$-1\r\n"
    );
}
