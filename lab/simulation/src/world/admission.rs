//! The unit as the data network sees it. Its real code runs on the threads of the actors that use
//! the network.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_fabric::{
    Admission, Admitted, CloseReason, Connection, ConnectionId, Exposure, Pulse, Refusal, RegionId,
    RemoteKey, Ticket, TicketId,
};

use super::adapter::{Adapter, Pinning};
use super::breaker::Breaker;
use super::judge::Judge;
use crate::machine;

/// Refuses connections to a unit that was killed or lost power, and reports writes to the judge.
pub(super) struct Gate {
    number: u8,
    unit: Arc<dyn Admission>,
    judge: Arc<Judge>,
    breaker: Arc<Breaker>,
    closed: AtomicBool,
    inside: AtomicUsize,
    pinning: Option<Pinning>,
    adapters: Arc<Adapters>,
}

/// The adapters of a unit's connections.
#[derive(Default)]
struct Adapters(Mutex<BTreeMap<ConnectionId, Arc<Adapter>>>);

impl Adapters {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConnectionId, Arc<Adapter>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the lock, so that a second caller also waits for the connection's last write.
    fn detach(&self, connection: ConnectionId) {
        if let Some(adapter) = self.lock().remove(&connection) {
            adapter.detach();
        }
    }
}

impl Gate {
    pub(super) fn new(
        number: u8,
        unit: Arc<dyn Admission>,
        judge: Arc<Judge>,
        breaker: Arc<Breaker>,
        pinning: Option<Pinning>,
    ) -> Self {
        Self {
            number,
            unit,
            judge,
            breaker,
            closed: AtomicBool::new(false),
            inside: AtomicUsize::new(0),
            pinning,
            adapters: Arc::default(),
        }
    }

    /// Refuses new calls, and waits until all current ones have ended. The unit can then be killed
    /// without a locked lock.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        while self.inside.load(Ordering::SeqCst) > 0 {
            std::thread::sleep(Duration::from_micros(1));
        }
    }

    fn enter<T>(&self, work: impl FnOnce(&dyn Admission) -> T) -> Option<T> {
        machine::uninterrupted(|| {
            self.inside.fetch_add(1, Ordering::SeqCst);
            let open = !self.closed.load(Ordering::SeqCst);
            let result = open.then(|| work(self.unit.as_ref()));
            let result = result.filter(|_| !self.breaker.is_off(self.number));
            self.inside.fetch_sub(1, Ordering::SeqCst);
            result
        })
    }
}

impl Admission for Gate {
    fn challenge(&self, ticket: TicketId, connection: &dyn Connection) -> Result<Ticket, Refusal> {
        let challenged = self.enter(|unit| unit.challenge(ticket, connection));
        challenged.unwrap_or(Err(Refusal::ShuttingDown))
    }

    fn failed(&self, ticket: TicketId, connection: &dyn Connection) {
        self.enter(|unit| unit.failed(ticket, connection));
    }

    fn admit(&self, ticket: &Ticket, connection: Arc<dyn Connection>) -> Result<Admitted, Refusal> {
        let id = connection.id();
        let (region, generation) = (ticket.terms.region, ticket.terms.generation);
        let shielded: Arc<dyn Connection> = Arc::new(Shielded(connection, Arc::clone(&self.adapters)));
        let admitted = self.enter(|unit| {
            self.adapters.detach(id);
            unit.admit(ticket, shielded)
        });
        let admitted = admitted.unwrap_or(Err(Refusal::ShuttingDown))?;
        if ticket.terms.rights.allows_write() {
            self.judge.admitted(self.number, region, generation, id);
        }
        let pinning = self
            .pinning
            .as_ref()
            .filter(|it| !(it.is_mixed && id.0.is_multiple_of(3)));
        let adapter = pinning.map(|it| Arc::new(Adapter::new(Arc::clone(&admitted.exposure), it)));
        if let Some(adapter) = &adapter {
            machine::uninterrupted(|| self.adapters.lock().insert(id, Arc::clone(adapter)));
        }
        Ok(Admitted {
            exposure: Arc::new(Landing {
                unit: self.number,
                exposure: admitted.exposure,
                adapter,
                judge: Arc::clone(&self.judge),
                breaker: Arc::clone(&self.breaker),
                region,
                generation,
                connection: id,
            }),
            session: admitted.session,
        })
    }

    fn closed(&self, connection: ConnectionId, reason: CloseReason) {
        self.enter(|unit| {
            self.adapters.detach(connection);
            unit.closed(connection, reason);
        });
    }
}

/// A connection as the unit sees it. A kill does not interrupt its calls, since other processes
/// share the network.
struct Shielded(Arc<dyn Connection>, Arc<Adapters>);

impl Connection for Shielded {
    fn id(&self) -> ConnectionId {
        self.0.id()
    }

    fn peer(&self) -> String {
        self.0.peer()
    }

    fn pulse(&self) -> Pulse {
        machine::uninterrupted(|| self.0.pulse())
    }

    fn stop(&self, reason: Refusal) {
        machine::uninterrupted(|| self.0.stop(reason));
    }

    fn await_stopped(&self, timeout: Duration) -> bool {
        machine::uninterrupted(|| {
            let is_stopped = self.0.await_stopped(timeout);
            if is_stopped {
                self.1.detach(self.0.id());
            }
            is_stopped
        })
    }
}

/// A connection's exposed memory. Reports each write to the judge.
struct Landing {
    unit: u8,
    exposure: Arc<dyn Exposure>,
    adapter: Option<Arc<Adapter>>,
    judge: Arc<Judge>,
    breaker: Arc<Breaker>,
    region: RegionId,
    generation: u64,
    connection: ConnectionId,
}

impl Landing {
    /// The answer, unless the unit has lost power meanwhile.
    fn answer(&self, answer: Result<(), Refusal>) -> Result<(), Refusal> {
        if self.breaker.is_off(self.unit) {
            return Err(Refusal::ShuttingDown);
        }
        answer
    }
}

impl Exposure for Landing {
    fn check_write(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.exposure.check_write(key, offset, len)?;
        if let Some(adapter) = &self.adapter {
            adapter.declare(key, offset, len);
        }
        Ok(())
    }

    fn check_persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.exposure.check_persist(key, offset, len)
    }

    fn await_writable(&self) {
        self.exposure.await_writable();
    }

    fn pulse(&self, key: RemoteKey) -> Result<Pulse, Refusal> {
        self.exposure.pulse(key)
    }

    fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        self.answer(match &self.adapter {
            Some(adapter) => adapter.write(key, offset, bytes),
            None => self.exposure.write(key, offset, bytes),
        })?;
        self.judge
            .landed(self.unit, self.region, self.generation, self.connection);
        Ok(())
    }

    fn receive(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal> {
        self.exposure.receive(key, offset, len, socket)
    }

    fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        self.answer(match &self.adapter {
            Some(adapter) => adapter.read(key, offset, into),
            None => self.exposure.read(key, offset, into),
        })
    }

    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.answer(self.exposure.persist(key, offset, len))
    }
}
