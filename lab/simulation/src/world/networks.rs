//! The networks: which actors reach each other, and what happens to data in transit.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive::connecting::{Connecting, ControlStream, Transport};
use outlive_fabric::sim::{Network, SimAddress, SimOptions, Stray, Way};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{ConnectionId, Endpoint, FabricError, Ticket};
use outlive_identity::ConnectError;
use tokio::sync::mpsc::UnboundedSender;

use super::actor::Actor;
use super::delays::{Handshake, TicketDelays};
use super::judge::Judge;
use super::link::Watched;
use super::pipe::{Pipe, PipeEnd, pipe, travel};
use super::{ADMINISTRATOR, MANAGER};
use crate::machine;

/// How long an actor waits for a connection before it gives up.
const NO_ANSWER: Duration = Duration::from_millis(40);
/// A data connection without an answer for this long counts as lost.
const OP_TIMEOUT: Duration = Duration::from_millis(400);

/// How often a connection attempt that got no answer is repeated, where time-outs are real.
const TRIED_EVERY: Duration = Duration::from_millis(100);
/// How much of an operation is carried out in one step between hosts.
const HOSTS_PIECE_BYTES: u64 = 16 << 10;

/// The channel on which a server receives control connections.
pub(super) type Listener = UnboundedSender<PipeEnd>;

/// The data network and the control network.
pub(super) struct Networks {
    pub(super) network: Network,
    pub(super) judge: Arc<Judge>,
    /// Number of units.
    pub(super) units: u8,
    /// Whether each host has a manager, and a silent peer costs the product's own time-outs.
    /// Otherwise there is one manager, and time-outs are short, so that more happens in a run.
    pub(super) has_hosts: bool,
    /// The most bytes that a takeover has had one unit read or sum.
    pub(super) largest_takeover: AtomicU64,
    /// Views that were written with a single mirror in sync.
    pub(super) views_of_one: AtomicU64,
    pub(super) ticket_delays: TicketDelays,
    /// What the connections of readers would have transferred over TLS, with all headers.
    pub(super) reader_bytes: AtomicU64,
    latency: Option<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    units: BTreeMap<u8, SimAddress>,
    listeners: BTreeMap<Actor, Listener>,
    pipes: Vec<(Actor, Actor, Pipe)>,
    /// The data connections, each with its two ends.
    links: Vec<(Actor, Actor, ConnectionId)>,
    blocked: BTreeSet<(Actor, Actor)>,
    /// Actors whose host is dead, so that nothing breaks their connections.
    silent: BTreeSet<Actor>,
}

impl Networks {
    /// `piece_bytes` is how much of an operation is carried out in one step.
    pub(super) fn new(seed: u64, units: u8, piece_bytes: u64, judge: Arc<Judge>) -> Arc<Self> {
        Self::with(seed, units, piece_bytes, judge, false, None)
    }

    /// The networks between hosts; see [`has_hosts`](Self::has_hosts).
    pub(super) fn of_hosts(seed: u64, hosts: u8, judge: Arc<Judge>) -> Arc<Self> {
        Self::with(seed, hosts, HOSTS_PIECE_BYTES, judge, true, None)
    }

    /// The same, where every message travels for exactly this time.
    pub(super) fn of_zones(seed: u64, hosts: u8, latency: Duration) -> Arc<Self> {
        Self::with(
            seed,
            hosts,
            HOSTS_PIECE_BYTES,
            Arc::default(),
            true,
            Some(latency),
        )
    }

    fn with(
        seed: u64,
        units: u8,
        piece_bytes: u64,
        judge: Arc<Judge>,
        has_hosts: bool,
        latency: Option<Duration>,
    ) -> Arc<Self> {
        let mut options = SimOptions {
            seed,
            latency: Duration::from_micros(5)..=Duration::from_micros(60),
            stray: Some(Stray {
                one_in: 200,
                latency: Duration::from_micros(500)..=Duration::from_millis(20),
            }),
            step: Duration::from_nanos(700),
            piece_bytes,
            op_timeout: OP_TIMEOUT,
            ..SimOptions::default()
        };
        if let Some(latency) = latency {
            (options.latency, options.stray) = (latency..=latency, None);
        }
        Arc::new(Self {
            latency,
            reader_bytes: AtomicU64::new(0),
            network: Network::following(options, machine::now),
            judge,
            units,
            has_hosts,
            largest_takeover: AtomicU64::new(0),
            views_of_one: AtomicU64::new(0),
            ticket_delays: TicketDelays::default(),
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many copies the regions have.
    pub(super) fn copies(&self) -> u32 {
        if self.units > 1 { 2 } else { 1 }
    }

    pub(super) fn set_unit(&self, number: u8, address: Option<SimAddress>) {
        machine::uninterrupted(|| {
            let units = &mut self.state().units;
            match address {
                Some(address) => units.insert(number, address),
                None => units.remove(&number),
            }
        });
    }

    /// Opens or closes the listener of a unit or of the manager.
    pub(super) fn set_listener(&self, of: Actor, listener: Option<Listener>) {
        machine::uninterrupted(|| {
            let mut state = self.state();
            let before = match listener {
                Some(listener) => state.listeners.insert(of, listener),
                None => state.listeners.remove(&of),
            };
            drop(state);
            drop(before);
        });
    }

    /// Whether a unit or a manager takes control connections.
    pub(super) fn listens(&self, actor: Actor) -> bool {
        machine::uninterrupted(|| self.state().listeners.contains_key(&actor))
    }

    /// Whether a manager on another host would take a connection from this one.
    pub(super) fn reaches_another_manager(&self, from: Actor) -> bool {
        let mut others = (0..self.units)
            .map(Actor::ManagerOn)
            .filter(|other| *other != from);
        others.any(|other| self.listens(other) && self.passes(from, other))
    }

    /// Until [`reset`](Self::reset), the end of a process on this host breaks no connection.
    pub(super) fn fall_silent(&self, host: u8) {
        machine::uninterrupted(|| self.state().silent.extend(Actor::on_host(host)));
    }

    /// Breaks the connections that a host had before it booted.
    pub(super) fn reset(&self, host: u8) {
        for actor in Actor::on_host(host) {
            machine::uninterrupted(|| self.state().silent.remove(&actor));
            self.cut(actor);
        }
    }

    /// Breaks every connection of an actor that was killed.
    pub(super) fn cut(&self, place: Actor) {
        machine::uninterrupted(|| {
            if self.state().silent.contains(&place) {
                return;
            }
            let (pipes, links) = {
                let mut state = self.state();
                let of_place = |(from, to, _): &(Actor, Actor, Pipe)| *from == place || *to == place;
                let pipes: Vec<_> = state.pipes.extract_if(.., |entry| of_place(entry)).collect();
                let links: Vec<_> = state.links.extract_if(.., |(from, ..)| *from == place).collect();
                (pipes, links)
            };
            for (_, _, pipe) in pipes {
                pipe.cut();
            }
            for (_, _, link) in links {
                self.network.abandon(link);
            }
        });
    }

    /// Breaks an actor's data connections after this many more bytes, perhaps in the middle of an
    /// operation.
    pub(super) fn lose_links(&self, place: Actor, after_bytes: u64) {
        machine::uninterrupted(|| {
            let links: Vec<_> = self
                .state()
                .links
                .iter()
                .filter(|(from, ..)| *from == place)
                .copied()
                .collect();
            for (_, _, link) in links {
                self.network.lose_after(link, after_bytes);
            }
        });
    }

    /// Sets how long each flush of the unit's disk takes from now on.
    pub(super) fn slow_flushes(&self, flush: Duration) {
        machine::uninterrupted(|| self.network.slow_persists(flush));
    }

    /// The same for the disk of one unit, until it is restarted.
    pub(super) fn slow_flushes_of(&self, unit: u8, flush: Duration) {
        machine::uninterrupted(|| {
            let address = self.state().units.get(&unit).copied();
            if let Some(address) = address {
                self.network.slow_persists_at(address, flush);
            }
        });
    }

    /// Breaks the control connections from one actor to another.
    pub(super) fn cut_calls(&self, from: Actor, to: Actor) {
        machine::uninterrupted(|| {
            let pipes: Vec<_> = {
                let mut state = self.state();
                let between = |entry: &mut (Actor, Actor, Pipe)| entry.0 == from && entry.1 == to;
                state.pipes.extract_if(.., between).collect()
            };
            pipes.into_iter().for_each(|(_, _, pipe)| pipe.cut());
        });
    }

    /// Silently holds back all data from one actor to another from now on, or releases all held
    /// data.
    pub(super) fn block(&self, from: Actor, to: Actor, blocked: bool) {
        machine::uninterrupted(|| {
            let mut state = self.state();
            if blocked {
                state.blocked.insert((from, to));
            } else {
                state.blocked.remove(&(from, to));
            }
            for (caller, server, pipe) in &state.pipes {
                if (*caller, *server) == (from, to) {
                    pipe.hold(0, blocked);
                } else if (*server, *caller) == (from, to) {
                    pipe.hold(1, blocked);
                }
            }
            for (place, unit, link) in &state.links {
                let ways = [
                    ((*place, *unit), Way::ToTarget),
                    ((*unit, *place), Way::ToInitiator),
                ];
                if !ways.iter().any(|(pair, _)| *pair == (from, to)) {
                    continue;
                }
                if !blocked {
                    self.network.heal(*link);
                }
                for (pair, way) in ways {
                    if state.blocked.contains(&pair) {
                        self.network.hold(*link, way);
                    }
                }
            }
        });
    }

    /// Holds back what a host receives, what it sends, or neither.
    pub(super) fn cut_off(&self, host: u8, receives: bool, sends: bool) {
        let others = (0..self.units).filter(|other| *other != host);
        for there in others.flat_map(Actor::on_host).chain([Actor::Clients]) {
            for here in Actor::on_host(host) {
                self.block(there, here, !receives);
                self.block(here, there, !sends);
            }
        }
    }

    /// Ends every partition and delay.
    pub(super) fn heal(&self) {
        self.ticket_delays.clear();
        let blocked: Vec<_> = machine::uninterrupted(|| self.state().blocked.iter().copied().collect());
        for (from, to) in blocked {
            self.block(from, to, false);
        }
    }

    /// Whether two actors hear each other.
    pub(super) fn passes(&self, a: Actor, b: Actor) -> bool {
        machine::uninterrupted(|| {
            let state = self.state();
            !state.blocked.contains(&(a, b)) && !state.blocked.contains(&(b, a))
        })
    }

    /// Between hosts, waits up to `timeout` until two actors hear each other.
    fn await_passage(&self, a: Actor, b: Actor, timeout: Duration) {
        let deadline = machine::now() + timeout;
        while self.has_hosts && !self.passes(a, b) && machine::now() < deadline {
            std::thread::sleep(TRIED_EVERY.min(deadline.saturating_sub(machine::now())));
        }
    }

    /// Opens a data connection to the unit that has this address.
    pub(super) fn data(
        self: &Arc<Self>,
        from: Actor,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let unreachable = |kind: io::ErrorKind| FabricError::Connect {
            address: address.into(),
            source: kind.into(),
        };
        let number = number_of(address);
        let unit = Actor::Unit(number);
        self.ticket_delays
            .await_arrival(Handshake::Connect(from, number), ticket);
        self.await_passage(from, unit, options.connect_timeout);
        let found = machine::uninterrupted(|| {
            let passes = self.passes(from, unit);
            passes.then(|| self.state().units.get(&number).copied())
        });
        let Some(found) = found else {
            if !self.has_hosts {
                std::thread::sleep(NO_ANSWER);
            }
            return Err(unreachable(io::ErrorKind::TimedOut));
        };
        let address = found.ok_or_else(|| unreachable(io::ErrorKind::ConnectionRefused))?;
        let endpoint = machine::uninterrupted(|| {
            let mut endpoint = self.network.connect(address, ticket)?;
            if self.has_hosts {
                endpoint.set_timeout(options.op_timeout);
            }
            self.judge
                .let_in(number, endpoint.session().incarnation, ticket, from);
            self.state().links.push((from, unit, endpoint.connection()));
            Ok(endpoint)
        })?;
        // The connection may have been blocked while it was opened.
        machine::uninterrupted(|| {
            let state = self.state();
            for (pair, way) in [((from, unit), Way::ToTarget), ((unit, from), Way::ToInitiator)] {
                if state.blocked.contains(&pair) {
                    self.network.hold(endpoint.connection(), way);
                }
            }
        });
        Ok(Watched::over(endpoint, Arc::clone(self), from, number))
    }

    /// Opens a control connection to the manager or to the unit's admin service.
    pub(super) async fn call(
        self: Arc<Self>,
        from: Actor,
        to: Actor,
        timeout: Duration,
    ) -> Result<PipeEnd, io::Error> {
        tokio::time::sleep(machine::uninterrupted(travel)).await;
        let deadline = machine::now() + timeout;
        while self.has_hosts && !self.passes(from, to) && machine::now() < deadline {
            tokio::time::sleep(TRIED_EVERY).await;
        }
        if !self.passes(from, to) {
            tokio::time::sleep(NO_ANSWER).await;
            return Err(io::ErrorKind::TimedOut.into());
        }
        machine::uninterrupted(|| {
            let mut state = self.state();
            let listener = state.listeners.get(&to).cloned();
            let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
            let is_manager = from == to || matches!((from, to), (Actor::ManagerOn(_), Actor::ManagerOn(_)));
            let (near, far) = pipe(if is_manager { MANAGER } else { ADMINISTRATOR }, self.latency);
            state.pipes.push((from, to, near.pipe()));
            drop(state);
            listener
                .send(far)
                .map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            Ok(near)
        })
    }

    /// Opens a control connection to the active manager. Of several, all are tried concurrently. A
    /// manager only calls itself.
    async fn call_manager(self: Arc<Self>, from: Actor, timeout: Duration) -> Result<PipeEnd, io::Error> {
        if let Actor::ManagerOn(_) = from {
            return self.call(from, from, timeout).await;
        }
        if !self.has_hosts {
            return self.call(from, Actor::Manager, timeout).await;
        }
        let (deadline, managers) = (machine::now() + timeout, (0..self.units).map(Actor::ManagerOn));
        loop {
            let reached: Vec<Actor> = managers.clone().filter(|to| self.passes(from, *to)).collect();
            if let Some(to) = reached.iter().find(|to| self.listens(**to)) {
                return self.call(from, *to, timeout).await;
            }
            // The product tries those that refuse again while it waits for a silent one.
            if reached.len() == managers.len() || machine::now() > deadline {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            tokio::time::sleep(TRIED_EVERY).await;
        }
    }
}

/// The unit that has this address.
pub(super) fn number_of(address: &str) -> u8 {
    let number = address
        .strip_prefix("unit-")
        .and_then(|rest| rest.split(':').next());
    number
        .and_then(|number| number.parse().ok())
        .expect("a unit's address")
}

/// The data address and the admin address of a unit.
pub(super) fn addresses(unit: u8) -> [String; 2] {
    [7781, 7782].map(|port| format!("unit-{unit}:{port}"))
}

/// The transport with which one actor reaches the manager and the unit.
pub(super) struct SimTransport {
    pub(super) from: Actor,
    pub(super) networks: Arc<Networks>,
}

impl Transport for SimTransport {
    fn control(&self, timeout: Duration) -> Connecting {
        let (networks, from) = (Arc::clone(&self.networks), self.from);
        Box::pin(async move {
            let stream = networks.call_manager(from, timeout).await;
            let stream = stream.map_err(|error| ConnectError::Unreachable(error.to_string()))?;
            Ok(Box::new(stream) as Box<dyn ControlStream>)
        })
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        self.networks.data(self.from, address, ticket, options)
    }
}
