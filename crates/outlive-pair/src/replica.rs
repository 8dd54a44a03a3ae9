//! The replicated state: the service, the remembered replies, the journalled time, and the tenures
//! of the primaries.
//!
//! Every member that applies the same sets, from the first one or from a snapshot, has the same
//! replica.

mod checks;

use std::io::{self, BufRead, Read};

use outlive::bugs;
use thiserror::Error;

use crate::batch::{self, BatchError, Entry, Record};
use crate::deploy::basis::{Basis, Declared, Rewritten};
use crate::deploy::check::Check;
use crate::deploy::replay::{Divergence, Replay};
use crate::deploy::state_hash::{Keys, StateHash, snapshots_match};
use crate::deploy::trial::{self, Spare, Urgency};
use crate::frozen::{FrozenReplica, Saved};
use crate::guard::guard;
use crate::ledger::Home;
use crate::replies::{FrozenReplies, Look, Replies};
use crate::service::{Frozen, read_whole};
use crate::tenure::{Stamp, Tenure};
use crate::{
    CallError, Journalled, Led, Moment, ReplyBounds, RestoreError, Service, SessionId, Turn, Weight,
};

pub use crate::tenure::MAX_BEGINNINGS;

/// The replicated state of a pair.
pub struct Replica<S> {
    service: S,
    replies: Replies,
    at_ms: u64,
    tenure: Tenure,
    replay: Replay,
    pub(crate) basis: Basis,
    declared: Declared,
    /// See [`Check::Initial`].
    initial: StateHash,
    has_trials: bool,
    /// The last beginning was that of the pair's first primary.
    is_first_tenure: bool,
    /// The pieces of a [parting snapshot](crate::deploy::parting) so far.
    parting: Vec<u8>,
    /// A change of the state has begun and not ended.
    is_spoilt: bool,
    /// The primary of a full pair has advanced the time without a set.
    pub(crate) is_time_ahead: bool,
    /// This primary has changed the state since its last fingerprint.
    lacks_fingerprint: bool,
    /// Size of the service's snapshot at the last restore or fingerprint.
    service_bytes: usize,
}

/// Result of carrying out one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request changed the state, or may have. It must be journalled.
    Applied(Vec<u8>),
    /// The request did not change the state: it was a read, or it was repeated and got the same
    /// reply.
    Unchanged(Result<Vec<u8>, CallError>),
}

/// How a full pair treats a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Answers it without a journal entry.
    Read,
    /// Carries it out, because it makes the state smaller.
    Frees,
    /// Carries it out while the journal has room. It adds only to the session data, whose size is
    /// bounded.
    Bounded,
    /// Refuses it.
    Refused,
}

impl<S: Service> Replica<S> {
    /// The state before the first request. `service` is in its initial state.
    pub fn new(service: S, bounds: ReplyBounds) -> Self {
        let initial = initial_snapshot(&service);
        Self {
            replay: Replay::new(&service),
            basis: Basis::default(),
            declared: Declared::by(service.payload(&initial)),
            initial: StateHash::of_payload(service.payload(&initial), Keys::Exact),
            has_trials: service.trials().is_some() || Spare::of(&service).is_some(),
            is_first_tenure: false,
            parting: Vec::new(),
            service,
            replies: Replies::new(bounds),
            at_ms: 0,
            tenure: Tenure::default(),
            is_spoilt: false,
            is_time_ahead: false,
            lacks_fingerprint: false,
            service_bytes: 0,
        }
    }

    /// The journalled time.
    pub fn at_ms(&self) -> u64 {
        self.at_ms
    }

    /// Advances the journalled time to the primary's clock. The time never goes back.
    pub fn advance(&mut self, now_ms: u64) -> u64 {
        self.at_ms = self.at_ms.max(now_ms);
        self.pass_time(self.at_ms);
        self.at_ms
    }

    /// See [`Service::pass_time`].
    pub(crate) fn pass_time(&mut self, unix_ms: u64) {
        self.service.pass_time(Moment { unix_ms }, false);
    }

    /// Undoes an [`advance`](Self::advance) on which neither the state nor a reply has relied.
    pub(crate) fn rewind(&mut self, journalled_ms: u64) {
        self.at_ms = journalled_ms;
    }

    /// Whether `entry` only reads, and does not even change a session.
    pub fn is_plain_read(&self, entry: &Entry<'_>) -> bool {
        matches!(entry, Entry::Plain(body) if guard(|| self.service.is_read_only(body.0)) == Ok(true))
    }

    /// The body that replaces that of `entry`: see [`Service::resolve`].
    pub(crate) fn resolve(&self, entry: &Entry<'_>) -> Result<Option<Vec<u8>>, CallError> {
        match entry {
            Entry::Plain(body) => guard(|| self.service.resolve(body.0, self.moment())).map_err(failed),
            Entry::Numbered { .. } | Entry::Open(_) => Ok(None),
        }
    }

    /// How a full pair treats `entry`.
    pub fn admission(&self, entry: &Entry<'_>) -> Admission {
        let (body, is_numbered) = match entry {
            Entry::Plain(body) => (body.0, false),
            Entry::Numbered {
                session,
                number,
                body,
            } => match self.replies.look(*session, *number) {
                // Already carried out, so it is not carried out again.
                Look::Remembered(_) | Look::Forgotten => return Admission::Read,
                _ => (body.0, true),
            },
            Entry::Open(_) => return Admission::Bounded,
        };
        let weight = guard(|| match self.service.is_read_only(body) {
            true => Weight::Nothing,
            false => self.service.weigh(body),
        });
        match weight.unwrap_or(Weight::Adds) {
            Weight::Adds if self.service.grants_credit() => Admission::Frees,
            Weight::Adds => Admission::Refused,
            Weight::Frees => Admission::Frees,
            Weight::Nothing if is_numbered => Admission::Bounded,
            Weight::Nothing => Admission::Read,
        }
    }

    /// Answers an entry that is [admitted as a read](Self::admission).
    ///
    /// # Errors
    /// [`CallError::ReplyForgotten`] and [`CallError::Failed`].
    pub fn read(&self, entry: &Entry<'_>) -> Result<Vec<u8>, CallError> {
        let body = match entry {
            Entry::Plain(body) => body.0,
            Entry::Numbered {
                session,
                number,
                body,
            } => match self.replies.look(*session, *number) {
                Look::Remembered(reply) => return Ok(reply.to_vec()),
                Look::Forgotten => return Err(CallError::ReplyForgotten { number: *number }),
                _ => body.0,
            },
            Entry::Open(_) => &[],
        };
        guard(|| self.service.query(body, self.moment())).map_err(failed)
    }

    /// Carries out a client's request, as primary of a service that journals its requests.
    pub fn carry_out(&mut self, entry: &Entry<'_>) -> Outcome {
        match self.lead(entry, Turn::new(self.moment())) {
            Ok(Some(led)) if led.journalled != Journalled::Nothing => Outcome::Applied(led.reply),
            other => Outcome::Unchanged(other.map(|led| led.map_or(vec![], |led| led.reply))),
        }
    }

    /// Carries out a client's request, as primary. `None`: it waits for room in the journal. A read
    /// is returned as [`Journalled::Request`] if it has a number, and else as `Nothing`.
    pub(crate) fn lead(&mut self, entry: &Entry<'_>, mut turn: Turn) -> Result<Option<Led>, CallError> {
        match *entry {
            Entry::Plain(_) => {}
            Entry::Open(session) => {
                self.replies.open(session);
                return Ok(Some(Led::new(vec![], Journalled::Request)));
            }
            Entry::Numbered { session, number, .. } => match self.replies.look(session, number) {
                Look::Next => turn.is_numbered = true,
                Look::Remembered(reply) => return Ok(Some(Led::new(reply.to_vec(), Journalled::Nothing))),
                Look::Forgotten => return Err(CallError::ReplyForgotten { number }),
                Look::OutOfOrder { expected } => return Err(CallError::OutOfOrder { number, expected }),
                Look::Unknown => return Err(CallError::UnknownSession { session }),
            },
        }
        let led = guard(|| self.lead_body(entry.body(), turn)).unwrap_or_else(|why| Err(failed(why)));
        match (&led, entry) {
            // If `is_read_only` panics, the request has not begun.
            (Err(_), _) => self.is_spoilt |= guard(|| self.service.is_read_only(entry.body())) == Ok(false),
            (Ok(Some(led)), Entry::Numbered { session, .. }) if led.journalled != Journalled::Nothing => {
                self.replies.remember(*session, &led.reply);
            }
            _ => {}
        }
        match led {
            Ok(Some(Led {
                refusal: Some(error), ..
            })) => Err(*error),
            led => led,
        }
    }

    fn lead_body(&mut self, body: &[u8], turn: Turn) -> Result<Option<Led>, CallError> {
        let Some(mut led) = self.service.lead(body, turn) else {
            return match turn.may_wait {
                true => Ok(None),
                false => Err(failed("it waits although its turn forbids that".into())),
            };
        };
        match &led.journalled {
            Journalled::Instead(other) if other.len() > turn.room_bytes => {
                let (bytes, limit_bytes) = (other.len(), turn.room_bytes);
                return Err(CallError::TooLarge { bytes, limit_bytes });
            }
            Journalled::Request | Journalled::Instead(_) => self.add_to_digest(&led.reply),
            Journalled::Read if turn.is_numbered => led.journalled = Journalled::Request,
            Journalled::Read | Journalled::Nothing => led.journalled = Journalled::Nothing,
        }
        self.is_spoilt |= led.rolls_back;
        Ok(Some(led))
    }

    /// Notes the results of a request that has changed the state, for other members to compare.
    fn add_to_digest(&mut self, reply: &[u8]) {
        let compared = self.service.compared(reply);
        self.replay.add(compared);
        if let (Some(_), Some(checksum)) = (compared, self.service.effects_checksum()) {
            self.replay.add(Some(&checksum.to_le_bytes()));
        }
    }

    /// See [`Service::step_down`].
    pub(crate) fn step_down(&mut self) {
        // The panic hook has reported a failure, which does not concern the replicated state.
        let _ = guard(|| self.service.step_down());
    }

    pub(crate) fn has_trials(&self) -> bool {
        self.has_trials
    }

    /// Whether to save snapshots that the journal does not need yet. A snapshot replaces the
    /// journal, so one is saved early only if a trial can show that it loads.
    pub(crate) fn saves_early(&self) -> bool {
        self.has_trials && !self.replay.is_alike() && self.basis.wants_early_snapshot()
    }

    /// Whether a pair that this member creates is [strict](Stamp::is_strict).
    fn is_strict(&self) -> bool {
        (self.has_trials || self.service.is_strict()) && !self.replay.is_alike()
    }

    /// Whether it finds out at each load whether snapshots depend on the state alone.
    fn rewrites_loads(&self) -> bool {
        self.is_strict() && !self.has_trials && self.service.has_stable_snapshots()
    }

    /// Returns whether the pair has never had a primary, and begins with a snapshot.
    pub(crate) fn initialise(&mut self, now_ms: u64) -> bool {
        if self.tenure.generation() > 0 {
            return false;
        }
        if self.is_strict() {
            self.advance(now_ms);
            self.basis.is_strict = true;
        }
        self.saves_early() || self.has_trials && self.is_typed()
    }

    /// The defaults of a typed state may differ between processes, so its first state is stored.
    pub(crate) fn is_typed(&self) -> bool {
        self.service.hosted().is_some()
    }

    /// See [`Service::adopt_level`].
    pub(crate) fn adopt_level(&mut self, level: u32) {
        let adopt = || self.service.hosted().is_some_and(|it| it.adopt_level(level));
        self.basis.is_outdated |= guard(adopt) == Ok(true);
    }

    /// See [`Service::move_in`].
    pub(crate) fn move_in(&mut self, home: Option<&Home>, unix_ms: u64) {
        let unix_ms = unix_ms.max(self.at_ms);
        self.basis.is_outdated |= self.service.move_in(home, Moment { unix_ms });
    }

    /// See [`Service::move_back`].
    pub(crate) fn move_back(&mut self) {
        self.service.move_back();
    }

    /// Whether the last trial has shown that snapshots omit an attribute.
    pub(crate) fn has_omission(&self) -> bool {
        self.service.omission().is_some()
    }

    pub(crate) fn replay(&self) -> &Replay {
        &self.replay
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.replay.divergence().is_some()
    }

    /// Whether the service has panicked in the middle of a change, or has asked for a rollback.
    pub(crate) fn is_spoilt(&self) -> bool {
        self.is_spoilt
    }

    /// The generation of the last primary, or 0 before the first.
    pub(crate) fn generation(&self) -> u64 {
        self.tenure.generation()
    }

    /// Whether a primary of a later generation has begun to serve, as far as the state shows that.
    pub(crate) fn has_successor_of(&self, generation: u64) -> bool {
        self.tenure.is_after(generation)
    }

    /// Whether this primary has made a set of each change.
    pub(crate) fn is_journalled(&self) -> bool {
        !self.is_spoilt && !self.is_time_ahead
    }

    /// Takes the state as right, whatever has led to it.
    pub(crate) fn trust(&mut self) {
        self.replay.reset();
        self.is_time_ahead = false;
        self.is_spoilt = false;
    }

    /// Applies a journalled set, as backup or while restoring.
    ///
    /// # Errors
    /// [`ReplicaError`]. The replica is then unusable until it is restored.
    pub fn apply_set(&mut self, set: &[u8]) -> Result<(), ReplicaError> {
        if let Some(check) = Check::decode(set)? {
            return self.apply_check(check);
        }
        let record = batch::decode(set)?;
        match &record {
            Record::Requests { at_ms, entries } if entries.is_empty() && *at_ms < self.at_ms => {
                self.apply_check_in_time(set, *at_ms);
                return Ok(());
            }
            Record::Requests { .. } => self.replay.next_set(true),
            _ => self.replay.next_set(false),
        }
        match record {
            Record::Began {
                at_ms,
                generation,
                bounds,
            }
            | Record::BeganAnew {
                at_ms,
                generation,
                bounds,
            } => {
                let is_anew = batch::began_anew(set).is_some();
                self.replay.next_tenure(is_anew);
                self.basis.is_sample_typical.take_if(|_| !is_anew);
                self.begin(at_ms, generation, bounds.into());
                self.set_leased(set[0] == batch::RECORD_VERSION_OF_LEVEL_4);
            }
            Record::Requests { at_ms, entries } => {
                self.advance(at_ms);
                for entry in entries {
                    self.follow(&self.as_known_to(set[0], entry))?;
                }
            }
            Record::Tidied { at_ms } => {
                self.tidy(at_ms);
                if std::mem::take(&mut self.is_spoilt) {
                    self.replay.diverge(Divergence::Failure("`tidy` panicked".into()));
                }
            }
            Record::Ended { at_ms } => self.end(at_ms),
        }
        Ok(())
    }

    /// A member begins to serve as primary.
    pub fn begin(&mut self, at_ms: u64, generation: u64, bounds: ReplyBounds) {
        self.service.pass_time(Moment { unix_ms: at_ms }, true);
        let at_ms = self.advance(at_ms);
        self.is_first_tenure = self.tenure.generation() == 0;
        self.tenure.begin(at_ms, generation);
        self.replies.rebound(bounds);
    }

    /// Records whether the primary that has just begun takes leases.
    pub(crate) fn set_leased(&mut self, is_leased: bool) {
        self.tenure.is_leased = is_leased;
    }

    /// Whether the last primary takes leases, and has not ended.
    pub(crate) fn is_leased(&self) -> bool {
        self.tenure.is_leased
    }

    /// Lets the service drop what it no longer needs. Returns the journalled time.
    pub fn tidy(&mut self, at_ms: u64) -> u64 {
        let at_ms = self.advance(at_ms);
        self.is_spoilt |= guard(|| self.service.tidy(self.moment())).is_err();
        at_ms
    }

    /// The primary hands over.
    pub fn end(&mut self, at_ms: u64) {
        self.advance(at_ms);
        self.is_time_ahead = false;
        self.tenure.end();
    }

    /// Whether a takeover now would be unclean, because the previous primary has not ended.
    pub fn would_be_unclean(&self) -> bool {
        self.tenure.is_open()
    }

    /// Number of unclean takeovers after `since_ms`.
    pub fn unclean_since(&self, since_ms: u64) -> usize {
        self.tenure.unclean_since(since_ms)
    }

    /// See [`Tenure::first_of_last_unclean`].
    pub(crate) fn first_of_last_unclean(&self, count: usize) -> Option<u64> {
        self.tenure.first_of_last_unclean(count)
    }

    /// The whole replica as a snapshot.
    ///
    /// # Panics
    /// If the service does, or cannot restore that snapshot.
    pub fn snapshot(&self) -> Vec<u8> {
        let snapshot = self.freeze_with(Err(self.service.snapshot())).into_bytes();
        snapshot.expect("a snapshot that restores")
    }

    /// As [`snapshot`](Self::snapshot), but with the errors of the service and of a trial.
    pub(crate) fn write_out(&mut self) -> io::Result<Vec<u8>> {
        self.capture()?.0.into_bytes()
    }

    /// The frozen replica, with the service's snapshot if that cannot be frozen. It comes with the
    /// lowest urgency at which it may replace the journal.
    ///
    /// # Errors
    /// Errors of the service.
    pub(crate) fn capture(&mut self) -> io::Result<(FrozenReplica, Urgency)> {
        let state = guard(|| self.service.freeze().ok_or_else(|| self.service.snapshot()));
        let (state, mut lowest) = (state.map_err(io::Error::other)?, Urgency::Early);
        if let (Err(snapshot), Some(trials)) = (&state, self.service.trials()) {
            self.basis.bytes = snapshot.len() as u64;
            if !(self.basis.wants_trial() && trials.try_snapshot(snapshot).map_err(trial::failed)?) {
                lowest = Urgency::Wanted;
            }
        }
        if self.has_omission() {
            lowest = Urgency::Needed;
        }
        Ok((self.freeze_with(state), lowest))
    }

    /// Freezes the whole replica, to be written while requests are carried out. `None` if the
    /// service [cannot be frozen](Service::freeze).
    pub fn freeze(&self) -> Option<FrozenReplica> {
        let service = guard(|| self.service.freeze()).ok()??;
        Some(self.freeze_with(Ok(service)))
    }

    /// See [`Service::journal_version`].
    pub(crate) fn journal_version(&self, entry: &Entry<'_>) -> u8 {
        match entry {
            Entry::Open(_) => 1,
            _ => guard(|| self.service.journal_version(entry.body())).unwrap_or(2),
        }
    }

    /// Earlier builds also journalled numbered requests that they did not know and had refused.
    /// Such a request must not take effect later, but it still uses up its number.
    fn as_known_to<'a>(&self, version: u8, entry: Entry<'a>) -> Entry<'a> {
        match entry {
            Entry::Numbered { .. } if self.journal_version(&entry) > version => entry.with_body(Some(&[])),
            entry => entry,
        }
    }

    fn freeze_with(&self, service: Result<Frozen, Vec<u8>>) -> FrozenReplica {
        let replies = match bugs::is_made("replies-forgotten") {
            true => FrozenReplies::none(),
            false => self.replies.freeze(),
        };
        let tenure = match self.tells_editions_apart() {
            false => self.tenure.clone(),
            true => self.tenure.stamped(Stamp {
                edition: self.replay.edition(),
                is_strict: self.basis.is_strict,
            }),
        };
        let mut frozen = FrozenReplica::new(
            (self.at_ms, tenure, self.replies.bounds().into(), replies),
            service,
            Spare::of(&self.service).filter(|_| self.is_typed() || self.basis.wants_trial()),
        );
        frozen.is_large = !self.basis.is_copied();
        frozen
    }

    /// Replaces the whole replica by a snapshot. `None` restores the state before the first
    /// request.
    ///
    /// # Errors
    /// [`ReplicaError`]. The replica is then unusable until it is restored.
    pub fn restore(&mut self, snapshot: Option<&[u8]>) -> Result<(), ReplicaError> {
        self.trust();
        let Some(snapshot) = snapshot else {
            self.restore_service(&[])?;
            self.replies = Replies::new(self.replies.bounds());
            self.at_ms = 0;
            self.tenure = Tenure::default();
            self.basis = Basis::default();
            if self.rewrites_loads() {
                // `Check::Initial` stands for the snapshot that was loaded.
                let initial = initial_snapshot(&self.service);
                self.initial = StateHash::of_payload(self.service.payload(&initial), Keys::Exact);
                self.basis.rewritten = Some(Rewritten::Alike);
            }
            return Ok(());
        };
        let mut saved = Saved::decode(snapshot)?;
        let stamp = saved.tenure.take_stamp();
        self.restore_checked(saved.service.0, stamp)?;
        self.restore_head(saved)
    }

    /// As [`restore`](Self::restore), from a stream of so many `bytes`. The service gets that
    /// stream if it `may_stream`, and no check needs the bytes.
    pub(crate) fn restore_from(
        &mut self,
        snapshot: &mut dyn BufRead,
        bytes: u64,
        may_stream: bool,
    ) -> Result<(), ReplicaError> {
        self.trust();
        let mut snapshot = snapshot.take(bytes);
        let mut saved = Saved::read(&mut snapshot)?;
        let (stamp, bytes) = (saved.tenure.take_stamp(), saved.service);
        self.basis = Basis::loaded(bytes, stamp.is_some_and(|it| it.is_strict));
        // The edition of a typed state in Python does not cover all of its types.
        let may_be_refitted = self.is_of_other_code(stamp) || self.is_typed() && !self.has_trials;
        if !may_stream || self.basis.wants_sample() || may_be_refitted {
            self.restore_checked(&read_whole(&mut snapshot, bytes)?, stamp)?;
        } else {
            (self.service_bytes, self.lacks_fingerprint) =
                (usize::try_from(bytes).unwrap_or(usize::MAX), false);
            guard(|| self.service.restore_from(&mut snapshot, bytes)).map_err(RestoreError)??;
        }
        self.restore_head(saved)
    }

    /// Restores the service, and learns from its snapshot what the checks of a deploy need.
    fn restore_checked(&mut self, snapshot: &[u8], stamp: Option<Stamp>) -> Result<(), RestoreError> {
        self.restore_service(snapshot)?;
        self.basis = Basis::loaded(snapshot.len() as u64, stamp.is_some_and(|it| it.is_strict));
        let (service, fit) = (&self.service, self.service.fit());
        let is_of_other_code = self.is_of_other_code(stamp) || fit.is_foreign || fit.is_changed;
        if is_of_other_code {
            self.basis.examine(service, snapshot, &self.declared);
        }
        if let Some(what) = fit.loss() {
            self.replay.diverge(Divergence::Drops(what));
        }
        self.basis.is_outdated |= fit.is_changed;
        let is_outdated = self.basis.is_outdated;
        self.basis.is_refitted = is_outdated && self.is_typed();
        match self.rewrites_loads() {
            false => self.basis.keep_sample(snapshot),
            true if is_of_other_code => self.basis.note_rewritten(|| !is_outdated),
            true => self.basis.note_rewritten(|| {
                guard(|| snapshots_match(service, &service.snapshot(), snapshot)) == Ok(true)
            }),
        }
        Ok(())
    }

    fn is_of_other_code(&self, stamp: Option<Stamp>) -> bool {
        self.tells_editions_apart() && stamp.is_none_or(|it| it.edition != self.replay.edition())
    }

    /// Editions of a typed state may have other fields, even if they replay alike.
    fn tells_editions_apart(&self) -> bool {
        !self.replay.is_alike() || self.is_typed()
    }

    /// Restores the rest of the replica, after its service.
    fn restore_head<T>(&mut self, saved: Saved<T>) -> Result<(), ReplicaError> {
        if self.basis.is_strict && saved.tenure.generation() == 0 && !self.is_typed() {
            // The first primary began with the initial state itself, not with a restored one.
            self.restore_service(&[])?;
        }
        self.replies = Replies::restore(saved.bounds.into(), saved.sessions);
        self.at_ms = saved.at_ms;
        self.pass_time(saved.at_ms);
        self.tenure = saved.tenure;
        self.is_first_tenure = false;
        Ok(())
    }

    /// The service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// Number of client sessions.
    pub fn sessions(&self) -> usize {
        self.replies.len()
    }

    fn restore_service(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        (self.service_bytes, self.lacks_fingerprint) = (snapshot.len(), false);
        guard(|| self.service.restore(snapshot)).map_err(RestoreError)?
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment { unix_ms: self.at_ms }
    }

    fn apply_entry(&mut self, entry: &Entry<'_>) -> Result<(), RestoreError> {
        if let Entry::Open(session) = entry {
            self.replies.open(*session);
            return Ok(());
        }
        let (body, at) = (entry.body(), self.moment());
        // A request without a number was journalled as a write, which only other code may dispute.
        let is_write = matches!(entry, Entry::Plain(_)) && self.replay.is_alike();
        let reply = if !is_write && self.service.is_read_only(body) {
            self.service.query(body, at)
        } else {
            self.is_spoilt = true;
            let reply = self.service.follow(body, at)?;
            self.add_to_digest(&reply);
            self.is_spoilt = false;
            reply
        };
        if let Entry::Numbered { session, .. } = entry {
            self.replies.remember(*session, &reply);
        }
        Ok(())
    }

    /// Applies a journalled entry.
    fn follow(&mut self, entry: &Entry<'_>) -> Result<(), ReplicaError> {
        // Other replies have other lengths, so they may have evicted other sessions.
        if !self.has_diverged() {
            self.check_next(entry)?;
        }
        let why = match (guard(|| self.apply_entry(entry)), entry) {
            (Ok(Ok(_)), _) => return Ok(()),
            (Ok(Err(error)), Entry::Plain(body) | Entry::Numbered { body, .. })
                if self.service.is_of_other_edition(body.0) =>
            {
                error.0
            }
            (Ok(Err(error)), _) => return Err(ReplicaError::Follow(error)),
            (Err(panic), _) => panic,
        };
        self.is_spoilt = false;
        self.replay.diverge(Divergence::Failure(why));
        if let Entry::Numbered { session, .. } = entry {
            self.replies.remember(*session, &[]);
        }
        Ok(())
    }

    fn check_next(&self, entry: &Entry<'_>) -> Result<(), ReplicaError> {
        match entry {
            Entry::Numbered { session, number, .. } if self.replies.look(*session, *number) != Look::Next => {
                Err(ReplicaError::Diverged {
                    session: *session,
                    number: *number,
                })
            }
            _ => Ok(()),
        }
    }
}

/// The snapshot of a service in its initial state. It is empty if no check needs it.
fn initial_snapshot(service: &impl Service) -> Vec<u8> {
    let is_needed = !service.replays_alike() || service.hosted().is_some();
    let snapshot = is_needed.then(|| guard(|| service.snapshot()).ok());
    snapshot.flatten().unwrap_or_default()
}

fn failed(why: String) -> CallError {
    CallError::Failed { why }
}

/// Why a set or a snapshot cannot be applied.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The bytes were not written by a pair.
    #[error("the pair's region holds {0}")]
    Batch(#[from] BatchError),
    /// The service rejects its snapshot.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The service cannot carry out a journalled request.
    #[error("{}", .0.0)]
    Follow(RestoreError),
    /// A journalled request does not fit this member's state. Either the members run different
    /// programs, or the service is not deterministic.
    #[error("this member's state has diverged from the journal at request {number} of session {session}")]
    Diverged {
        /// The session.
        session: SessionId,
        /// The number.
        number: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Body;
    use crate::frozen::VERSION;
    use crate::testing::Counter;

    const BOUNDS: ReplyBounds = ReplyBounds {
        sessions: 4,
        replies_per_session: 4,
        bytes: 1000,
    };

    fn numbered(number: u64) -> Entry<'static> {
        Entry::Numbered {
            session: SessionId(9),
            number,
            body: Body(b"add 1"),
        }
    }

    #[test]
    fn a_request_is_carried_out_once_and_answered_again_also_after_a_snapshot() {
        let mut replica = Replica::new(Counter::default(), BOUNDS);
        replica.begin(10, 1, BOUNDS);
        assert_eq!(
            replica.carry_out(&numbered(1)),
            Outcome::Unchanged(Err(CallError::UnknownSession {
                session: SessionId(9)
            }))
        );
        assert_eq!(
            replica.carry_out(&Entry::Open(SessionId(9))),
            Outcome::Applied(vec![])
        );
        assert_eq!(replica.carry_out(&numbered(1)), Outcome::Applied(b"1".to_vec()));
        assert_eq!(
            replica.carry_out(&numbered(1)),
            Outcome::Unchanged(Ok(b"1".to_vec()))
        );

        let mut other = Replica::new(Counter::default(), BOUNDS);
        other
            .restore(Some(&replica.snapshot()))
            .expect("its own snapshot");
        assert_eq!(
            other.carry_out(&numbered(1)),
            Outcome::Unchanged(Ok(b"1".to_vec()))
        );
        assert_eq!(
            other.carry_out(&Entry::Plain(Body(b"get"))),
            Outcome::Unchanged(Ok(b"1".to_vec()))
        );
        assert_eq!(other.at_ms(), 10);
        assert_eq!(other.snapshot(), replica.snapshot());
    }

    #[test]
    fn what_an_earlier_build_refused_has_no_effect_later() {
        let new = Entry::Numbered {
            session: SessionId(9),
            number: 2,
            body: Body(b"double"),
        };
        let record = Record::Requests {
            at_ms: 1,
            entries: vec![Entry::Open(SessionId(9)), numbered(1), new],
        };
        for (set, value) in [(batch::encode(&record), 1), (batch::encode_new(&record), 2)] {
            let mut replica = Replica::new(Counter::default(), BOUNDS);
            replica.apply_set(&set).expect("a set");
            assert_eq!(replica.service().value, value);
            assert!(matches!(replica.carry_out(&numbered(3)), Outcome::Applied(_)));
        }
    }

    #[test]
    fn a_stream_restores_the_same_replica_and_no_part_of_it_does() {
        let mut replica = Replica::new(Counter::default(), BOUNDS);
        replica.begin(10, 1, BOUNDS);
        replica.carry_out(&Entry::Open(SessionId(9)));
        replica.carry_out(&numbered(1));
        let snapshot = replica.snapshot();
        for may_stream in [true, false] {
            let mut other = Replica::new(Counter::default(), BOUNDS);
            for len in 0..=snapshot.len() {
                let restored = other.restore_from(&mut &snapshot[..len], len as u64, may_stream);
                assert_eq!(restored.is_ok(), len == snapshot.len(), "{len} bytes");
            }
            assert_eq!(other.snapshot(), snapshot);
        }
    }

    #[test]
    fn time_never_goes_back() {
        let mut replica = Replica::new(Counter::default(), BOUNDS);
        replica.begin(1000, 1, BOUNDS);
        replica.begin(400, 2, BOUNDS);
        assert_eq!(replica.advance(900), 1000);
        assert_eq!(replica.advance(1001), 1001);
    }

    #[test]
    fn only_beginnings_without_an_end_count_as_unclean() {
        let mut replica = Replica::new(Counter::default(), BOUNDS);
        replica.begin(10, 1, BOUNDS);
        assert_eq!(replica.unclean_since(0), 0, "the first is clean");
        replica.begin(20, 2, BOUNDS);
        replica.end(30);
        replica.begin(40, 3, BOUNDS);
        replica.begin(50, 4, BOUNDS);
        assert_eq!((replica.unclean_since(0), replica.unclean_since(20)), (2, 1));
    }

    #[test]
    fn a_set_that_does_not_follow_is_divergence_and_hostile_snapshots_are_refused() {
        let mut replica = Replica::new(Counter::default(), BOUNDS);
        let set = batch::encode(&Record::Requests {
            at_ms: 1,
            entries: vec![numbered(1)],
        });
        assert!(matches!(
            replica.apply_set(&set),
            Err(ReplicaError::Diverged { number: 1, .. })
        ));
        assert!(replica.restore(Some(&[])).is_err());
        assert!(replica.restore(Some(&[7, 7])).is_err());
        assert!(replica.restore(Some(&[VERSION, 0xff, 0xff])).is_err());
    }
}
