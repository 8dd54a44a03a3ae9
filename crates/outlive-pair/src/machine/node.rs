//! The state machine.

use std::collections::VecDeque;

use crate::batch::{self, Record};
use crate::deploy::trial::Urgency;
use crate::frozen::FrozenReplica;
use crate::guard::guard;
use crate::lead::NEWEST_LEVEL;
use crate::ledger::Home;
use crate::output::Answer;
use crate::replica::Replica;
use crate::tenure::MAX_BEGINNINGS;
use crate::{CallError, PairConfig, ReplyBounds, Role, Service};

use super::event::{Call, Cause, Clock, Effect, Event, Fed, Journal};
use super::pair_clock::PairClock;
use super::serve;
use super::standing::Holds;
use fitness::Entrance;
use handover::Handover;
use part::{Part, Transfer};
use refresh::Refresh;
use roles::{Following, Leading};
use room::{Purpose, Room};
use work::Saving;

mod fingerprints;
mod fitness;
mod handover;
mod kept;
mod leases;
mod part;
mod reading;
mod refresh;
mod roles;
mod rollback;
mod room;
mod time;
mod work;

pub(crate) use reading::Reading;
pub(crate) use room::longest_request;

/// First and longest wait before a retry; the wait doubles in between. The first is short because
/// the service is down meanwhile. The longest is bounded so that a returning unit is found within a
/// second.
const RETRY_MS: (u64, u64) = (20, 1000);

/// The format level from which all typed states are stored exactly.
const EXACT_LEVEL: u32 = 5;

/// Wait after a takeover before the state is measured.
const MEASURE_AFTER_MS: u64 = 1000;

/// Configuration of a [`Node`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limits {
    /// Most requests in a set.
    pub batch_requests: usize,
    /// Most bytes in a set.
    pub batch_bytes: usize,
    /// Share of the journal at which a snapshot is saved.
    pub snapshot_at: f64,
    /// Bounds on remembered replies.
    pub replies: ReplyBounds,
    /// Unclean takeovers within the window at which the pair stops.
    pub takeovers: u32,
    /// The window, in milliseconds.
    pub window_ms: u64,
}

impl From<&PairConfig> for Limits {
    fn from(config: &PairConfig) -> Self {
        Self {
            batch_requests: config.flow.batch_requests,
            batch_bytes: config.flow.batch_bytes,
            snapshot_at: config.snapshot_at,
            replies: config.replies,
            takeovers: config.crash_loop.takeovers,
            window_ms: u64::try_from(config.crash_loop.window.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// A state that would be lost unless it gets a region of its own.
pub(crate) struct Aside {
    /// A sentence about the member.
    pub(crate) why: String,
    /// The [payload](Service::payload) of its snapshot.
    pub(crate) state: Vec<u8>,
    /// Why the member stops if the state cannot be set aside. With `None` it goes on.
    pub(crate) refusal: Option<String>,
}

/// One member of a pair, without any I/O.
pub struct Node<S> {
    limits: Limits,
    /// See [`PairConfig::long_request_bytes`].
    long_request_bytes: usize,
    wants_leases: bool,
    /// The site's format level, as the driver has last heard it.
    pub(crate) format_level: u32,
    /// The region, once the driver has opened it for a typed state.
    pub(crate) home: Option<Home>,
    replica: Replica<S>,
    pair_clock: PairClock,
    role: Role,
    leading: Leading,
    following: Following,
    generation: u64,
    /// Why the member stopped. `None` if it was asked to.
    stopped: Option<String>,
    /// Calls that are not carried out yet because the journal has no room for them.
    waiting: VecDeque<Call>,
    room: Room,
    /// The state can grow to this size, also if the region must be expanded for that.
    pub(crate) prospect: u64,
    /// Size of the last snapshot that was made or read, in bytes.
    state_bytes: u64,
    /// See [`PairConfig::accept_replay`].
    accepted_replay: Option<u64>,
    /// Why the service could not write its state the last time.
    snapshot_failure: Option<String>,
    /// The generation in which this process last began to serve.
    served: Option<u64>,
    /// See [`take_aside`](Self::take_aside).
    aside: Option<Aside>,
    leaving: bool,
    retry_ms: u64,
    /// Monotonic time of the next retry.
    retry_at_ms: u64,
    /// Until this monotonic time the member does not take back a region that it gave up.
    yielding_until_ms: u64,
    part: Part,
}

impl<S: Service> Node<S> {
    /// A member that has not started. `service` is in its initial state.
    pub fn new(service: S, limits: Limits) -> Self {
        Self {
            limits: Limits {
                takeovers: limits
                    .takeovers
                    .min(u32::try_from(MAX_BEGINNINGS).unwrap_or(u32::MAX)),
                ..limits
            },
            replica: Replica::new(service, limits.replies),
            pair_clock: PairClock::default(),
            role: Role::Starting,
            leading: Leading::default(),
            following: Following::default(),
            generation: 0,
            stopped: None,
            waiting: VecDeque::new(),
            room: Room::default(),
            prospect: 0,
            long_request_bytes: 0,
            wants_leases: false,
            format_level: NEWEST_LEVEL,
            home: None,
            state_bytes: 0,
            accepted_replay: None,
            snapshot_failure: None,
            served: None,
            aside: None,
            leaving: false,
            retry_ms: RETRY_MS.0,
            retry_at_ms: 0,
            yielding_until_ms: 0,
            part: Part::default(),
        }
    }

    /// The member's current role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// The generation under which it serves or last served.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Why it stopped. `None` if it runs or was asked to stop.
    pub fn stopped(&self) -> Option<&str> {
        self.stopped.as_deref()
    }

    /// Whether it holds its state because the region has another history.
    pub(crate) fn is_forked(&self) -> bool {
        self.role == Role::Holding && self.part.is_forked
    }

    /// Why its region is missing, while it is [`Role::Holding`].
    pub fn missing(&self) -> Option<&str> {
        self.part.missing.as_deref()
    }

    /// How complete the state in its memory is.
    pub fn holds(&self) -> Option<Holds> {
        self.part.holds
    }

    /// Whether it accepts calls now. A primary that does not leaves them in their queue.
    pub fn takes_calls(&self) -> bool {
        self.role == Role::Primary && self.waiting.is_empty() && !self.replica.is_spoilt()
    }

    /// Size of the last snapshot that was made or read, in bytes; 0 before the first.
    pub fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    /// Size limit of a snapshot in bytes; 0 until the region has reported it.
    pub fn max_state_bytes(&self) -> u64 {
        self.room.longest_snapshot()
    }

    /// Whether the state is too large for a snapshot. Then only reads and requests that make it
    /// smaller are carried out.
    pub fn is_outgrown(&self) -> bool {
        matches!(self.leading.saving, Saving::Outgrown { .. })
    }

    /// Takes the state for [`Effect::SaveFrozen`]; `None` the second time.
    pub fn take_frozen(&mut self) -> Option<FrozenReplica> {
        self.leading.frozen.take()
    }

    /// The driver must set this state aside before it carries out the effects, which may replace
    /// its snapshot. After a [refusal](Aside::refusal), it reports [`Event::LoadRefused`] instead.
    pub(crate) fn take_aside(&mut self) -> Option<Aside> {
        self.aside.take()
    }

    /// The replicated state.
    pub fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    /// Processes `event` and returns the effects to carry out, in order. `host` has the clocks of
    /// the member's host.
    pub fn handle(&mut self, host: Clock, event: Event) -> Vec<Effect> {
        let (serves, leads) = (self.serves(), self.leads());
        let now = Clock {
            unix_ms: self.pair_clock.now(host, serves),
            ..host
        };
        let ends_save = matches!(event, Event::Saved { .. } | Event::SaveFailed { .. });
        self.leading.must_save &= !matches!(event, Event::Saved { .. });
        let mut effects = self.react(now, event);
        effects.extend(self.resume_switchover(now, ends_save));
        if serves && !self.serves() {
            self.replica.step_down();
        }
        if leads && !self.leads() {
            self.part.is_journalled = serves && self.replica.is_journalled();
            self.leading = Leading::default();
        }
        effects
    }

    /// Runs what has waited for these answers. The driver calls it just before they leave.
    pub(crate) fn act_on(&mut self, answers: &[Answer]) {
        if self.leading.actions.is_empty() {
            return;
        }
        for answer in answers.iter().filter(|answer| answer.result.is_ok()) {
            for action in self.leading.actions.remove(&answer.call).into_iter().flatten() {
                // The panic hook has reported a failure, and the request is committed all the same.
                let _ = guard(action);
            }
        }
    }

    fn serves(&self) -> bool {
        matches!(self.role, Role::Primary | Role::HandingOver)
    }

    fn leads(&self) -> bool {
        self.serves() || self.role == Role::TakingOver
    }

    fn react(&mut self, now: Clock, event: Event) -> Vec<Effect> {
        if self.role == Role::Stopped {
            return match event {
                Event::Calls { calls, .. } => vec![self.refuse(calls)],
                // The region was granted after the request to stop: give it back.
                Event::Opened { .. }
                | Event::OpenedBehind { .. }
                | Event::Loaded { .. }
                | Event::TookOver { .. } => {
                    vec![Effect::Abandon]
                }
                _ => vec![],
            };
        }
        match event {
            Event::Start => vec![Effect::OpenPrimary],
            Event::Tick => self.tick(now),
            Event::Calls { calls, journal } => self.calls(now, calls, journal),
            Event::Opened {
                generation,
                sets,
                journal,
            } => self.opened(now, generation, &sets, journal),
            Event::OpenedBehind { generation, journal } => self.opened_behind(now, generation, journal),
            Event::Missing(missing) => self.region_missing(now, &missing),
            Event::RehomeAsked => self.rehome(),
            Event::Owned => self.follow(),
            Event::OpenFailed { why, fatal } => self.open_failed(now, why, fatal),
            Event::Following => self.following(),
            Event::Fresh(sets) => self.fresh(now, &sets),
            Event::Suspected(cause) => self.suspected(now, cause),
            Event::Reassured => self.reassured(),
            Event::TookOver {
                generation,
                unread,
                ahead,
                journal,
            } => self.took_over(now, generation, &unread, ahead, journal),
            Event::LostRace => self.lost_race(),
            Event::TakeoverFailed { why, fatal } => self.takeover_failed(now, why, fatal),
            Event::Measured { bytes } => self.measured(now, bytes),
            Event::Saved { journal } => self.saved(now, journal),
            Event::SaveFailed { why } => self.save_failed(now, &why),
            Event::Drained if self.role == Role::HandingOver => vec![Effect::Close],
            Event::Drained if self.role == Role::Primary && self.replica.is_spoilt() => vec![Effect::Reload],
            Event::Drained => vec![],
            Event::Loaded { generation, journal } => self.loaded(now, generation, journal),
            Event::LoadRefused { why } => self.stop(why, vec![Effect::Close]),
            Event::Reloaded { sets, journal } => self.opened(now, self.generation, &sets, journal),
            Event::FingerprintDue => Vec::from_iter(self.fingerprint(now)),
            Event::Closed => self.closed(now),
            Event::Lost { fenced } => self.lost(now, fenced),
            Event::Damaged if self.role == Role::Primary => {
                self.leading.must_save = true;
                self.save(now, Urgency::Needed)
            }
            Event::Damaged => vec![],
            Event::SwitchoverAsked => self.switch_over(now),
            Event::LeaveAsked => self.leave(now),
        }
    }

    fn tick(&mut self, now: Clock) -> Vec<Effect> {
        match self.role {
            Role::Starting | Role::Holding if now.mono_ms >= self.retry_at_ms => vec![Effect::OpenPrimary],
            Role::Starting | Role::Holding => vec![Effect::Rest {
                ms: self.retry_at_ms - now.mono_ms,
            }],
            Role::Primary => self.serve_on(now),
            Role::TakingOver if self.leading.awaits_room => self.begin_without_room(now),
            Role::TakingOver => self.begin_deferred(now),
            _ => vec![],
        }
    }

    fn took_over(
        &mut self,
        now: Clock,
        generation: u64,
        unread: &[Fed],
        ahead: bool,
        journal: Journal,
    ) -> Vec<Effect> {
        self.generation = generation;
        let read = if self.part.transfer == Transfer::Reading {
            self.forget()
        } else {
            Ok(())
        };
        match read.and_then(|()| self.feed(unread)) {
            Ok(Reading::Whole) => {}
            // Give the region up, then read it from its beginning as backup.
            Ok(Reading::LacksSnapshot) => return vec![Effect::Close],
            Err(error) => return self.stop(error.to_string(), vec![Effect::Close]),
        }
        if let Some(effects) = self.refusal(now, Entrance::TookOver) {
            return effects;
        }
        self.leading.size_is_old_until_ms = Some(now.mono_ms + MEASURE_AFTER_MS);
        self.assume(now, journal, ahead)
    }

    /// Continues as owner of the region with the complete state. Saves a snapshot first if the unit
    /// holds less than this member, or has no room left for the set that begins a tenure.
    fn assume(&mut self, now: Clock, journal: Journal, ahead: bool) -> Vec<Effect> {
        self.room.told(journal);
        self.retry_ms = RETRY_MS.0;
        self.aside = self.dropped_state();
        self.replica.adopt_level(self.format_level);
        // Below that level, a snapshot in Python may change values, so none is saved for this.
        let home = self.home.as_ref().filter(|_| self.format_level >= EXACT_LEVEL);
        self.replica.move_in(home, now.unix_ms);
        if ahead || !self.room.takes(batch::set_bound_bytes(0), Purpose::Beginning) {
            return self.save_first(now, ahead);
        }
        let mut effects = Vec::from_iter(self.replica.sign().map(|set| self.append_check(set)));
        self.leading.must_save = self.replica.has_diverged();
        let is_first = self.replica.initialise(now.unix_ms);
        effects.extend(if self.replica.has_diverged() || self.replica.basis.is_outdated {
            self.save_replayed(now, Urgency::Needed)
        } else if self.replica.replay().wants_snapshot() {
            self.save_replayed(now, Urgency::Wanted)
        } else if is_first {
            self.save_replayed(now, Urgency::Early)
        } else {
            self.begin(now, false)
        });
        effects
    }

    /// Begins to serve. `anew`: from a snapshot that was saved for this purpose.
    fn begin(&mut self, now: Clock, anew: bool) -> Vec<Effect> {
        if let Some(rest) = self.await_lease(now, anew) {
            return vec![rest];
        }
        self.pair_clock.go_on_from(self.replica.at_ms());
        self.enter_role(Role::Primary);
        self.part.holds = Some(Holds::Served);
        self.following = Following::default();
        self.leading.must_invalidate_fingerprint = true;
        self.leading.fingerprinted_ms = now.mono_ms;
        self.served = Some(self.generation);
        if !anew {
            self.plan_refresh(now);
        }
        self.replica.trust();
        self.replica
            .begin(now.unix_ms, self.generation, self.limits.replies);
        let (at_ms, generation) = (self.replica.at_ms(), self.generation);
        let bounds = self.limits.replies.into();
        self.replica.set_leased(self.takes_leases());
        let version = if self.takes_leases() {
            batch::RECORD_VERSION_OF_LEVEL_4
        } else {
            1
        };
        let set = batch::encode_as(
            version,
            &if anew {
                Record::BeganAnew {
                    at_ms,
                    generation,
                    bounds,
                }
            } else {
                Record::Began {
                    at_ms,
                    generation,
                    bounds,
                }
            },
        );
        let effect = Effect::Append { set, answers: vec![] };
        self.room.note(&effect);
        let mut effects = vec![effect];
        if !anew && self.room.takes(batch::set_bound_bytes(0), Purpose::Any) {
            effects.extend(self.replica.introduce().map(|set| self.append_check(set)));
        }
        if self.leaving {
            effects.extend(self.hand_over(now));
        } else if let Some(urgency) = self.due(now) {
            effects.extend(self.save(now, urgency));
        } else {
            effects.extend(self.rest_until_measuring(now));
        }
        effects
    }

    fn start_over(&mut self, now: Clock) -> Vec<Effect> {
        // A backup that had to read the region again has skipped sets, so it must not read on.
        let was_backup = matches!(self.role, Role::Backup | Role::Suspecting);
        let mut effects = Vec::from_iter(was_backup.then_some(Effect::Abandon));
        // A member in the role `Holding` keeps it until it has opened a region again.
        if self.role != Role::Holding {
            self.role = Role::Starting;
        }
        effects.push(Effect::Rest {
            ms: self.back_off(now),
        });
        effects
    }

    fn back_off(&mut self, now: Clock) -> u64 {
        let wait_ms = self.retry_ms;
        self.retry_at_ms = now.mono_ms + wait_ms;
        self.retry_ms = (wait_ms * 2).min(RETRY_MS.1);
        wait_ms
    }

    fn suspected(&mut self, now: Clock, cause: Cause) -> Vec<Effect> {
        if !matches!(self.role, Role::Backup | Role::Suspecting) {
            return vec![];
        }
        if cause == Cause::Closed && now.mono_ms < self.yielding_until_ms {
            return vec![];
        }
        if let Some(effects) = self.instead_of_takeover(cause) {
            return effects;
        }
        if let Some(why) = self.crash_loop(now) {
            return self.stop(why, vec![Effect::Abandon]);
        }
        if self.role == Role::Suspecting && now.mono_ms < self.retry_at_ms {
            return vec![];
        }
        self.role = Role::TakingOver;
        vec![Effect::TakeOver]
    }

    fn reassured(&mut self) -> Vec<Effect> {
        if self.role == Role::Suspecting {
            self.role = Role::Backup;
            self.retry_ms = RETRY_MS.0;
        }
        vec![]
    }

    fn lost_race(&mut self) -> Vec<Effect> {
        self.role = Role::Backup;
        vec![]
    }

    fn takeover_failed(&mut self, now: Clock, why: String, fatal: bool) -> Vec<Effect> {
        if fatal {
            return self.stop(why, vec![Effect::Abandon]);
        }
        self.role = Role::Suspecting;
        self.back_off(now);
        vec![]
    }

    /// Until when the limit on crash loops forbids a takeover, by this host's clock.
    pub(crate) fn refuses_takeover_until_ms(&self) -> Option<u64> {
        Some(self.pair_clock.on_host(self.crash_loop_until_ms()?))
    }

    /// The same in the pair's time.
    fn crash_loop_until_ms(&self) -> Option<u64> {
        let first = self
            .replica
            .first_of_last_unclean(self.limits.takeovers as usize)?;
        Some(first.saturating_add(self.limits.window_ms)).filter(|until_ms| self.replica.at_ms() < *until_ms)
    }

    /// Why the pair must stop, if one more unclean takeover would exceed the limit.
    fn crash_loop(&self, now: Clock) -> Option<String> {
        let at_ms = now.unix_ms.max(self.replica.at_ms());
        let is_refused = self
            .crash_loop_until_ms()
            .is_some_and(|until_ms| at_ms < until_ms);
        (self.replica.would_be_unclean() && is_refused).then(|| {
            let count = self
                .replica
                .unclean_since(at_ms.saturating_sub(self.limits.window_ms));
            format!(
                "crash loop: {count} takeovers without a clean end within {} s; find out from the members' \
                 logs why they fail, then start them again after that time",
                self.limits.window_ms.div_ceil(1000)
            )
        })
    }

    fn lost(&mut self, now: Clock, fenced: bool) -> Vec<Effect> {
        if !self.leads() {
            return vec![];
        }
        let refused = serve::refuse(self.waiting.drain(..), &CallError::NotPrimary { primary: None });
        self.part.transfer = Transfer::None;
        if fenced {
            self.part.replaced();
        }
        let mut effects = vec![Effect::Abandon, refused];
        if self.leaving {
            self.role = Role::Stopped;
        } else if fenced {
            effects.extend(self.follow());
        } else {
            effects.extend(self.start_over(now));
        }
        effects
    }

    fn leave(&mut self, now: Clock) -> Vec<Effect> {
        self.leaving = true;
        match self.role {
            Role::Primary => self.hand_over(now),
            Role::HandingOver | Role::Stopped => vec![],
            Role::TakingOver if self.leading.begin_after_save => vec![],
            _ => {
                self.role = Role::Stopped;
                vec![Effect::Abandon]
            }
        }
    }

    fn stop(&mut self, why: String, mut effects: Vec<Effect>) -> Vec<Effect> {
        self.role = Role::Stopped;
        let refused = serve::refuse(self.waiting.drain(..), &CallError::Stopped { why: why.clone() });
        self.stopped = Some(why);
        effects.push(refused);
        effects
    }

    fn refuse(&self, calls: Vec<Call>) -> Effect {
        let error = match self.role {
            Role::Stopped => CallError::Stopped {
                why: self.stopped.clone().unwrap_or_else(|| "it left".into()),
            },
            Role::Holding => CallError::RegionMissing {
                why: self.part.missing.clone().unwrap_or_default(),
            },
            _ => CallError::NotPrimary { primary: None },
        };
        serve::refuse(calls, &error)
    }
}
