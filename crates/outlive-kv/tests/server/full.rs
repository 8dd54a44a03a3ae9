//! A pair whose state has outgrown its region's snapshots.

use outlive::RegionSpec;
use outlive_pair::Role;
use redis::{Commands, Connection, RedisResult, Value, cmd};

use crate::support::{Lab, Member, eventually};
use crate::wire::Wire;

const MAX_STATE: u64 = 64 << 10;

fn small_member(lab: &Lab) -> Member {
    lab.member_with(|options| {
        options.pair.region = Some(RegionSpec::checkpoint(1 << 20).max_snapshot(MAX_STATE));
        options.pair.max_size = Some(1 << 20);
    })
}

/// Sets keys of 1000 bytes each until the pair refuses one. Returns how many it accepted.
fn fill(redis: &mut Connection, options: &[&str]) -> u64 {
    for n in 0..10_000 {
        let set: RedisResult<()> = cmd("SET")
            .arg(format!("k{n}"))
            .arg("v".repeat(1000))
            .arg(options)
            .query(redis);
        if let Err(error) = set {
            assert_eq!(error.code(), Some("OOM"), "{error}");
            assert!(error.to_string().contains("delete something"), "{error}");
            return n;
        }
    }
    panic!("never full");
}

fn grows_again(redis: &mut Connection) {
    eventually(|| redis.set::<_, _, ()>("after", "v").ok());
    assert_eq!(redis.get("after"), Ok("v".to_owned()));
}

#[test]
fn a_full_store_is_read_and_emptied_by_any_primary() {
    let lab = Lab::start();
    let mut first = small_member(&lab);
    let mut redis = first.connect();
    let limit: Vec<String> = cmd("CONFIG")
        .arg(&["GET", "maxmemory"])
        .query(&mut redis)
        .expect("known");
    assert_eq!(limit, ["maxmemory".to_owned(), MAX_STATE.to_string()]);
    let keys = fill(&mut redis, &[]);
    let info: String = cmd("INFO").arg("memory").query(&mut redis).expect("told");
    let used = info
        .lines()
        .find_map(|line| line.strip_prefix("used_memory:")?.parse().ok());
    assert!(used.is_some_and(|used: u64| used > MAX_STATE), "{info}");

    let second = small_member(&lab);
    first.kill();
    second.wait_for(Role::Primary);
    let mut redis = second.connect();
    assert_eq!(cmd("DBSIZE").query(&mut redis), Ok(keys));
    assert_eq!(redis.get("k0"), Ok("v".repeat(1000)));
    // The new primary measures the state at most a second after the takeover.
    let refused = eventually(|| redis.set::<_, _, ()>("more", "v".repeat(1000)).err());
    assert_eq!(refused.code(), Some("OOM"), "{refused}");
    // Commands that find nothing use no space, for instance a client that polls an empty list.
    for _ in 0..3000 {
        assert_eq!(redis.lpop("queue", None), Ok(None::<String>));
    }
    for n in 0..keys {
        assert_eq!(redis.del(format!("k{n}")), Ok(1));
    }
    grows_again(&mut redis);
}

#[test]
fn what_has_expired_makes_room() {
    let lab = Lab::start();
    let member = small_member(&lab);
    let mut redis = member.connect();
    let keys = fill(&mut redis, &["PX", "1500"]);
    assert!(keys > MAX_STATE / 1100, "{keys}");
    // No request names the expired keys. A single request that may free memory causes the pair to
    // measure the state soon.
    eventually(|| (cmd("DBSIZE").query(&mut redis) == Ok(0)).then_some(()));
    assert_eq!(redis.del("nothing"), Ok(0));
    grows_again(&mut redis);
    assert_eq!(cmd("TTL").arg("after").query(&mut redis), Ok(Value::Int(-1)));
}

#[test]
fn consumers_empty_the_stream_of_a_full_store() {
    let lab = Lab::start();
    let mut first = small_member(&lab);
    let second = small_member(&lab);
    let ask = |redis: &mut Connection, line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        cmd(words[0]).arg(&words[1..]).query::<Value>(redis)
    };
    let mut redis = first.connect();
    ask(&mut redis, "XGROUP CREATE s g 0 MKSTREAM").expect("made");
    ask(&mut redis, "XGROUP CREATE s old 0").expect("made");
    let add = format!("XADD s 0-* job {}", "v".repeat(1000));
    let refused = (0..10_000).find_map(|_| ask(&mut redis, &add).err());
    assert_eq!(refused.expect("it gets full").code(), Some("OOM"));
    for line in [
        "XREADGROUP GROUP g c STREAMS s >",
        "XCLAIM s g d 0 0-1",
        "XAUTOCLAIM s g d 0 0 COUNT 3",
        "XACK s g 0-1",
    ] {
        assert_ne!(ask(&mut redis, line).expect(line), Value::Int(0), "{line}");
    }
    // Consumers that never trim use up the journal, but not the room for trimming.
    for ids in [1000, 1] {
        let acknowledge = format!("XACK s g{}", " 0-1".repeat(ids));
        let refused = (0..10_000).find_map(|_| ask(&mut redis, &acknowledge).err());
        assert_eq!(refused.expect("the journal ends").code(), Some("OOM"));
    }
    for line in [
        "XGROUP DELCONSUMER s g c",
        "XGROUP DESTROY s old",
        "XDEL s 0-1",
        "XTRIM s MAXLEN 1",
    ] {
        assert_ne!(ask(&mut redis, line).expect(line), Value::Int(0), "{line}");
    }
    grows_again(&mut redis);
    let before = ask(&mut redis, "XINFO STREAM s FULL").expect("told");
    first.kill();
    second.wait_for(Role::Primary);
    assert_eq!(ask(&mut second.connect(), "XINFO STREAM s FULL"), Ok(before));
}

#[test]
fn workers_drain_the_queue_of_a_full_store() {
    let lab = Lab::start();
    let member = small_member(&lab);
    let mut redis = member.connect();
    assert_eq!(redis.rpush("jobs", &[1, 2, 3]), Ok(3));
    fill(&mut redis, &[]);
    let mut eval = |script: &str| cmd("EVAL").arg((script, 0)).query::<u64>(&mut redis);
    let refused = eval("return redis.call('RPUSH', 'jobs', 4)").expect_err("it adds");
    assert_eq!(refused.code(), Some("OOM"), "{refused}");
    let take =
        "local job = redis.call('RPOPLPUSH', 'jobs', 'active') redis.call('SET', 'lock', job) return job";
    assert_eq!(eval(take), Ok(3));
    assert_eq!(redis.brpoplpush("jobs", "active", 0.0), Ok(2));
    assert_eq!(redis.brpop("jobs", 0.0), Ok(("jobs".to_owned(), 1)));
    assert_eq!(redis.publish("news", "drained"), Ok(0));
}

#[test]
fn a_job_that_was_taken_from_a_full_store_can_be_stored_again() {
    let lab = Lab::start();
    let member = small_member(&lab);
    let job = "j".repeat(1000);
    let (mut producer, push) = (Wire::to(&member), format!("LPUSH jobs {job}"));
    let [mut fetcher, mut keeper, mut scheduler] = [(); 3].map(|()| Wire::to(&member));
    while !producer.ask(&push).starts_with("-OOM") {}
    for n in 0..70 {
        // Celery stores the job over another connection, and then acknowledges it there.
        assert!(fetcher.ask("BRPOP jobs 0").ends_with(&job));
        assert!(producer.ask(&push).starts_with("-OOM"));
        let store = format!("MULTI;ZADD index 1 {n};HSET unacked {n} {job};EXEC");
        assert_eq!(keeper.ask(&store), "*2 :1 :1");
        assert_eq!(
            keeper.ask(&format!("MULTI;ZREM index {n};HDEL unacked {n};EXEC")),
            "*2 :1 :1"
        );
        // Sidekiq stores a retry, and its scheduler moves that back into the queue.
        assert_eq!(fetcher.ask(&format!("ZADD retry 1 {job}")), ":1");
        let take = "EVAL \"return redis.call('ZREM', 'retry', redis.call('ZRANGE', 'retry', 0, 0)[1])\" 0";
        assert_eq!(scheduler.ask(take), ":1");
        assert!(producer.ask(&push).starts_with("-OOM"));
        assert!(scheduler.ask(&push).starts_with(':'));
    }
}

#[test]
fn a_full_store_hands_out_no_job_that_its_journal_could_not_take_back() {
    let lab = Lab::start();
    let member = small_member(&lab);
    let (mut worker, push) = (Wire::to(&member), format!("LPUSH jobs {}", "j".repeat(4000)));
    while !worker.ask(&push).starts_with("-OOM") {}
    let jobs = worker.ask("LLEN jobs");
    let moved = (0..).take_while(|_| {
        let is_taken = !worker.ask("RPOP jobs").starts_with("-OOM");
        assert!(!is_taken || worker.ask(&push) == jobs);
        is_taken
    });
    assert!(moved.take(10_000).count() > 10);
    assert!(worker.ask("BRPOP jobs 0").starts_with("-OOM"));
    assert_eq!(worker.ask("LLEN jobs"), jobs);
    assert_eq!(worker.ask("DEL jobs"), ":1");
    grows_again(&mut member.connect());
}
