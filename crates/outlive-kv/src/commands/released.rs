//! Which releases know which commands. A member must refuse a set of the journal that has a command
//! which it would skip, so each set has the version of its newest command.

use std::sync::LazyLock;

use hashbrown::HashTable;

use super::{Args, Call, Handler, is_word, name_hash};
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

/// The version of all other commands.
const NEWEST: u8 = 3;

/// The lowest version of the journal whose readers all treat this request as this release does.
pub(crate) fn journal_version(words: Args<'_>) -> u8 {
    if words.first().is_none_or(|name| version_of(name) == 1) {
        return 1;
    }
    // Readers of version 2 also refuse what this release refuses.
    let newest = Call::resolve(words).and_then(|call| {
        let calls = match call.command.handler {
            Handler::Transaction => Transaction::parse(&call)?.calls,
            _ => return Ok(version_of(call.words[0])),
        };
        Ok(calls
            .iter()
            .map(|call| version_of(call.words[0]))
            .fold(0, u8::max))
    });
    newest.unwrap_or(0).max(2)
}

fn version_of(name: &[u8]) -> u8 {
    static TABLE: LazyLock<HashTable<(&str, u8)>> = LazyLock::new(|| {
        let hash_of = |known: &(&str, u8)| name_hash(known.0.as_bytes());
        let mut table = HashTable::new();
        for (version, names) in [(1, VERSION_1), (2, VERSION_2)] {
            for known in names.split(' ').map(|name| (name, version)) {
                table.insert_unique(hash_of(&known), known, hash_of);
            }
        }
        table
    });
    let found = TABLE.find(name_hash(name), |known| is_word(name, known.0));
    found.map_or(NEWEST, |known| known.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;

    #[test]
    fn the_released_commands_are_sorted_and_found() {
        for (version, names) in [(1, VERSION_1), (2, VERSION_2)] {
            assert!(names.split(' ').is_sorted());
            for name in names.split(' ') {
                assert_eq!(
                    version_of(name.to_ascii_uppercase().as_bytes()),
                    version,
                    "{name}"
                );
                assert!(Command::find(name.as_bytes()).is_some(), "{name}");
            }
        }
        assert_eq!(version_of(b""), NEWEST);
    }
}
