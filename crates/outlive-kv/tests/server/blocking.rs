//! Clients that wait for lists, sorted sets and streams.

use std::thread;

use outlive_pair::Role;

use crate::redis_server::{Connection, Redis};
use crate::support::{Lab, ask, eventually};
use crate::wire::Wire;

#[test]
fn each_command_is_served_and_its_pop_survives_a_kill() {
    let lab = Lab::start();
    let (mut primary, backup) = (lab.member(), lab.member());
    let mut other = Wire::to(&primary);
    other.ask("XGROUP CREATE s g $ MKSTREAM");
    for (waits, writes, reply) in [
        ("BLPOP x a a 0", "RPUSH a 1 2", "*2 a 1"),
        ("BRPOP b 0", "SET b text;DEL b;RPUSH b 1 2", "*2 b 2"),
        ("BLMOVE c a LEFT RIGHT 0", "RENAME b c", "1"),
        ("BRPOPLPUSH d a 0", "RPUSH d 3", "3"),
        ("BLMPOP 0 2 x e RIGHT COUNT 5", "RPUSH e 1 2", "*2 e *2 2 1"),
        ("BZPOPMIN x f 0", "ZADD f 1 m 2 n", "*3 f m 1"),
        ("BZPOPMAX g 0", "ZADD g 1 m 2 n", "*3 g n 2"),
        ("BZMPOP 0 2 x h MIN", "ZADD h 1 m", "*2 h *1 *2 m 1"),
        (
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
            "XADD s 1 f v",
            "*1 *2 s *1 *2 1-0 *2 f v",
        ),
        (
            "XREAD BLOCK 0 STREAMS x s $ $",
            "XADD s 2 f v",
            "*1 *2 s *1 *2 2-0 *2 f v",
        ),
    ] {
        let mut waiter = Wire::blocked(&primary, &format!("GET x;{waits};PING"));
        other.ask(writes);
        waiter.gets(&["$-1", reply, "+PONG"]);
    }
    primary.kill();
    backup.wait_for(Role::Primary);
    let mut after = Wire::to(&backup);
    after.send("LRANGE a 0 -1;EXISTS b c d e h;ZRANGE f 0 -1;XPENDING s g");
    after.gets(&["*3 3 2 1", ":0", "*1 n", "*4 :1 1-0 1-0 *1 *2 c 1"]);
}

#[test]
fn the_first_to_wait_is_served_first_and_after_the_whole_transaction() {
    let lab = Lab::start();
    let member = lab.member();
    let waits = [
        "SELECT 1;BLPOP q 0",
        "BZPOPMIN q 0",
        "BLPOP q 0",
        "BRPOPLPUSH q next 0",
        "BLPOP next 0",
        "BLPOP q 0",
    ];
    let [
        _other_database,
        _other_type,
        mut first,
        mut second,
        mut chained,
        _last,
    ] = waits.map(|line| Wire::blocked(&member, line));
    let mut other = Wire::to(&member);
    other.ask("MULTI;RPUSH q gone;DEL q;EXEC");
    assert_eq!(
        other.ask("MULTI;LPUSH q b;LPUSH q a;BLPOP x 0;EXEC"),
        "*3 :1 :2 *-1"
    );
    first.gets(&["*2 q a"]);
    second.gets(&["b"]);
    chained.gets(&["*2 next b"]);
    assert_eq!(other.info("blocked_clients"), 3);
}

#[test]
fn an_entry_serves_its_readers_and_one_consumer_of_each_group() {
    let lab = Lab::start();
    let member = lab.member();
    let mut other = Wire::to(&member);
    other.ask("XGROUP CREATE s g $ MKSTREAM;XGROUP CREATE s h $");
    let read = |id| Wire::blocked(&member, &format!("XREAD BLOCK 0 STREAMS s {id}"));
    let consume = |group| {
        Wire::blocked(
            &member,
            &format!("XREADGROUP GROUP {group} c BLOCK 0 STREAMS s >"),
        )
    };
    let (_ahead, served) = (read("9"), [consume("h"), consume("g"), read("$")]);
    let later = ["g", "g"].map(consume);
    other.ask("XADD s 1 f v");
    for mut waiter in served {
        waiter.gets(&["*1 *2 s *1 *2 1-0 *2 f v"]);
    }
    other.ask("XGROUP DESTROY s g");
    for mut waiter in later {
        waiter.gets(&["-NOGROUP the consumer group this client was blocked on no longer exists"]);
    }
    assert_eq!(other.info("blocked_clients"), 1);
}

#[test]
fn errors_and_replies_without_a_wait_are_those_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let (mut ours, mut theirs) = (Connection::new(member.socket()), redis.connect());
    let lines = "FLUSHALL;SET t v;RPUSH l 1 2 3 4 5;ZADD z 1 a 2 b 3 c;BLPOP x l t 0.0001;BLPOP t l 0;BLPOP l;\
        BLPOP l -1;BLPOP l x;BLPOP l nan;BLPOP l 1e15;BLPOP x 0.001;BLMOVE l t LEFT LEFT 0;BLMOVE x l UP LEFT x;\
        BLMOVE x t LEFT LEFT 0.001;BLMPOP x 0 l LEFT;BLMPOP 0 9 l LEFT;BLMPOP 0 1 x LEFT COUNT 0;\
        BLMPOP 0 2 x l LEFT COUNT 2;BZPOPMIN l 0;BZPOPMAX x z 0;BZMPOP 0 1 z MIN COUNT 9;BZMPOP 0 1 z LEFT;\
        XREAD BLOCK 1 STREAMS x $;XREAD BLOCK 0 STREAMS t $;XREADGROUP GROUP g c BLOCK 0 STREAMS x >;\
        MULTI;BRPOPLPUSH x l 0;BZPOPMIN x 0;BLMPOP 0 1 x LEFT;BRPOP l 0;BLPOP x -1;XREAD BLOCK 0 STREAMS x $;EXEC;\
        outlive.wait 1;CLIENT UNBLOCK x;CLIENT UNBLOCK -1;CLIENT UNBLOCK 1 x;CLIENT KILL;CLIENT KILL x;\
        CLIENT KILL ID 0;CLIENT KILL TYPE x;CLIENT KILL TYPE slave;CLIENT KILL USER x;CLIENT KILL ID 1 x;\
        CLIENT LIST ID x;PUBSUB x;PUBSUB NUMPAT x;PUBSUB CHANNELS x y;PUBSUB NUMSUB x;PUBLISH x y;UNSUBSCRIBE";
    for hello in ["HELLO 2", "HELLO 3"] {
        ask(&mut ours, hello);
        ask(&mut theirs, hello);
        for line in lines.split(';') {
            assert_eq!(ask(&mut ours, line), ask(&mut theirs, line), "{hello}: {line}");
        }
    }
}

#[test]
fn waiting_and_timing_out_journal_no_entry() {
    let lab = Lab::start();
    let member = lab.member();
    let mut client = Wire::to(&member);
    // An entry would contain the key. Like a read, a command may append a small set with the time.
    let key = "k".repeat(10_000);
    let mut ask = |line: &str| {
        let reply = client.ask(&line.replace('#', &key));
        client.ask("INCR n");
        (reply, client.info("journal_used_bytes"))
    };
    let (_, before) = ask("XGROUP CREATE s# g $ MKSTREAM");
    assert!(before > 10_000);
    for line in [
        "BLPOP # 0.02",
        "BLMOVE # r LEFT LEFT 0.02",
        "XREADGROUP GROUP g c BLOCK 20 STREAMS s# >",
    ] {
        let (reply, used) = ask(line);
        assert!(reply == "*-1" && used < before + 10_000, "{line}: {reply} {used}");
    }
    let before = client.info("requests");
    assert_eq!(client.ask("BLPOP q 0.3"), "*-1");
    assert_eq!(client.info("requests"), before + 1);
}

#[test]
fn a_client_that_has_gone_takes_nothing() {
    let lab = Lab::start();
    let member = lab.member();
    let mut other = Wire::to(&member);
    other.ask("RPUSH kept job");
    // The push may be carried out before the connection has read to its end.
    for pipelined in (0..100).map(|round| round % 2 * 100) {
        let mut waiter = Wire::blocked(&member, "BLPOP q 0");
        waiter.send(&"LPOP kept;".repeat(pipelined));
        waiter.hang_up();
        assert_eq!(other.ask("RPUSH q job;LPOP q"), "job");
    }
    for pipelined in [0, 100_000] {
        Wire::blocked(&member, "BLPOP q 0").send(&"LPOP kept;".repeat(pipelined));
    }
    // Beyond the bound, the member could not see the client go.
    let mut endless = Wire::blocked(&member, "BLPOP q 0");
    endless.send(&"x".repeat((16 << 20) - 1));
    assert!(endless.receive().expect("an error").starts_with("-TOOLARGE "));
    other.await_info("blocked_clients", 0);
    assert_eq!(other.ask("RPUSH q job;EXISTS q kept"), ":2");
}

#[test]
fn no_element_is_lost_to_a_timeout_a_switchover_or_a_stop() {
    for stops in [false, true] {
        let lab = Lab::start();
        let (mut primary, backup) = (lab.member(), lab.member());
        let repeat = |line: &'static str| {
            let mut client = Wire::to(&primary);
            thread::spawn(move || {
                let replies = std::iter::from_fn(|| {
                    client.send(line);
                    client.receive()
                });
                let replies = replies.inspect(|reply| assert!(!reply.starts_with('-'), "{reply}"));
                replies.filter(|reply| reply != "*-1").count()
            })
        };
        let workers = ["BLPOP q 0.001", "BLPOP q 0.001", "BLPOP q 0.002", "BLPOP q 0"].map(repeat);
        let producer = repeat("RPUSH q job");
        let mut observer = Wire::to(&primary);
        eventually(|| (observer.info("batches") > 500).then_some(()));
        match stops {
            true => assert_eq!(primary.stop(), None),
            false => primary.switch_over(),
        }
        backup.wait_for(Role::Primary);
        let taken: usize = workers.map(|it| it.join().expect("no error")).iter().sum();
        let left = producer.join().expect("no error") - taken;
        assert_eq!(Wire::to(&backup).ask("LLEN q"), format!(":{left}"));
    }
}

#[test]
fn a_primary_that_is_cut_off_shows_nothing_uncommitted_and_keeps_no_client() {
    let lab = Lab::start();
    let (primary, process) = lab.member_in_process(|_| {});
    let backup = lab.member();
    let (served, idle) = (
        Wire::blocked(&primary, "BLPOP q 0"),
        Wire::blocked(&primary, "BLPOP x 0"),
    );
    let (mut subscriber, mut producer) = (Wire::to(&primary), Wire::to(&primary));
    subscriber.ask("SUBSCRIBE news");
    producer.ask("MULTI;RPUSH q job;PUBLISH news job");
    process.kill();
    producer.send("EXEC");
    backup.wait_for(Role::Primary);
    for mut client in [served, idle, subscriber] {
        assert_eq!(client.receive(), None);
    }
}

#[test]
fn operators_list_unblock_and_kill_waiting_clients() {
    let lab = Lab::start();
    let member = lab.member();
    let mut waiter = Wire::blocked(&member, "CLIENT ID;SELECT 2;BLPOP q 0;BLPOP q 0;BLPOP q 0");
    let id = waiter.receive().expect("an id").replace(':', "");
    let mut operator = Wire::to(&member);
    let line = operator.ask(&format!("SELECT 2;CLIENT LIST ID {id}"));
    assert!(
        line.contains(" flags=b db=2 sub=0 psub=0 multi=-1 cmd=blpop "),
        "{line}"
    );
    for reason in ["TIMEOUT", "ERROR"] {
        assert_eq!(operator.ask(&format!("CLIENT UNBLOCK {id} {reason}")), ":1");
        operator.await_info("blocked_clients", 1);
    }
    waiter.gets(&["+OK", "*-1", "-UNBLOCKED client unblocked via CLIENT UNBLOCK"]);
    assert_eq!(
        operator.ask(&format!("CLIENT KILL ID {id};RPUSH q job;LLEN q")),
        ":1"
    );
    assert_eq!(waiter.receive(), None);
    operator.ask("CLIENT KILL TYPE normal SKIPME no");
    assert_eq!(operator.receive(), None);
}
