//! A step: a request that only the primary can carry out, such as a script, or a write for which a
//! client waits. The plain commands that it makes are its *effects*, and are journalled as one
//! [transaction](crate::transaction).
//!
//! The state changes only through those commands. The stores' time advances once, before the first
//! of them, as it does in a backup. A step without an entry in the journal leaves every byte alone.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use outlive_pair::{Journalled, Led, Turn};

use crate::channels::{Channels, NOTE, Note};
use crate::commands::{Args, Call, Handler, Manner, Outcome, address};
use crate::databases::{Databases, each};
use crate::error::CommandError;
use crate::journal_versions::{NEWEST, VERSION_OF_STEPS};
use crate::limits::MAX_EFFECT_BYTES;
use crate::memory;
use crate::reply::{LONG_BYTES, Reply};
use crate::script::Scripts;
use crate::sessions::{Holders, Tag, pack};
use crate::store::View;
use crate::time_of_day;
use crate::transaction::{Encoded, End, Transaction};
use crate::waiters::Waiters;
use crate::watches::Name;

mod deletions;
mod keep;

/// With less room in the journal of a full pair, a step begins no writes: it would probably have to
/// be undone.
const LEAST_ROOM_BYTES: usize = 4 << 10;
/// The same for a stream's consumers. They free no entries, so they must leave room for trimming.
pub(crate) const CONSUMERS_ROOM_BYTES: usize = 32 << 10;

pub(crate) const FULL: CommandError = CommandError::text(
    "OOM the pair is full: delete something, or let the region grow: `outlive status` says why it does not",
);

/// What a member keeps for its own clients. It is not replicated, and a restore leaves it alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Local {
    pub scripts: Scripts,
    pub channels: Channels,
    pub waiters: Waiters,
    pub holders: Holders,
}

impl Local {
    /// Whether the call is more than a backup could repeat.
    pub(crate) fn needs_step(&self, call: &Call<'_>) -> bool {
        match call.command.handler {
            Handler::Step(_) => true,
            Handler::Read(_) | Handler::Watch | Handler::Replied => false,
            Handler::Once | Handler::Sessions | Handler::Kept => false,
            Handler::Write(_) | Handler::Shrink(_) | Handler::ShrinkAll(_) => {
                matches!(call.command.manner, Manner::Consumes) || !self.awaited_among(call).is_empty()
            }
            Handler::Transaction | Handler::Guarded => Transaction::parse(call)
                .is_ok_and(|whole| whole.calls.iter().any(|call| self.needs_step(call))),
        }
    }

    /// The keys that a write may change, and for which a client waits.
    fn awaited_among(&self, call: &Call<'_>) -> Vec<Name> {
        // A consumer's write gives no other client anything to read.
        if self.waiters.is_idle() || matches!(call.command.manner, Manner::Consumes) {
            return Vec::new();
        }
        if call.keys().next().is_none() {
            return self.waiters.all();
        }
        let awaited = call.keys().filter(|key| self.waiters.awaits(call.database, key));
        awaited.map(|key| Name::new(call.database, key)).collect()
    }
}

/// One request in progress.
pub(crate) struct Step<'a> {
    pub local: &'a Local,
    databases: &'a mut Databases,
    turn: Turn,
    phase: Phase,
    effects: Encoded,
    /// The version of the journal that the effects need.
    version: u8,
    deletions: deletions::Deletions,
    /// Bytes that are held beside the effects, and count for their bound.
    charged_bytes: usize,
    /// A write command was admitted, even if it has found nothing to change.
    has_written: bool,
    /// The member has no memory for more data.
    is_short: bool,
    /// The stores' time has advanced, so the step needs an entry.
    has_advanced: bool,
    /// The awaited keys that were written, in order and as a set.
    ready: (VecDeque<Name>, HashSet<Name>),
    after_commit: Vec<Box<dyn FnOnce() + Send>>,
    /// Names the session that keeps the step's reply.
    tag: Option<Tag>,
    /// The same for the waiting client that is being served.
    waiter: Option<Tag>,
    /// The sources of the scripts that later primaries do not know yet.
    new_scripts: Vec<Bytes>,
    has_session_effects: bool,
}

enum Phase {
    Running,
    /// The request has succeeded, whatever happens to the waiting clients.
    Serving,
    Aborted(CommandError),
}

impl<'a> Step<'a> {
    pub(crate) fn new(databases: &'a mut Databases, local: &'a Local, turn: Turn) -> Self {
        Self {
            local,
            databases,
            turn,
            phase: Phase::Running,
            effects: Encoded::default(),
            version: VERSION_OF_STEPS,
            deletions: Default::default(),
            charged_bytes: 0,
            has_written: false,
            is_short: false,
            has_advanced: false,
            ready: Default::default(),
            after_commit: Vec::new(),
            tag: None,
            waiter: None,
            new_scripts: Vec::new(),
            has_session_effects: false,
        }
    }

    /// Lets a session keep the reply.
    pub(crate) fn tagged(self, tag: Option<Tag>) -> Self {
        let charged_bytes = tag.map_or(0, |_| keep::NOTE_BYTES);
        Self {
            tag,
            charged_bytes,
            ..self
        }
    }

    /// Says whether the member is short of memory, and whether the request may add data anyway.
    pub(crate) fn admitted(self, is_short: bool, has_credit: bool) -> Self {
        Self {
            is_short,
            has_written: has_credit,
            ..self
        }
    }

    /// Carries out a request, and then serves the clients that have waited for its keys.
    pub(crate) fn lead(mut self, call: Call<'_>) -> Led {
        let mut reply = self.run(call).unwrap_or_else(Reply::from).into_vec();
        let is_numbered = self.turn.is_numbered;
        // A backup with as much memory must be able to follow.
        if self.effects.len() > LONG_BYTES && memory::afford(self.effects.replay_bytes()).is_err() {
            memory::take_refusal();
            self.abort(CommandError::NoMemory);
        }
        if !self.is_aborted()
            && (!is_numbered || self.charge(reply.len()).is_ok())
            && !self.ready.0.is_empty()
        {
            (self.phase, self.databases.credit.caller) = (Phase::Serving, None);
            let local = self.local;
            local.waiters.serve(&mut self);
        }
        if let Some(tag) = self.tag.filter(|_| !self.is_aborted()) {
            self.keep(&tag, &reply);
        }
        let has_changed = !self.effects.is_empty();
        if is_numbered && !self.has_advanced {
            self.databases.advance(self.now_ms());
        }
        self.databases.update_stats();
        let rolls_back = has_changed && self.is_aborted();
        if let Phase::Aborted(error) = self.phase {
            reply = Reply::from(error).to_vec();
            (self.effects, self.after_commit, self.has_session_effects) = Default::default();
        }
        let journalled_reply = match is_numbered {
            true => Some(&reply[..]),
            false => (self.has_session_effects || self.has_advanced && !has_changed).then_some(&[][..]),
        };
        let entry = self.effects.into_entry(journalled_reply);
        let mut led = Led::new(reply, entry.map_or(Journalled::Nothing, Journalled::Instead));
        (led.rolls_back, led.after_commit) = (rolls_back, self.after_commit);
        led.journal_version = Some(self.version);
        led
    }

    /// The time of the whole step, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.turn.at.unix_ms
    }

    pub(crate) fn is_full(&self) -> bool {
        self.turn.is_full
    }

    /// Tells the backups of a message in this channel, if there is a note.
    pub(crate) fn note(&mut self, note: Option<Note>, channel: &[u8]) -> Result<(), CommandError> {
        let Some(note) = note else { return Ok(()) };
        let words = [NOTE.as_bytes(), channel, &pack(&note)];
        self.record(&[], &words, VERSION_OF_STEPS).map(drop)
    }

    pub(crate) fn view(&self, database: usize) -> View<'_> {
        self.databases.stores[database].view_at(self.now_ms())
    }

    /// See [`Led::after_commit`]. An aborted step drops the action.
    pub(crate) fn after_commit(&mut self, action: impl FnOnce() + Send + 'static) {
        self.after_commit.push(Box::new(action));
    }

    /// Counts bytes that are held until the commit. Aborts the step if they exceed its bound.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.check_room(bytes)?;
        self.charged_bytes += bytes;
        Ok(())
    }

    /// Makes the whole request fail with this error, and change nothing.
    pub(crate) fn abort(&mut self, error: CommandError) {
        if matches!(self.phase, Phase::Running) {
            self.phase = Phase::Aborted(error);
        }
    }

    /// A measure of the step's work so far, which packing does not reduce.
    pub(crate) fn effect_bytes(&self) -> usize {
        MAX_EFFECT_BYTES.min(self.effects.len() + self.deletions.packed_bytes)
    }

    pub(crate) fn is_aborted(&self) -> bool {
        matches!(self.phase, Phase::Aborted(_))
    }

    /// The next key that was written while a client waited for it.
    pub(crate) fn take_ready(&mut self) -> Option<Name> {
        self.ready.1.take(&self.ready.0.pop_front()?)
    }

    /// Carries out a command as a part of this step.
    pub(crate) fn run(&mut self, call: Call<'_>) -> Outcome {
        if let Phase::Aborted(error) = &self.phase {
            return Err(error.clone());
        }
        let outcome = self.dispatch(call);
        if memory::take_refusal() {
            self.abort(CommandError::NoMemory);
            return Err(CommandError::NoMemory);
        }
        outcome
    }

    fn dispatch(&mut self, call: Call<'_>) -> Outcome {
        match call.command.handler {
            Handler::Step(run) => self
                .databases
                .stats
                .clone()
                .run(call.command.name, 1, || run(self, call)),
            Handler::Read(_) | Handler::Watch | Handler::Replied => self.databases.read(call, self.now_ms()),
            Handler::Once | Handler::Sessions | Handler::Kept => Err(CommandError::NotACommand),
            Handler::Write(_) | Handler::Shrink(_) | Handler::ShrinkAll(_) => self.write(call),
            Handler::Transaction | Handler::Guarded => {
                let calls = self.databases.calls_of(&call, self.now_ms())?;
                Ok(each(calls, |call| self.run(call)))
            }
        }
    }

    fn write(&mut self, call: Call<'_>) -> Outcome {
        if let Some(idle_reply) = call.command.idle_reply
            && let Some(reply) = idle_reply(self.view(call.database), call.args())?
        {
            return Ok(reply);
        }
        let manner = call.command.manner;
        let (adds, least_bytes) = match manner {
            Manner::Moves => (false, LEAST_ROOM_BYTES),
            Manner::Consumes => (false, CONSUMERS_ROOM_BYTES),
            _ => (call.adds(), LEAST_ROOM_BYTES),
        };
        // As in Redis, a script that has begun to write may finish.
        if !self.has_written {
            let is_withheld = self.databases.withholds(&call, &self.turn);
            if self.turn.is_full && (adds || self.turn.room_bytes < least_bytes) || is_withheld {
                return Err(FULL);
            }
            if self.is_short && adds {
                return Err(CommandError::NoMemory);
            }
        }
        self.has_written = true;
        if self.databases.finds_nothing(&call) {
            return self.databases.on_empty(call, self.now_ms());
        }
        // Job queues delete several keys for each job, of which usually one exists.
        let mut held: Vec<&[u8]>;
        let moment = time_of_day::replacement(&call, self.view(call.database), self.turn.ahead_ms);
        let call = if matches!(manner, Manner::Deletes) {
            let store = &self.databases.stores[call.database];
            let keys = call.keys().filter(|key| store.holds(key));
            held = std::iter::once(call.words[0]).chain(keys).collect();
            Call { words: &held, ..call }
        } else if let Some((place, moment)) = &moment {
            held = call.words.to_vec();
            held[*place] = moment.as_bytes();
            Call { words: &held, ..call }
        } else {
            call
        };
        let waiter = self.waiter;
        let before = match waiter {
            Some(tag) => {
                let address = [&tag.words()[..], &address(call.database, call.seed)].concat();
                Some(self.record(&address, call.words, NEWEST)?)
            }
            None if self.pack_deletion(&call)? => None,
            None => Some(self.record(
                &address(call.database, call.seed),
                call.words,
                call.command.version,
            )?),
        };
        let outcome = self.databases.apply(call);
        if let Some(before) = before.filter(|_| memory::has_refused()) {
            self.effects.truncate(before);
            return outcome;
        }
        for name in self.local.awaited_among(&call) {
            if self.ready.1.insert(name.clone()) {
                self.ready.0.push_back(name);
            }
        }
        if let Some(tag) = waiter {
            self.has_session_effects = true;
            self.databases.keep(&tag, &call, outcome.clone());
        }
        outcome
    }

    /// Adds an effect of this version, and returns where it begins. The caller applies it next.
    fn record(&mut self, address: &[Bytes], words: Args<'_>, version: u8) -> Result<End, CommandError> {
        let before = self.effects.end();
        self.effects.push(address, words);
        self.check_room(0)
            .inspect_err(|_| self.effects.truncate(before))?;
        self.version = self.version.max(version);
        if !std::mem::replace(&mut self.has_advanced, true) {
            self.databases.advance(self.now_ms());
        }
        Ok(before)
    }

    fn limit_bytes(&self) -> usize {
        self.turn.room_bytes.min(MAX_EFFECT_BYTES)
    }

    fn used_bytes(&self) -> usize {
        Encoded::HEAD_BYTES + self.effects.len() + self.charged_bytes
    }

    fn check_room(&mut self, bytes: usize) -> Result<(), CommandError> {
        let limit = self.limit_bytes();
        if self.used_bytes() + bytes <= limit {
            return Ok(());
        }
        let error = CommandError::formatted(format!(
            "TOOLARGE the writes and messages of one request may take {limit} bytes; this one has changed \
             nothing: send smaller batches"
        ));
        self.abort(error.clone());
        Err(error)
    }
}
