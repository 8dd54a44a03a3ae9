//! A primary that is short of memory refuses what would exceed it, and its backup stays equal.

use super::*;
use crate::memory::PRETENDED;

const ITEMS: usize = 3000;
const AT: Moment = Moment { unix_ms: 1000 };
const PLENTY: usize = 1 << 40;

struct Pair {
    primary: Kv,
    backup: Kv,
    turn: Turn,
}

impl Pair {
    /// Each key takes a few hundred KiB, and each entry finds keys that have expired.
    fn filled() -> Self {
        let mut pair = Self {
            primary: Kv::default(),
            backup: Kv::default(),
            turn: Turn::new(AT),
        };
        let each = |word: fn(usize) -> String| String::from_iter((0..ITEMS).map(word));
        let (items, long) = (each(|n| format!(" {n:0>40}")), "x".repeat(300_000));
        for line in [
            format!("RPUSH list{items}"),
            format!("SADD set{items}"),
            format!("ZADD zset{}", each(|n| format!(" {n} {n:0>40}"))),
            format!("HSET hash long {long}{}", each(|n| format!(" {n} {n:0>40}"))),
            format!("MSET text {long}{}", each(|n| format!(" {n:0>40} 1"))),
            format!("RPUSH wide {long}"),
            format!("XADD stream 1-1{items}"),
            format!("XADD stream 2-1{items}"),
            "XGROUP CREATE stream group 0".to_owned(),
            "XREADGROUP GROUP group first COUNT 1 STREAMS stream >".to_owned(),
            format!("outlive.exec 0{}", each(|n| format!(" 5 SET brief{n} 1 PX 1"))),
        ] {
            assert!(!pair.run(&line, PLENTY).reply.starts_with(b"-"), "{line:.40}");
        }
        pair.turn.at.unix_ms += 10;
        pair
    }

    /// Carries out a request with so much memory, and lets the backup follow without any. In a
    /// script, `~` stands for a space.
    fn run(&mut self, line: &str, available_bytes: usize) -> Led {
        let request = encode(&Vec::from_iter(
            line.split(' ').map(|word| word.replace('~', " ")),
        ));
        PRETENDED.set(Some(available_bytes));
        let led = self.primary.lead(&request, self.turn).expect("it has room");
        PRETENDED.set(Some(0));
        let entry = match &led.journalled {
            Journalled::Request => Some(&request[..]),
            Journalled::Instead(entry) => Some(&entry[..]),
            Journalled::Read | Journalled::Nothing => None,
        };
        let followed = entry.map(|entry| self.backup.follow(entry, self.turn.at).expect("it can"));
        assert!(!self.turn.is_numbered || followed.is_none_or(|reply| reply == led.reply));
        if led.rolls_back {
            self.primary.restore(&self.backup.snapshot()).expect("it can");
        }
        led
    }

    /// Expects a refusal that leaves the members equal. Returns whether it takes a rollback.
    #[track_caller]
    fn refuses(&mut self, line: &str, available_bytes: usize) -> bool {
        let led = self.run(line, available_bytes);
        let reply = String::from_utf8_lossy(&led.reply);
        assert!(reply.starts_with("-OOM this member"), "{line:.60}: {reply:.60}");
        assert!(self.primary == self.backup, "{line:.60}");
        let position = |kv: &Kv| kv.databases.changes.position();
        assert!(led.rolls_back || position(&self.primary) == position(&self.backup));
        led.rolls_back
    }
}

#[test]
fn each_command_that_makes_much_of_a_small_request_is_refused_before_any_change() {
    let mut pair = Pair::filled();
    let reads = "GET text;GETRANGE text 0 -1;MGET text;KEYS *;SCAN 0 COUNT 9999;HGET hash long;HMGET hash long;\
        HGETALL hash;HSCAN hash 0 COUNT 9999;HRANDFIELD hash -9999;LRANGE list 0 -1;LINDEX wide 0;\
        SMEMBERS set;SRANDMEMBER set 9999;SUNION set;SINTER set;SDIFF set;SORT_RO list ALPHA;\
        ZRANGE zset 0 -1;ZUNION 1 zset;ZINTER 1 zset;ZDIFF 1 zset;XRANGE stream - +;\
        XREAD STREAMS stream 0;XINFO STREAM stream;XINFO STREAM stream FULL";
    let writes = "SUNIONSTORE to set;SINTERSTORE to set;SDIFFSTORE to set;ZUNIONSTORE to 1 zset;\
        ZINTERSTORE to 1 set;ZDIFFSTORE to 1 zset;ZRANGESTORE to zset 0 -1;SORT list ALPHA STORE to;\
        SORT wide BY no;BITOP NOT to text;COPY text to;GETDEL text;GETSET text 1;SET text 1 GET;\
        GETEX text PX 1;INCRBYFLOAT text 1;LPOP list 9999;LMPOP 1 list RIGHT COUNT 9999;\
        BLMPOP 1 1 list LEFT COUNT 9999;LMOVE wide to LEFT LEFT;SPOP set 9999;ZPOPMAX zset 9999;\
        XREADGROUP GROUP group c STREAMS stream >;XREADGROUP GROUP group first STREAMS stream 0;\
        XCLAIM stream group c 0 1-1;XAUTOCLAIM stream group c 0 0;\
        outlive.exec 0 2 GET text 2 DEL text;EVAL return~redis.call('SUNIONSTORE','to','set') 0;\
        EVAL redis.pcall('LRANGE','list',0,-1) 0;EVAL return~#string.rep('x',9e6) 0";
    let values = |pair: &Pair| {
        let view = pair.primary.databases.stores[0].view();
        let keys = "list set zset hash text wide stream to".split(' ');
        Vec::from_iter(keys.map(|key| view.entry(key.as_bytes()).cloned()))
    };
    let before = values(&pair);
    for (number, line) in reads.split(';').chain(writes.split(';')).enumerate() {
        pair.turn.is_numbered = number % 2 == 0;
        assert!(!pair.refuses(line, 100 << 10), "{line}");
        assert!(values(&pair) == before, "{line}");
    }
}

#[test]
fn a_request_that_runs_out_after_a_write_is_taken_back_whole() {
    let mut pair = Pair::filled();
    for line in [
        "outlive.exec 0 3 SET to 1 3 SUNIONSTORE more set",
        "outlive.exec 0 3 SET to 1 4 LRANGE list 0 -1",
        "EVAL redis.call('SET','to',1)~redis.pcall('COPY','text','more') 0",
    ] {
        assert!(pair.refuses(line, 100 << 10), "{line}");
        assert_eq!(pair.run("EXISTS to more", 0).reply, b":0\r\n");
        assert!(!pair.run(line, PLENTY).reply.starts_with(b"-"));
        assert_eq!(pair.run("DEL to more", 0).journalled, Journalled::Request);
        assert!(pair.primary == pair.backup);
    }
}

#[test]
fn without_any_memory_producers_are_refused_and_workers_go_on() {
    let mut pair = Pair::filled();
    for line in [
        "SET to 1",
        "outlive.exec 0 2 DEL text 3 SET to 1",
        "EVAL return~redis.call('SET','to',1) 0",
    ] {
        assert!(!pair.refuses(line, 0), "{line}");
    }
    pair.turn.caller = Some(7);
    for (line, reply) in [
        ("LLEN list", ":3000"),
        ("RPOP list", "$40"),
        ("LPUSH list again", ":3000"),
        (
            "EVAL return~redis.call('SET','job',redis.call('LPOP','list')) 0",
            "+OK",
        ),
        ("ZREMRANGEBYLEX zset - +", ":3000"),
        ("LREM list 0 none", ":0"),
        ("outlive.replied ", ""),
        ("DEL text", ":1"),
    ] {
        let got = String::from_utf8(pair.run(line, 0).reply).expect("text");
        assert_eq!(got.lines().next().unwrap_or_default(), reply, "{line}");
    }
    assert!(pair.primary == pair.backup);
}

#[test]
fn a_removal_in_batches_takes_exactly_what_it_names() {
    let mut kv = Kv::default();
    let mut ask = |line: String| kv.apply(&encode(&Vec::from_iter(line.split(' '))), AT);
    let members = |parity: &[usize]| {
        let all = (0..1000).filter(|n| parity.contains(&(n % 2)));
        String::from_iter(all.map(|n| format!(" {n} {}{n}", ["a", "b"][n % 2])))
    };
    ask(format!("ZADD zset{}", members(&[0, 1])));
    ask(format!("ZADD rest{}", members(&[1])));
    assert_eq!(ask("ZREMRANGEBYLEX zset [a (b".into()), b":500\r\n");
    assert!(ask("ZRANGE zset 0 -1".into()) == ask("ZRANGE rest 0 -1".into()));

    ask(format!("RPUSH list{}", " a b".repeat(500)));
    ask(format!("RPUSH left{}{}", " a b".repeat(250), " b".repeat(250)));
    assert_eq!(ask("LREM list -250 a".into()), b":250\r\n");
    assert!(ask("LRANGE list 0 -1".into()) == ask("LRANGE left 0 -1".into()));
    assert_eq!(ask("LREM list 0 b".into()), b":500\r\n");
}
