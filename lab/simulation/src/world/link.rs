//! A data connection whose owner can be killed at any time. It also checks the sets that the owner
//! sends.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outlive_fabric::sim::SimEndpoint;
use outlive_fabric::testing::{Interpose, Interposed, Post};
use outlive_fabric::{
    AccessInfo, Completion, Endpoint, ExposedPart, FabricError, OpId, Outcome, Pulse, RemoteKey, SessionInfo,
    Ticket,
};
use outlive_layout::control::CONTROL_MAGIC;
use outlive_layout::set::{SET_HEADER_BYTES, SET_MAGIC};
use outlive_layout::view::{VIEW_OFFSETS, View};
use outlive_layout::{RegionId, SetHeader};

use super::actor::Actor;
use super::delays::Handshake;
use super::judge::violation;
use super::networks::Networks;
use crate::machine;

/// Longest sleep between two polls, since other actors may stop the connection meanwhile.
const LONGEST_NAP: Duration = Duration::from_micros(300);
/// Shortest sleep. A transfer is carried out in pieces, and a poll after each piece would take most
/// of a run's time.
const SHORTEST_NAP: Duration = Duration::from_micros(15);
/// The headers of an operation and of its answer.
const OPERATION_BYTES: u64 = 32 + 16;
/// The headers of IP, TCP and TLS in each direction, and a bare acknowledgement.
const ROUND_TRIP_BYTES: u64 = 2 * (52 + 22) + 52;

pub(super) struct Watched {
    networks: Arc<Networks>,
    /// The actor that opened the connection, and the unit at the other end.
    of: Actor,
    unit: u8,
    /// The memory that the connection may write to.
    own: Option<AccessInfo>,
    floors: Floors,
    /// Bytes that were read or summed since a backup became the owner over this connection. `None`
    /// before that, and after its first write.
    takeover_bytes: Option<u64>,
}

/// The sets that this connection has sent, and which of them are committed. The floor in a later
/// set may only cover committed sets.
#[derive(Default)]
struct Floors {
    /// Sets that were sent and are not known to be placed.
    sent: BTreeMap<OpId, u64>,
    /// Sets that are placed but not yet persistent.
    placed: BTreeMap<u64, OpId>,
    /// Where the last set was written.
    last_offset: u64,
    /// Persists in progress.
    persists: BTreeMap<OpId, ()>,
    /// Whether the connection has persisted sets, so that a commit means persistent and not only
    /// placed.
    persistent: bool,
}

impl Watched {
    pub(super) fn over(
        inner: SimEndpoint,
        networks: Arc<Networks>,
        of: Actor,
        unit: u8,
    ) -> Box<dyn Endpoint> {
        let hooks = Self {
            own: writable(inner.session()),
            networks,
            of,
            unit,
            floors: Floors::default(),
            takeover_bytes: None,
        };
        let inner = Box::new(inner);
        Box::new(Interposed { hooks, inner })
    }

    /// The simulated fabric fails a call to a silent unit immediately. A real one waits, as it does
    /// for a read.
    fn await_unit(&mut self, inner: &mut SimEndpoint) -> Result<(), FabricError> {
        let is_silent = self.networks.has_hosts && !self.networks.passes(self.of, Actor::Unit(self.unit));
        let key = inner.session().access.first().map(|access| access.key);
        if let Some(key) = key.filter(|_| is_silent && inner.outstanding() == 0) {
            machine::uninterrupted(|| inner.post_read(key, 0, 0))?;
            self.wait(inner, &mut Vec::new(), Duration::MAX)?;
        }
        Ok(())
    }

    fn count_view(&self, offset: u64, parts: &[IoSlice<'_>]) {
        let own = self.own.as_ref().filter(|_| VIEW_OFFSETS.contains(&offset));
        let view = own.and_then(|own| View::decode(RegionId(own.region.0), parts.first()?));
        if view.is_some_and(|view| view.members.iter().filter(|member| member.in_sync).count() == 1) {
            self.networks.views_of_one.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn sent(&mut self, op: OpId, key: RemoteKey, offset: u64, parts: &[IoSlice<'_>]) {
        // One of several units also gets what its mirror has missed.
        let is_alone = self.networks.units == 1;
        let Some(own) = self.own.as_ref().filter(|own| own.key == key && is_alone) else {
            return;
        };
        let bytes = parts.iter().flat_map(|part| part.iter().copied());
        let first: Vec<u8> = bytes.take(SET_HEADER_BYTES).collect();
        if let Some((generation, sequence, floor)) = sealed(&first) {
            self.networks
                .judge
                .sealed(self.unit, own.region, own.generation, generation, sequence);
            self.floors.posted(op, sequence, floor);
            self.floors.last_offset = offset;
        }
        if first.starts_with(&CONTROL_MAGIC) {
            // The region grows. This copies its sets and makes them persistent at every level, and
            // no other set is in progress.
            self.floors = Floors::default();
        }
    }
}

/// The memory that a connection with this session may write to.
fn writable(session: &SessionInfo) -> Option<AccessInfo> {
    let mut access = session.access.iter();
    let data = access.find(|access| access.part == ExposedPart::Data);
    data.filter(|access| access.rights.allows_write()).cloned()
}

impl Floors {
    fn posted(&mut self, op: OpId, sequence: u64, floor: u64) {
        let unplaced = self.sent.values().copied().min();
        let unpersisted = self.placed.keys().next().copied().filter(|_| self.persistent);
        if let Some(open) = unplaced
            .into_iter()
            .chain(unpersisted)
            .min()
            .filter(|open| *open <= floor)
        {
            violation(
                "floor-above-commit",
                format!("set {sequence} carries floor {floor}, and set {open} is not committed"),
            );
        }
        self.sent.insert(op, sequence);
    }

    fn completed(&mut self, completion: &Completion) {
        match &completion.result {
            Ok(Outcome::Placed) => {
                if let Some(sequence) = self.sent.remove(&completion.op) {
                    self.placed.insert(sequence, completion.op);
                }
            }
            Ok(Outcome::Persistent(_)) => {
                self.persists.remove(&completion.op);
                self.placed.retain(|_, op| *op > completion.op);
            }
            _ => {}
        }
    }
}

/// Generation, sequence number and floor of a set, if the bytes begin with one.
fn sealed(bytes: &[u8]) -> Option<(u64, u64, u64)> {
    let header = bytes.get(..SET_HEADER_BYTES)?;
    let number = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));
    // These fields follow magic, version, kind, flags, four reserved bytes and region.
    header
        .starts_with(&SET_MAGIC)
        .then(|| (number(32), number(40), number(80)))
}

const _: () = {
    // The offsets above are only valid for this header length.
    assert!(SET_HEADER_BYTES == 112);
    let _ = size_of::<SetHeader>();
};

impl Interpose<SimEndpoint> for Watched {
    fn post(&mut self, inner: &mut SimEndpoint, post: Post<'_>) -> Result<OpId, FabricError> {
        if self.own.is_none() {
            let packets = if inner.outstanding() == 0 {
                ROUND_TRIP_BYTES
            } else {
                0
            };
            let read = if let Post::Read(_, _, len) = post { len } else { 0 };
            let bytes = packets + OPERATION_BYTES + u64::from(read);
            self.networks.reader_bytes.fetch_add(bytes, Ordering::SeqCst);
        }
        let op = machine::uninterrupted(|| post.on(inner))?;
        match post {
            Post::Write(key, offset, parts) => {
                self.count_view(offset, parts);
                self.takeover_bytes = None;
                self.sent(op, key, offset, parts);
            }
            Post::Persist(_, offset, len) => {
                // A snapshot is flushed at either level.
                let covers_sets = (offset..offset + len).contains(&self.floors.last_offset);
                self.floors.persistent |=
                    covers_sets && !(self.floors.sent.is_empty() && self.floors.placed.is_empty());
                self.floors.persists.insert(op, ());
            }
            Post::Read(_, _, len) | Post::Checksum(_, _, len) => {
                if let Some(bytes) = &mut self.takeover_bytes {
                    *bytes += u64::from(len);
                    self.networks.largest_takeover.fetch_max(*bytes, Ordering::SeqCst);
                }
            }
        }
        Ok(op)
    }

    fn flush(&mut self, inner: &mut SimEndpoint) -> Result<(), FabricError> {
        machine::uninterrupted(|| inner.flush())
    }

    fn poll(
        &mut self,
        inner: &mut SimEndpoint,
        completions: &mut Vec<Completion>,
    ) -> Result<usize, FabricError> {
        let before = completions.len();
        let polled = machine::uninterrupted(|| inner.poll(completions));
        for completion in &completions[before..] {
            self.floors.completed(completion);
        }
        polled
    }

    /// Sleeps without holding the network's lock, so that the waiting thread can be killed.
    fn wait(
        &mut self,
        inner: &mut SimEndpoint,
        completions: &mut Vec<Completion>,
        timeout: Duration,
    ) -> Result<usize, FabricError> {
        let deadline = machine::now().saturating_add(timeout);
        loop {
            let count = self.poll(inner, completions)?;
            let now = machine::now();
            if count > 0 || now >= deadline {
                return Ok(count);
            }
            let due = machine::uninterrupted(|| inner.next_due());
            let nap = due.map_or(LONGEST_NAP, |due| due.saturating_sub(now));
            let nap = nap.clamp(SHORTEST_NAP, LONGEST_NAP);
            std::thread::sleep(nap.min(deadline - now));
        }
    }

    fn pulse(&mut self, inner: &mut SimEndpoint, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.await_unit(inner)?;
        machine::uninterrupted(|| inner.pulse(key))
    }

    fn redeem(&mut self, inner: &mut SimEndpoint, ticket: &Ticket) -> Result<(), FabricError> {
        let handshake = Handshake::Redeem(self.of, self.unit);
        self.networks.ticket_delays.await_arrival(handshake, ticket);
        self.await_unit(inner)?;
        machine::uninterrupted(|| {
            inner.redeem(ticket)?;
            self.networks
                .judge
                .let_in(self.unit, inner.session().incarnation, ticket, self.of);
            Ok::<_, FabricError>(())
        })?;
        self.own = writable(inner.session());
        self.takeover_bytes = self.own.as_ref().map(|_| 0);
        self.floors = Floors::default();
        Ok(())
    }
}
