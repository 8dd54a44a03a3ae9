//! The primary's engine: it moves sets from the [window](super::commit::window) to the unit and
//! takes what has completed. Everything here runs under the primary's lock.
//!
//! A set is committed once the flush that was posted behind it has completed; at level *placed*,
//! once its own write has.

mod inherited;
mod snapshot;

use std::io::IoSlice;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Instant;

use outlive_fabric::{Completion, Contact, Outcome, PersistMethod, Refusal};
use outlive_layout::geometry::BLOCK_BYTES;
use outlive_layout::heartbeat::{FLOOR_OFFSET, LOSSY_BIT, WORD_OFFSET};
use outlive_layout::{RegionWrite, ResizePlan, SetPlan, Writer, bugs};
use outlive_proto::events;

pub(super) use snapshot::{Ending, Saves, SnapshotRun};

use self::inherited::Inherited;
use super::bounds::{APPENDS_GO_ON, CONFIRM_BYTES, CONFIRMS_IN_FLIGHT, LARGE_SET_BYTES, WRITE_BYTES};
use super::commit::flush_policy::FlushPolicy;
use super::commit::incarnations::Incarnations;
use super::commit::resend_buffer::SetWrite;
use super::commit::window::Window;
use super::connection::channel::{Channel, Op, SnapshotStep, broken};
use super::connection::pause::{PAUSE_BITS, Phase};
use super::connection::reconnect::CheckedLink;
use super::open::tenure::Tenure;
use super::wait::target::{Reached, Target};
use super::wait::waiters::Waiters;
use crate::clock::{TimeOfDay, now_ns};
use crate::link::{Link, LinkError, describe};
use crate::mirror::Footprint;
use crate::{Error, Level, Result};

type Attempt = std::result::Result<(), LinkError>;

/// The result of a [turn](Engine::turn).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Nothing had completed.
    Idle,
    /// Something had, and everything that followed from it was done.
    Done,
    /// There is more to do immediately. The turn ended to let other threads have the lock.
    Unfinished,
}

/// See the module.
pub(super) struct Engine {
    pub(super) name: String,
    pub(super) level: Level,
    /// A snapshot replaces the region's earlier state. So it is made persistent wherever the medium
    /// allows that, and a power cut at level *placed* takes only the end of the journal.
    snapshot_level: Level,
    pub(super) writer: Writer,
    pub(super) tenure: Tenure,
    /// Bytes of the region that the connection reaches, or the last one did.
    pub(super) data_len: u64,
    pub(super) channel: Channel,
    pub(super) footprint: Arc<Footprint>,
    /// How a flush makes sets persistent.
    pub(super) method: Option<PersistMethod>,
    pub(super) incarnations: Incarnations,
    pub(super) window: Window,
    flushes: FlushPolicy,
    /// The last turn sent nothing, to let more sets go [together](Self::should_delay_sending).
    pub(super) delays_sending: bool,
    /// Sets up to this index are at the region's level, but on fewer copies than it demands.
    held: Option<u64>,
    confirms: Confirms,
    pub(super) saves: Saves,
    inherited: Inherited,
    pub(super) waiters: Waiters,
    pub(super) time_of_day: TimeOfDay,
    pub(super) last_append: Option<Instant>,
    heartbeat: u64,
    /// Kept to reuse its allocation.
    completions: Vec<Completion>,
    /// How many operations have completed.
    completed: u64,
    pub(super) ended: Option<Error>,
    pub(super) phase: Phase,
    /// The holder of a pause is using a new connection, which the engine gets afterwards.
    pub(super) pause_has_link: bool,
    /// Present if each connection is to track its contact with the units.
    pub(super) contact: Option<Contact>,
}

/// How many ownership confirmations were asked for, posted, and done.
#[derive(Default)]
struct Confirms {
    asked: u64,
    posted: u64,
    done: u64,
}

impl Engine {
    pub(super) fn new(link: Link, writer: Writer, tenure: Tenure, level: Level, wake: OwnedFd) -> Self {
        let footprint = link.footprint();
        footprint.note_journal_end(writer.head());
        Self {
            name: link.region.name.clone(),
            level,
            snapshot_level: snapshot_level(level, &link),
            method: link.persist.filter(|_| level == Level::Persistent),
            incarnations: Incarnations::new(link.incarnation),
            window: Window::new(writer.head()),
            writer,
            tenure,
            data_len: link.len(),
            channel: Channel::new(link),
            footprint,
            flushes: FlushPolicy::new(Instant::now()),
            delays_sending: false,
            held: None,
            confirms: Confirms::default(),
            saves: Saves::default(),
            inherited: Inherited::default(),
            waiters: Waiters::new(wake),
            time_of_day: TimeOfDay::new(),
            last_append: None,
            heartbeat: 0,
            completions: Vec::new(),
            completed: 0,
            ended: None,
            phase: Phase::Running,
            pause_has_link: false,
            contact: None,
        }
    }

    /// Whether appends and saves may begin.
    pub(super) fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Whether there is a connection.
    pub(super) fn is_connected(&self) -> bool {
        self.channel.link.is_some()
    }

    /// Whether sets are being appended, which wait behind everything else that is sent.
    pub(super) fn appends_go_on(&self) -> bool {
        let last = self.last_append;
        last.is_some_and(|last| last.elapsed() < APPENDS_GO_ON)
    }

    /// Whether another confirmation may be asked for.
    pub(super) fn takes_confirm(&self) -> bool {
        self.confirms.asked - self.confirms.done < CONFIRMS_IN_FLIGHT
    }

    /// Whether anything is not done yet.
    pub(super) fn is_busy(&self) -> bool {
        !self.window.is_empty() || self.saves.run.is_some() || self.confirms.done < self.confirms.asked
    }

    /// Whether the driver must lead while no thread waits: for a snapshot, for futures, or for a
    /// mirror that is being resynced.
    pub(super) fn wants_driver(&self) -> bool {
        let futures_wait = !self.waiters.futures.is_empty() && !self.waiters.polling.goes_on();
        futures_wait || self.has_long_turns()
    }

    /// Whether a turn may have much to send: a snapshot, or a resync.
    pub(super) fn has_long_turns(&self) -> bool {
        self.saves.run.is_some() || self.channel.link.as_ref().is_some_and(Link::is_busy)
    }

    /// On how many units the next commit will be. 0 while that is not settled.
    pub(super) fn copies(&self) -> u32 {
        self.channel.link.as_ref().map_or(1, Link::copies)
    }

    /// On how many units a committed set is, as far as that is known now.
    pub(super) fn holders(&self) -> u32 {
        let mirrors = self.channel.link.as_ref().and_then(|link| link.mirrors.as_ref());
        mirrors.map_or(1, |mirrors| mirrors.holders().max(1))
    }

    /// Appends a planned set. It is posted together with those that follow it. Returns its index.
    pub(super) fn append(&mut self, plan: &SetPlan, payload: &[u8]) -> u64 {
        let index = self.window.next_index();
        if payload.len() >= LARGE_SET_BYTES && !self.channel.borrows() {
            // Sent from the caller's memory, so that it travels while it is copied. An adapter
            // would need another copy for that.
            self.attempt(Self::post_sets);
            self.attempt(|engine| {
                let (wrap, set) = SetWrite::of(index, plan, payload);
                for write in wrap.iter().chain([&set]) {
                    engine.channel.write_sets(write, engine.writer.map())?;
                    engine.window.note_posted(write.through);
                }
                Ok(())
            });
        }
        self.window.keep(plan, payload, self.writer.head());
        if self.window.is_worth_sending() && self.is_connected() {
            self.turn();
        }
        index
    }

    /// Appends the takeover set, of a region in which only what is before `committed_head` counts
    /// as committed. Its flush waits for that of the first commit, which usually comes soon.
    pub(super) fn begin_with(&mut self, takeover: &SetPlan, committed_head: u64) {
        self.window.begin_at(committed_head);
        self.record_epoch();
        let index = self.append(takeover, &[]);
        self.flushes.defer_through(index);
    }

    /// From now on the takeover set is flushed even if no commit follows.
    pub(super) fn stop_deferring(&mut self) {
        self.flushes.stop_deferring();
    }

    /// Appends the takeover set as soon as there is room for it, if there was none when the region
    /// was opened.
    pub(super) fn append_pending_takeover(&mut self) {
        if let Some(plan) = self.writer.owed_takeover() {
            self.append(&plan, &[]);
        }
    }

    /// Asks for a confirmation. Returns its number, or `None` while too many are under way.
    pub(super) fn ask_confirm(&mut self) -> Option<u64> {
        if !self.takes_confirm() {
            return None;
        }
        self.confirms.asked += 1;
        self.attempt(Self::post_confirms);
        Some(self.confirms.asked)
    }

    /// Posts the heartbeat word, and with it a record of what is committed.
    pub(super) fn beat(&mut self) {
        self.heartbeat += 1;
        let pad = usize::try_from(FLOOR_OFFSET - WORD_OFFSET - 8).expect("a cache line");
        let record = self.writer.floor_record(now_ns()).encode(self.writer.region());
        let mirrors = self.channel.link.as_ref().and_then(|link| link.mirrors.as_ref());
        let is_lossy = mirrors.is_some_and(|mirrors| mirrors.is_lossy());
        let word = match self.phase {
            Phase::Paused => self.heartbeat | PAUSE_BITS,
            _ if is_lossy => self.heartbeat | LOSSY_BIT,
            _ => self.heartbeat,
        };
        let mut block = word.to_le_bytes().to_vec();
        block.resize(8 + pad, 0);
        block.extend_from_slice(&record);
        self.write_unflushed(&(WORD_OFFSET, block));
    }

    /// An owner that hears too few of its members sends no heartbeat, so that a standby takes over.
    pub(super) fn beat_unless_cut_off(&mut self) {
        let mirrors = self.channel.link.as_ref().and_then(|link| link.mirrors.as_ref());
        if !mirrors.is_some_and(|mirrors| mirrors.is_cut_off()) {
            self.beat();
        }
    }

    /// Posts a write to the heartbeat block. No commit depends on that block, so none flushes it.
    pub(super) fn write_unflushed(&mut self, (offset, bytes): &RegionWrite) {
        self.attempt(|engine| {
            engine
                .channel
                .write(*offset, &[IoSlice::new(bytes)], Op::Heartbeat)
        });
    }

    pub(super) fn record_epoch(&mut self) {
        self.write_unflushed(&self.tenure.record.write(self.writer.region()));
    }

    /// As [`beat`](Self::beat), at the level of the commits. The next reader of the region, also an
    /// offline one, then knows that a damaged last set had been committed.
    pub(super) fn beat_durably(&mut self) {
        self.beat();
        if self.level == Level::Persistent {
            if let Some(link) = &mut self.channel.link {
                link.unpersisted.wrote(WORD_OFFSET, BLOCK_BYTES);
            }
            let posted = self.window.posted();
            self.attempt(|engine| engine.post_flush(Op::Persist(posted)));
        }
    }

    /// Posts and sends what is due, takes what has completed, and posts what follows from that.
    pub(super) fn turn(&mut self) -> Turn {
        let mut turn = Turn::Idle;
        while self.is_connected() && self.ended.is_none() {
            let before = self.completed;
            self.delays_sending = self.should_delay_sending();
            if !self.delays_sending {
                self.attempt(Self::post_sets);
                self.attempt(Self::post_due_flush);
                self.window.note_sent();
            }
            self.attempt(Self::advance_snapshot);
            if turn != Turn::Idle && self.channel.is_idle() {
                break;
            }
            self.take_completions();
            self.release_held();
            if self.completed == before {
                break;
            }
            if self.saves.run.is_some() {
                // The unit answers as fast as a large state is sent: this could go on for long.
                turn = Turn::Unfinished;
                break;
            }
            turn = Turn::Done;
        }
        if turn != Turn::Idle || self.ended.is_some() || !self.is_connected() {
            self.wake_decided();
        }
        turn
    }

    /// Whether sets should wait for others to be flushed with. Large ones do not, since sending
    /// them takes as long as the wait.
    pub(super) fn should_delay_sending(&self) -> bool {
        let may_wait = !self.waiters.blocked && !self.window.has_much_appended();
        may_wait && self.flushes.should_wait(self.window.unposted(), Instant::now)
    }

    /// Whether a thread that begins to wait for `target` must take a turn first. A pipeline
    /// collects thousands of commits that are done, and a turn costs a system call.
    pub(super) fn needs_turn_for(&self, target: Target) -> bool {
        if !matches!(target, Target::Set(_)) {
            return true;
        }
        let has_sent = self.window.unposted() == 0 && !self.is_flush_due();
        !(self.sends_later() || has_sent && self.reached().includes(target))
    }

    /// Whether a set that is appended now can be left to the leader: it is about to send, or no
    /// flush could cover the set earlier. But the leader may get a processor only after all threads
    /// that the last commit woke, and the unit's device should not idle until then.
    fn sends_later(&self) -> bool {
        let device_rests = self.level == Level::Persistent && self.flushes.is_none_in_flight();
        let is_overdue = || device_rests && !self.should_delay_sending();
        self.waiters.led && (!self.waiters.blocked || !self.flushes.can_post()) && !is_overdue()
    }

    /// How far this primary has come.
    fn reached(&self) -> Reached {
        Reached {
            sets: self.window.committed(),
            confirms: self.confirms.done,
            snapshots: self.saves.done(),
            has_ended: self.ended.is_some(),
        }
    }

    /// The outcome of a target; `None` while it is open.
    pub(super) fn outcome(&self, target: Target) -> Option<Result<()>> {
        match self.reached().includes(target) {
            true => Some(Ok(())),
            false => self.ended.clone().map(Err),
        }
    }

    /// Ends the primary permanently. The first reason stays.
    pub(super) fn end(&mut self, error: Error) {
        if self.ended.is_none() && error.is_fenced() {
            tracing::warn!(target: events::TARGET, region = self.name, %error, "this process no longer owns the region");
        }
        let error = self.ended.get_or_insert(error).clone();
        if let Some(run) = self.saves.run.take() {
            run.fail(error);
        }
        drop(self.part_link());
        self.wake_decided();
    }

    /// Goes on with a new connection. The uncommitted sets that the unit lacks are written again,
    /// in order.
    pub(super) fn resume(&mut self, checked: CheckedLink) {
        if self.ended.is_some() {
            // An open connection would show the owner as alive.
            return;
        }
        let (mut link, first_missing) = checked.into_parts();
        self.track_contact(&mut link);
        let next = self.window.committed() + 1;
        if self.incarnations.enter(link.incarnation, next)
            && let Some(run) = &mut self.saves.run
        {
            run.doubt();
        }
        if self.level == Level::Persistent {
            self.method = link.persist;
        }
        self.snapshot_level = snapshot_level(self.level, &link);
        self.data_len = link.len();
        self.channel = Channel::new(link);

        self.flushes.resume_at(self.window.committed());
        self.window.resume_at(first_missing);
        self.confirms.posted = self.confirms.done;
        if self.level == Level::Placed {
            self.commit_through(self.window.posted());
        }
        self.attempt(Self::post_confirms);
        self.turn();
        // The record may have been lost with the connection or the power.
        self.record_epoch();
    }

    /// Goes on with a geometry that was just sealed, in a region of `data_len` bytes.
    pub(super) fn resized(&mut self, plan: &ResizePlan, data_len: u64) {
        self.writer.resized(plan);
        self.data_len = data_len;
        if let Some(run) = &mut self.saves.run {
            run.follow(plan.geometry());
        }
    }

    /// Has a new connection track its contact with the units, if that was asked for.
    pub(super) fn track_contact(&self, link: &mut Link) {
        if let Some(contact) = &self.contact {
            link.endpoint.track_contact(contact);
        }
    }

    /// Takes the connection, without closing it. The outcome of what was in flight is unknown.
    pub(super) fn part_link(&mut self) -> Option<Link> {
        self.flushes.interrupt();
        self.held = None;
        self.inherited.asked_bytes = 0;
        self.channel.part()
    }

    /// Wakes every thread and future whose target is decided.
    pub(super) fn wake_decided(&mut self) {
        let woken = self.waiters.wake_decided(self.reached());
        self.flushes.note_woken(woken, Instant::now);
        self.waiters.wake_leader();
    }
}

fn snapshot_level(level: Level, link: &Link) -> Level {
    match link.persist.is_some() && !bugs::is_made("placed-snapshot-is-not-flushed") {
        true => Level::Persistent,
        false => level,
    }
}

/// What is posted, and what completions mean.
impl Engine {
    /// Does something with the connection, if there is one. A lost one is dropped; a refusal ends
    /// the primary.
    fn attempt(&mut self, act: impl FnOnce(&mut Self) -> Attempt) {
        if !self.is_connected() {
            return;
        }
        match act(self) {
            Ok(()) => {}
            Err(LinkError::Lost(error)) => {
                let why = describe(&error);
                tracing::warn!(region = self.name, error = why, "connection lost");
                if let Some(link) = self.part_link() {
                    self.interrupt_snapshot(&link.address, &why);
                }
            }
            Err(LinkError::Refused(refusal)) => self.end(Error::from_refusal(&refusal, &self.name)),
        }
    }

    /// Posts the sets that are not posted yet.
    fn post_sets(&mut self) -> Attempt {
        self.footprint.note_journal_end(self.writer.head());
        if self.window.unposted() == 0 {
            return Ok(());
        }
        let mut posted = self.window.posted();
        for write in self.window.resend().writes_since(posted + 1, WRITE_BYTES) {
            self.channel.write_sets(&write, self.writer.map())?;
            posted = write.through;
        }
        self.window.note_posted(posted);
        if self.level == Level::Placed {
            self.waiters.threads.close_group(posted);
        }
        Ok(())
    }

    fn is_flush_due(&self) -> bool {
        self.level == Level::Persistent && self.flushes.is_due(self.window.posted())
    }

    fn post_due_flush(&mut self) -> Attempt {
        match self.is_flush_due() {
            true => self.post_flush(Op::Persist(self.window.posted())),
            false => Ok(()),
        }
    }

    /// Flushes everything that was posted before.
    fn post_flush(&mut self, op: Op) -> Attempt {
        self.channel.flush(op)?;
        self.flushes.note_posted(self.window.posted(), Instant::now());
        self.waiters.threads.close_group(self.window.posted());
        Ok(())
    }

    fn post_confirms(&mut self) -> Attempt {
        while self.confirms.posted < self.confirms.asked {
            self.channel.read(WORD_OFFSET, CONFIRM_BYTES, Op::Confirm)?;
            self.confirms.posted += 1;
        }
        Ok(())
    }

    fn take_completions(&mut self) {
        let mut completions = std::mem::take(&mut self.completions);
        self.attempt(|engine| {
            let Some(link) = engine.channel.link.as_mut() else {
                return Ok(());
            };
            // What arrived before the connection was lost still counts.
            let polled = link.endpoint.poll(&mut completions);
            for completion in completions.drain(..) {
                engine.complete(completion)?;
            }
            polled.map(|_| ()).map_err(LinkError::from)
        });
        completions.clear();
        self.completions = completions;
    }

    fn complete(&mut self, completion: Completion) -> Attempt {
        let op = self.channel.completed(completion.op)?;
        self.completed += 1;
        if let Op::Inherited { len } = op {
            return self.inherited_summed(len, completion.result);
        }
        let is_read_back = matches!(
            op,
            Op::Snapshot(SnapshotStep::ReadSeal | SnapshotStep::Checksum { .. })
        );
        if is_read_back && let Err(Refusal::Unreadable(reason)) = &completion.result {
            tracing::warn!(
                region = self.name,
                reason,
                "a snapshot cannot be read back; it is taken back"
            );
            self.snapshot_unreadable();
            return Ok(());
        }
        let outcome = completion.result.map_err(|refusal| {
            // The refused set can never be committed, nor can any behind it: this ends the primary.
            tracing::warn!(region = self.name, ?op, %refusal, "refused");
            LinkError::Refused(refusal)
        })?;
        match (op, outcome) {
            (Op::SetPart | Op::Heartbeat, Outcome::Placed) => {}
            (Op::Sets(index), Outcome::Placed) => {
                if self.level == Level::Placed || bugs::is_made("commit-before-persist") {
                    self.commit_through(index);
                }
            }
            (Op::Persist(index), Outcome::Persistent(_)) => self.flushed(index),
            (Op::Confirm, Outcome::Read(_)) => self.confirms.done += 1,
            (Op::Snapshot(step), outcome) => {
                if let SnapshotStep::Persist { covers } = step {
                    self.flushed(covers);
                }
                self.snapshot_step(step, outcome)?;
            }
            _ => return Err(broken("a completion of another kind")),
        }
        Ok(())
    }

    fn flushed(&mut self, through: u64) {
        self.flushes.note_completed(Instant::now());
        self.commit_through(through);
    }

    /// Whether nothing may be committed now, because too few mirrors are in sync.
    fn lacks_copies(&self) -> bool {
        let mirrors = self.channel.link.as_ref().and_then(|link| link.mirrors.as_ref());
        mirrors.is_some_and(|mirrors| mirrors.lacks_copies())
    }

    /// Commits the held sets once enough mirrors are in sync: a mirror that is back has all of
    /// them.
    fn release_held(&mut self) {
        if let Some(index) = self.held
            && !self.lacks_copies()
        {
            self.held = None;
            self.commit_through(index);
            self.completed += 1;
        }
    }

    fn commit_through(&mut self, index: u64) {
        if self.lacks_copies() {
            self.held = self.held.max(Some(index));
            return;
        }
        if let Some(sequence) = self.window.commit_through(index) {
            self.writer.journal_committed(sequence);
        }
    }
}
