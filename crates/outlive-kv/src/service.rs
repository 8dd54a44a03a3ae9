//! The store as a service of a process pair. The pair journals a plain command as the client sent
//! it, and the effects of a [`Step`] in place of its request.

use std::io::BufRead;
use std::sync::Arc;

use outlive_pair::{Frozen, Journalled, Led, Moment, RestoreError, Service, Turn, Weight};

use crate::commands::blocking::WAIT;
use crate::commands::{Args, Call, Handler};
use crate::databases::Databases;
use crate::error::CommandError;
use crate::journal_versions::journal_version;
use crate::limits::MAX_EFFECT_BYTES;
use crate::memory::{self, in_slabs};
use crate::reply::Reply;
use crate::request::{encode, words};
use crate::series;
use crate::sessions::{Change, SUPERSEDED, SessionId, Tag, WORTH_RELEASING_BYTES, unpack};
use crate::snapshot::{self, Snapshot};
use crate::stats::Stats;
use crate::step::{CONSUMERS_ROOM_BYTES, FULL, Local, Step};
use crate::time_of_day;
use crate::transaction::{ABORTED, Encoded, Transaction};
use crate::watches::Watches;

/// The key-value service.
#[derive(Clone, Debug)]
pub struct Kv {
    databases: Databases,
    local: Local,
    /// The state has grown from the journal or a snapshot, which draws on no allowance of memory.
    has_followed: bool,
}

impl Default for Kv {
    fn default() -> Self {
        let databases = Databases::default();
        let local = Local {
            channels: databases.channels.clone(),
            ..Local::default()
        };
        Self {
            databases,
            local,
            has_followed: false,
        }
    }
}

impl PartialEq for Kv {
    fn eq(&self, other: &Self) -> bool {
        self.databases.stores == other.databases.stores && self.databases.sessions == other.databases.sessions
    }
}

impl Kv {
    /// The table of watched keys, for the connections.
    pub(crate) fn watches(&self) -> Watches {
        self.databases.watches.clone()
    }

    /// What the service shares with the connections.
    pub(crate) fn local(&self) -> &Local {
        &self.local
    }

    pub(crate) fn stats(&self) -> Arc<Stats> {
        self.databases.stats.clone()
    }

    /// Carries out a request as primary.
    fn carry_out(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        let words = words(request).unwrap_or_default();
        let Ok(whole) = Call::resolve(&words) else {
            return Some(Led::new(self.read(request, turn.at), Journalled::Read));
        };
        let version = journal_version(&words, Some(&whole));
        let (tag, call) = match whole.command.handler {
            Handler::Sessions => return Some(self.change_sessions(whole, turn)),
            Handler::Once => match Tag::split(&whole) {
                Ok((tag, Some(call))) if self.local.holders.admit(&tag, &self.databases.sessions) => {
                    (Some(tag), call)
                }
                _ => return Some(Led::new(SUPERSEDED.to_vec(), Journalled::Nothing)),
            },
            _ => (None, whole),
        };
        let is_guarded = matches!(call.command.handler, Handler::Guarded);
        // Backups must learn such a reply from the journal, even if the request changes nothing.
        let is_remembered = tag.is_some() && !turn.is_full || turn.is_numbered && is_guarded;
        if !is_remembered && !can_change(&call) {
            let outcome = self.databases.read(call, turn.at.unix_ms);
            // A backup would repeat a numbered read, and might get another reply.
            return Some(match memory::take_refusal() {
                true => refusal(CommandError::NoMemory),
                false => Led::new(outcome.unwrap_or_else(Reply::from).into_vec(), Journalled::Read),
            });
        }
        let is_step = self.local.needs_step(&call) || turn.ahead_ms != 0 && time_of_day::is_in(&call);
        if is_step && turn.may_wait && turn.room_bytes < MAX_EFFECT_BYTES {
            return None;
        }
        let bytes = memory::write_bytes(words.len(), request.len());
        let is_short = !memory::has_room(bytes, self.databases.stats.data());
        let has_credit = match self.admit(call, request.len(), is_short, &turn) {
            Ok(has_credit) => has_credit,
            Err(error) => return Some(refusal(error)),
        };
        let head = &words[..words.len() - call.words.len()];
        let mut led = if is_guarded && !self.databases.passes_watch(&call, turn.at.unix_ms) {
            if !is_remembered {
                return Some(Led::new(Reply::NilArray.to_vec(), Journalled::Nothing));
            }
            self.lead_with(&[head, &ABORTED].concat(), turn)
        } else if is_step {
            let step = Step::new(&mut self.databases, &self.local, turn);
            return Some(step.tagged(tag).admitted(is_short, has_credit).lead(call));
        } else if is_guarded {
            self.lead_with(
                &[head, &[b"outlive.exec", b"0"], &call.args()[1..]].concat(),
                turn,
            )
        } else {
            Led::new(self.apply_entry(tag, Ok(call), turn.at), Journalled::Request)
        };
        if memory::take_refusal() {
            return Some(self.take_back(turn));
        }
        led.journal_version = Some(version);
        Some(led)
    }

    /// Decides on a request of so many bytes before it runs. Returns whether it may add data
    /// although the pair is full, or this member is short of memory.
    #[inline]
    fn admit(
        &mut self,
        call: Call<'_>,
        bytes: usize,
        is_short: bool,
        turn: &Turn,
    ) -> Result<bool, CommandError> {
        let databases = &mut self.databases;
        databases.credit.caller = turn.caller;
        if call.command.name == WAIT {
            databases.credit.note_worker();
        }
        let error = match (turn.is_full, call.command.handler) {
            (true, _) => FULL,
            // Such an entry without effects removes expired keys.
            (false, Handler::Replied) => return Ok(false),
            _ if is_short => CommandError::NoMemory,
            _ => {
                databases.credit.reset();
                return Ok(false);
            }
        };
        match databases.weigh(call) {
            Weight::Adds => databases
                .credit
                .grant(&call, bytes, turn)
                .then_some(true)
                .ok_or(error),
            _ if databases.withholds(&call, turn) => Err(error),
            _ => Ok(false),
        }
    }

    /// Ends a plain request that was refused memory while it ran. The stores' time has advanced,
    /// so backups need an entry, unless the state is loaded again.
    fn take_back(&self, turn: Turn) -> Led {
        let mut led = refusal(CommandError::NoMemory);
        led.rolls_back = self.databases.has_written;
        if !led.rolls_back {
            let entry = Encoded::default().into_entry(Some(if turn.is_numbered { &led.reply } else { &[] }));
            led.journalled = entry.map_or(Journalled::Nothing, Journalled::Instead);
        }
        led
    }

    /// Answers a request that changes nothing.
    fn read(&self, request: &[u8], at: Moment) -> Vec<u8> {
        // A journal of format level 1 has this in place of a numbered request that was refused so.
        if request.is_empty() {
            return b"-ERR this command needs format level 2, and the site's upgrade is not finished: run `outlive upgrade finish`\r\n".into();
        }
        let view = |database: usize| Some(self.databases.stores.get(database)?.view_at(at.unix_ms));
        let read = |call: Call<'_>| self.databases.read(call, at.unix_ms);
        if let Some(replies) = series::replies(request, &self.databases.stats, view, read) {
            return replies;
        }
        let reply = words(request).and_then(|words| self.databases.read(Call::resolve(&words)?, at.unix_ms));
        reply.unwrap_or_else(Reply::from).into_vec()
    }

    /// Carries out and journals this entry in place of a request.
    fn lead_with(&mut self, entry: Args<'_>, turn: Turn) -> Led {
        let reply = self.apply_entry(None, Call::resolve(entry), turn.at);
        Led::new(reply, Journalled::Instead(encode(entry).into()))
    }

    /// Changes the sessions of proxies. The opening of one also ends those that are abandoned.
    fn change_sessions(&mut self, call: Call<'_>, turn: Turn) -> Led {
        let without_entry = |reply: Reply| Led::new(reply.to_vec(), Journalled::Nothing);
        let mut change = match unpack(call.args()[0]) {
            Ok(change) => change,
            Err(error) => return without_entry(error.into()),
        };
        let frees = self.databases.sessions.freed_by(&change) >= WORTH_RELEASING_BYTES;
        match &mut change {
            Change::Acknowledge(..) if !frees => return without_entry(Reply::OK),
            // Clients that come and go must leave a full pair's journal to the deletions.
            _ if !frees && turn.is_full && turn.room_bytes < CONSUMERS_ROOM_BYTES => {
                return without_entry(FULL.into());
            }
            Change::Open { abandoned, .. } => {
                let room = turn.room_bytes.saturating_sub(Encoded::HEAD_BYTES);
                let (sessions, limit) = (&self.databases.sessions, room / (2 * size_of::<SessionId>()));
                *abandoned = self.local.holders.abandoned(sessions, turn.at.unix_ms, limit);
            }
            _ => {}
        }
        let [name, change] = change.words();
        self.lead_with(&[&name, &change], turn)
    }

    /// Carries out a journal entry. Its tag, if it has one, may be split off already.
    fn apply_entry(&mut self, tag: Option<Tag>, call: Result<Call<'_>, CommandError>, at: Moment) -> Vec<u8> {
        self.databases.advance(at.unix_ms);
        let reply = call.map(|call| self.databases.apply_entry(tag, call));
        self.databases.update_stats();
        reply.unwrap_or_else(|error| Reply::from(error).to_vec())
    }
}

/// The result of a request that has not run. Its number, if it has one, stays free.
fn refusal(error: CommandError) -> Led {
    Led::new(Reply::from(error).to_vec(), Journalled::Nothing)
}

fn can_change(call: &Call<'_>) -> bool {
    match call.command.handler {
        Handler::Read(_) | Handler::Watch | Handler::Kept => false,
        Handler::Write(_)
        | Handler::Shrink(_)
        | Handler::ShrinkAll(_)
        | Handler::Step(_)
        | Handler::Replied
        | Handler::Once
        | Handler::Sessions => true,
        Handler::Transaction | Handler::Guarded => {
            Transaction::parse(call).is_ok_and(|transaction| transaction.calls.iter().any(can_change))
        }
    }
}

impl Service for Kv {
    fn is_new(&self, request: &[u8]) -> bool {
        self.journal_version(request) > 1
    }

    fn journal_version(&self, request: &[u8]) -> u8 {
        words(request).map_or(1, |words| {
            journal_version(&words, Call::resolve(&words).ok().as_ref())
        })
    }

    /// A request that cannot change the state is read-only. This includes a series of reads, and
    /// a request that is refused before it runs.
    fn is_read_only(&self, request: &[u8]) -> bool {
        let words = words(request);
        let call = words.as_ref().ok().and_then(|words| Call::resolve(words).ok());
        !call.is_some_and(|call| can_change(&call))
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        if std::mem::take(&mut self.has_followed) {
            memory::forget_allowance();
        }
        self.databases.ahead_ms = turn.ahead_ms;
        let mut led = memory::checked(|| self.carry_out(request, turn))?;
        if matches!(led.journalled, Journalled::Read | Journalled::Nothing) && !led.rolls_back {
            let unix_ms = self.databases.observed_ms();
            led.valid_since = Some(Moment { unix_ms });
        }
        Some(led)
    }

    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        (self.has_followed, self.databases.credit.caller) = (true, None);
        Ok(self.apply_entry(None, Call::resolve(&words(request).unwrap_or_default()), at))
    }

    fn step_down(&mut self) {
        self.databases.ahead_ms = 0;
        self.local.waiters.dismiss();
        self.local.channels.dismiss();
        self.local.holders.dismiss();
        self.databases.watches.report(&self.databases.watches.all());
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
        call.map_or(Weight::Nothing, |call| self.databases.weigh(call))
    }

    fn grants_credit(&self) -> bool {
        self.databases.credit.has_workers()
    }

    fn tidy(&mut self, at: Moment) {
        self.databases
            .stores
            .iter_mut()
            .for_each(|store| store.tidy(at.unix_ms));
        self.databases.update_stats();
    }

    /// As [`lead`](Self::lead) for a store without a pair: nothing waits for a commit, and a script
    /// that exceeds a bound keeps its writes.
    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        if self.is_read_only(request) {
            return self.apply_entry(None, Call::resolve(&words(request).unwrap_or_default()), at);
        }
        let led = self
            .lead(request, Turn::new(at))
            .expect("this turn does not let it wait");
        led.after_commit.into_iter().for_each(|action| action());
        led.reply
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        memory::checked(|| self.read(request, at))
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = Snapshot::of(&self.databases.stores, &self.databases.sessions).write_to(&mut bytes);
        written.expect("a vector takes any number of bytes");
        bytes
    }

    fn freeze(&self) -> Option<Frozen> {
        self.local.channels.note_snapshot();
        let snapshot = Snapshot::of(&self.databases.stores, &self.databases.sessions);
        Some(Frozen::new(move |to| snapshot.write_to(to)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_from(&mut &*snapshot, snapshot.len() as u64)
    }

    fn size_hint(&self) -> Option<u64> {
        Some(self.databases.stats.used_bytes.get())
    }

    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        (self.databases.stores, self.databases.sessions) = in_slabs(|| snapshot::read(snapshot, bytes))?;
        memory::release_state(self.databases.stats.used_bytes.get());
        let times = self.databases.stores.iter().map(|store| store.now_ms());
        self.databases.changes.restart(times.fold(0, u64::max));
        self.local.channels.forget();
        self.has_followed = true;
        self.databases.update_stats();
        self.databases.watches.report(&self.databases.watches.all());
        Ok(())
    }
}

#[cfg(test)]
mod discard_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod read_tests;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod time_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_REPLY_BYTES;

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
    fn guarded(between: &[&[&str]], exec_ms: u64) -> Led {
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
        let led = kv.lead(&request, Turn::new(Moment { unix_ms: exec_ms }));
        assert!(kv.watches().is_idle());
        led.expect("it has room")
    }

    #[test]
    fn the_journal_has_the_outcome_of_a_watch_and_nothing_of_the_value() {
        let passed = encode(&["outlive.exec", "0", "2", "INCR", "n"]);
        assert_eq!(
            guarded(&[&["SET", "other", "1"]], 99).journalled,
            Journalled::Instead(passed.into())
        );
        let and_back: &[&[&str]] = &[&["SET", "key", "x"], &["SET", "key", "value", "PXAT", "100"]];
        let flushed: &[&[&str]] = &[&["FLUSHALL"]];
        for (between, exec_ms) in [(and_back, 2), (flushed, 2), (&[], 100)] {
            let led = guarded(between, exec_ms);
            assert_eq!(led.journalled, Journalled::Nothing, "{between:?}");
            assert_eq!(led.reply, b"*-1\r\n");
        }
    }

    #[test]
    fn stamps_in_the_journal_of_an_earlier_build_still_decide() {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 1 });
        kv.apply(&encode(&["SET", "key", "value"]), at);
        let then = crate::stamps::stamp(kv.databases.stores[0].view().entry(b"key"));
        let words: [&[u8]; 8] = [b"outlive.exec", b"1", b"0", b"key", &then, b"2", b"DEL", b"key"];
        assert_eq!(kv.apply(&encode(&words), at), b"*1\r\n:1\r\n");
        assert_eq!(kv.apply(&encode(&words), at), b"*-1\r\n");
    }
}
