//! Each command takes effect once, and gets the reply that it had.

use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;

use outlive_pair::Role;

use super::rig::Rig;
use crate::support::eventually;
use crate::wire::Wire;

#[test]
fn replies_that_were_lost_come_from_the_next_primary_or_the_same_one() {
    let faults: [fn(&mut Rig); 2] = [Rig::kill, |rig| rig.cable(0).cut()];
    for fault in faults {
        let mut rig = Rig::start();
        let mut client = rig.client();
        client.ask("RPUSH jobs a b c");
        rig.cable(0).hold_replies(true);
        client.send(
            "INCR n;GET n;LRANGE jobs 0 -1;LPOP jobs;PING;EVAL \"return redis.call('incr','n')*10\" 0;\
             EVAL \"return redis.call('get','n')\" 0;LPOP n;MULTI;INCR n;LPOP jobs;EXEC;SET done 1",
        );
        rig.await_reply("GET done", "1");
        fault(&mut rig);
        client.gets(&[":1", "1", "*3 a b c", "a", "+PONG", ":20", "2"]);
        assert!(
            client
                .receive()
                .is_some_and(|error| error.starts_with("-WRONGTYPE"))
        );
        client.gets(&["+OK", "+QUEUED", "+QUEUED", "*2 :3 b", "+OK"]);
        assert_eq!(client.ask("MULTI;GET n;LRANGE jobs 0 -1;EXEC"), "*2 3 *1 c");
        assert_eq!(rig.proxy.figures().repeated_commands, 13);
    }
}

#[test]
fn a_read_that_is_repeated_does_not_see_the_write_behind_it() {
    let mut rig = Rig::start();
    let mut client = rig.client();
    client.ask("RPUSH jobs a b");
    rig.cable(0).hold_replies(true);
    client.send("LRANGE jobs 0 -1;DEL jobs");
    eventually(|| {
        rig.direct()
            .ask("INFO commandstats")
            .contains("cmdstat_lrange")
            .then_some(())
    });
    assert_eq!(rig.direct().ask("EXISTS jobs"), ":1");
    rig.kill();
    client.gets(&["*2 a b", ":1"]);
}

#[test]
fn a_client_that_waits_for_each_reply_has_no_read_journalled() {
    let rig = Rig::start();
    let (mut client, mut direct) = (rig.client(), rig.direct());
    client.ask("SET k v");
    let before = direct.info("reads");
    (0..20).for_each(|_| assert_eq!(client.ask("GET k"), "v"));
    direct.await_info("reads", before + 20);
}

#[test]
fn a_job_that_was_popped_for_a_waiting_worker_reaches_it() {
    let mut rig = Rig::start();
    rig.direct().ask("XGROUP CREATE events readers $ MKSTREAM");
    let waits = [
        ("BRPOP other list 0", "RPUSH list a b", "*2 list b"),
        ("BLMOVE from to LEFT LEFT 0", "RPUSH from a b", "a"),
        ("BZPOPMIN scores 0", "ZADD scores 1 a 2 b", "*3 scores a 1"),
        (
            "BLMPOP 0 1 many LEFT COUNT 2",
            "RPUSH many a b c",
            "*2 many *2 a b",
        ),
        (
            "XREADGROUP GROUP readers me BLOCK 0 STREAMS events >",
            "XADD events 1-1 f v",
            "*1 *2 events *1 *2 1-1 *2 f v",
        ),
    ];
    let mut workers = waits.map(|_| rig.client());
    workers
        .iter_mut()
        .zip(waits)
        .for_each(|(worker, (wait, ..))| worker.send(wait));
    rig.direct().await_info("blocked_clients", 5);
    rig.cable(0).hold_replies(true);
    waits.iter().for_each(|(_, push, _)| drop(rig.direct().ask(push)));
    rig.kill();
    workers
        .iter_mut()
        .zip(waits)
        .for_each(|(worker, (.., reply))| worker.gets(&[reply]));
    let left = rig
        .direct()
        .ask("MULTI;LLEN list;LLEN from;ZCARD scores;LLEN many;EXEC");
    assert_eq!(left, "*4 :1 :1 :1 :1");
}

#[test]
fn large_replies_of_other_clients_displace_none_and_a_snapshot_keeps_them() {
    let mut rig = Rig::start();
    let mut client = rig.client();
    client.ask("SET n 0");
    let mut others: Vec<_> = (0..40).map(|_| rig.client()).collect();
    others
        .iter_mut()
        .for_each(|other| drop(other.ask("SETRANGE large 600000 x")));
    rig.cable(0).hold_replies(true);
    client.send("INCR n");
    rig.await_reply("GET n", "1");
    others
        .iter_mut()
        .for_each(|other| other.send("GETEX large;INCR others"));
    rig.await_reply("GET others", "40");
    // The member that takes over next starts from a snapshot.
    let (mut direct, filler) = (rig.direct(), format!("SET filler {}", "x".repeat(60_000)));
    let snapshots = direct.info("snapshots");
    while direct.info("snapshots") < snapshots + 2 {
        direct.ask(&filler);
    }
    rig.members.pop();
    rig.add_member();
    rig.kill();
    client.gets(&[":1"]);
    for other in &mut others {
        assert_eq!(other.receive().map(|reply| reply.len()), Some(600_001));
    }
    assert_eq!(client.ask("MGET n others"), "*2 1 40");
}

#[test]
fn long_pipelines_of_many_clients_go_through_kills_switchovers_and_broken_links() {
    let mut rig = Rig::start();
    let (is_over, rounds) = (AtomicBool::new(false), [(); 4].map(|()| AtomicU64::new(0)));
    let sockets = [1, 3, 100, 2000].map(|depth| (depth, rig.socket()));
    thread::scope(|scope| {
        for ((depth, mut socket), rounds) in sockets.into_iter().zip(&rounds) {
            let is_over = &is_over;
            scope.spawn(move || {
                let mut client = Wire::over(socket.try_clone().expect("a descriptor"));
                let k = format!("k{depth}");
                let unit = format!("GET {k}\nINCR {k}\nMULTI\nRPUSH q{k} x\nINCR {k}\nEXEC\nLPOP q{k}\n");
                let mut n = 0;
                client.ask(&format!("SET {k} 0"));
                while !is_over.load(Relaxed) {
                    socket
                        .write_all(unit.repeat(depth).as_bytes())
                        .expect("the proxy reads");
                    for _ in 0..depth {
                        let replies = [n.to_string(), format!(":{}", n + 1), format!("*2 :1 :{}", n + 2)];
                        client.gets(&[
                            &replies[0],
                            &replies[1],
                            "+OK",
                            "+QUEUED",
                            "+QUEUED",
                            &replies[2],
                            "x",
                        ]);
                        n += 2;
                        rounds.fetch_add(1, Relaxed);
                    }
                }
            });
        }
        let faults: [fn(&mut Rig); 3] = [Rig::kill, |rig| rig.cable(0).cut(), Rig::switch_over];
        let played = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for fault in faults.repeat(3) {
                let before = rounds.each_ref().map(|rounds| rounds.load(Relaxed));
                eventually(|| {
                    rounds
                        .iter()
                        .zip(before)
                        .all(|(now, then)| now.load(Relaxed) > then + 2)
                        .then_some(())
                });
                fault(&mut rig);
            }
        }));
        is_over.store(true, Relaxed);
        played.expect("all clients go on");
    });
    assert!(rig.proxy.figures().repeated_commands > 0);
}

#[test]
fn clients_leave_a_primary_that_is_silent_and_still_believes_in_its_role() {
    let mut rig = Rig::start();
    rig.members.clear();
    let (first, process) = rig.lab.member_in_process(|_| {});
    first.wait_for(Role::Primary);
    rig.add(first);
    rig.add_member();
    let mut client = rig.client();
    client.ask("SET n 0");
    rig.cable(0).hold_replies(true);
    client.send("INCR n");
    rig.await_reply("GET n", "1");
    process.kill();
    client.gets(&[":1"]);
    assert_eq!(client.ask("INCR n"), ":2");
}

#[test]
fn a_first_write_does_not_wait_for_the_proxy_and_still_runs_once() {
    let faults: [fn(&mut Rig); 2] = [Rig::kill, |rig| rig.cable(0).cut()];
    for fault in faults {
        let mut rig = Rig::start();
        let [mut writer, mut leaving, mut worker] = [(); 3].map(|()| rig.client());
        for client in [&mut writer, &mut leaving, &mut worker] {
            client.ask("GET n");
        }
        rig.cable(0).hold_replies(true);
        worker.send("BLPOP jobs 0");
        rig.direct().await_info("blocked_clients", 1);
        writer.send("RPUSH jobs a b");
        leaving.send("INCR n;QUIT");
        rig.await_reply("MULTI;GET n;LLEN jobs;EXEC", "*2 1 :1");
        fault(&mut rig);
        worker.gets(&["*2 jobs a"]);
        writer.gets(&[":2"]);
        leaving.gets(&[":1", "+OK"]);
        assert_eq!(rig.direct().ask("MULTI;GET n;LLEN jobs;EXEC"), "*2 1 :1");
        rig.direct().await_info("proxy_sessions", 2);
    }
}

#[test]
fn a_connection_that_writes_once_takes_two_commits() {
    let rig = Rig::start();
    let (mut direct, sets) = (rig.direct(), || rig.primary().metrics().batches);
    let mut commits = Vec::new();
    for _ in 0..20 {
        let (before, mut client) = (sets(), rig.client());
        assert_eq!(client.ask("SET k v"), "+OK");
        let awaited = sets() - before;
        drop(client);
        direct.await_info("proxy_sessions", 0);
        direct.ask("GET k");
        commits.push((awaited, sets() - before));
    }
    // On a busy machine, the pair may send the opening before it has seen the write.
    assert_eq!(commits.iter().min(), Some(&(1, 2)), "{commits:?}");
}

#[test]
fn a_read_with_a_long_reply_is_repeated_like_any_other() {
    let mut rig = Rig::start();
    let (mut client, read) = (rig.client(), format!("MGET{}", " k".repeat(33)));
    client.ask("SETRANGE k 2097151 x");
    rig.cable(0).hold_replies(true);
    client.send(&format!("{read};STRLEN k"));
    eventually(|| (rig.direct().info("keyspace_hits") >= 33).then_some(()));
    rig.kill();
    assert!(client.receive().expect("a reply").len() > 66 << 20);
    client.gets(&[":2097152"]);
}
