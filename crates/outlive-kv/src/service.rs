//! The store as a service of a process pair. The pair journals each command as the client sent it.

use std::collections::HashSet;

use outlive_pair::{Frozen, Moment, RestoreError, Service, Weight};

use crate::commands::{Call, DATABASES, Handler, Outcome, is_known_to_all};
use crate::error::CommandError;
use crate::limits::MAX_REPLY_BYTES;
use crate::number::count;
use crate::reply::Reply;
use crate::request::{encode, words};
use crate::series;
use crate::snapshot::{self, Snapshot};
use crate::store::{Entry, Store};
use crate::transaction::{Transaction, is_guarded, stamp};
use crate::watches::{Name, Watches};

/// The key-value service.
#[derive(Clone, Debug, Default)]
pub struct Kv {
    databases: [Store; DATABASES],
    watches: Watches,
}

impl PartialEq for Kv {
    fn eq(&self, other: &Self) -> bool {
        self.databases == other.databases
    }
}

impl Kv {
    /// The table of watched keys, for the connections.
    pub(crate) fn watches(&self) -> Watches {
        self.watches.clone()
    }

    fn change(&mut self, call: Call<'_>) -> Outcome {
        let args = call.args();
        match call.command.handler {
            Handler::Write(write) | Handler::Shrink(write) => write(&mut self.databases[call.database], args),
            Handler::ShrinkAll(write) => {
                let replies = self.databases.iter_mut().map(|store| write(store, args));
                replies.fold(Ok(Reply::Nil), Result::and)
            }
            Handler::Transaction => {
                let transaction = Transaction::parse(&call)?;
                match self.is_current(&transaction, 0) {
                    true => Ok(each(transaction.calls, |call| self.change(call))),
                    false => Ok(Reply::NilArray),
                }
            }
            Handler::Read(_) | Handler::Guarded | Handler::Watch => self.read(call, 0),
        }
    }

    fn read(&self, call: Call<'_>, now_ms: u64) -> Outcome {
        let args = call.args();
        let view = self.databases[call.database].view_at(now_ms).seeded(call.seed);
        match call.command.handler {
            Handler::Read(read) => read(view, args),
            // `weigh` has found that this command removes nothing, so its reply is that of an empty
            // store.
            Handler::Shrink(write) | Handler::ShrinkAll(write) => {
                write(&mut Store::empty_at(view.now_ms()), args)
            }
            Handler::Write(_) => Err(CommandError::NotACommand),
            Handler::Transaction => {
                let transaction = Transaction::parse(&call)?;
                match self.is_current(&transaction, now_ms) {
                    true => Ok(each(transaction.calls, |call| self.read(call, now_ms))),
                    false => Ok(Reply::NilArray),
                }
            }
            // `resolve` has not let it pass.
            Handler::Guarded => Ok(Reply::NilArray),
            Handler::Watch => {
                let (watcher, keys) = args.split_first().ok_or(CommandError::Syntax)?;
                let names = keys.iter().map(|key| Name::new(call.database, key));
                let deadlines = keys.iter().filter_map(|key| view.entry(key)?.deadline_ms);
                self.watches.add(count(watcher)? as u64, names, deadlines.min());
                Ok(Reply::OK)
            }
        }
    }

    /// Whether every watched key holds what it held when it was stamped.
    fn is_current(&self, transaction: &Transaction<'_>, now_ms: u64) -> bool {
        transaction.watched.iter().all(|[database, key, then]| {
            let store = count(database).ok().and_then(|at| self.databases.get(at));
            store.is_some_and(|store| stamp(store.view_at(now_ms).entry(key)) == *then)
        })
    }

    fn weigh_call(&self, call: Call<'_>) -> Weight {
        let finds = match call.command.handler {
            Handler::Read(_) | Handler::Watch => return Weight::Nothing,
            Handler::Write(_) => return Weight::Adds,
            Handler::Transaction | Handler::Guarded => return self.weigh_transaction(&call),
            Handler::Shrink(_) if call.keys().next().is_some() => {
                let store = &self.databases[call.database];
                call.keys().any(|key| store.holds(key))
            }
            Handler::Shrink(_) => !self.databases[call.database].is_empty(),
            Handler::ShrinkAll(_) => !self.databases.iter().all(Store::is_empty),
        };
        if finds { Weight::Frees } else { Weight::Nothing }
    }

    /// Ignores the watched keys: whether they are current depends on the time, which is not known
    /// here.
    fn weigh_transaction(&self, whole: &Call<'_>) -> Weight {
        let calls = Transaction::parse(whole).map_or(vec![], |transaction| transaction.calls);
        let weights = calls.into_iter().map(|call| self.weigh_call(call));
        weights.fold(Weight::Nothing, |all, one| match (all, one) {
            (Weight::Adds, _) | (_, Weight::Adds) => Weight::Adds,
            (Weight::Frees, _) | (_, Weight::Frees) => Weight::Frees,
            _ => Weight::Nothing,
        })
    }
}

/// The watched keys that a request may change, with what they held before.
type Watched = Vec<(Name, Option<Entry>)>;

impl Kv {
    fn watched_by(&self, call: &Call<'_>) -> Watched {
        if self.watches.is_idle() {
            return Watched::new();
        }
        let with_entry = |name: Name| {
            let entry = self.entry(&name).cloned();
            (name, entry)
        };
        // A transaction may change the same key many times.
        let names: HashSet<Name> = self.names_changed(call).into_iter().collect();
        names.into_iter().map(with_entry).collect()
    }

    fn names_changed(&self, call: &Call<'_>) -> Vec<Name> {
        match call.command.handler {
            Handler::Read(_) | Handler::Guarded | Handler::Watch => vec![],
            Handler::Transaction => {
                let calls = Transaction::parse(call).map_or(vec![], |transaction| transaction.calls);
                calls.iter().flat_map(|call| self.names_changed(call)).collect()
            }
            _ if call.keys().next().is_none() => self.watches.all(),
            _ => {
                let names = call.keys().map(|key| Name::new(call.database, key));
                self.watches.watched_among(names)
            }
        }
    }

    fn report_changes(&self, watched: &Watched) {
        let changed = watched
            .iter()
            .filter(|(name, before)| self.entry(name) != before.as_ref());
        self.watches.report(changed.map(|(name, _)| name));
    }

    fn entry(&self, name: &Name) -> Option<&Entry> {
        self.databases[name.database].view().entry(&name.key)
    }
}

/// Carries out the commands of a transaction. One that fails does not undo the others, as in Redis.
///
/// When the replies have reached their limit, reads are refused. Changes are still made, so that
/// the transaction has its whole effect, but they return no strings.
fn each(calls: Vec<Call<'_>>, mut carry_out: impl FnMut(Call<'_>) -> Outcome) -> Reply {
    let mut room = MAX_REPLY_BYTES;
    let mut reply_to = |call: Call<'_>| {
        let handler = call.command.handler;
        if room == 0 && matches!(handler, Handler::Read(_)) {
            return Err(CommandError::ReplyTooLarge);
        }
        let reply = carry_out(call)?;
        let size = reply.size();
        // What a command has removed from the store is nowhere else.
        if size > room && !matches!(handler, Handler::Shrink(_)) {
            room = 0;
            return Err(CommandError::ReplyTooLarge);
        }
        room = room.saturating_sub(size);
        Ok(reply)
    };
    let replies = calls
        .into_iter()
        .map(|call| reply_to(call).unwrap_or_else(Reply::from));
    Reply::Array(replies.collect())
}

fn can_change(call: &Call<'_>) -> bool {
    match call.command.handler {
        Handler::Read(_) | Handler::Watch => false,
        Handler::Write(_) | Handler::Shrink(_) | Handler::ShrinkAll(_) => true,
        Handler::Transaction | Handler::Guarded => {
            Transaction::parse(call).is_ok_and(|transaction| transaction.calls.iter().any(can_change))
        }
    }
}

impl Service for Kv {
    fn is_new(&self, request: &[u8]) -> bool {
        words(request).is_ok_and(|words| words.first().is_some_and(|name| !is_known_to_all(name)))
    }

    /// A request that cannot change the state is read-only. This includes a series of reads, and
    /// a request that is refused before it runs.
    fn is_read_only(&self, request: &[u8]) -> bool {
        let words = words(request);
        let call = words.as_ref().ok().and_then(|words| Call::resolve(words).ok());
        !call.is_some_and(|call| can_change(&call))
    }

    fn resolve(&self, request: &[u8], at: Moment) -> Option<Vec<u8>> {
        if !is_guarded(request) {
            return None;
        }
        let words = words(request).ok()?;
        let [name, watcher, commands @ ..] = &words[..] else {
            return None;
        };
        let is_current = count(watcher).is_ok_and(|id| self.watches.finish(id as u64, at.unix_ms));
        let passed: [&[u8]; 2] = [b"outlive.exec", b"0"];
        let replacement = match is_current {
            true => encode(&[&passed[..], commands].concat()),
            false => encode(&[*name, *watcher]),
        };
        Some(replacement.into())
    }

    /// The members of a pair may be of different releases, which word their replies differently.
    fn compared<'a>(&self, _reply: &'a [u8]) -> Option<&'a [u8]> {
        None
    }

    /// A released command never changes its effect, and [`is_new`](Self::is_new) marks the others.
    fn replays_alike(&self) -> bool {
        true
    }

    fn weigh(&self, request: &[u8]) -> Weight {
        let words = words(request);
        let call = words.as_ref().ok().and_then(|words| Call::resolve(words).ok());
        call.map_or(Weight::Nothing, |call| self.weigh_call(call))
    }

    fn tidy(&mut self, at: Moment) {
        self.databases.iter_mut().for_each(|store| store.tidy(at.unix_ms));
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        self.databases
            .iter_mut()
            .for_each(|store| store.advance(at.unix_ms));
        let reply = words(request).and_then(|words| {
            let call = Call::resolve(&words)?;
            let watched = self.watched_by(&call);
            let reply = self.change(call);
            self.report_changes(&watched);
            reply
        });
        reply.unwrap_or_else(Reply::from).to_vec()
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        let view = |database: usize| Some(self.databases.get(database)?.view_at(at.unix_ms));
        if let Some(replies) = series::replies(request, view, |call| self.read(call, at.unix_ms)) {
            return replies;
        }
        let reply = words(request).and_then(|words| self.read(Call::resolve(&words)?, at.unix_ms));
        reply.unwrap_or_else(Reply::from).to_vec()
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = Snapshot::of(&self.databases).write_to(&mut bytes);
        written.expect("a vector takes any number of bytes");
        bytes
    }

    fn freeze(&self) -> Option<Frozen> {
        let snapshot = Snapshot::of(&self.databases);
        Some(Frozen::new(move |to| snapshot.write_to(to)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.databases = snapshot::read(snapshot)?;
        self.watches.report(&self.watches.all());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_builds_must_refuse_what_they_would_skip() {
        let is_new = |words: &[&str]| Kv::default().is_new(&encode(words));
        assert!(!is_new(&["SET", "key", "value"]) && !is_new(&["zadd", "key", "1", "member"]));
        assert!(!is_new(&["GET", "key"]), "numbered reads are journalled, too");
        assert!(is_new(&["INCRBYFLOAT", "key", "1.5"]));
        assert!(is_new(&["outlive.in", "3", "set", "key", "value"]));
    }

    #[test]
    fn a_series_answers_each_get_as_a_single_one() {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 1 });
        kv.apply(&encode(&["MSET", "empty", "", "long", &"x".repeat(100_000)]), at);
        kv.apply(&encode(&["SET", "brief", "value", "PXAT", "100"]), at);
        kv.apply(&encode(&["RPUSH", "list", "item"]), at);
        let mut reads = ["empty", "long", "brief", "list", "none"]
            .map(|key| encode(&["Get", key]))
            .to_vec();
        reads.insert(2, encode(&["LLEN", "list"]));
        let joined = series::encode(0, &reads.concat(), &[]);
        for at in [at, Moment { unix_ms: 200 }] {
            let singly: Vec<u8> = reads.iter().flat_map(|read| kv.query(read, at)).collect();
            assert!(kv.query(&joined, at) == singly);
        }
    }

    #[test]
    fn a_full_pair_weighs_a_transaction_whatever_it_watches() {
        let words = [
            "outlive.exec",
            "1",
            "0",
            "key",
            "a stamp",
            "3",
            "SET",
            "key",
            "value",
        ];
        assert_eq!(Kv::default().weigh(&encode(&words)), Weight::Adds);
    }

    #[test]
    fn the_replies_of_a_transaction_are_bounded_but_its_effect_is_whole() {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 1 });
        kv.apply(&encode(&["SET", "key", &"x".repeat(1 << 20)]), at);
        let mut words = vec!["outlive.exec", "0"];
        (0..100).for_each(|_| words.extend(["2", "GET", "key"]));
        words.extend(["2", "GETEX", "key", "2", "INCR", "n"]);
        let reply = kv.apply(&encode(&words), at);
        assert!(reply.len() < MAX_REPLY_BYTES + (1 << 20), "{}", reply.len());
        let end = String::from_utf8_lossy(&reply[reply.len() - 200..]).into_owned();
        assert!(end.contains("-TOOLARGE ") && end.ends_with("\r\n:1\r\n"), "{end}");
    }

    /// What the primary makes of `INCR n` at `exec_ms`, if `between` follows the watch of a key
    /// that expires at 100.
    fn guarded(between: &[&[&str]], exec_ms: u64) -> (Kv, Vec<u8>) {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 1 });
        kv.apply(&encode(&["SET", "key", "value", "PXAT", "100"]), at);
        let watch = kv.watches().open();
        let id = watch.id().to_string();
        assert_eq!(kv.query(&encode(&["outlive.watch", &id, "key"]), at), b"+OK\r\n");
        for words in between {
            kv.apply(&encode(words), at);
        }
        let request = encode(&["outlive.guarded", &id, "2", "INCR", "n"]);
        assert_eq!(kv.weigh(&request), Weight::Adds);
        let resolved = kv.resolve(&request, Moment { unix_ms: exec_ms });
        assert!(kv.watches.is_idle());
        (kv, resolved.expect("it is replaced"))
    }

    #[test]
    fn the_journal_has_the_outcome_of_a_watch_and_nothing_of_the_value() {
        let passed = encode(&["outlive.exec", "0", "2", "INCR", "n"]);
        assert_eq!(guarded(&[&["SET", "other", "1"]], 99).1, passed);
        let and_back: &[&[&str]] = &[&["SET", "key", "x"], &["SET", "key", "value", "PXAT", "100"]];
        let flushed: &[&[&str]] = &[&["FLUSHALL"]];
        for (between, exec_ms) in [(and_back, 2), (flushed, 2), (&[], 100)] {
            let (kv, resolved) = guarded(between, exec_ms);
            assert!(kv.is_read_only(&resolved), "{between:?}");
            assert_eq!(kv.query(&resolved, Moment { unix_ms: exec_ms }), b"*-1\r\n");
        }
    }

    #[test]
    fn stamps_in_the_journal_of_an_earlier_build_still_decide() {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 1 });
        kv.apply(&encode(&["SET", "key", "value"]), at);
        let then = stamp(kv.entry(&Name::new(0, b"key")));
        let words: [&[u8]; 8] = [b"outlive.exec", b"1", b"0", b"key", &then, b"2", b"DEL", b"key"];
        assert_eq!(kv.apply(&encode(&words), at), b"*1\r\n:1\r\n");
        assert_eq!(kv.apply(&encode(&words), at), b"*-1\r\n");
    }
}
