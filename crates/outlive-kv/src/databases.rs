//! The databases, and the plain commands on them. Every member carries these out alike.

use std::collections::HashSet;
use std::sync::Arc;

use outlive_pair::{Turn, Weight};

use crate::changes::Changes;
use crate::channels::Channels;
use crate::commands::blocking::with_key;
use crate::commands::{Call, DATABASES, Handler, Manner, Outcome};
use crate::credit::Credit;
use crate::error::CommandError;
use crate::limits::MAX_REPLY_BYTES;
use crate::memory::{self, Data, Meter, in_slabs};
use crate::number::count;
use crate::reply::{LONG_BYTES, Reply, Room};
use crate::sessions::{Sessions, Tag, pack, unpack};
use crate::stamps;
use crate::stats::Stats;
use crate::store::{Entry, Store, View};
use crate::transaction::Transaction;
use crate::watches::{Basis, Name, RENEW, Renewal, Watches};

#[derive(Clone, Debug, Default)]
pub(crate) struct Databases {
    pub stores: [Store; DATABASES],
    pub sessions: Sessions,
    /// These are told of changes, but are no part of the state.
    pub watches: Watches,
    pub changes: Changes,
    pub channels: Channels,
    pub credit: Credit,
    pub stats: Arc<Stats>,
    /// See [`Turn::ahead_ms`]. It is 0 in a backup.
    pub ahead_ms: i64,
    /// Whether the current entry has run a write.
    pub has_written: bool,
    /// The memory that its writes have asked for.
    asked_bytes: usize,
}

impl Databases {
    /// Removes some expired keys, so each member must call it exactly once for a journal entry.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        self.stores.iter_mut().for_each(|store| store.advance(now_ms));
        self.changes.begin_entry(now_ms);
        (self.has_written, self.asked_bytes) = (false, 0);
    }

    /// Carries out a call at the stores' time. The watch of a guarded one must have passed.
    pub(crate) fn apply(&mut self, call: Call<'_>) -> Outcome {
        let watched = self.watched_by(&call);
        let outcome = self.change(call);
        self.report_changes(watched);
        outcome
    }

    /// As [`apply`](Self::apply), for a whole journal entry, or for the command behind its tag.
    /// Returns the encoded reply, unless the call was refused memory.
    pub(crate) fn apply_entry(&mut self, tag: Option<Tag>, call: Call<'_>) -> Vec<u8> {
        let outcome = match call.command.handler {
            Handler::Once => self.apply_once(&call).map(Reply::Encoded),
            Handler::Replied => (self.apply(call)).map(|_| Reply::Encoded(call.args()[0].to_vec())),
            _ => self.apply(call),
        };
        match tag {
            _ if memory::has_refused() => Vec::new(),
            Some(tag) => self.keep(&tag, &call, outcome),
            None => outcome.unwrap_or_else(Reply::from).into_vec(),
        }
    }

    fn apply_once(&mut self, whole: &Call<'_>) -> Result<Vec<u8>, CommandError> {
        let (tag, call) = Tag::split(whole)?;
        let Some(call) = call else {
            self.sessions.keep(&tag, None);
            return Ok(Vec::new());
        };
        Ok(self.apply_entry(Some(tag), call))
    }

    /// Lets a session keep the reply that its client gets for this outcome, and returns that.
    pub(crate) fn keep(&mut self, tag: &Tag, call: &Call<'_>, outcome: Outcome) -> Vec<u8> {
        let reply = match outcome {
            Ok(reply) if tag.adds_key => with_key(call, reply).into_vec(),
            other => other.unwrap_or_else(Reply::from).into_vec(),
        };
        self.sessions.keep(tag, Some(&reply));
        reply
    }

    /// Publishes the stores' memory and expired keys. A backup could not be asked for them.
    pub(crate) fn update_stats(&mut self) {
        self.stats
            .expired_keys
            .add(self.stores.iter_mut().map(Store::take_expired).sum());
        let bytes = self.heap_bytes();
        self.credit.repay(self.counted_bytes().saturating_sub(bytes));
        self.stats.set_used(bytes);
        self.stats.proxy_sessions.set(self.sessions.len() as u64);
        let deadline_ms = self.stores.iter().filter_map(Store::first_deadline_ms).min();
        self.stats.set_first_deadline(deadline_ms);
    }

    fn heap_bytes(&self) -> usize {
        self.stores.iter().map(Store::heap_bytes).sum()
    }

    /// The same after the last request.
    fn counted_bytes(&self) -> usize {
        usize::try_from(self.stats.used_bytes.get()).unwrap_or(usize::MAX)
    }

    fn change(&mut self, call: Call<'_>) -> Outcome {
        let args = call.args();
        match call.command.handler {
            _ if memory::has_refused() => Err(CommandError::NoMemory),
            Handler::Write(write) | Handler::Shrink(write) => self.write(&call, |stores| {
                in_slabs(|| write(&mut stores[call.database], args))
            }),
            Handler::ShrinkAll(write) => self.write(&call, |stores| write(stores, args)),
            Handler::Transaction | Handler::Guarded | Handler::Replied => {
                Ok(each(self.calls_of(&call, 0)?, |call| self.change(call)))
            }
            Handler::Once => self.apply_once(&call).map(|_| Reply::OK),
            Handler::Sessions => {
                self.sessions.change(unpack(args[0])?);
                Ok(Reply::OK)
            }
            // No other step is journalled.
            Handler::Step(_) if call.command.name == crate::channels::NOTE => {
                self.channels.follow(unpack(args[1]).ok(), args[0]);
                Ok(Reply::OK)
            }
            Handler::Read(_) | Handler::Step(_) | Handler::Watch | Handler::Kept => self.read(call, 0),
        }
    }

    /// Carries out one write. If that is refused memory, it leaves no trace.
    #[inline]
    fn write(&mut self, call: &Call<'_>, write: impl FnOnce(&mut [Store]) -> Outcome) -> Outcome {
        if matches!(call.command.handler, Handler::Write(_)) && memory::is_checked() {
            self.afford(call)?;
        }
        let outcome = self.stats.run(call.command.name, 1, || write(&mut self.stores));
        if !memory::has_refused() {
            self.changes.note(call);
            self.has_written = true;
            memory::note_write();
        }
        if matches!(call.command.manner, Manner::Takes) {
            self.credit.note_worker();
        }
        outcome
    }

    /// Asks for the memory of a write's arguments. One that builds more asks for that itself.
    fn afford(&mut self, call: &Call<'_>) -> Result<(), CommandError> {
        let mut bytes = memory::write_bytes(call.words.len(), call.words.iter().map(|word| word.len()).sum());
        if matches!(call.command.manner, Manner::Copies) {
            bytes += self.stores[call.database]
                .view()
                .usage(call.words[1])
                .unwrap_or(0);
        }
        self.asked_bytes += bytes;
        let before = self.counted_bytes();
        let now = if self.has_written {
            self.heap_bytes()
        } else {
            before
        };
        let data = Data {
            bytes: now as u64,
            ..Data::default()
        };
        memory::afford_write(bytes, self.asked_bytes + now.saturating_sub(before), data)
    }

    /// Answers a call that [weighs](Self::weigh) nothing.
    pub(crate) fn read(&self, call: Call<'_>, now_ms: u64) -> Outcome {
        let (name, args) = (call.command.name, call.args());
        let mut view = self.stores[call.database].view_at(now_ms).seeded(call.seed);
        (view.room, view.ahead_ms) = (call.room, self.ahead_ms);
        match call.command.handler {
            Handler::Read(read) => self
                .stats
                .run(name, 1, || read(view.counted_in(&self.stats), args)),
            Handler::Shrink(_) | Handler::ShrinkAll(_) => self.on_empty(call, view.now_ms()),
            Handler::Write(_) | Handler::Step(_) | Handler::Replied | Handler::Sessions => {
                Err(CommandError::NotACommand)
            }
            Handler::Once => self.read(Tag::split(&call)?.1.ok_or(CommandError::Syntax)?, now_ms),
            Handler::Kept => {
                let session = args[0].try_into().or(Err(CommandError::Syntax))?;
                Ok(Reply::Bulk(pack(&self.sessions.kept(session)).into()))
            }
            Handler::Guarded if !self.passes_watch(&call, now_ms) => Ok(Reply::NilArray),
            Handler::Transaction | Handler::Guarded => Ok(each(self.calls_of(&call, now_ms)?, |call| {
                self.read(call, now_ms)
            })),
            Handler::Watch => self.watch(view, &call).map(|()| Reply::OK),
        }
    }

    fn watch(&self, view: View<'_>, call: &Call<'_>) -> Result<(), CommandError> {
        let (watcher, keys) = call.args().split_first().ok_or(CommandError::Syntax)?;
        let watcher = count(watcher)? as u64;
        if call.command.name == RENEW {
            let Renewal { names, basis } = unpack(keys[0])?;
            let holds = names.iter().all(|name| name.database < DATABASES)
                && basis.since.is_some_and(|since| self.changes.spare(&names, since));
            self.watches
                .add(watcher, names.into_iter().filter(|_| holds), basis);
            if !holds {
                self.watches.spoil(watcher);
            }
        } else {
            let names = keys.iter().map(|key| Name::new(call.database, key));
            let deadlines = keys.iter().filter_map(|key| view.entry(key)?.deadline_ms);
            let (since, expires_ms) = (self.changes.position(), deadlines.min());
            self.watches.add(watcher, names, Basis { since, expires_ms });
        }
        Ok(())
    }

    /// The reply to a write that finds nothing, which is that of an empty store.
    pub(crate) fn on_empty(&self, call: Call<'_>, now_ms: u64) -> Outcome {
        self.stats
            .run(call.command.name, 1, || match call.command.handler {
                Handler::ShrinkAll(write) => write(&mut <[Store; DATABASES]>::default(), call.args()),
                Handler::Write(write) | Handler::Shrink(write) => {
                    write(&mut Store::empty_at(now_ms), call.args())
                }
                _ => Err(CommandError::NotACommand),
            })
    }

    /// Ends the watch of a guarded transaction. Returns whether its keys are unchanged.
    pub(crate) fn passes_watch(&self, guarded: &Call<'_>, now_ms: u64) -> bool {
        let passes = count(guarded.args()[0]).is_ok_and(|id| self.watches.finish(id as u64, now_ms));
        if !passes {
            // A watched key may have expired.
            self.stores[guarded.database].observed.raise(now_ms);
        }
        passes
    }

    /// The latest time on which a reply has relied.
    pub(crate) fn observed_ms(&self) -> u64 {
        self.stores
            .iter()
            .map(|store| store.observed.unix_ms())
            .fold(0, u64::max)
    }

    /// The commands of a transaction. `None` if a key no longer holds what its stamp says.
    pub(crate) fn calls_of<'a>(
        &self,
        whole: &Call<'a>,
        now_ms: u64,
    ) -> Result<Option<Vec<Call<'a>>>, CommandError> {
        let transaction = Transaction::parse(whole)?;
        let is_current = stamps::are_current(transaction.watched, &self.stores[..], now_ms);
        Ok(is_current.then_some(transaction.calls))
    }

    /// Whether the call only removes or moves data, and none of that exists.
    pub(crate) fn finds_nothing(&self, call: &Call<'_>) -> bool {
        let store = &self.stores[call.database];
        match call.command.handler {
            _ if matches!(call.command.manner, Manner::Moves) => !store.holds(call.words[1]),
            Handler::Shrink(_) if call.keys().next().is_some() => !call.keys().any(|key| store.holds(key)),
            Handler::Shrink(_) => store.is_empty(),
            Handler::ShrinkAll(_) => self.stores.iter().all(Store::is_empty),
            _ => false,
        }
    }

    /// Whether the call would hand out a job that could not be stored again.
    #[inline]
    pub(crate) fn withholds(&self, call: &Call<'_>, turn: &Turn) -> bool {
        self.credit.withholds(call, turn) && !self.finds_nothing(call)
    }

    pub(crate) fn weigh(&self, call: Call<'_>) -> Weight {
        match call.command.handler {
            Handler::Read(_) | Handler::Watch | Handler::Kept => Weight::Nothing,
            Handler::Once => match Tag::split(&call) {
                Ok((_, Some(call))) => self.weigh(call),
                _ => Weight::Nothing,
            },
            // A client needs a session before it can delete anything.
            Handler::Sessions => Weight::Frees,
            Handler::Write(_) if !call.adds() => Weight::Frees,
            Handler::Write(_) | Handler::Replied => Weight::Adds,
            Handler::Transaction | Handler::Guarded => self.weigh_transaction(&call),
            _ if self.finds_nothing(&call) => Weight::Nothing,
            // A step decides on each of its writes.
            Handler::Shrink(_) | Handler::ShrinkAll(_) | Handler::Step(_) => Weight::Frees,
        }
    }

    /// Ignores the watched keys: whether they are current depends on the time, which is not known
    /// here.
    fn weigh_transaction(&self, whole: &Call<'_>) -> Weight {
        let calls = Transaction::parse(whole).map_or(vec![], |transaction| transaction.calls);
        let weights = calls.into_iter().map(|call| self.weigh(call));
        weights.fold(Weight::Nothing, |all, one| match (all, one) {
            (Weight::Adds, _) | (_, Weight::Adds) => Weight::Adds,
            (Weight::Frees, _) | (_, Weight::Frees) => Weight::Frees,
            _ => Weight::Nothing,
        })
    }
}

/// The watched keys that a request may change, with what they held before.
type Watched = Vec<(Name, Option<Entry>)>;

impl Databases {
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
            Handler::Read(_) | Handler::Step(_) | Handler::Watch | Handler::Kept | Handler::Sessions => {
                vec![]
            }
            // Its command reports its own changes.
            Handler::Once => vec![],
            Handler::Transaction | Handler::Guarded | Handler::Replied => {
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

    fn report_changes(&self, mut watched: Watched) {
        watched.retain(|(name, before)| self.entry(name) != before.as_ref());
        self.watches.report(watched.iter().map(|(name, _)| name));
        let replaced = watched.into_iter().filter_map(|(_, before)| before);
        replaced.for_each(|entry| entry.value.discard());
    }

    fn entry(&self, name: &Name) -> Option<&Entry> {
        self.stores[name.database].view().entry(&name.key)
    }
}

/// Carries out the commands of a transaction. One that fails does not undo the others, as in Redis.
///
/// When the replies have reached their limit, reads are refused. Changes are still made, so that
/// the transaction has its whole effect, but they return no strings.
pub(crate) fn each(calls: Option<Vec<Call<'_>>>, mut carry_out: impl FnMut(Call<'_>) -> Outcome) -> Reply {
    let Some(calls) = calls else {
        return Reply::NilArray;
    };
    let (mut room, mut meter, mut bytes) = (MAX_REPLY_BYTES, Meter::default(), 0);
    let mut reply_to = |call: Call<'_>| {
        let handler = call.command.handler;
        if room == 0 && matches!(handler, Handler::Read(_)) {
            return Err(CommandError::ReplyTooLarge);
        }
        let call = Call {
            room: Room::Bytes(room),
            ..call
        };
        let reply = carry_out(call).inspect_err(|error| {
            if *error == CommandError::ReplyTooLarge {
                room = 0;
            }
        })?;
        let size = reply.size();
        // What a command has removed from the store is nowhere else.
        let removes = match call.command.manner {
            Manner::Blocks => true,
            Manner::Consumes => false,
            _ => matches!(handler, Handler::Shrink(_)),
        };
        if size > room && !removes {
            room = 0;
            return Err(CommandError::ReplyTooLarge);
        }
        (room, bytes) = (room.saturating_sub(size), bytes + size);
        meter.add(size).map(|()| reply)
    };
    let replies = calls
        .into_iter()
        .map(|call| reply_to(call).unwrap_or_else(Reply::from));
    let replies = Reply::Array(replies.collect());
    // They are copied when they are encoded, and again if a session keeps them.
    match bytes > LONG_BYTES {
        true => memory::afford(2 * bytes).map_or_else(Reply::from, |()| replies),
        false => replies,
    }
}
