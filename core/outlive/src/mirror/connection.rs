//! The owner's connection to one member, and what is in flight on it.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::{Duration, Instant};

use outlive_fabric::verbs::Buffer;
use outlive_fabric::{Completion, Contact, Endpoint, FabricError, OpId, RemoteKey};
use outlive_layout::FloorRecord;
use outlive_layout::bugs::is_made;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, WITNESS_BYTES};

use super::events::Events;
use super::pace::Pace;
use super::timeouts::LONG_SILENCE;

/// How much a mirror that no acknowledgement waits for may lag behind, in operations and in written
/// bytes. Well below what the connection has room for, so that a post never waits for it.
const MAX_LAG: (usize, u64) = (1024, 16 << 20);

/// An operation on the region's data.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation<'a> {
    Write(u64, &'a [IoSlice<'a>]),
    Read(u64, u32),
    Checksum(u64, u32),
    Persist(u64, u64),
}

/// What an operation in flight is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// The owner's operation of this number.
    Op(u64),
    /// Makes persistent what the connection found. R8: before that, nothing is written.
    Found,
    /// A step of keeping a mirror in sync when the owner begins.
    Aligning,
    /// The probe with this number.
    Probe(u64),
    /// A read of both copies of the view.
    Views,
    /// A floor record for a witness.
    Floor,
    /// A view, without its flush.
    ViewPart,
    /// With it, the member has confirmed the view of this number.
    View(u64),
    /// An operation of the resync with this number.
    Resync(u64, ForResync),
    /// A read of a survey.
    Surveyed,
    /// The checksum of a repair.
    Patched,
    /// A copied piece, a repair or a gap record, or a flush of these.
    Copied,
}

/// What a resync waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForResync {
    /// A read for its plan.
    Plan,
    /// The checksum of a piece.
    Sum(u64),
    /// The bytes of a piece, from the lead.
    Piece(u64),
    /// The checksum of a piece that was copied.
    Check,
    /// The final flush.
    Flush,
}

/// See the module.
pub(super) struct Connection {
    pub(super) endpoint: Box<dyn Endpoint>,
    key: RemoteKey,
    pub(super) incarnation: u64,
    /// Whether the unit's medium can persist.
    pub(super) persists: bool,
    in_flight: VecDeque<InFlight>,
    /// The bytes that those operations write.
    bytes: u64,
    pub(super) pace: Pace,
    /// When an operation last completed.
    pub(super) progressed: Instant,
    /// When the unit last heard this owner, if that is tracked.
    pub(super) contact: Contact,
    watches_output: bool,
    /// Whether something was posted since the last poll. The next one would send it.
    has_posted: bool,
    /// Whether everything that the connection found is persistent.
    pub(super) is_ready: bool,
    /// The copy of the view that may be overwritten: the other one holds the newest view that the
    /// member has confirmed (R8).
    spare_copy: usize,
    /// The last view that was written, and how often the member has confirmed it. It is written to
    /// both places, one after the other.
    view: (u64, [u8; VIEW_BYTES]),
    confirmed: u64,
    /// The last probe that was sent to the member, and the last that it has answered.
    pub(super) probed: u64,
    pub(super) answered: u64,
    /// The last floor record that was sent to a witness.
    pub(super) floor: Option<FloorRecord>,
}

/// An operation that has not completed.
pub(super) struct InFlight {
    pub(super) sent: Sent,
    bytes: u64,
    /// When it was posted, if it is a flush of the owner.
    pub(super) flushes_since: Option<Instant>,
}

type Posted = Result<(), FabricError>;

impl Connection {
    pub(super) fn new(mut endpoint: Box<dyn Endpoint>, key: RemoteKey, spare_copy: usize) -> Self {
        // Otherwise a silent unit would hold up the others as soon as its socket is full.
        endpoint.keep_unsent();
        endpoint.set_timeout(LONG_SILENCE);
        let session = endpoint.session();
        Self {
            key,
            incarnation: session.incarnation,
            persists: session.persist.is_some(),
            in_flight: VecDeque::new(),
            bytes: 0,
            pace: Pace::default(),
            progressed: Instant::now(),
            contact: Contact::default(),
            watches_output: false,
            has_posted: false,
            is_ready: false,
            spare_copy,
            view: (0, [0; VIEW_BYTES]),
            confirmed: 0,
            probed: 0,
            answered: 0,
            floor: None,
            endpoint,
        }
    }

    pub(super) fn key(&self) -> RemoteKey {
        self.key
    }

    /// Makes persistent what is there. The connection is ready after that.
    pub(super) fn begin(&mut self) -> Posted {
        if !self.persists {
            self.is_ready = true;
            return Ok(());
        }
        self.post(Sent::Found, Operation::Persist(0, WITNESS_BYTES))
    }

    pub(super) fn post(&mut self, sent: Sent, operation: Operation<'_>) -> Posted {
        self.post_from(sent, operation, &[])
    }

    /// As [`post`](Self::post). A write may borrow from the `buffers`.
    pub(super) fn post_from(&mut self, sent: Sent, operation: Operation<'_>, buffers: &[Buffer]) -> Posted {
        let (endpoint, key) = (&mut self.endpoint, self.key);
        let bytes = match operation {
            Operation::Write(_, parts) => parts.iter().map(|part| part.len() as u64).sum(),
            _ => 0,
        };
        let _: OpId = match operation {
            Operation::Write(offset, parts) => endpoint.post_write_from(key, offset, parts, buffers),
            Operation::Read(offset, len) => endpoint.post_read(key, offset, len),
            Operation::Checksum(offset, len) => endpoint.post_checksum(key, offset, len),
            Operation::Persist(offset, len) => endpoint.post_persist(key, offset, len),
        }?;
        let flushes_since =
            matches!((sent, operation), (Sent::Op(_), Operation::Persist(..))).then(Instant::now);
        self.in_flight.push_back(InFlight {
            sent,
            bytes,
            flushes_since,
        });
        self.bytes += bytes;
        self.has_posted = true;
        Ok(())
    }

    /// Whether a view of this number is still to be written here.
    pub(super) fn lacks_view(&self, number: u64) -> bool {
        self.view.0 < number
    }

    /// Whether the member has confirmed a view over this connection.
    pub(super) fn has_view(&self) -> bool {
        self.confirmed > 0
    }

    /// Writes a view. An earlier one that was not confirmed is overwritten.
    pub(super) fn post_view(&mut self, number: u64, view: [u8; VIEW_BYTES]) -> Posted {
        self.view = (number, view);
        self.write_view()
    }

    fn write_view(&mut self) -> Posted {
        let (number, view) = self.view;
        let offset = VIEW_OFFSETS[self.spare_copy];
        let write = [IoSlice::new(&view)];
        if !self.persists || is_made("view-before-persist") {
            return self.post(Sent::View(number), Operation::Write(offset, &write));
        }
        self.post(Sent::ViewPart, Operation::Write(offset, &write))?;
        self.post(Sent::View(number), Operation::Persist(offset, VIEW_BYTES as u64))
    }

    /// The unit has answered with a view's number. Returns whether that confirms the view. R8: it
    /// does not, if a later view was written over the same copy. A confirmed view is written over
    /// the other copy, too.
    pub(super) fn view_written(&mut self, number: u64) -> Result<bool, FabricError> {
        if number != self.view.0 || number == self.confirmed {
            return Ok(false);
        }
        self.confirmed = number;
        self.spare_copy = 1 - self.spare_copy;
        self.write_view()?;
        Ok(true)
    }

    /// Takes the oldest operation in flight, which has completed.
    pub(super) fn completed(&mut self) -> Option<InFlight> {
        self.in_flight.pop_front().inspect(|it| self.bytes -= it.bytes)
    }

    /// Number of the owner's oldest operation in flight.
    pub(super) fn oldest_op(&self) -> Option<u64> {
        self.in_flight.iter().find_map(|it| match it.sent {
            Sent::Op(number) => Some(number),
            _ => None,
        })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn is_aligning(&self) -> bool {
        self.in_flight.iter().any(|it| it.sent == Sent::Aligning)
    }

    /// How long a request to the unit has been outstanding without a sign of life.
    pub(super) fn silent_for(&self) -> Duration {
        if self.is_idle() {
            return Duration::ZERO;
        }
        self.endpoint.silent_for()
    }

    /// Whether it has reached [`MAX_LAG`].
    pub(super) fn is_far_behind(&self) -> bool {
        self.in_flight.len() > MAX_LAG.0 || self.bytes > MAX_LAG.1
    }

    /// Whether it has a quarter of [`MAX_LAG`] in the owner's operations.
    pub(super) fn lags(&self) -> bool {
        let is_owners = |it: &&InFlight| matches!(it.sent, Sent::Op(_));
        self.in_flight.iter().filter(is_owners).count() > MAX_LAG.0 / 4
    }

    /// Registers with the poller whether the connection waits for room to send.
    pub(super) fn watch_output(&mut self, events: &Events) {
        let has_unsent = self.endpoint.has_unsent();
        if has_unsent != self.watches_output {
            events.watch_output(&*self.endpoint, has_unsent);
            self.watches_output = has_unsent;
        }
    }

    /// Sends what was posted since the last poll, for a caller that may now block.
    pub(super) fn send_posted(&mut self) -> Posted {
        if std::mem::take(&mut self.has_posted) {
            self.endpoint.flush()?;
        }
        Ok(())
    }

    pub(super) fn poll(&mut self, completions: &mut Vec<Completion>) -> Posted {
        self.has_posted = false;
        if self.endpoint.poll(completions)? > 0 {
            self.progressed = Instant::now();
        }
        Ok(())
    }
}
