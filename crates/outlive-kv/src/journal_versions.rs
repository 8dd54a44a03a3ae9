//! The versions of the journal, and their commands. Each set has the version of its newest command,
//! which tells a reader whether the set's writer knew a command or had refused it.

use crate::commands::{Args, Call, Command, Handler};
use crate::transaction::Transaction;

/// The commands that every release journals, reads only in numbered requests. Sorted.
const VERSION_1: &str = "\
    append dbsize decr decrby del exists expire expireat expiretime flushall flushdb get getdel \
    getex getrange getset hdel hexists hget hgetall hincrby hkeys hlen hmget hmset hset hsetnx \
    hstrlen hvals incr incrby keys lindex linsert llen lpop lpush lpushx lrange lrem lset ltrim \
    mget mset msetnx outlive.keyspace persist pexpire pexpireat pexpiretime psetex pttl rename \
    renamenx rpop rpush rpushx sadd scan scard set setex setnx sismember smembers smismember \
    spop srem strlen substr touch ttl type unlink zadd zcard zcount zincrby zmscore zpopmax \
    zpopmin zrange zrangebyscore zrank zrem zrevrange zrevrangebyscore zrevrank zscore";

/// The commands that came with transactions and databases. Sorted.
const VERSION_2: &str = "\
    copy echo getbit hincrbyfloat hscan incrbyfloat lmove outlive.exec outlive.watch ping \
    randomkey rpoplpush sdiff sdiffstore setbit setrange sinter sintercard sinterstore smove \
    srandmember sscan sunion sunionstore time unwatch zlexcount zrangebylex zremrangebylex \
    zremrangebyrank zremrangebyscore zrevrangebylex zscan";

/// The other commands of release 0.2.0. Sorted.
const VERSION_3: &str = "\
    bitfield bitfield_ro blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin eval \
    eval_ro evalsha evalsha_ro hrandfield lmpop lpos memory outlive.counts outlive.guarded \
    outlive.replied outlive.wait publish pubsub script sort sort_ro swapdb wait xack xadd \
    xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid \
    xtrim zdiff zdiffstore zinter zintercard zinterstore zmpop zrandmember zrangestore zunion \
    zunionstore";

const RELEASED: [(u8, &str); 3] = [(1, VERSION_1), (2, VERSION_2), (3, VERSION_3)];

/// The lowest version of a step's entry.
pub(crate) const VERSION_OF_STEPS: u8 = 3;
/// The version of all other commands. The pair uses version 4 for sets that hold no requests.
pub(crate) const NEWEST: u8 = 5;

pub(crate) fn version_of(name: &str) -> u8 {
    let has_it = |(_, names): &(u8, &str)| names.split(' ').any(|known| known == name);
    let first = RELEASED.into_iter().find(has_it);
    first.map_or(NEWEST, |(version, _)| version)
}

/// The lowest version of the journal whose readers all treat this request as this release does.
/// `call` is what its `words` resolve to, unless they are refused.
pub(crate) fn journal_version(words: Args<'_>, call: Option<&Call<'_>>) -> u8 {
    // Readers of version 2 also refuse what this release refuses.
    let Some(call) = call else {
        let version = |name: &&[u8]| Command::find(name).map_or(2, |command| command.version.min(2));
        return words.first().map_or(1, version);
    };
    let newest_inside = |least: u8| {
        let calls = Transaction::parse(call).map_or(vec![], |transaction| transaction.calls);
        calls.iter().map(|call| call.command.version).fold(least, u8::max)
    };
    match call.command.handler {
        // The primary journals a guarded transaction as a plain one.
        Handler::Transaction | Handler::Guarded => newest_inside(2),
        Handler::Replied => newest_inside(call.command.version),
        _ if call.words.len() < words.len() => call.command.version.max(2),
        _ => call.command.version,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_commands_are_sorted_and_found() {
        for (version, names) in RELEASED {
            assert!(names.split(' ').is_sorted());
            for name in names.split(' ') {
                let command = Command::find(name.to_ascii_uppercase().as_bytes());
                assert_eq!(command.map(|it| it.version), Some(version), "{name}");
            }
        }
        assert_eq!(version_of(""), NEWEST);
    }
}
