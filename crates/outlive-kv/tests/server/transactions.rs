//! Transactions over takeovers, under load, and at a member that is not primary.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use outlive_kv::client::{SessionClient, SessionOptions};
use outlive_pair::Role;
use redis::{Commands, RedisResult, Value, cmd, pipe};

use crate::redis_server::Connection;
use crate::support::{Lab, ask, eventually, send_and_read_to_end};
use crate::wire::Wire;

const ACCOUNTS: [&str; 4] = ["anna", "ben", "cleo", "dan"];
const EACH: i64 = 1000;

fn open_accounts(redis: &mut redis::Connection) {
    let accounts = ACCOUNTS.map(|account| (account, EACH));
    let _: () = redis.mset(&accounts).expect("MSET");
}

fn balances(redis: &mut redis::Connection) -> Vec<i64> {
    redis.mget(&ACCOUNTS[..]).expect("MGET")
}

/// Moves one coin if the account has any: reads the balances, and writes what it has calculated.
/// Returns whether it did, or `None` if another client was faster.
fn transfer(redis: &mut redis::Connection, from: &str, to: &str) -> RedisResult<Option<bool>> {
    let _: () = cmd("WATCH").arg(from).arg(to).query(redis)?;
    let [from_has, to_has]: [i64; 2] = redis.mget(&[from, to])?;
    if from_has == 0 {
        let _: () = cmd("UNWATCH").query(redis)?;
        return Ok(Some(false));
    }
    let mut transaction = pipe();
    transaction
        .atomic()
        .set(from, from_has - 1)
        .ignore()
        .set(to, to_has + 1)
        .ignore();
    let done: Option<()> = transaction.query(redis)?;
    Ok(done.map(|()| true))
}

#[test]
fn a_pipeline_in_a_transaction_is_all_or_nothing() {
    let lab = Lab::start();
    let member = lab.member();
    let mut redis = member.connect();
    let replies: (i64, String) = pipe()
        .atomic()
        .set("k", "v")
        .ignore()
        .incr("n", 2)
        .get("k")
        .query(&mut redis)
        .expect("a transaction");
    assert_eq!(replies, (2, "v".into()));
    let refused = pipe()
        .atomic()
        .incr("n", 1)
        .cmd("FCALL")
        .arg("x")
        .arg(0)
        .query::<Value>(&mut redis);
    assert!(
        refused
            .expect_err("no scripts")
            .to_string()
            .contains("unknown command")
    );
    assert_eq!(redis.get("n"), Ok(2), "the command before was not carried out");
    // The connection is as before.
    assert_eq!(redis.incr("n", 1), Ok(3));
}

#[test]
fn a_value_that_changed_and_came_back_is_noticed() {
    let lab = Lab::start();
    let member = lab.member();
    let (mut one, mut other) = (member.connect(), member.connect());
    let _: () = one.set("balance", 100).expect("SET");
    let _: () = cmd("WATCH").arg("balance").query(&mut one).expect("WATCH");
    let _: () = other.set("balance", 90).expect("SET");
    assert_eq!(one.get("balance"), Ok(90));
    let _: () = other.set("balance", 100).expect("SET");
    let done: Option<()> = pipe()
        .atomic()
        .set("balance", 80)
        .ignore()
        .query(&mut one)
        .expect("EXEC");
    assert_eq!((done, one.get("balance")), (None, Ok(100)));
    // A command that changes nothing aborts no transaction, for instance a second attempt to take a
    // lock.
    let _: () = cmd("WATCH").arg("balance").query(&mut one).expect("WATCH");
    assert_eq!(other.set_nx("balance", 1), Ok(false));
    let done: Option<()> = pipe()
        .atomic()
        .set("balance", 80)
        .ignore()
        .query(&mut one)
        .expect("EXEC");
    assert_eq!(done, Some(()));
}

#[test]
fn a_change_that_is_still_on_its_way_stops_the_transaction_in_both_members() {
    let lab = Lab::start();
    let mut primary = lab.member();
    let backup = lab.member();
    let lines = "WATCH k\r\nMULTI\r\nINCR n\r\nEXEC\r\n\
                 WATCH k\r\nSET k 1\r\nMULTI\r\nINCR n\r\nEXEC\r\nQUIT\r\n";
    let replies = send_and_read_to_end(primary.socket(), lines.as_bytes());
    assert!(
        replies.contains("*1\r\n:1\r\n") && replies.contains("*-1\r\n"),
        "{replies}"
    );
    primary.kill();
    backup.wait_for(Role::Primary);
    assert_eq!(backup.connect().get("n"), Ok(1));
}

#[test]
fn transfers_of_many_clients_keep_the_sum_over_a_takeover() {
    let lab = Lab::start();
    let mut primary = lab.member();
    let backup = lab.member();
    open_accounts(&mut primary.connect());
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for client in 0..8 {
            let (mut redis, stop) = (primary.connect(), &stop);
            scope.spawn(move || {
                let mut round = client;
                while !stop.load(Ordering::Relaxed) {
                    let (from, to) = (ACCOUNTS[round % 4], ACCOUNTS[(round + 1) % 4]);
                    // The primary is killed while transfers are in progress.
                    if transfer(&mut redis, from, to).is_err() {
                        return;
                    }
                    round += 1;
                }
            });
        }
        let mut redis = primary.connect();
        eventually(|| (balances(&mut redis) != [EACH; 4]).then_some(()));
        thread::sleep(std::time::Duration::from_millis(300));
        primary.kill();
        stop.store(true, Ordering::Relaxed);
    });
    backup.wait_for(Role::Primary);
    let balances = balances(&mut backup.connect());
    assert_eq!(balances.iter().sum::<i64>(), 4 * EACH, "{balances:?}");
}

#[test]
fn a_backup_refuses_a_transaction_without_effect() {
    let lab = Lab::start();
    let primary = lab.member();
    let backup = lab.member();
    let mut redis = backup.connect();
    let mut raw = Connection::new(backup.socket());
    let starts = [
        ("MULTI", "+OK"),
        ("INCR n", "-READONLY "),
        ("EXEC", "-EXECABORT "),
    ];
    for (line, start) in starts {
        let reply = ask(&mut raw, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
    let refused = cmd("WATCH").arg("n").query::<Value>(&mut redis);
    assert_eq!(refused.expect_err("not primary").code(), Some("READONLY"));
    assert_eq!(primary.connect().exists("n"), Ok(false));
}

#[test]
fn a_transaction_that_is_too_large_changes_nothing() {
    let lab = Lab::start();
    let member = lab.member();
    let mut redis = member.connect();
    let value = "x".repeat(300 << 10);
    let mut transaction = pipe();
    transaction.atomic();
    (0..20).for_each(|n| {
        transaction.set(n, &value);
    });
    let refused = transaction.query::<Value>(&mut redis).expect_err("6 MB");
    assert!(refused.to_string().contains("TOOLARGE"), "{refused}");
    assert_eq!(cmd("DBSIZE").query(&mut redis), Ok(0));
    // Many small commands fit.
    let mut transaction = pipe();
    transaction.atomic();
    (0..10_000).for_each(|n| {
        transaction.set(format!("key:{n}"), n).ignore();
    });
    let _: () = transaction.query(&mut redis).expect("half a mebibyte");
    assert_eq!(cmd("DBSIZE").query(&mut redis), Ok(10_000));
}

#[test]
fn a_key_can_be_watched_again_and_again_but_only_with_watch() {
    let lab = Lab::start();
    let member = lab.member();
    let mut raw = Connection::new(member.socket());
    let mut ask = |line: &str| ask(&mut raw, line);
    // Together, they would exceed the limit of a transaction.
    let watch = format!("WATCH {}", "k".repeat(100_000));
    (0..20).for_each(|_| assert_eq!(ask(&watch), "+OK\r\n"));
    for (line, start) in [
        ("MULTI", "+OK"),
        ("SET a 1", "+QUEUED"),
        ("EXEC", "*1\r\n+OK"),
        ("OUTLIVE.WATCH 1 k", "-ERR unknown command "),
        ("OUTLIVE.GUARDED 1 2 DEL a", "-ERR unknown command "),
        ("OUTLIVE SESSION", "$32"),
        ("OUTLIVE REQ 1 OUTLIVE.GUARDED 1 2 DEL a", "-ERR unknown command "),
        ("OUTLIVE REQ 1 OUTLIVE.WATCH 1 k", "-ERR unknown command "),
        ("SELECT 3", "+OK"),
        ("OUTLIVE REQ 1 OUTLIVE.EXEC 0 3 SET a 3", "*1\r\n+OK"),
        ("GET a", "$1\r\n3"),
        ("SELECT 0", "+OK"),
        ("GET a", "$1\r\n1"),
    ] {
        let reply = ask(line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn a_numbered_transaction_is_carried_out_once_over_a_takeover() {
    let lab = Lab::start();
    let mut primary = lab.member();
    let backup = lab.member();
    let addresses = [&primary, &backup].map(|member| member.address.to_string());
    let mut client = SessionClient::connect(addresses, SessionOptions::default()).expect("a session");
    let mut both = pipe();
    both.incr("a", 1).incr("b", 1);
    for expected in 1..=200_i64 {
        if expected == 100 {
            primary.kill();
        }
        let counted: (i64, i64) = client.transaction(&both).expect("a transaction");
        assert_eq!(counted, (expected, expected));
    }
    backup.wait_for(Role::Primary);
}

#[test]
fn a_watch_guards_a_numbered_transaction_and_the_backup_knows_its_reply() {
    let lab = Lab::start();
    let (mut first, second) = (lab.member(), lab.member());
    let (mut client, mut other) = (Wire::to(&first), Wire::to(&first));
    let session = client.ask("SELECT 1;OUTLIVE SESSION");
    let request = |number: u8, command: &str| format!("OUTLIVE REQ {number} OUTLIVE.EXEC 0 2 {command} n");
    client.ask("WATCH n");
    other.ask("SELECT 1;INCR n");
    assert_eq!(client.ask(&request(1, "INCR")), "*-1");
    client.ask("WATCH n");
    assert_eq!(client.ask(&request(2, "INCR")), "*1 :2");
    client.ask("WATCH n");
    assert_eq!(client.ask(&request(3, "GET")), "*1 2");

    first.kill();
    second.wait_for(Role::Primary);
    let mut client = Wire::to(&second);
    client.ask(&format!("SELECT 1;OUTLIVE SESSION {session}"));
    let replies = [1, 2, 3, 4].map(|number| client.ask(&request(number, "INCR")));
    assert_eq!(replies, ["*-1", "*1 :2", "*1 2", "*1 :3"]);
}

#[test]
fn a_transaction_may_ask_about_the_member() {
    let lab = Lab::start();
    let member = lab.member();
    let mut client = crate::wire::Wire::to(&member);
    let transaction = "MULTI;ROLE;HSET h f v;HGETALL h;CONFIG GET databases;GET none;INFO cluster;EXEC";
    let (role, info) = ("*3 master :0 *0", "# Cluster cluster_enabled:0 ");
    assert_eq!(
        client.ask(transaction),
        format!("*6 {role} :1 *2 f v *2 databases 16 $-1 {info}")
    );
    client.ask("HELLO 3");
    assert_eq!(
        client.ask(transaction),
        format!("*6 {role} :0 %1 f v %1 databases 16 _ {info}")
    );
    assert!(client.ask("MULTI;CLIENT LIST;EXEC").starts_with("*1 id="));
    assert_eq!(client.ask("WATCH k;SET k v;MULTI;ROLE;EXEC"), "_");
    assert!(
        client
            .ask("MULTI;CLIENT KILL ID 1;EXEC")
            .starts_with("-EXECABORT")
    );
}
