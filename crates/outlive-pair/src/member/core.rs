//! The driver of a member: it carries out the node's effects and reports the results to it.

mod publish;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use outlive::layers::Relation;
use outlive::membership::Reporter;
use outlive::reading::Suspicion;
use outlive::{Backup, Certificate, Fresh, Primary, Session, SetKind};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::machine::{Call, Cause, Clock, Effect, Event, Fed, Journal, Limits, Missing, Node};
use crate::output::CallId;
use crate::{CallError, PairConfig, Role, Service};

use super::belonging::Belonging;
use super::flights::Flights;
use super::format_level::FormatLevel;
use super::growth::Grower;
use super::loading::LoadError;
use super::region::{fed, is_fatal, journal};
use super::set_aside::SetAside;
use super::shared::{Input, Queued, Shared, lock};
use super::standing::Standing;

/// A backup has caught up once it applies all that is new within this time. A takeover then has
/// about as much left.
const CAUGHT_UP: Duration = Duration::from_secs(1);
/// A backup that has not read for so long reads on before it takes over, because a takeover holds
/// all unread sets in memory.
const FAR_BEHIND: Duration = Duration::from_millis(250);
/// Shortest pause between two fingerprints of the state.
const FINGERPRINT_PAUSE: Duration = Duration::from_millis(100);
/// Fingerprints take at most one part in this many of the primary's time.
const FINGERPRINT_SHARE: u32 = 100;

pub(super) struct Core<S> {
    pub(super) node: Node<S>,
    pub(super) shared: Arc<Shared>,
    pub(super) session: Session,
    pub(super) config: PairConfig,
    pub(super) inputs: mpsc::UnboundedReceiver<Input>,
    pub(super) calls: mpsc::Receiver<Queued>,
    /// Calls taken from the queue and not yet passed to the node.
    pub(super) gathered: Vec<Queued>,
    reporter: Reporter,
    /// Runtime of the member's own thread. It is only used to wait for any of several events.
    pub(super) waiting: Arc<Runtime>,
    /// The clients' runtime, if the member serves there while it is primary.
    pub(super) clients: Option<Handle>,
    pub(super) link: Link,
    /// Increased whenever a link or its snapshot is dropped, so that their late events are ignored.
    pub(super) epoch: u64,
    pub(super) growth: Grower,
    /// No call is taken before this time, so that the journal lasts until a snapshot has ended.
    pub(super) paced_until: Option<Instant>,
    pub(super) format_level: FormatLevel,
    /// Largest snapshot of the region, as this member last read it as a backup.
    backup_max_snapshot: u64,
    /// How far the pair's time was ahead of the host's when this primary last published it.
    ahead_ms: Option<i128>,
    pub(super) tick_at: Option<Instant>,
    /// The takeover in progress: its certificate, and when it began.
    pub(super) taking_over: Option<(Certificate, Instant)>,
    pub(super) standing: Standing,
    /// What an earlier member remembered of the region.
    pub(super) belonging: Option<Belonging>,
    /// Whether it was already reported that the state has outgrown its snapshots.
    outgrown: bool,
    dropped: bool,
    /// Since when this backup has suspected the primary.
    suspects_since: Option<Instant>,
    /// Why the last attempt to open the region has failed, while the member is starting.
    waits_for: Option<String>,
    /// It has applied the journal since it opened the region as backup.
    pub(super) has_caught_up: bool,
    /// When this backup last found the end of the journal.
    read_to_end: Instant,
    /// The earliest time for the next fingerprint.
    fingerprint_at: Instant,
    /// See [`Input::AwaitSnapshot`].
    snapshot_waiter: Option<tokio::sync::oneshot::Sender<()>>,
}

/// The connection to the region.
#[expect(
    clippy::large_enum_variant,
    reason = "a member has one, and commits through it"
)]
pub(super) enum Link {
    None,
    Primary(Primary, Flights),
    Backup(Box<Backup>),
}

impl Link {
    /// For a caller that knows that the member follows.
    pub(super) fn backup(&mut self) -> &mut Backup {
        match self {
            Self::Backup(backup) => backup,
            Self::None | Self::Primary(..) => unreachable!("the member follows"),
        }
    }
}

/// Why the task stops serving: work that only the member's own thread can do.
pub(super) enum Due {
    Input(Input),
    /// The remaining effects and events, in order.
    Work(VecDeque<Effect>, VecDeque<Event>),
    /// The last handle was dropped.
    Dropped,
    /// The service panicked on its clients' runtime.
    Panicked,
}

impl From<Event> for Due {
    fn from(event: Event) -> Self {
        Self::Work(VecDeque::new(), VecDeque::from([event]))
    }
}

impl<S: Service> Core<S> {
    pub(super) fn new(
        shared: Arc<Shared>,
        session: Session,
        config: PairConfig,
        service: S,
        inputs: mpsc::UnboundedReceiver<Input>,
        calls: mpsc::Receiver<Queued>,
        reporter: Reporter,
    ) -> std::io::Result<Self> {
        Ok(Self {
            node: Node::new(service, Limits::from(&config))
                .accepting(config.accept_replay)
                .with_leases(config.leased_reads)
                .with_long_requests(config.long_request_bytes),
            growth: Grower::new(&session, &config, &shared),
            paced_until: None,
            format_level: FormatLevel::default(),
            backup_max_snapshot: 0,
            shared,
            session,
            config,
            inputs,
            calls,
            gathered: Vec::new(),
            reporter,
            waiting: Arc::new(Builder::new_current_thread().enable_time().build()?),
            clients: None,
            link: Link::None,
            epoch: 0,
            ahead_ms: None,
            tick_at: None,
            taking_over: None,
            standing: Standing::default(),
            belonging: None,
            outgrown: false,
            dropped: false,
            suspects_since: None,
            waits_for: None,
            has_caught_up: false,
            read_to_end: Instant::now(),
            fingerprint_at: Instant::now(),
            snapshot_waiter: None,
        })
    }

    /// Runs until the member has stopped or its last handle is gone.
    pub(super) fn run(mut self: Box<Self>) {
        let _ending = Ending(Arc::clone(&self.shared));
        if self.config.rehome {
            self.feed(Event::RehomeAsked);
        }
        self.feed(Event::Start);
        while self.node.role() != Role::Stopped && !self.dropped {
            if matches!(self.link, Link::Backup(_)) {
                self.follow();
                continue;
            }
            let due;
            (self, due) = self.serve_somewhere();
            match due {
                Due::Input(input) => self.take(input),
                Due::Work(effects, events) => self.work(effects, events),
                Due::Dropped => self.dropped = true,
                // As if the service had panicked on this thread.
                Due::Panicked => std::panic::resume_unwind(Box::new("the service panicked")),
            }
        }
        self.abandon();
        self.calls.close();
        self.gather();
        for queued in std::mem::take(&mut self.gathered) {
            let why = self.node.stopped().unwrap_or("it left").to_owned();
            // The caller may have gone.
            let _ = queued.reply.send(Err(CallError::Stopped { why }));
        }
        self.reporter.leave(self.node.stopped());
        self.shared.view.send_modify(|view| view.role = Role::Stopped);
    }

    /// One step as backup: watches the primary for a while, then reads new sets.
    fn follow(&mut self) {
        while let Ok(input) = self.inputs.try_recv() {
            self.take(input);
        }
        self.refuse_calls();
        let Link::Backup(backup) = &mut self.link else {
            return;
        };
        let since = self.suspects_since.take();
        match backup.await_poll(self.config.follow_every) {
            Ok(Some(suspicion)) => {
                let since = self.suspects_since.insert(since.unwrap_or_else(Instant::now));
                if self.shared.membership.may_take_over(since.elapsed()) {
                    self.suspect(cause(&suspicion));
                }
                if matches!(self.link, Link::Backup(_)) {
                    // The next check would suspect the primary again immediately. So pause, but
                    // still accept commands.
                    self.rest(self.config.follow_every);
                }
            }
            Ok(None) if self.node.role() == Role::Suspecting => self.feed(Event::Reassured),
            Ok(None) => {}
            Err(error) => self.follow_failed(&error),
        }
        self.look();
        self.compare_clocks();
    }

    fn suspect(&mut self, cause: Cause) {
        let epoch = self.epoch;
        if self.node.must_not_serve() {
            // The primary may have announced a final snapshot since the last read.
            self.read_new();
        } else if !self.has_caught_up || self.read_to_end.elapsed() >= FAR_BEHIND {
            self.look();
        }
        let has_loaded = matches!(&self.link, Link::Backup(backup) if backup.position().is_some());
        if epoch == self.epoch && has_loaded && self.shared.keeps_loading() {
            self.feed(Event::Suspected(cause));
        }
    }

    /// Only the heartbeats of an idle primary show that this host's clock is ahead.
    fn compare_clocks(&mut self) {
        if let Link::Backup(backup) = &mut self.link
            && self.node.wants_heartbeat()
        {
            match backup.last_heartbeat_ms() {
                Ok(Some(at_ms)) => self.node.saw_heartbeat(self.clock(), at_ms),
                Ok(None) => {}
                Err(error) => self.follow_failed(&error),
            }
        }
    }

    /// Checks cheaply for new sets, and reads only if there are any. Now and then it reads in any
    /// case.
    fn look(&mut self) {
        self.node.begin_read(self.clock());
        let Link::Backup(backup) = &mut self.link else {
            return;
        };
        if !self.has_caught_up {
            return self.read_new();
        }
        match backup.needs_read() {
            Ok(false) => {
                self.read_to_end = Instant::now();
                self.shared.membership.has_followed();
                self.feed(Event::Fresh(Vec::new()));
            }
            Ok(true) => self.read_new(),
            Err(error) => self.follow_failed(&error),
        }
    }

    fn read_new(&mut self) {
        while matches!(self.link, Link::Backup(_)) && self.shared.keeps_loading() {
            self.node.begin_read(self.clock());
            let (sets, more) = match self.read_batch() {
                Ok(batch) => batch,
                Err(LoadError::Region(error)) => return self.follow_failed(&error),
                Err(error @ LoadError::Refused(_)) => return self.feed(error.into()),
                Err(error) => return info!(pair = self.config.pair, "{error}"),
            };
            let backup = self.link.backup();
            let sequence = backup.sequence();
            self.backup_max_snapshot = backup.max_snapshot().unwrap_or(self.backup_max_snapshot);
            self.standing.read_in(backup.incarnations());
            self.standing.lineage = backup.lineage();
            self.shared
                .counters
                .applied
                .fetch_add(sets.len() as u64, Ordering::Relaxed);
            let began = Instant::now();
            // To the node, no sets mean that it is up to date.
            if !(more && sets.is_empty()) {
                self.feed(Event::Fresh(sets));
            }
            self.shared.counters.sequence.store(sequence, Ordering::Relaxed);
            self.shared.membership.has_followed();
            if !more {
                self.read_to_end = began;
                self.has_caught_up |= began.elapsed() < CAUGHT_UP;
                return self.feed(Event::Fresh(Vec::new()));
            }
        }
    }

    /// The next sets for a backup to apply, and whether more may follow immediately.
    fn read_batch(&mut self) -> Result<(Vec<Fed>, bool), LoadError> {
        let (backup, mut fresh) = (self.link.backup(), Fresh::default());
        let (has_state, restart) = (backup.position().is_some(), backup.advance(&mut fresh)?);
        if let Some(gap) = fresh.overrun {
            info!(
                from = gap.from,
                to = gap.to,
                "sets were overwritten before they were read; went on from a snapshot"
            );
        }
        let mut clear = None;
        if restart.is_some() {
            let read = self.read_from_snapshot();
            let Some(sets) = read.inspect_err(|_| self.has_caught_up = false)? else {
                return Ok((Vec::new(), true));
            };
            let has_snapshot = sets.first().is_some_and(|set| set.kind == SetKind::Snapshot);
            clear = (has_state && !has_snapshot).then_some(Fed::Clear);
            fresh.sets = sets;
        }
        self.has_read(&fresh.sets);
        let sets = clear.into_iter().chain(fresh.sets.into_iter().filter_map(fed));
        Ok((sets.collect(), fresh.more))
    }

    fn follow_failed(&mut self, error: &outlive::Error) {
        use outlive::Error::{NoSuchRegion, Older, WentBack};
        self.standing.is_ahead = matches!(
            error,
            WentBack {
                relation: Relation::Lost,
                ..
            }
        );
        if matches!(error, NoSuchRegion { .. } | Older { .. } | WentBack { .. }) {
            // The next attempt to open the region finds out what is there instead.
            self.abandon();
            return self.feed(Event::OpenFailed {
                why: error.to_string(),
                fatal: false,
            });
        }
        if is_fatal(error) {
            return self.feed(Event::OpenFailed {
                why: error.to_string(),
                fatal: true,
            });
        }
        warn!(%error, "the backup cannot read its region; trying again");
        self.rest(self.config.follow_every);
    }

    fn rest(&mut self, time: Duration) {
        let input = self
            .waiting
            .block_on(async { timeout(time, self.inputs.recv()).await });
        if let Ok(Some(input)) = input {
            self.take(input);
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Outgrown { epoch, bytes } if epoch == self.epoch => {
                if !self.grow_for(bytes) {
                    self.feed(Event::Measured { bytes });
                }
            }
            Input::Event { epoch, event } if epoch == self.epoch => {
                let event = self.complete(event);
                self.feed(event);
            }
            Input::Event { .. } | Input::Outgrown { .. } => {}
            Input::Verified { epoch } => {
                if let Some(event) = self.save_postponed(epoch) {
                    self.feed(event);
                }
            }
            Input::Switchover => self.feed(Event::SwitchoverAsked),
            Input::Rehome => self.feed(Event::RehomeAsked),
            Input::AwaitSnapshot(waiter) => {
                self.snapshot_waiter = self.node.successor_needs_snapshot().then_some(waiter);
            }
            Input::SkipTo(at_ms, _done) => {
                self.node.skip_to(self.clock(), at_ms);
                self.ahead_ms = None;
                self.publish_service();
            }
            Input::Leave => self.feed(Event::LeaveAsked),
            Input::Dropped => self.dropped = true,
        }
    }

    /// Adds data that only this thread has.
    fn complete(&mut self, event: Event) -> Event {
        match (event, &self.link) {
            (Event::Measured { bytes }, Link::Primary(primary, _)) => {
                self.node.note_room(journal(primary));
                self.growth.resume(primary, bytes);
                Event::Measured { bytes }
            }
            (Event::Saved { .. }, Link::Primary(primary, _)) => {
                self.paced_until = None;
                self.shared.counters.snapshots.fetch_add(1, Ordering::Relaxed);
                self.growth.look_ahead(primary, self.node.state_bytes());
                Event::Saved {
                    journal: journal(primary),
                }
            }
            (event, _) => event,
        }
    }

    /// Numbers the gathered calls and turns them into an event for the node.
    pub(super) fn enter_gathered(&mut self) -> Event {
        self.node.format_level = self.format_level.get();
        let queue = std::mem::take(&mut self.gathered);
        let (asks, replies): (Vec<_>, Vec<_>) =
            queue.into_iter().map(|queued| (queued.ask, queued.reply)).unzip();
        let first = self.shared.callers.enter(replies.into_iter());
        let calls: Vec<_> = (first..)
            .zip(asks)
            .map(|(id, ask)| Call { id: CallId(id), ask })
            .collect();
        let journal = match &self.link {
            Link::Primary(primary, _) => journal(primary),
            _ => Journal::default(),
        };
        let counters = &self.shared.counters;
        counters.requests.fetch_add(calls.len() as u64, Ordering::Relaxed);
        counters.journal_used_bytes.store(journal.used, Ordering::Relaxed);
        counters
            .journal_capacity_bytes
            .store(journal.capacity, Ordering::Relaxed);
        Event::Calls { calls, journal }
    }

    fn gather(&mut self) {
        while let Ok(queued) = self.calls.try_recv() {
            self.gathered.push(queued);
        }
    }

    fn refuse_calls(&mut self) {
        self.gather();
        if !self.gathered.is_empty() {
            let event = self.enter_gathered();
            self.feed(event);
        }
    }

    /// The event that is due at this time, if any.
    pub(super) fn time(&mut self) -> Option<Event> {
        self.shared.counters.pulse.fetch_add(1, Ordering::Relaxed);
        // The region grows on other threads.
        self.publish_size();
        self.publish_service();
        self.publish_ledger();
        if let Some(lost) = self.renew_lease() {
            return Some(lost);
        }
        if let Link::Primary(primary, flights) = &self.link {
            let held = flights.held() as u64;
            self.shared.counters.held_replies.store(held, Ordering::Relaxed);
            if let Some(ended) = primary.ended() {
                return Some(Event::Lost {
                    fenced: ended.is_fenced(),
                });
            }
            if primary.has_found_loss() {
                warn!(
                    pair = self.config.pair,
                    "the region is damaged: saving the state again"
                );
                return Some(Event::Damaged);
            }
            if self.node.wants_fingerprint(self.clock()) && self.fingerprint_at <= Instant::now() {
                return Some(Event::FingerprintDue);
            }
            let host = self.clock();
            if self.node.wants_refresh(host) || self.node.wants_to_journal_time(host) {
                return Some(Event::Tick);
            }
        }
        let is_due = self.tick_at.is_some_and(|at| at <= Instant::now());
        is_due.then(|| {
            self.tick_at = None;
            Event::Tick
        })
    }

    fn feed(&mut self, event: Event) {
        self.work(VecDeque::new(), VecDeque::from([event]));
    }

    /// Carries out the node's effects and reports the results, until nothing is left to do.
    fn work(&mut self, effects: VecDeque<Effect>, mut events: VecDeque<Event>) {
        for effect in effects {
            events.extend(self.perform(effect));
        }
        while let Some(event) = events.pop_front() {
            if let Event::OpenFailed { why, .. }
            | Event::TakeoverFailed { why, .. }
            | Event::SaveFailed { why } = &event
            {
                warn!(pair = self.config.pair, why, "the pair's region");
            }
            if let Event::OpenFailed { why, .. } | Event::Missing(Missing { why, .. }) = &event {
                self.waits_for = Some(why.clone());
            }
            if matches!(event, Event::OpenedBehind { .. }) && self.node.replica().is_spoilt() {
                self.log_finding("the region was lost during a rollback, so the state keeps what a failed request has changed");
            }
            self.node.format_level = self.format_level.get();
            let fingerprinting = matches!(event, Event::FingerprintDue).then(Instant::now);
            let has_saved = matches!(event, Event::Saved { .. });
            let effects = self.node.handle(self.clock(), event);
            self.snapshot_waiter
                .take_if(|_| has_saved || !self.node.successor_needs_snapshot());
            if let Some(began) = fingerprinting {
                self.fingerprint_at = began + FINGERPRINT_PAUSE.max(began.elapsed() * FINGERPRINT_SHARE);
            }
            if let Some(aside) = self.node.take_aside() {
                let generation = self.node.generation().max(self.standing.generation);
                match SetAside::save(&self.session, &self.config, generation, aside) {
                    Ok(kept) => {
                        self.log_finding(&kept.warning);
                        *lock(&self.shared.set_aside) = Some(kept);
                    }
                    Err(why) => {
                        events.push_front(Event::LoadRefused { why });
                        continue;
                    }
                }
            }
            self.waits_for.take_if(|_| self.node.role() != Role::Starting);
            // Report `Primary` only after the first set is appended. Other roles are reported
            // immediately, because their effects may take time.
            if self.node.role() != Role::Primary {
                self.publish();
            }
            for effect in effects {
                events.extend(self.perform(effect));
            }
        }
        self.publish();
        if self.node.waits_for_room() && self.growth.is_due() {
            self.grow_for(self.node.state_bytes());
        }
    }

    /// Makes room for a state that no snapshot can hold, and continues. Returns whether it could.
    fn grow_for(&mut self, bytes: u64) -> bool {
        let Link::Primary(primary, _) = &self.link else {
            return false;
        };
        if !self.growth.make_room(primary, bytes) {
            return false;
        }
        let effects = self.node.grown(self.clock(), journal(primary), bytes);
        self.work(effects.into(), VecDeque::new());
        true
    }

    pub(super) fn clock(&self) -> Clock {
        super::clocks::read()
    }
}

fn cause(suspicion: &Suspicion) -> Cause {
    match suspicion {
        Suspicion::OwnerLost => Cause::OwnerLost,
        Suspicion::Closed => Cause::Closed,
        _ => Cause::Silent,
    }
}

/// Fails all open calls when the core ends, even if the service panics.
struct Ending(Arc<Shared>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.callers.give_up();
        if thread::panicking() {
            self.0.view.send_modify(|view| {
                view.role = Role::Stopped;
                view.stopped = Some("the service panicked".into());
            });
        }
    }
}
