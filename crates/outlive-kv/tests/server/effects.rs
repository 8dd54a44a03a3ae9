//! The effects of scripts on a real pair.

use outlive_pair::Role;
use redis::{Commands, Connection, RedisResult, cmd};

use crate::support::Lab;

/// Counts its runs, and writes 100 kB as often as its argument says.
const WRITES: &str = "local runs, value = redis.call('INCR', 'runs'), string.rep('x', 100000) \
    for n = 1, tonumber(ARGV[1]) do redis.call('SET', 'large', value) end return runs";

fn numbered(redis: &mut Connection, number: u64, writes: u64) -> RedisResult<u64> {
    cmd("OUTLIVE")
        .arg(("REQ", number, "EVAL", WRITES, 0, writes))
        .query(redis)
}

#[test]
fn large_effects_and_an_undone_script_are_the_same_after_a_takeover() {
    let lab = Lab::start();
    let (mut first, second) = (lab.member(), lab.member());
    let mut redis = first.connect();
    let session: String = cmd("OUTLIVE").arg("SESSION").query(&mut redis).expect("opens");
    // Each is longer than any request, and together they are longer than the journal.
    for number in 1..=12 {
        assert_eq!(numbered(&mut redis, number, 19), Ok(number));
    }
    let check = |redis: &mut Connection| {
        let refused = numbered(redis, 13, 30).expect_err("more than an eighth of the journal");
        assert_eq!(refused.code(), Some("TOOLARGE"), "{refused}");
        assert_eq!(numbered(redis, 14, 0), Ok(13));
        assert_eq!(redis.get("runs"), Ok(13));
    };
    check(&mut redis);
    first.kill();
    second.wait_for(Role::Primary);
    let mut redis = second.connect();
    cmd("OUTLIVE")
        .arg(("SESSION", session))
        .exec(&mut redis)
        .expect("binds");
    check(&mut redis);
}

#[test]
fn a_script_breaks_a_watch_and_obeys_one() {
    let lab = Lab::start();
    let member = lab.member();
    let (mut watcher, mut other) = (member.connect(), member.connect());
    let mut transaction = redis::pipe();
    transaction.atomic().cmd("EVAL").arg((WRITES, 0, 0));
    for (key, expected) in [("runs", None), ("quiet", Some((3,)))] {
        cmd("WATCH").arg(key).exec(&mut watcher).expect("watches");
        cmd("EVAL").arg((WRITES, 0, 0)).exec(&mut other).expect("runs");
        assert_eq!(transaction.query(&mut watcher), Ok(expected));
    }
}
