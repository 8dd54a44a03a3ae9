//! Carries out calls and keeps room for them. Saving a snapshot frees space in the journal. Once
//! the state is too large for a snapshot, requests that add to it are refused.

use crate::batch::{self, Record};
use crate::config::ACCEPT_REPLAY;
use crate::replica::Admission;
use crate::{CallError, Service};

use super::part::Transfer;
use super::room::Purpose;
use super::{Call, Clock, Effect, Handover, Journal, Leading, Node, Role, Urgency, serve};

/// Wait before the retry of a failed snapshot.
const SAVE_RETRY_MS: u64 = 1000;

/// Wait before a state that was too large is measured again. The first applies after a request that
/// made the state smaller. The second applies otherwise, because entries may have expired.
/// Measuring reads the whole state.
const MEASURE_MS: (u64, u64) = (1000, 10_000);

/// From this share of the journal on, a snapshot is saved although it omits an attribute.
const SHORT_OF_ROOM: f64 = 0.75;

/// Progress of saving snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Saving {
    #[default]
    Idle,
    UnderWay,
    /// The last save failed. The next one may start at this monotonic time.
    Failed(u64),
    /// The state is too large for a snapshot.
    Outgrown {
        /// Monotonic time of the first event after this was found.
        since_ms: Option<u64>,
        /// Whether a request was carried out since then that may have made the state smaller.
        shrunk: bool,
        /// Whether the state is being measured again while requests are carried out.
        measuring: bool,
    },
}

impl<S: Service> Node<S> {
    /// See [`PairConfig::long_request_bytes`](crate::PairConfig::long_request_bytes).
    pub(crate) fn with_long_requests(mut self, bytes: usize) -> Self {
        self.long_request_bytes = bytes;
        self
    }

    pub(super) fn calls(&mut self, now: Clock, calls: Vec<Call>, journal: Journal) -> Vec<Effect> {
        if self.role != Role::Primary {
            return vec![self.refuse(calls)];
        }
        self.room.told(journal);
        self.waiting.extend(calls);
        self.work(now)
    }

    /// Carries out the waiting calls as far as there is room, and saves a snapshot when one is due.
    pub(super) fn work(&mut self, now: Clock) -> Vec<Effect> {
        if self.replica.is_spoilt() {
            return vec![];
        }
        let mut effects = self.measure_again(now);
        if self.is_outgrown() {
            effects.extend(self.work_when_full(now));
            return effects;
        }
        while self.has_work() {
            let (take, bytes) = self.next_batch();
            if take == 0 {
                effects.push(self.refuse_longest(bytes));
                continue;
            }
            let Some(spare_bytes) = self.room.spare_bytes(bytes, Purpose::Any) else {
                self.leading.saves_for_entry |= self.exceeds_batch(bytes) && self.may_save(now);
                effects.extend(self.save(now, Urgency::Needed));
                if self.leading.saving != Saving::UnderWay {
                    effects.extend(self.work_when_full(now));
                }
                return effects;
            };
            let served = self.carry_out(take, now, spare_bytes, false);
            effects.extend(served.effects);
            if served.lacks_room {
                self.leading.saves_for_entry |= self.may_save(now);
                effects.extend(self.save(now, Urgency::Needed));
                if self.leading.saving != Saving::UnderWay {
                    effects.extend(self.work(now));
                }
                return effects;
            }
        }
        effects.extend(self.save_if_shrunk(now));
        if let Some(urgency) = self.due(now) {
            effects.extend(self.save(now, urgency));
        }
        effects
    }

    /// Carries out the waiting calls that a full pair still accepts, and refuses the others.
    fn work_when_full(&mut self, now: Clock) -> Vec<Effect> {
        // The journal may have no room for the time, but this is no outage.
        self.replica.pass_time(now.unix_ms);
        let mut effects = Vec::new();
        effects.extend(self.refuse_unless(|admission| admission != Admission::Refused));
        while self.has_work() {
            let (take, bytes) = self.next_batch();
            if take == 0 {
                effects.push(self.refuse_longest(bytes));
                continue;
            }
            let batch = self.waiting.iter().take(take);
            let admissions: Vec<_> = batch.map(|call| serve::admission(&self.replica, call)).collect();
            let only_reads = admissions.iter().all(|admission| *admission == Admission::Read);
            let some_free = admissions.contains(&Admission::Frees);
            let purpose = if some_free { Purpose::Freeing } else { Purpose::Any };
            let moves_time = now.unix_ms.saturating_sub(self.replica.at_ms()) >= serve::FULL_TIME_GRAIN_MS;
            if let Some(spare_bytes) = self.room.spare_bytes(bytes, purpose)
                && (!only_reads || moves_time)
            {
                effects.extend(self.carry_out(take, now, spare_bytes, true).effects);
                if let Saving::Outgrown { shrunk, .. } = &mut self.leading.saving {
                    *shrunk |= some_free && !matches!(effects.last(), Some(Effect::Confirm { .. }));
                }
            } else if only_reads {
                let reads: Vec<Call> = self.waiting.drain(..take).collect();
                effects.push(serve::read(&self.replica, &reads));
            } else {
                // Requests that make the state smaller may use a reserve. So they may still fit
                // when the others do not.
                effects.extend(self.refuse_unless(|admission| match admission {
                    Admission::Read => true,
                    Admission::Frees => !some_free,
                    _ => false,
                }));
            }
        }
        effects
    }

    fn has_work(&self) -> bool {
        !self.waiting.is_empty() && !self.replica.is_spoilt()
    }

    fn carry_out(&mut self, take: usize, now: Clock, spare_bytes: usize, is_full: bool) -> serve::Served {
        let budget = serve::Budget {
            spare_bytes,
            entry_bytes: self.room.longest_entry(),
            batch_bytes: self.limits.batch_bytes,
            is_full,
            format_level: self.format_level,
            ahead_ms: self.pair_clock.ahead_ms(),
            can_make_room: !is_full && (self.leading.saving == Saving::UnderWay || self.may_save(now)),
        };
        let blank = self
            .leading
            .must_invalidate_fingerprint
            .then(|| self.replica.blank_fingerprint())
            .flatten();
        let batch = &self.waiting.make_contiguous()[..take];
        let mut served = serve::serve(&mut self.replica, batch, now.unix_ms, budget);
        self.waiting.drain(..served.answered);
        self.leading.actions.extend(served.actions.drain(..));
        let effects = &mut served.effects;
        let has_changes = matches!(effects.last(), Some(Effect::AppendDigest { .. }));
        if has_changes {
            self.plan_refresh(now);
        }
        if has_changes
            && std::mem::take(&mut self.leading.must_invalidate_fingerprint)
            && let Some(set) = blank
        {
            effects.insert(0, Effect::AppendDigest { set, answers: vec![] });
        }
        if self.replica.is_spoilt() {
            effects.push(Effect::Drain);
        }
        effects.iter().for_each(|effect| self.room.note(effect));
        served
    }

    /// How many of the waiting calls go into the next set, and their size in bytes. 0 calls: the
    /// first one is too large.
    fn next_batch(&self) -> (usize, usize) {
        let mut bytes = batch::set_bound_bytes(0);
        for (i, call) in self.waiting.iter().take(self.limits.batch_requests).enumerate() {
            let with = bytes.saturating_add(serve::bound_bytes(call));
            if self.exceeds_batch(with) {
                return match i {
                    0 if with <= batch::set_bound_bytes(self.longest_set()) => (1, with),
                    0 => (0, with),
                    _ => (i, bytes),
                };
            }
            bytes = with;
        }
        (self.waiting.len().min(self.limits.batch_requests), bytes)
    }

    /// Whether a set of `bytes` is too long to hold several requests.
    fn exceeds_batch(&self, bytes: usize) -> bool {
        bytes > batch::set_bound_bytes(self.room.longest_set(self.limits.batch_bytes))
    }

    fn longest_set(&self) -> usize {
        self.room
            .longest_set(self.limits.batch_bytes.max(self.long_request_bytes))
    }

    fn refuse_longest(&mut self, bytes: usize) -> Effect {
        let call = self.waiting.pop_front();
        let limit_bytes = self.longest_set();
        serve::refuse(call, &CallError::TooLarge { bytes, limit_bytes })
    }

    /// Refuses the waiting calls for whose admission `stays` is false.
    fn refuse_unless(&mut self, stays: impl Fn(Admission) -> bool) -> Option<Effect> {
        let waiting = std::mem::take(&mut self.waiting);
        let (stay, refused): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|call| stays(serve::admission(&self.replica, call)));
        self.waiting = stay.into();
        let error = || CallError::Full { why: self.why_full() };
        (!refused.is_empty()).then(|| serve::refuse(refused, &error()))
    }

    fn why_full(&self) -> String {
        match self.leading.saving {
            Saving::Outgrown { .. } => self.why_outgrown(),
            _ => "a snapshot, which would make room in its journal, cannot be saved".into(),
        }
    }

    fn why_outgrown(&self) -> String {
        format!(
            "its state takes {} bytes, and a snapshot in its region at most {}; delete something, or let the region \
             grow: `outlive status` says why it does not",
            self.state_bytes,
            self.room.longest_snapshot()
        )
    }

    /// When it is time, measures a state that was too large, and saves it if it fits again.
    fn measure_again(&mut self, now: Clock) -> Vec<Effect> {
        let Saving::Outgrown {
            since_ms,
            shrunk,
            measuring: false,
        } = &mut self.leading.saving
        else {
            return vec![];
        };
        // Measuring takes time, so the wait begins after it.
        let since_ms = *since_ms.get_or_insert(now.mono_ms);
        let wait_ms = if *shrunk { MEASURE_MS.0 } else { MEASURE_MS.1 };
        if now.mono_ms < since_ms + wait_ms {
            return vec![];
        }
        let mut effects = Vec::new();
        if self.room.takes(batch::set_bound_bytes(0), Purpose::Tidying) {
            let at_ms = self.replica.tidy(now.unix_ms);
            if self.replica.is_spoilt() {
                return vec![self.outgrow(), Effect::Drain];
            }
            let set = batch::encode(&Record::Tidied { at_ms });
            let effect = Effect::Append { set, answers: vec![] };
            self.room.note(&effect);
            effects.push(effect);
        }
        if let Some(effect) = self.freeze() {
            // Keep refusing requests that add to the state until it is known to fit.
            self.leading.saving = Saving::Outgrown {
                since_ms: None,
                shrunk: false,
                measuring: true,
            };
            effects.push(effect);
        } else {
            effects.extend(self.save_whole(now, Urgency::Needed));
        }
        effects
    }

    /// The frozen state takes `bytes` as a snapshot.
    pub(super) fn measured(&mut self, now: Clock, bytes: u64) -> Vec<Effect> {
        self.state_bytes = bytes;
        self.leading.size_is_old_until_ms = None;
        let mut effects = Vec::new();
        if bytes > self.room.longest_snapshot() {
            effects.push(self.outgrow());
            if self.role == Role::HandingOver {
                effects.extend(self.continue_handover(false));
            }
        } else if self.is_outgrown() {
            self.leading.saving = Saving::UnderWay;
        } else {
            return effects;
        }
        if self.role == Role::Primary {
            effects.extend(self.work(now));
        }
        effects
    }

    /// The region has this room now.
    pub(crate) fn note_room(&mut self, journal: Journal) {
        self.room.told(journal);
    }

    /// While a snapshot is under way: the bytes that requests can still add to the journal.
    pub(crate) fn room_beside_save(&self) -> Option<u64> {
        (self.leading.saving == Saving::UnderWay).then(|| self.room.for_requests())
    }

    /// Whether the state is too large for a snapshot, and none is under way.
    pub(crate) fn waits_for_room(&self) -> bool {
        (self.role == Role::Primary || self.leading.awaits_room)
            && matches!(self.leading.saving, Saving::Outgrown { measuring: false, .. })
    }

    /// The region has grown for a state of `bytes`, which was too large for a snapshot.
    pub(crate) fn grown(&mut self, host: Clock, journal: Journal, bytes: u64) -> Vec<Effect> {
        (self.state_bytes, self.leading.size_is_old_until_ms) = (bytes, None);
        self.leading.saving = Saving::Idle;
        self.room.told(journal);
        let unix_ms = self.pair_clock.now(host, self.serves());
        let now = Clock { unix_ms, ..host };
        if std::mem::take(&mut self.leading.awaits_room) {
            return self.save_replayed(now, Urgency::Needed);
        }
        if self.role != Role::Primary {
            let is_due = matches!(self.leading.handover, Handover::Waiting | Handover::Saving);
            return if is_due { self.save_final() } else { vec![] };
        }
        let mut effects = self.save(now, Urgency::Needed);
        effects.extend(self.work(now));
        effects
    }

    /// Whether the journal is full enough for a snapshot, and how urgent that is.
    pub(super) fn due(&self, now: Clock) -> Option<Urgency> {
        let in_doubt = match self.leading.size_is_old_until_ms {
            Some(until_ms) => now.mono_ms >= until_ms,
            None => self.room.may_be_outgrown_by(self.state_bytes, self.prospect),
        };
        if !self.room.wants_snapshot(self.limits.snapshot_at, in_doubt) {
            None
        } else if self.room.wants_snapshot(SHORT_OF_ROOM, false) {
            Some(Urgency::Needed)
        } else {
            (!self.replica.has_omission()).then_some(Urgency::Wanted)
        }
    }

    /// A new primary also measures its state if no request comes: it may be too large already.
    pub(super) fn rest_until_measuring(&self, now: Clock) -> Option<Effect> {
        let ms = self.leading.size_is_old_until_ms?.saturating_sub(now.mono_ms);
        let will_be_due = self.room.wants_snapshot(self.limits.snapshot_at, true);
        will_be_due.then_some(Effect::Rest { ms })
    }

    /// Not if a save is in progress, has just failed, or the state is too large.
    pub(super) fn may_save(&self, now: Clock) -> bool {
        match self.leading.saving {
            _ if self.replica.is_spoilt() => false,
            Saving::Idle => true,
            Saving::Failed(until_ms) => now.mono_ms >= until_ms,
            Saving::UnderWay | Saving::Outgrown { .. } => false,
        }
    }

    /// Saves a snapshot, if it [may](Self::may_save).
    pub(super) fn save(&mut self, now: Clock, urgency: Urgency) -> Vec<Effect> {
        if !self.may_save(now) {
            return vec![];
        }
        match self.freeze() {
            Some(effect) => {
                self.leading.saving = Saving::UnderWay;
                vec![effect]
            }
            None => self.save_whole(now, urgency),
        }
    }

    /// Freezes the state, so that it is saved while requests are carried out. `None` if the service
    /// does not support that.
    fn freeze(&mut self) -> Option<Effect> {
        self.leading.frozen = Some(self.replica.freeze()?);
        self.leading.must_invalidate_fingerprint = true;
        Some(Effect::SaveFrozen)
    }

    fn outgrow(&mut self) -> Effect {
        // Keep the mark of a request that made the state smaller while it was measured.
        let shrunk = matches!(self.leading.saving, Saving::Outgrown { shrunk: true, .. });
        self.leading.saving = Saving::Outgrown {
            since_ms: None,
            shrunk,
            measuring: false,
        };
        Effect::Rest { ms: MEASURE_MS.0 }
    }

    /// Makes and saves a snapshot immediately. All callers wait meanwhile.
    fn save_whole(&mut self, now: Clock, urgency: Urgency) -> Vec<Effect> {
        let captured = self.replica.capture();
        let snapshot = captured
            .and_then(|(frozen, lowest)| (urgency >= lowest).then(|| frozen.into_bytes()).transpose());
        self.snapshot_failure = snapshot.as_ref().err().map(ToString::to_string);
        match snapshot {
            Ok(Some(snapshot)) => self.save_snapshot(snapshot),
            Ok(None) => vec![],
            Err(_) => vec![self.save_later(now)],
        }
    }

    fn save_later(&mut self, now: Clock) -> Effect {
        self.plan_refresh(now);
        self.leading.saving = Saving::Failed(now.mono_ms + SAVE_RETRY_MS);
        Effect::Rest { ms: SAVE_RETRY_MS }
    }

    /// Why the service could not write its state the last time.
    pub(crate) fn snapshot_failure(&self) -> Option<&str> {
        self.snapshot_failure.as_deref()
    }

    /// Begins to serve a state that another replay might not give, and saves it first. If the
    /// region has to grow for that, only a typed state waits.
    pub(super) fn save_replayed(&mut self, now: Clock, urgency: Urgency) -> Vec<Effect> {
        let mut effects = self.save_whole(now, urgency);
        if self.leading.saving == Saving::UnderWay {
            (self.role, self.leading.begin_after_save) = (Role::TakingOver, true);
        } else if self.is_outgrown() && self.replica.is_typed() && self.replica.basis.is_outdated {
            (self.role, self.leading.awaits_room) = (Role::TakingOver, true);
            return vec![Effect::Rest { ms: 0 }];
        } else {
            effects.extend(self.begin_unsaved(now));
        }
        effects
    }

    /// The region has not grown for the snapshot with which this member was to begin.
    pub(super) fn begin_without_room(&mut self, now: Clock) -> Vec<Effect> {
        self.leading.awaits_room = false;
        [vec![self.outgrow()], self.begin_unsaved(now)].concat()
    }

    fn begin_unsaved(&mut self, now: Clock) -> Vec<Effect> {
        if self.replica.basis.is_refitted && !self.is_accepted() {
            let why = self
                .snapshot_failure
                .clone()
                .unwrap_or_else(|| self.why_outgrown());
            let why = format!(
                "its code has other fields than the stored state, and cannot save that before it serves: {why}. \
                 Start the previous code again. If that is gone, start this member with {ACCEPT_REPLAY}={}",
                self.replica.at_ms()
            );
            return self.stop(why, vec![Effect::Close]);
        }
        self.replica.move_back();
        self.begin(now, false)
    }

    fn save_snapshot(&mut self, snapshot: Vec<u8>) -> Vec<Effect> {
        self.state_bytes = snapshot.len() as u64;
        self.leading.size_is_old_until_ms = None;
        if self.state_bytes > self.room.longest_snapshot() {
            return vec![self.outgrow()];
        }
        self.leading.saving = Saving::UnderWay;
        self.leading.must_invalidate_fingerprint = true;
        vec![Effect::Save { snapshot }]
    }

    /// Saves this member's state before it serves. `ahead`: the unit holds less than this member.
    pub(super) fn save_first(&mut self, now: Clock, ahead: bool) -> Vec<Effect> {
        self.role = Role::TakingOver;
        self.leading.begin_after_save = true;
        // Writing the whole state blocks, but no client is served yet.
        for tidies in [false, true] {
            if tidies {
                // No set records this tidying. The snapshot has its result, and the `BeganAnew` set
                // after it makes backups read that snapshot.
                self.replica.tidy(now.unix_ms);
                if self.replica.is_spoilt() {
                    break;
                }
            }
            let effects = match self.replica.write_out() {
                Ok(snapshot) => self.save_snapshot(snapshot),
                Err(error) => return self.save_failed(now, &error.to_string()),
            };
            if !self.is_outgrown() {
                return effects;
            }
        }
        if ahead
            && self.part.transfer != Transfer::Writing
            && self.room.takes(batch::set_bound_bytes(0), Purpose::Beginning)
        {
            // The sets that the unit lost were never acknowledged as persistent. This member gives
            // the region up, reads it again, and continues without them.
            self.leading = Leading::default();
            return vec![Effect::Close];
        }
        self.save_failed(now, &self.why_outgrown())
    }

    /// Handles a tick as primary.
    pub(super) fn serve_on(&mut self, now: Clock) -> Vec<Effect> {
        let mut effects = Vec::from_iter(self.journal_time(now));
        effects.extend(self.work(now));
        effects.extend(self.refresh(now));
        if self.is_outgrown() {
            effects.push(Effect::Rest { ms: MEASURE_MS.0 });
        }
        effects
    }

    pub(super) fn saved(&mut self, now: Clock, journal: Journal) -> Vec<Effect> {
        self.snapshot_failure = None;
        self.replica.basis.saved(self.state_bytes);
        self.leading.saving = Saving::Idle;
        self.room.told(journal);
        if std::mem::take(&mut self.leading.begin_after_save) {
            return self.begin(now, true);
        }
        if self.role != Role::Primary {
            return self.continue_handover(true);
        }
        let (take, mut bytes) = self.next_batch();
        if std::mem::take(&mut self.leading.saves_for_entry) {
            bytes += self.room.longest_entry();
        } else if take > 0 && self.exceeds_batch(bytes) {
            // Sets that followed this snapshot may hold the room for a long request. The next
            // snapshot frees it.
            return self.work(now);
        }
        if !self.waiting.is_empty() && take > 0 && !self.room.takes(bytes, Purpose::Any) {
            // The snapshot freed too little space. Another one right now would free none either.
            self.leading.saving = Saving::Failed(now.mono_ms + SAVE_RETRY_MS);
        }
        self.work(now)
    }

    pub(super) fn save_failed(&mut self, now: Clock, why: &str) -> Vec<Effect> {
        let begins = std::mem::take(&mut self.leading.begin_after_save);
        if begins && self.part.transfer == Transfer::Writing {
            // Keep the state: possibly no other member has it.
            self.leading.saving = Saving::Idle;
            self.part.transfer = Transfer::Failed(format!(
                "the state in this member's memory cannot be written to the region: {why}"
            ));
            return vec![Effect::Close];
        }
        if begins {
            return self.stop(
                format!("the state could not be saved before serving: {why}"),
                vec![Effect::Close],
            );
        }
        if self.replica.has_trials() {
            // The trial of a frozen state fails on the thread that saves it.
            self.snapshot_failure = Some(why.to_owned());
        }
        let mut effects = vec![self.save_later(now)];
        effects.extend(match self.role {
            Role::Primary => self.work(now),
            _ => self.continue_handover(false),
        });
        effects
    }
}
