//! Connections to a member and to a real `redis-server` get the same replies: transactions, watched
//! keys, databases, and the types of RESP3.

use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use crate::redis_server::{Connection, Redis};
use crate::support::{Lab, Member};

/// The same two clients at both servers.
struct Clients([(Connection, Connection); 2]);

impl Clients {
    fn connect(member: &Member, redis: &Redis) -> Self {
        let both = || (Connection::new(member.socket()), redis.connect());
        Self([both(), both()])
    }

    /// Sends a command as one of the clients. Returns our reply and that of Redis.
    fn ask(&mut self, client: usize, line: &str) -> (String, String) {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (ours, theirs) = &mut self.0[client];
        let text = |reply: Vec<u8>| String::from_utf8_lossy(&reply).into_owned();
        (text(ours.ask(&words)), text(theirs.ask(&words)))
    }
}

/// Commands of two clients. `#` becomes the number of the step, so that each write changes its key:
/// one that leaves it as it was breaks a `WATCH` in Redis, but not here.
fn steps() -> impl Strategy<Value = Vec<(usize, String)>> {
    let command = prop_oneof![
        4 => "(GET|INCR|LLEN|TYPE|TTL|LPOP) [a-c]",
        4 => "(SET|APPEND|RPUSH|INCRBY|SETNX) [a-c] #",
        1 => "LMPOP 2 [a-c] [a-c] LEFT|ZUNIONSTORE [a-c] 1 none|SORT none STORE [a-c]",
        2 => "(EXEC|MULTI)",
        2 => "WATCH [a-c]( [a-c])?",
        1 => "(DEL|RENAME) [a-c] [a-c]",
        1 => "(LPOP [a-c] 2|EXPIRE [a-c] 1#)",
        1 => "(DISCARD|UNWATCH|PING|PING x|ECHO x|DBSIZE|FLUSHALL|FLUSHDB|RESET)",
        1 => "(NONSENSE|GET|SET a|EXEC x|MULTI x|DISCARD x|WATCH)",
    ];
    proptest::collection::vec((0_usize..2, command), 1..60)
}

#[test]
fn two_clients_see_the_transactions_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 200,
        failure_persistence: None,
        ..Default::default()
    });
    let result = runner.run(&steps(), |steps| {
        let mut clients = Clients::connect(&member, &redis);
        clients.ask(0, "FLUSHALL");
        for (number, (client, command)) in steps.iter().enumerate() {
            let command = command.replace('#', &(100 + number).to_string());
            let (ours, theirs) = clients.ask(*client, &command);
            prop_assert_eq!(ours, theirs, "step {}: {} {}", number, client, command);
        }
        Ok(())
    });
    result.expect("all replies are the same");
}

#[test]
fn databases_are_apart() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let mut clients = Clients::connect(&member, &redis);
    for line in [
        "SET k zero",
        "SELECT 3",
        "GET k",
        "SET k three",
        "MULTI",
        "GET k",
        "INCR n",
        "EXEC",
        "WATCH k",
        "SELECT 15",
        "SET k fifteen",
        "MULTI",
        "GET k",
        "EXEC",
        "DBSIZE",
        "WATCH k",
        "SWAPDB 3 15",
        "MULTI",
        "EXEC",
        "SWAPDB 0 16",
        "SWAPDB 0 x",
        "SELECT 16",
        "GET k",
        "SELECT 3",
        "FLUSHDB",
        "SELECT 0",
        "GET k",
        "INFO keyspace",
        "FLUSHALL",
        "SELECT 15",
        "DBSIZE",
    ] {
        let (ours, theirs) = clients.ask(0, line);
        assert_eq!(ours, theirs, "{line}");
    }
}

#[test]
fn resp3_has_the_same_types() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let mut clients = Clients::connect(&member, &redis);
    clients.ask(0, "HELLO 3");
    for line in [
        "SADD s a",
        "SMEMBERS s",
        "HSET h a 1",
        "HGETALL h",
        "ZADD z 1.5 a",
        "ZSCORE z a",
        "ZRANGE z 0 -1 WITHSCORES",
        "GET none",
        "SINTER s s",
        "SUNION s none",
        "SDIFF s none",
        "SRANDMEMBER s",
        "SRANDMEMBER s 2",
        "SSCAN s 0",
        "HSCAN h 0",
        "ZSCAN z 0",
        "HINCRBYFLOAT h a 0.5",
        "LMOVE none none LEFT LEFT",
        "HRANDFIELD h -2 WITHVALUES",
        "ZRANDMEMBER z -2 WITHSCORES",
        "ZRANDMEMBER none",
        "ZUNION 2 z s WITHSCORES",
        "ZUNION 2 z withscores",
        "ZINTER 2 z s WITHSCORES",
        "ZDIFF 1 z WITHSCORES",
        "ZADD y 1 a 2 b 3 c 4 d 5 e",
        "ZMPOP 2 none y MIN COUNT 2",
        "LMPOP 1 none LEFT",
        "BZMPOP 0 2 none y MAX",
        "BZPOPMIN none y 0",
        "BZPOPMAX none 0.01",
        "BLMOVE none none LEFT LEFT 0.01",
        "BLMPOP 0.01 1 none LEFT",
        "XADD x 1-1 a b",
        "XGROUP CREATE x g 0",
        "XREAD STREAMS x x 0 0",
        "XREAD BLOCK 1 STREAMS x $",
        "XREADGROUP GROUP g c STREAMS x >",
        "XINFO GROUPS x",
        "LPOS none a",
        "BITFIELD b OVERFLOW FAIL INCRBY u1 0 2 GET u1 0",
        "SORT s ALPHA GET none",
        "MULTI",
        "SMEMBERS s",
        "HGETALL h",
        "ZRANGE z 0 -1 WITHSCORES",
        "GET none",
        "LPOP none 2",
        "LPOP s",
        "BZPOPMAX y 0",
        "XREAD STREAMS x 0",
        "EXEC",
        "WATCH h",
        "HSET h a 2",
        "MULTI",
        "EXEC",
    ] {
        let (ours, theirs) = clients.ask(0, line);
        assert_eq!(ours, theirs, "{line}");
    }
}

#[test]
fn streams_are_watched_and_typed_as_in_redis() {
    let Some(redis) = Redis::start() else { return };
    let lab = Lab::start();
    let member = lab.member();
    let mut clients = Clients::connect(&member, &redis);
    clients.ask(0, "HELLO 3");
    for line in [
        "XGROUP CREATE s g 0 MKSTREAM",
        "XINFO STREAM s",
        "XINFO STREAM s FULL",
        "XPENDING s g",
        "WATCH s",
        "XADD s 1 a b",
        "MULTI",
        "EXEC",
        "XREAD STREAMS s none 0 0",
        "MULTI",
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        "EXEC",
        "XDEL s 1",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XINFO GROUPS s",
        "XAUTOCLAIM s g d 0 0",
    ] {
        let (ours, theirs) = clients.ask(0, line);
        assert_eq!(ours, theirs, "{line}");
    }
}
