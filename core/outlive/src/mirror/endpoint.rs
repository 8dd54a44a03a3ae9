//! One endpoint for all mirrors of a region: each operation goes to every mirror, and completes
//! when every awaited mirror has completed it. R1 to R14 are the rules in
//! `docs/internals/mirroring.md`.
//!
//! Before its first write, the endpoint only reads, from one mirror: the *lead*, which the rules
//! call the source. Then it begins to write (`own`): it aligns the other mirrors in sync with the
//! lead, writes a view that names them, and resyncs the rest. If a mirror is lost, another view
//! leaves it out, and the caller notices only a pause. Without a majority of the members, or
//! without a mirror in sync, the connection as a whole is lost.

mod aligning;
mod contact;
mod gaps;
mod hearing;
mod lateness;
mod logging;
mod loss;
mod polling;
mod prefetching;
mod repairing;
mod resyncing;
mod views;
mod witnessing;

use std::io::IoSlice;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use outlive_fabric::spin::{INITIATOR_SPINNERS, Spinner};
use outlive_fabric::verbs::Buffer;
use outlive_fabric::{
    Completion, Contact, Endpoint, FabricError, OpId, Outcome, Refusal, RemoteKey, SessionInfo,
};
use outlive_layout::bugs::is_made;
use outlive_layout::geometry::BLOCK_BYTES;
use outlive_layout::view::{MAX_MEMBERS, VIEW_OFFSETS, View};
use outlive_layout::{FloorRecord, MemberRole, RegionId, UnitId};

use self::aligning::Peer;
use self::gaps::Standing;
use self::hearing::Probes;
use self::logging::Log;
use self::loss::Loss;
use self::repairing::Repairs;
use self::resyncing::Resync;
use super::arrival::{Arrival, MemberEvent};
use super::connection::{Connection, Operation, Sent};
use super::events::Events;
use super::members::Members;
use super::ops::Ops;
use super::quorum::Quorum;
use super::stalls::Stalls;
use super::status::MirrorStatus;
use super::timeouts::{LATE, LONG_SILENCE};

/// How long to spin for an answer before the thread blocks, as for a region on one unit.
const SPIN: Duration = Duration::from_micros(100);
/// How often endpoints without a descriptor are polled.
const BETWEEN_POLLS: Duration = Duration::from_micros(50);
/// Longest time to block, so that an endpoint which keeps answers is polled again.
const BLOCK: Duration = Duration::from_millis(10);

/// See the module.
pub(crate) struct Mirrors {
    region: RegionId,
    session: SessionInfo,
    data_key: RemoteKey,
    len: u64,
    members: Vec<Member>,
    quorum: Quorum,
    /// The view by which the lead was chosen.
    chosen_by: View,
    lead: usize,
    /// The other mirrors that it names, until this owner's first view.
    peers: Vec<Peer>,
    probes: Probes,
    stalls: Stalls,
    /// The record of the last heartbeat, until it is passed on because a mirror is silent.
    heartbeat: Option<FloorRecord>,
    log: Log,
    /// Whether this process has begun to write.
    owns: bool,
    ops: Ops,
    /// The mirrors whose writes may still use the caller's memory.
    borrowers: Members,
    resync: Option<Resync>,
    /// How many resyncs were begun.
    resyncs: u64,
    repairs: Repairs,
    /// The resync is paused.
    pauses_resync: bool,
    /// Members that were connected later, or replaced.
    news: Receiver<MemberEvent>,
    /// The members that the manager names, until a view names them.
    wanted: Option<Vec<(UnitId, MemberRole)>>,
    /// Connected units that no view names yet.
    unlisted: Vec<Arrival>,
    status: Arc<MirrorStatus>,
    events: Option<Events>,
    spinner: Spinner,
    polls: u32,
    /// Kept to reuse its allocation.
    completions: Vec<Completion>,
    /// Since when no mirror in sync is connected, only late ones.
    alone_since: Option<Instant>,
    failure: Option<Loss>,
    /// Present if the caller tracks its contact with the mirrors.
    contact: Option<Contact>,
}

#[derive(Default)]
struct Member {
    address: String,
    connection: Option<Connection>,
    /// Whether it gets the owner's operations.
    gets_operations: bool,
    /// R13: a mirror whose connection reaches less than the lead's. It only votes.
    is_short: bool,
    standing: Standing,
    /// R11: its resync must wait for a survey.
    needs_survey: bool,
    /// When it took too long for an operation. It then gets operations, but no view names it.
    late_since: Option<Instant>,
    /// The number of that operation.
    late_with: u64,
    /// The generation that has fenced this owner there.
    fenced_by: Option<u64>,
    /// Its answers while mirrors are aligned. `None`: a refusal.
    answers: Vec<Option<Outcome>>,
}

/// The initial state of an endpoint.
pub(super) struct Start {
    pub(super) region: RegionId,
    pub(super) name: String,
    pub(super) generation: u64,
    /// The authoritative view.
    pub(super) view: View,
    /// The connected members, and the one of them to read from.
    pub(super) arrivals: Vec<Arrival>,
    pub(super) lead: usize,
    /// The other mirrors in sync, and whether each was restarted.
    pub(super) peers: Vec<(UnitId, bool)>,
    pub(super) news: Receiver<MemberEvent>,
    pub(super) status: Arc<MirrorStatus>,
}

impl Mirrors {
    /// For the members that `start` names. The lead is a mirror in sync.
    pub(super) fn new(start: Start) -> Self {
        let Start {
            view, arrivals, lead, ..
        } = start;
        views::has_seen(&view);
        let lead = &arrivals[lead];
        let (unit, data_key, len) = (lead.unit, lead.data.key, lead.data.len);
        let mut session = lead.endpoint.session().clone();
        let copies = arrivals
            .iter()
            .filter(|arrival| arrival.role == MemberRole::Mirror);
        if copies
            .clone()
            .any(|arrival| arrival.endpoint.session().persist.is_none())
        {
            session.persist = None;
        }
        let mut mirrors = Self {
            region: start.region,
            session,
            data_key,
            len,
            quorum: Quorum::new(start.generation, &view),
            members: view.members.iter().map(|_| Member::default()).collect(),
            chosen_by: view,
            lead: 0,
            peers: Vec::new(),
            probes: Probes::new(),
            stalls: Stalls::default(),
            heartbeat: None,
            log: Log::new(start.name),
            owns: false,
            ops: Ops::default(),
            borrowers: Members::default(),
            resync: None,
            resyncs: 0,
            repairs: Repairs::default(),
            pauses_resync: false,
            news: start.news,
            wanted: None,
            unlisted: Vec::new(),
            status: start.status,
            events: Events::new(),
            spinner: Spinner::new(SPIN, &INITIATOR_SPINNERS),
            polls: 0,
            completions: Vec::new(),
            alone_since: None,
            failure: None,
            contact: None,
        };
        for mut arrival in arrivals {
            if start.peers.iter().any(|(peer, _)| *peer == arrival.unit) {
                mirrors.status.checks.add_peer(arrival.unit, arrival.ahead.take());
            }
            mirrors.connect(arrival);
        }
        let is_missing =
            |index: &usize| mirrors.quorum.is_mirror(*index) && mirrors.members[*index].connection.is_none();
        let missing = (0..mirrors.members.len()).filter(is_missing);
        let missing = missing.map(|index| mirrors.quorum.unit(index)).collect();
        mirrors.status.checks.set_missing(missing);
        mirrors.lead = mirrors.quorum.index_of(unit).unwrap_or_default();
        mirrors.members[mirrors.lead].gets_operations = true;
        for (unit, is_restarted) in start.peers {
            let index = mirrors.quorum.index_of(unit);
            let index = index.filter(|index| mirrors.members[*index].connection.is_some());
            mirrors.peers.extend(index.map(|index| Peer {
                index,
                is_restarted,
                differences: Vec::new(),
            }));
        }
        mirrors
    }

    /// Adds a connected member.
    fn connect(&mut self, arrival: Arrival) {
        let Some(index) = self.quorum.index_of(arrival.unit) else {
            self.unlisted.retain(|known| known.unit != arrival.unit);
            self.unlisted.push(arrival);
            self.unlisted.truncate(MAX_MEMBERS);
            return;
        };
        if self.silent(LATE).contains(index) && !self.quorum.in_sync().contains(index) {
            self.lose(
                index,
                &Loss::Silent("a new connection replaces a silent one".to_owned()),
            );
        }
        if self.members[index].is_short {
            self.lose(
                index,
                &Loss::Other("a new connection replaces a short one".to_owned()),
            );
        }
        if self.members[index].connection.is_some() {
            return;
        }
        // R4: a later view than the one by which the lead was chosen may say that the lead lacks
        // sets. Such a member counts only in another choice, or once a view of this owner is
        // settled without it. It is asked again after a while.
        let order = arrival.newest_view().map(View::order);
        if self.quorum.awaited().is_none() && order > Some(self.chosen_by.order()) {
            return;
        }
        let spare_copy = arrival.spare_copy();
        let standing = Standing::of(&arrival);
        let key = arrival.data.key;
        let mut connection = Connection::new(arrival.endpoint, key, spare_copy);
        self.quorum
            .connected(index, connection.incarnation, order.is_some());
        if let Some(events) = &self.events
            && !events.add(&*connection.endpoint)
        {
            // Without a descriptor, as in the simulation, all members are polled.
            self.events = None;
        }
        // While the region is still being read, so that the owner need not wait for it later.
        let begun = connection.begin();
        self.members[index] = Member {
            address: arrival.address,
            connection: Some(connection),
            is_short: self.quorum.is_mirror(index) && arrival.data.len < self.len,
            standing,
            ..Member::default()
        };
        if let Err(error) = begun {
            self.lose(index, &Loss::of(&error));
        }
    }

    /// Runs an action on the connection of a member, if it has one.
    fn attempt(&mut self, index: usize, act: impl FnOnce(&mut Connection) -> Result<(), FabricError>) {
        if let Some(connection) = &mut self.members[index].connection
            && let Err(error) = act(connection)
        {
            self.lose(index, &Loss::of(&error));
        }
    }

    /// The connected members for which `is` holds.
    fn connected(&self, is: impl Fn(&Connection) -> bool) -> Members {
        let indices = self
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.connection.as_ref().is_some_and(&is));
        indices.map(|(index, _)| index).collect()
    }

    /// The members that get the owner's operations.
    fn writing(&self) -> Members {
        let indices = self
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.gets_operations);
        indices.map(|(index, _)| index).collect()
    }

    /// The mirrors that must complete an operation before the caller is told; `None` while no view
    /// of this owner is settled. These are the mirrors of R1, and one that is far behind while it
    /// is resynced. Before the first write, only the lead.
    fn awaited(&self) -> Option<Members> {
        if !self.owns || is_made("mirror-not-awaited") {
            return Some(Members::one(self.lead));
        }
        // A late mirror is not awaited: it is dropped instead.
        let resyncing = self.writing().without(self.late());
        let behind = resyncing.and(self.connected(Connection::is_far_behind));
        self.quorum.awaited().map(|awaited| awaited.or(behind))
    }

    /// Drops a member's connection. A mirror in sync stays awaited until a view without it is
    /// settled; `reconcile_view` posts that view.
    fn lose(&mut self, index: usize, why: &Loss) {
        let member = &mut self.members[index];
        if member.connection.take().is_none() {
            return;
        }
        tracing::warn!(region = %self.region, unit = member.address, ?why, "lost a member");
        (member.gets_operations, member.late_since) = (false, None);
        if let Loss::Fenced(generation) = why
            && !self.quorum.is_summons(index, *generation)
        {
            member.fenced_by = Some(*generation);
        }
        if let Loss::Silent(_) = why {
            self.doubt_hearing();
        }
        self.log_loss(index, why);
        self.peers.retain(|peer| peer.index != index);
        self.resync.take_if(|resync| resync.target == index);
        self.repairs.forget(index);
        if index == self.lead {
            self.hand_over_lead(self.quorum.in_sync().and(self.writing()));
        }
    }

    /// Marks the endpoint as failed, so that further operations are refused: as fenced if at least
    /// half of the members have fenced this owner. A later connection starts from scratch.
    fn fail(&mut self, why: &str) {
        let fenced = self.members.iter().filter_map(|member| member.fenced_by);
        let is_fenced = 2 * fenced.clone().count() >= self.members.len();
        let loss = match fenced.max().filter(|_| is_fenced) {
            Some(generation) => Loss::Fenced(generation),
            None => Loss::Other(why.to_owned()),
        };
        self.failure.get_or_insert(loss);
    }

    fn check(&self) -> Result<(), FabricError> {
        self.failure.as_ref().map_or(Ok(()), |loss| Err(loss.error()))
    }

    /// Blocks until a member may have answered.
    fn pause(&self, most: Duration) {
        match &self.events {
            Some(events) => events.wait(most),
            None => std::thread::sleep(most.min(BETWEEN_POLLS)),
        }
    }

    /// Numbers an operation, and posts it to the mirrors that get operations. The first write or
    /// persist runs `own` before that, which blocks.
    ///
    /// Only mirrors in sync borrow from the `buffers`, because no completion waits for the others.
    fn post(&mut self, operation: Operation<'_>, buffers: &[Buffer]) -> Result<OpId, FabricError> {
        self.check()?;
        let changes = matches!(operation, Operation::Write(..) | Operation::Persist(..));
        if changes && !self.owns {
            self.own()?;
        }
        let number = self.ops.push();
        let in_sync = self.quorum.in_sync();
        self.borrowers = self.borrowers.or(in_sync);
        for index in 0..self.members.len() {
            let member = &self.members[index];
            if member.late_since.is_some()
                && member.connection.as_ref().is_some_and(Connection::is_far_behind)
            {
                self.lose(index, &Loss::Silent("it is too far behind".to_owned()));
            }
            if self.members[index].gets_operations {
                let buffers = if in_sync.contains(index) { buffers } else { &[] };
                self.attempt(index, |connection| {
                    connection.post_from(Sent::Op(number), operation, buffers)
                });
            }
        }
        if let Operation::Write(offset, parts) = operation {
            self.tell_witnesses(offset, parts);
            let written = offset..offset + parts.iter().map(|part| part.len() as u64).sum::<u64>();
            self.repairs.note_write(written.clone());
            if let Some(resync) = &mut self.resync {
                resync.note_write(written, parts);
            }
        }
        Ok(OpId(number))
    }

    /// Takes the caller's memory back from all mirrors but these. A mirror whose adapter is still
    /// sending from it is dropped, since it could otherwise get bytes that the caller has changed.
    fn end_loans_except(&mut self, awaited: Members) {
        while let Some(index) = self.borrowers.without(awaited).first() {
            self.borrowers = self.borrowers.without(Members::one(index));
            self.attempt(index, |connection| connection.endpoint.end_loans());
        }
    }
}

/// R8: how much of a write may be done, if it would also overwrite a view. When the device cannot
/// read a control block, the owner writes its page whole.
fn len_before_view(offset: u64, parts: &[IoSlice<'_>]) -> Option<usize> {
    let view = VIEW_OFFSETS.into_iter().find(|view| offset < *view)?;
    let end = offset + parts.iter().map(|part| part.len() as u64).sum::<u64>();
    let is_cut = end > view && end <= view + BLOCK_BYTES / 2;
    is_cut.then(|| usize::try_from(view - offset).expect("less than a page"))
}

impl Endpoint for Mirrors {
    fn session(&self) -> &SessionInfo {
        &self.session
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        self.post_write_from(key, offset, parts, &[])
    }

    fn post_write_from(
        &mut self,
        _: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        let Some(len) = len_before_view(offset, parts) else {
            return self.post(Operation::Write(offset, parts), buffers);
        };
        let bytes = parts.iter().flat_map(|part| part.iter().copied());
        let bytes: Vec<u8> = bytes.take(len).collect();
        self.post(Operation::Write(offset, &[IoSlice::new(&bytes)]), &[])
    }

    fn borrows(&self) -> bool {
        let borrowing = self.connected(|connection| connection.endpoint.borrows());
        !borrowing.and(self.writing()).is_empty()
    }

    fn end_loans(&mut self) -> Result<(), FabricError> {
        self.end_loans_except(Members::default());
        self.check()
    }

    fn post_read(&mut self, _: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.post(Operation::Read(offset, len), &[])
    }

    fn post_checksum(&mut self, _: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.post(Operation::Checksum(offset, len), &[])
    }

    fn post_persist(&mut self, _: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.post(Operation::Persist(offset, len), &[])
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        for index in 0..self.members.len() {
            self.attempt(index, |connection| connection.endpoint.flush());
        }
        self.watch_output();
        self.check()
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        self.advance();
        self.note_contact();
        let before = completions.len();
        if let Some(awaited) = self.awaited() {
            self.end_loans_except(awaited);
            completions.extend(std::iter::from_fn(|| self.ops.pop(awaited)));
        }
        match completions.len() - before {
            0 => self.check().map(|()| 0),
            count => Ok(count),
        }
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        if !self.owns {
            self.prefetch()?;
        }
        let begun = Instant::now();
        let mut count = self.poll(completions)?;
        if count == 0
            && self.ops.len() > 0
            && self.events.is_some()
            && let Some(turn) = self.spinner.turn(begun, timeout)
        {
            while count == 0 && turn.next_look().is_some() {
                count = self.poll(completions)?;
            }
        }
        while count == 0
            && let Some(left) = timeout.checked_sub(begun.elapsed())
            && !left.is_zero()
        {
            self.pause(BLOCK.min(left));
            count = self.poll(completions)?;
        }
        self.spinner.observe(begun.elapsed());
        Ok(count)
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        // What is in flight for a mirror that is being resynced must complete first.
        self.pauses_resync = true;
        loop {
            self.advance();
            self.check()?;
            if self.connected(Connection::is_idle).contains(self.lead) {
                break;
            }
            if self.silent(LONG_SILENCE).contains(self.lead) {
                self.lose(self.lead, &Loss::Silent("it does not answer".to_owned()));
            }
            self.pause(BLOCK);
        }
        self.pauses_resync = false;
        let lead = self.lead;
        let Some(connection) = &mut self.members[lead].connection else {
            return Err(Loss::Other("no mirror can be reached".to_owned()).error());
        };
        // Only the key of the data differs between members.
        let key = if key == self.data_key {
            connection.key()
        } else {
            key
        };
        let read = connection.endpoint.read(key, offset, into, arrived);
        if let Err(error) = &read {
            self.lose(lead, &Loss::of(error));
            self.reconcile_view();
        }
        read
    }

    fn outstanding(&self) -> usize {
        self.ops.len()
    }

    fn track_contact(&mut self, contact: &Contact) {
        self.contact.get_or_insert_with(|| contact.clone());
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        self.events.as_ref().map(Events::as_fd)
    }

    fn max_op_bytes(&self) -> u32 {
        let connections = self
            .members
            .iter()
            .filter_map(|member| member.connection.as_ref());
        connections
            .map(|connection| connection.endpoint.max_op_bytes())
            .min()
            .unwrap_or(1 << 20)
    }
}
