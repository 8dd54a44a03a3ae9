//! The service that keeps a program and its ledger.

use std::io::BufRead;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use outlive::status::LedgerView;
use serde_bytes::ByteBuf;
use tokio::sync::watch;
use tracing::warn;

use super::codes::Code;
use super::events::Events;
use super::keys::Key;
use super::oversight::Oversight;
use super::request::{Found, Request, Start};
use super::timers::Timer;
use super::{Effect, Fit, Home, Ledger, Program, Retention, behind_ledger, whole_ms};
use crate::batch::RECORD_VERSION_OF_LEVEL_4;
use crate::deploy::state_hash::StateHash;
use crate::guard::guard;
use crate::{CallError, Frozen, Journalled, Led, Moment, RestoreError, Service, Turn, Weight};

/// A read ends after so many events, or with the one that passes so many bytes. A consumer repeats
/// at most this much after a failure.
const PAGE: (usize, usize) = (100, 1 << 20);
/// No further timer fires in a round whose timers have taken so long. Clients wait for one round.
pub(super) const ROUND_US: u64 = 20_000;
/// After a restore, ids go on at the time in microseconds. No history can have come so far, and the
/// numbers of JavaScript hold them exactly.
const IDS_PER_MS: u64 = 1000;

pub(super) struct Hosted<P> {
    program: P,
    retention: Retention,
    ledger: Ledger,
    pub(super) signals: Arc<Signals>,
    /// See [`Service::effects_checksum`].
    checksum: Option<u32>,
    code: Code,
    /// This member serves, or is about to.
    is_serving: bool,
    fit: Fit,
    /// The region and the events from before [`Service::move_in`].
    unmoved: Option<(Option<[u8; 16]>, Events)>,
}

/// What the service shares with the tasks of a [`Handle`](super::Handle). These values may not be
/// committed yet, so a task acts on them only by a request.
#[derive(Default)]
pub(super) struct Signals {
    pub(super) next_timer_ms: watch::Sender<Option<u64>>,
    pub(super) last_event: watch::Sender<u64>,
    /// When the last key ends, in the pair's time.
    pub(super) keys_end_ms: AtomicU64,
    /// The time that the timers of the present round have taken, or [`Self::UNDONE`].
    round_us: AtomicU64,
    oversight: Mutex<Oversight>,
}

impl Signals {
    /// A timer has failed, and the primary loads its state again.
    const UNDONE: u64 = u64::MAX;

    /// Lets timers fire again. Returns whether the last of them was undone.
    pub(super) fn end_round(&self) -> bool {
        self.round_us.swap(0, Ordering::Relaxed) == Self::UNDONE
    }

    pub(super) fn oversight(&self) -> MutexGuard<'_, Oversight> {
        self.oversight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<P: Program> Hosted<P> {
    pub(super) fn new(program: P, retention: Retention) -> Self {
        let (edition, shape) = (program.edition(), program.shape());
        Self::with_code(program, retention, Code { edition, shape })
    }

    fn with_code(program: P, retention: Retention, code: Code) -> Self {
        Self {
            program,
            retention,
            ledger: Ledger::default(),
            signals: Arc::default(),
            checksum: None,
            code,
            is_serving: false,
            fit: Fit::default(),
            unmoved: None,
        }
    }

    fn lead_ledger(&mut self, request: Request<'_>, turn: Turn) -> Result<Led, CallError> {
        let at = turn.at;
        let reply = match request {
            Request::Read(start) => return Ok(Led::timeless_read(self.read(start))),
            Request::NextTimer => return Ok(Led::new(self.next_timer(), Journalled::Read)),
            Request::Timers => return Ok(Led::timeless_read(self.timers())),
            Request::Fire => return self.fire(at),
            Request::Handled { consumer, id: 1.. } if self.ledger.events.position(consumer).is_none() => {
                return Err(failed(format!("the state has no consumer {consumer:?}")));
            }
            Request::Command {
                key,
                is_from_consumer,
                command,
            } => {
                if let Some(key) = key {
                    if let Some(reply) = self.repeated(key, command.0, at)? {
                        return Ok(Led::new(reply.to_vec(), Journalled::Nothing));
                    }
                    self.check_room_for_key(at)?;
                }
                if !is_from_consumer {
                    self.check_consumers()?;
                }
                let reply = self.program.apply(command.0, at);
                self.end_command(key, command.0, &reply, at);
                reply
            }
            Request::Postpone | Request::Handled { .. } | Request::Forget { .. } => {
                self.follow_ledger(request, at).map_err(failed)?
            }
        };
        Ok(Led::new(reply, Journalled::Request))
    }

    /// Carries out a request of the program, which may have effects.
    fn lead_program(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        if let Err(full) = self.check_consumers()
            && !self.program.is_read_only(request)
        {
            return Some(Led::refused(full));
        }
        let mut led = self.program.lead(request, turn)?;
        if led.journalled != Journalled::Request {
            return Some(led);
        }
        let effects = self.program.take_effects();
        if !effects.is_empty() {
            led.journal_version = Some(RECORD_VERSION_OF_LEVEL_4);
        }
        self.take_effect(effects, turn.at);
        Some(led)
    }

    fn fire(&mut self, at: Moment) -> Result<Led, CallError> {
        let round_us = self.signals.round_us.load(Ordering::Relaxed);
        let is_due = |timer: &&Arc<Timer>| timer.due_ms <= at.unix_ms && round_us < ROUND_US;
        let Some(timer) = self.ledger.timers.first().filter(is_due).cloned() else {
            return Ok(Led::timeless_read(Vec::new()));
        };
        self.check_consumers()?;
        let began = Instant::now();
        let result =
            (self.program.can_read(&timer.command)).then(|| guard(|| self.program.fire(&timer.command, at)));
        let led = match result {
            None => self.postpone(&timer, "this code cannot read its command", at),
            Some(Err(why)) => {
                let mut led = self.postpone(&timer, &why, at);
                // Otherwise each attempt would repeat what the command has done before it failed.
                led.rolls_back = true;
                led
            }
            Some(Ok(reply)) => {
                self.begin_timer(&timer);
                self.end_command(None, &timer.command, &reply, at);
                Led::new(reply, Journalled::Request)
            }
        };
        let round_us = match u64::try_from(began.elapsed().as_micros()) {
            Ok(took_us) if !led.rolls_back => round_us + took_us,
            _ => Signals::UNDONE,
        };
        self.signals.round_us.store(round_us, Ordering::Relaxed);
        Ok(led)
    }

    /// Keeps the first timer for another attempt.
    fn postpone(&mut self, timer: &Timer, why: &str, at: Moment) -> Led {
        let problem = format!("the timer {:?} is tried again later: {why}", timer.name);
        warn!("{problem}");
        self.program.log(&problem);
        let timers = &mut self.ledger.timers;
        timers.postpone_first(at.unix_ms);
        self.signals.oversight().timer_failed(&timer.name, why, timers);
        self.signal();
        Led::new(Vec::new(), Journalled::Instead(Request::Postpone.encode()))
    }

    /// Carries out a request that a primary has admitted.
    fn follow_ledger(&mut self, request: Request<'_>, at: Moment) -> Result<Vec<u8>, RestoreError> {
        match request {
            Request::Command { key, command, .. } => return self.follow_command(key, command.0, at),
            Request::Fire => {
                let timer = self.ledger.timers.first().cloned();
                let timer = timer.ok_or_else(|| RestoreError::new("it lacks a timer that has fired"))?;
                self.begin_timer(&timer);
                return self.follow_command(None, &timer.command, at);
            }
            Request::Postpone => self.ledger.timers.postpone_first(at.unix_ms),
            Request::Handled { consumer, id } => {
                let events = &mut self.ledger.events;
                events.note_handled(consumer, events.ids.place_up_to(id));
            }
            Request::Forget { consumer } => self.ledger.events.forget(consumer),
            Request::Read(_) | Request::NextTimer | Request::Timers => {}
        }
        self.signal();
        Ok(Vec::new())
    }

    fn follow_command(
        &mut self,
        key: Option<&str>,
        command: &[u8],
        at: Moment,
    ) -> Result<Vec<u8>, RestoreError> {
        let reply = self.program.follow(command, at)?;
        self.end_command(key, command, &reply, at);
        Ok(reply)
    }

    /// Removes the timer before the effects of its command, which may set it again.
    fn begin_timer(&mut self, timer: &Timer) {
        self.checksum = Some(add(0, &[timer.name.as_bytes()]));
        self.ledger.timers.remove(&timer.name);
    }

    fn end_command(&mut self, key: Option<&str>, command: &[u8], reply: &[u8], at: Moment) {
        if let Some(name) = key {
            self.ledger.keys.remember(Key {
                name: name.into(),
                command_hash: self.hash(command),
                until_ms: at.unix_ms.saturating_add(whole_ms(self.retention.keys_kept_for)),
                reply: reply.to_vec(),
            });
            self.signal_keys();
        }
        let effects = self.program.take_effects();
        self.take_effect(effects, at);
    }

    fn take_effect(&mut self, effects: Vec<Effect>, at: Moment) {
        // Before the new events are added, so that readers get even those that exceed the limit.
        self.drop_old(at);
        for effect in effects {
            let sum = self.checksum.unwrap_or(0);
            self.checksum = Some(match effect {
                Effect::Emit(event) => {
                    let sum = add(sum, &[b"emit", self.program.compared_event(&event)]);
                    self.ledger.events.emit(Arc::new(ByteBuf::from(event)));
                    sum
                }
                Effect::Schedule {
                    name,
                    after_ms,
                    command,
                } => {
                    let payload = self.program.payload(&command);
                    let sum = add(sum, &[name.as_bytes(), &after_ms.to_le_bytes(), payload]);
                    self.ledger.timers.set(Arc::new(Timer {
                        name: name.into(),
                        due_ms: at.unix_ms.saturating_add(after_ms),
                        failures: 0,
                        command,
                    }));
                    sum
                }
                Effect::Cancel(name) => {
                    self.ledger.timers.remove(&name);
                    add(sum, &[b"cancel", name.as_bytes()])
                }
            });
        }
        if self.checksum.is_some() {
            self.signal();
        }
    }

    fn drop_old(&mut self, at: Moment) {
        self.ledger.keys.expire(at.unix_ms);
        self.ledger.events.trim(self.retention.history_bytes());
    }

    fn signal(&self) {
        let next_timer_ms = self.ledger.timers.first().map(|timer| timer.due_ms);
        set(&self.signals.next_timer_ms, next_timer_ms);
        let events = &self.ledger.events;
        set(&self.signals.last_event, events.ids.at(events.last()));
    }

    fn signal_keys(&self) {
        let end_ms = self.ledger.keys.last_end_ms();
        self.signals.keys_end_ms.store(end_ms, Ordering::Relaxed);
    }

    /// The reply that this key has got, if it is known.
    fn repeated(&self, key: &str, command: &[u8], at: Moment) -> Result<Option<&[u8]>, CallError> {
        let earlier = || Some(self.hash(&self.program.earlier_encoding(command)?));
        let is_same = |hash| hash == self.hash(command) || Some(hash) == earlier();
        match self.ledger.keys.find(key, at.unix_ms) {
            Some(key) if !is_same(key.command_hash) => Err(CallError::KeyReused),
            known => Ok(known.map(|key| &key.reply[..])),
        }
    }

    /// It depends neither on the version in the command's header nor on the order within maps.
    fn hash(&self, command: &[u8]) -> u64 {
        StateHash::of_value(self.program.payload(command))
    }

    fn check_room_for_key(&mut self, at: Moment) -> Result<(), CallError> {
        self.ledger.keys.expire(at.unix_ms);
        let (limit, seconds) = (self.retention.key_bytes, self.retention.keys_kept_for.as_secs());
        if self.ledger.keys.bytes() < limit {
            return Ok(());
        }
        let why = format!(
            "the keys of the last {seconds} s take its {limit} bytes for keys; wait until some \
             expire, raise the state's KEY_BYTES, or lower its KEYS_KEPT_FOR"
        );
        Err(CallError::Full { why })
    }

    fn check_consumers(&self) -> Result<(), CallError> {
        let limit = self.retention.event_bytes;
        let Some(name) = self.ledger.events.consumer_behind(limit as u64) else {
            return Ok(());
        };
        let why =
            format!("the consumer {name:?} is behind by its {limit} bytes for events; {CONSUMER_ADVICE}");
        Err(CallError::Full { why })
    }

    fn read(&self, start: Start<'_>) -> Vec<u8> {
        let events = &self.ledger.events;
        let place = match start {
            Start::Id(id) => events.place_of(id),
            Start::Dropped => Some(events.dropped()),
            Start::Last => Some(events.last()),
            Start::Consumer(name) => events.position(name),
        };
        let most_events = match start {
            Start::Consumer(name) => PAGE.0.min(self.signals.oversight().most_events(name)),
            _ => PAGE.0,
        };
        let mut bytes = 0;
        let has_room = |event: &&ByteBuf| {
            bytes += event.len();
            bytes - event.len() < PAGE.1
        };
        let following = place.into_iter().flat_map(|place| events.after(place));
        let found = Found {
            dropped: events.ids.at(events.dropped()),
            last: events.ids.at(events.last()),
            after: match start {
                Start::Id(id) => Some(id),
                _ => place.map(|place| events.ids.at(place)),
            },
            first: place.map(|place| events.ids.at(place + 1)),
            events: following
                .take(most_events)
                .take_while(has_room)
                .cloned()
                .collect(),
        };
        postcard::to_stdvec(&found).expect("encoding into memory does not fail")
    }

    fn next_timer(&self) -> Vec<u8> {
        let due_ms = self.ledger.timers.first().map(|timer| timer.due_ms);
        postcard::to_stdvec(&due_ms).expect("encoding into memory does not fail")
    }

    fn timers(&self) -> Vec<u8> {
        let timers = Vec::from_iter(self.signals.oversight().timers(&self.ledger.timers));
        postcard::to_stdvec(&timers).expect("encoding into memory does not fail")
    }

    fn restored(&mut self, ledger: Ledger, fit: Fit) {
        (self.ledger, self.fit, self.unmoved) = (ledger, fit, None);
        if self.is_serving {
            self.ledger.codes.note(self.code);
        }
        // Code with a longer history may have written it, and a new consumer would begin with that.
        self.ledger.events.trim(2 * self.retention.history_bytes());
        self.signal();
    }
}

const CONSUMER_ADVICE: &str = "repair it, or remove it with `forget_consumer`";

impl<P: Program> Service for Hosted<P> {
    fn is_read_only(&self, request: &[u8]) -> bool {
        match Request::decode(request) {
            None => self.program.is_read_only(request),
            Some(request) => matches!(
                request,
                Ok(Request::Read(_) | Request::NextTimer | Request::Timers)
            ),
        }
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        self.lead(request, Turn::new(at))
            .map(|led| led.reply)
            .unwrap_or_default()
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        self.checksum = None;
        let Some(request) = Request::decode(request) else {
            return self.lead_program(request, turn);
        };
        let led = request.map_err(failed).and_then(|it| self.lead_ledger(it, turn));
        Some(led.unwrap_or_else(Led::refused))
    }

    fn step_down(&mut self) {
        *self.signals.oversight() = Oversight::default();
        self.is_serving = false;
    }

    fn fit(&self) -> Fit {
        self.fit.clone()
    }

    fn move_in(&mut self, home: Option<&Home>, at: Moment) -> bool {
        let ledger = &mut self.ledger;
        (self.is_serving, self.unmoved) = (true, None);
        ledger.codes.note(self.code);
        let Some(home) = home.filter(|home| ledger.region != Some(home.region.0)) else {
            return false;
        };
        let before = ledger.region.replace(home.region.0);
        self.unmoved = Some((before, ledger.events.clone()));
        if before.map_or(home.is_copy, |id| home.predecessors.iter().all(|it| it.0 != id)) {
            ledger
                .events
                .skip_to(at.unix_ms.saturating_mul(IDS_PER_MS).min(u64::MAX / 4));
        }
        true
    }

    fn move_back(&mut self) {
        if let Some(unmoved) = self.unmoved.take() {
            (self.ledger.region, self.ledger.events) = unmoved;
        }
    }

    fn pass_time(&mut self, at: Moment, is_outage: bool) {
        let longest_ms = if is_outage {
            0
        } else {
            self.retention.longest_step_ms()
        };
        self.ledger.keys.pass_time(at.unix_ms, longest_ms);
        self.signal_keys();
        // A primary has begun, so the move is final.
        self.unmoved.take_if(|_| is_outage);
    }

    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        self.checksum = None;
        match Request::decode(request) {
            None => self.follow_command(None, request, at),
            Some(request) => self.follow_ledger(request.map_err(RestoreError::new)?, at),
        }
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        match Request::decode(request) {
            None => self.program.query(request, at),
            Some(Ok(Request::Read(start))) => self.read(start),
            Some(Ok(Request::NextTimer)) => self.next_timer(),
            Some(Ok(Request::Timers)) => self.timers(),
            // A full pair repeats a reply in this way, because the request weighs nothing.
            Some(Ok(Request::Command { key: Some(key), .. })) => {
                let known = self.ledger.keys.find(key, 0);
                known.map(|key| key.reply.clone()).unwrap_or_default()
            }
            Some(_) => Vec::new(),
        }
    }

    fn weigh(&self, request: &[u8]) -> Weight {
        match Request::decode(request) {
            None => self.program.weigh(request),
            Some(Ok(Request::Command { key, command, .. })) => {
                match key.map(|key| self.repeated(key, command.0, Moment::default())) {
                    Some(Ok(Some(_))) => Weight::Nothing,
                    _ => self.program.weigh(command.0),
                }
            }
            Some(Ok(Request::Fire)) => {
                let timer = self.ledger.timers.first();
                timer.map_or(Weight::Nothing, |timer| self.program.weigh(&timer.command))
            }
            Some(_) => Weight::Frees,
        }
    }

    fn tidy(&mut self, at: Moment) {
        self.drop_old(at);
        // Events that no consumer needs must not keep a pair in a small region full.
        self.ledger.events.trim(self.ledger.events.bytes() / 2);
        self.program.tidy(at);
    }

    fn journal_version(&self, request: &[u8]) -> u8 {
        match Request::decode(request) {
            None => self.program.journal_version(request),
            Some(_) => RECORD_VERSION_OF_LEVEL_4,
        }
    }

    fn is_of_other_edition(&self, request: &[u8]) -> bool {
        match Request::decode(request) {
            None => self.program.is_of_other_edition(request),
            Some(Ok(Request::Command { command, .. })) => self.program.is_of_other_edition(command.0),
            Some(request) => request.is_ok(),
        }
    }

    fn effects_checksum(&self) -> Option<u32> {
        self.checksum
    }

    fn status_warning(&self, at: Moment) -> Option<String> {
        let Ledger { keys, events, .. } = &self.ledger;
        let behind = events.consumer_behind(self.retention.event_bytes as u64 / 2);
        let has_many_keys =
            keys.bytes() > self.retention.key_bytes / 4 * 3 && keys.are_mostly_valid(at.unix_ms);
        let warnings = [
            self.program.status_warning(at),
            behind.map(|name| {
                format!(
                    "the consumer {name:?} is behind by over half of EVENT_BYTES, at which commands are \
                     refused: {CONSUMER_ADVICE}"
                )
            }),
            has_many_keys.then(|| {
                "keys take over three quarters of KEY_BYTES, at which new ones are refused: raise that, or \
                 lower KEYS_KEPT_FOR"
                    .to_owned()
            }),
        ];
        let warnings = warnings.into_iter().flatten();
        warnings.reduce(|first, next| format!("{first}. Also, {next}"))
    }

    fn ledger_view(&self, at: Moment) -> Option<LedgerView> {
        self.signals.oversight().view(&self.ledger, at.unix_ms)
    }

    fn snapshot(&self) -> Vec<u8> {
        let Some(ledger) = self.ledger.freeze() else {
            return self.program.snapshot();
        };
        let mut snapshot = Vec::new();
        ledger
            .write_to(&mut snapshot)
            .expect("encoding into memory does not fail");
        snapshot.append(&mut self.program.snapshot());
        snapshot
    }

    fn freeze(&self) -> Option<Frozen> {
        let program = self.program.freeze()?;
        Some(match self.ledger.freeze() {
            None => program,
            Some(ledger) => Frozen::new(move |to| ledger.write_to(to).and_then(|()| program.write_to(to))),
        })
    }

    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), RestoreError> {
        let (mut ledger, _) = Ledger::read(&mut snapshot)?;
        let is_foreign = !ledger.codes.is_last(self.code);
        let mut fit = self.program.load(snapshot, is_foreign)?;
        // Otherwise each member would draw the defaults of a command when its timer fires.
        ledger.timers.replace_commands(|command| {
            let (refitted, found) = self.program.refit(command, is_foreign)?;
            fit.join(found);
            Some(refitted)
        });
        fit.is_foreign = is_foreign;
        fit.may_drop |= ledger.codes.is_earlier(self.code);
        self.restored(ledger, fit);
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        let (ledger, taken) = Ledger::read(snapshot)?;
        let program = self.program.restore_from(snapshot, bytes.saturating_sub(taken));
        program.map(|()| self.restored(ledger, Fit::default()))
    }

    fn payload<'a>(&self, snapshot: &'a [u8]) -> &'a [u8] {
        self.program.payload(behind_ledger(snapshot).unwrap_or(snapshot))
    }

    fn spare(&self) -> Option<Box<dyn Service>> {
        Some(Box::new(Self::with_code(
            self.program.blank()?,
            self.retention,
            self.code,
        )))
    }

    fn hosted(&self) -> Option<&dyn Service> {
        Some(&self.program)
    }

    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        self.program.compared(reply)
    }

    fn edition(&self) -> u32 {
        self.program.edition()
    }

    fn has_stable_snapshots(&self) -> bool {
        self.program.has_stable_snapshots()
    }

    fn is_strict(&self) -> bool {
        self.program.is_strict()
    }

    fn replays_alike(&self) -> bool {
        self.program.replays_alike()
    }

    fn log(&self, problem: &str) {
        self.program.log(problem);
    }
}

/// Adds parts to a checksum, each behind its length.
fn add(checksum: u32, parts: &[&[u8]]) -> u32 {
    parts.iter().fold(checksum, |sum, part| {
        let sum = crc32c::crc32c_append(sum, &(part.len() as u64).to_le_bytes());
        crc32c::crc32c_append(sum, part)
    })
}

/// Wakes the receivers only if the value is new.
fn set<T: Copy + PartialEq>(signal: &watch::Sender<T>, value: T) {
    signal.send_if_modified(|it| std::mem::replace(it, value) != value);
}

fn failed(error: impl ToString) -> CallError {
    CallError::Failed {
        why: error.to_string(),
    }
}
