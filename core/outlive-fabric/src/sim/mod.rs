//! A deterministic fabric in one process, without threads or sockets. It uses virtual time or
//! follows a clock.
//!
//! A [`Network`] holds targets and connections. Messages travel for a seeded time, and operations
//! are carried out in steps. A write is placed piece by piece at 8-byte boundaries, so that a stop,
//! a lost connection or another connection's read can happen in the middle of it. Time moves only
//! while a caller waits, polls, or [`advances`](Network::advance) it. The same seed and the same
//! calls give the same run.
//!
//! A network [`in_real_time`](Network::in_real_time) follows the system's clock instead. A waiting
//! thread sleeps until the next event is due, and every thread that uses the network carries out
//! the events that are due. Under a simulated clock that is deterministic, too.
//!
//! Faults: [`lose`](Network::lose), [`lose_after`](Network::lose_after) some bytes,
//! [`abandon`](Network::abandon) as a killed initiator does, [`partition`](Network::partition),
//! [`hold`](Network::hold) one direction and [`heal`](Network::heal),
//! [`shut_down`](Network::shut_down), [`slow_persists`](Network::slow_persists), and [`Stray`]
//! messages that travel far longer than others. An exposure must not stop connections from inside
//! its calls.

mod endpoint;
mod link;
mod world;

use std::ops::RangeInclusive;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub use endpoint::SimEndpoint;
use link::SimConnection;
use world::World;

use crate::proof::{Handshake, UNBOUND};
use crate::tcp::handshake::messages::VERSION;
use crate::{
    Admission, Admitted, Connection, ConnectionId, FabricError, Pulse, Refusal, RemoteKey, SessionInfo,
    Ticket,
};

/// The shortest wait in real time. It ensures that time passes under a clock that moves only while
/// all threads wait.
const SHORTEST_NAP: Duration = Duration::from_micros(1);

/// The behaviour of a simulated network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimOptions {
    /// The seed of all random decisions.
    pub seed: u64,
    /// The time that a message travels, one way.
    pub latency: RangeInclusive<Duration>,
    /// Messages with a far longer latency.
    pub stray: Option<Stray>,
    /// The duration of one step of an operation.
    pub step: Duration,
    /// A step places or reads at most this many bytes.
    pub piece_bytes: u64,
    /// An endpoint gives up after this long without an answer.
    pub op_timeout: Duration,
    /// Operations that may be in flight.
    pub window_ops: usize,
    /// Longest single read or write.
    pub max_op_bytes: u32,
}

impl Default for SimOptions {
    fn default() -> Self {
        Self {
            seed: 0,
            latency: Duration::from_micros(2)..=Duration::from_micros(20),
            stray: None,
            step: Duration::from_nanos(500),
            piece_bytes: 16 << 10,
            op_timeout: Duration::from_secs(10),
            window_ops: 4096,
            max_op_bytes: 16 << 20,
        }
    }
}

/// Some messages travel far longer than the others. Later messages of the same connection do not
/// overtake them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// About one message in this many is a stray.
    pub one_in: u64,
    /// The time that it travels, one way.
    pub latency: RangeInclusive<Duration>,
}

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Requests.
    ToTarget,
    /// Answers, and the notice that the connection ended.
    ToInitiator,
}

/// Names a target in a [`Network`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SimAddress(pub u64);

/// Whether an initiator checks the target's proof before it sends its own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    Proven,
    Blind,
}

/// The simulated network. Clones are the same network.
#[derive(Clone)]
pub struct Network {
    shared: Arc<Shared>,
}

type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

struct Shared {
    world: Mutex<World>,
    /// Signalled when a connection ends, or can continue, earlier than scheduled.
    changed: Condvar,
    /// The clock that a network in real time follows.
    clock: Option<Clock>,
}

impl Network {
    /// A network without targets, at time 0.
    pub fn new(options: SimOptions) -> Self {
        Self::with(options, None)
    }

    /// A network that follows the system clock.
    pub fn in_real_time(options: SimOptions) -> Self {
        let began = Instant::now();
        Self::following(options, move || began.elapsed())
    }

    /// A network that follows `clock`, which must never go back. Waiting threads sleep by the
    /// system's clock.
    pub fn following(options: SimOptions, clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self::with(options, Some(Box::new(clock)))
    }

    fn with(options: SimOptions, clock: Option<Clock>) -> Self {
        Self {
            shared: Arc::new(Shared {
                world: Mutex::new(World::new(options)),
                changed: Condvar::new(),
                clock,
            }),
        }
    }

    /// Makes `admission` reachable.
    pub fn serve(&self, admission: Arc<dyn Admission>) -> SimAddress {
        self.world().add_target(admission)
    }

    /// Connects to a target and redeems a ticket, with the same proofs as on a real network.
    ///
    /// # Errors
    /// [`FabricError::Connect`] when the target is gone, [`FabricError::Refused`] with its reason,
    /// [`FabricError::Impostor`] when it cannot prove that it is the ticket's target.
    pub fn connect(&self, address: SimAddress, ticket: &Ticket) -> Result<SimEndpoint, FabricError> {
        self.greet(address, ticket, Trust::Proven)
    }

    /// As [`connect`](Self::connect), but as a hostile initiator does: sends its own proof even if
    /// the target's proof is wrong.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect), never [`FabricError::Impostor`].
    pub fn connect_blindly(&self, address: SimAddress, ticket: &Ticket) -> Result<SimEndpoint, FabricError> {
        self.greet(address, ticket, Trust::Blind)
    }

    fn greet(&self, address: SimAddress, ticket: &Ticket, trust: Trust) -> Result<SimEndpoint, FabricError> {
        let gone = || FabricError::Connect {
            address: format!("sim:{}", address.0),
            source: std::io::ErrorKind::ConnectionRefused.into(),
        };
        // The challenge takes one round trip before the two sides trust each other.
        self.let_travel();
        let (admission, id) = self.world().reserve(address).ok_or_else(gone)?;
        let connection: Arc<dyn Connection> = Arc::new(SimConnection::new(self.clone(), id));
        match self.admit(admission.as_ref(), ticket, connection, trust) {
            Err(error) => {
                self.world().forget(id);
                Err(error)
            }
            Ok(admitted) => {
                let session = admitted.session.clone();
                self.world().open(id, admitted);
                self.let_travel();
                Ok(SimEndpoint::new(self.clone(), id, session))
            }
        }
    }

    /// Asks the target of a connection for the pulse of the writer of the region that `key`
    /// exposes. Runs outside the lock, because the writer is another connection, whose pulse takes
    /// the lock.
    fn pulse_of_writer(&self, id: ConnectionId, key: RemoteKey) -> Result<Pulse, FabricError> {
        self.let_travel();
        let exposure = self.world().exposure_of(id);
        let exposure = exposure.ok_or_else(|| FabricError::Lost(std::io::ErrorKind::TimedOut.into()))?;
        let pulse = exposure.pulse(key).map_err(FabricError::Refused)?;
        self.let_travel();
        Ok(pulse)
    }

    /// Redeems another ticket on an existing connection. Returns its new access.
    fn redeem(&self, id: ConnectionId, ticket: &Ticket) -> Result<SessionInfo, FabricError> {
        self.let_travel();
        let admission = self.world().reached_by(id);
        let admission = admission.ok_or_else(|| FabricError::Lost(std::io::ErrorKind::TimedOut.into()))?;
        let connection: Arc<dyn Connection> = Arc::new(SimConnection::new(self.clone(), id));
        let admitted = self.admit(admission.as_ref(), ticket, connection, Trust::Proven)?;
        let session = admitted.session.clone();
        self.world().open(id, admitted);
        self.let_travel();
        Ok(session)
    }

    /// Checks the proofs and admits, outside the lock: an admission may stop other connections.
    fn admit(
        &self,
        admission: &dyn Admission,
        ticket: &Ticket,
        connection: Arc<dyn Connection>,
        trust: Trust,
    ) -> Result<Admitted, FabricError> {
        let proven = self.prove(admission, ticket, &connection, trust)?;
        let admitted = admission.admit(&proven, connection);
        admitted.map_err(FabricError::Refused)
    }

    /// Checks both sides' proofs. Returns the ticket as the target knows it.
    fn prove(
        &self,
        admission: &dyn Admission,
        ticket: &Ticket,
        connection: &Arc<dyn Connection>,
        trust: Trust,
    ) -> Result<Ticket, FabricError> {
        let held = admission.challenge(ticket.id, connection.as_ref());
        let held = held.map_err(FabricError::Refused)?;
        let [client_nonce, unit_nonce] = self.world().nonces();
        let handshake = Handshake {
            version: VERSION,
            client_nonce,
            unit_nonce,
            connection: connection.id(),
            binding: UNBOUND,
        };
        let (theirs, ours) = (handshake.about(&held), handshake.about(ticket));
        if trust == Trust::Proven && !ours.accepts_unit(&theirs.unit_proof()) {
            return Err(FabricError::Impostor {
                address: connection.peer(),
            });
        }
        if !theirs.accepts_client(&ours.client_proof()) {
            admission.failed(ticket.id, connection.as_ref());
            return Err(FabricError::Refused(Refusal::Ticket));
        }
        Ok(held)
    }

    /// Virtual time since the start. In real time: the time up to which events were carried out.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world().now_ns())
    }

    /// In real time: carries out all events that are due. Every use of an endpoint does this too.
    pub fn catch_up(&self) {
        if let Some(clock_ns) = self.clock_ns() {
            self.world().catch_up(clock_ns);
            self.tell_closed();
        }
    }

    /// Advances time by `time` and carries out all events that fall due. For virtual time only.
    pub fn advance(&self, time: Duration) {
        let until = {
            let world = self.world();
            world.now_ns().saturating_add(nanos(time))
        };
        while self.now() < Duration::from_nanos(until) {
            self.step(until);
        }
        self.tell_closed();
    }

    /// Breaks a connection now. Messages in flight are lost in both directions.
    pub fn lose(&self, connection: ConnectionId) {
        self.catch_up();
        self.world().lose(connection);
        self.tell_changed();
    }

    /// The initiator disappears without closing its connection. Its requests in flight arrive only
    /// up to a random one.
    pub fn abandon(&self, connection: ConnectionId) {
        self.catch_up();
        self.world().close(connection);
        self.tell_changed();
    }

    /// Breaks a connection once it has placed `bytes` more, rounded down to an 8-byte boundary.
    /// This may be in the middle of a write.
    pub fn lose_after(&self, connection: ConnectionId, bytes: u64) {
        self.world().lose_after(connection, bytes);
    }

    /// From now on each persist takes `flush` at its target, as on a busy device, and delays
    /// everything that its connection sent after it. `flush` must be shorter than the
    /// [time-out](SimOptions::op_timeout): this fabric sends no keepalives over its links.
    pub fn slow_persists(&self, flush: Duration) {
        self.catch_up();
        self.world().flush_ns = nanos(flush);
    }

    /// As [`slow_persists`](Self::slow_persists), at one target. That method no longer affects it.
    pub fn slow_persists_at(&self, target: SimAddress, flush: Duration) {
        self.catch_up();
        self.world().flush_ns_at.insert(target.0, nanos(flush));
    }

    /// From now on no message travels between the two sides, and neither side is notified. Requests
    /// that have already arrived at the target are still carried out.
    pub fn partition(&self, connection: ConnectionId) {
        self.hold(connection, Way::ToTarget);
        self.hold(connection, Way::ToInitiator);
    }

    /// As [`partition`](Self::partition), in one direction only.
    pub fn hold(&self, connection: ConnectionId, way: Way) {
        self.catch_up();
        self.world().hold(connection, way);
    }

    /// Ends a partition: messages that were held up arrive.
    pub fn heal(&self, connection: ConnectionId) {
        self.world().heal(connection);
        self.tell_changed();
    }

    /// Removes a target: stops its connections and refuses new ones.
    pub fn shut_down(&self, address: SimAddress) {
        self.catch_up();
        self.world().shut_down(address);
        self.tell_changed();
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.shared.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Carries out one step. Time moves at most to `until_ns`.
    fn step(&self, until_ns: u64) {
        self.world().step(until_ns);
        self.tell_closed();
    }

    /// Notifies admissions of connections that have ended, outside the lock.
    fn tell_closed(&self) {
        let notices = self.world().take_notices();
        for notice in notices {
            notice.admission.closed(notice.connection, notice.reason);
        }
    }

    fn stop(&self, connection: ConnectionId, reason: Refusal) {
        // Carries out events, but does not notify admissions: a target stops connections while it
        // holds its own locks.
        if let Some(clock_ns) = self.clock_ns() {
            self.world().catch_up(clock_ns);
        }
        self.world().stop(connection, reason);
        self.shared.changed.notify_all();
    }

    /// Notifies admissions of ended connections, and wakes waiting threads.
    fn tell_changed(&self) {
        self.tell_closed();
        self.shared.changed.notify_all();
    }

    /// The clock's time, where the network follows one.
    fn clock_ns(&self) -> Option<u64> {
        self.shared.clock.as_ref().map(|clock| nanos(clock()))
    }

    /// In real time: sleeps for the travel time of one message.
    fn let_travel(&self) {
        if self.clock_ns().is_some() {
            let travel_ns = self.world().travel_ns();
            std::thread::sleep(Duration::from_nanos(travel_ns));
        }
    }

    /// In real time: sleeps until the next event of the connection, until `until_ns`, or until a
    /// connection changes, whichever comes first. In virtual time: carries out one step.
    fn pass(&self, connection: ConnectionId, until_ns: u64) {
        let Some(clock_ns) = self.clock_ns() else {
            self.world().step_for(connection, until_ns);
            self.tell_closed();
            return;
        };
        let world = self.world();
        let due_ns = world
            .next_of(connection)
            .map_or(until_ns, |due| due.min(until_ns));
        let nap = Duration::from_nanos(due_ns.saturating_sub(clock_ns)).max(SHORTEST_NAP);
        let waited = self.shared.changed.wait_timeout(world, nap);
        drop(waited.unwrap_or_else(PoisonError::into_inner));
        self.catch_up();
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{KEY, Memory, TestTarget};
    use crate::{Endpoint, Rights};

    #[test]
    fn no_time_passes_for_an_endpoint_whose_answer_another_thread_has_brought() {
        let target = TestTarget::new(Memory::new(4096, false));
        let (network, ticket) = (Network::new(SimOptions::default()), target.issue(Rights::Read));
        let mut endpoint = network.connect(network.serve(target), &ticket).unwrap();
        endpoint.post_read(KEY, 0, 8).unwrap();
        network.advance(Duration::from_secs(1));
        let before = network.now();
        network.pass(endpoint.connection(), u64::MAX);
        assert_eq!(network.now(), before);
    }
}
