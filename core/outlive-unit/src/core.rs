//! The state that a unit's parts share, and the admission and end of connections.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use outlive_audit::{Act, Entry};
use outlive_fabric::tcp::{Encryption, TlsPolicy};
use outlive_fabric::verbs::Adapters;
use outlive_fabric::{
    self as fabric, AccessInfo, Admission, Admitted, CloseReason, Connection, ConnectionId, ExposedPart,
    PersistMethod, Refusal, RegionId, RemoteKey, Rights, SessionInfo, TicketId,
};
use outlive_media::{Authority, Persistence, Volume, bugs};
use outlive_proto::KnownHosts;
use outlive_proto::v1::{DataTls, LiveConnection};
use tokio::sync::watch;

use crate::advice::Advice;
use crate::auditing::RefusedOperations;
use crate::background_flush::BackgroundFlush;
use crate::cache::{ConnectionCache, Loader};
use crate::counters::{Counters, Totals};
use crate::error::RdmaError;
use crate::events::{Event, Events};
use crate::exposure::ConnectionExposure;
use crate::gate::Gate;
use crate::gauges::Gauges;
use crate::last_commit::LastCommit;
use crate::manager_presence::ManagerPresence;
use crate::options::UnitOptions;
use crate::pending_owner::PendingOwner;
use crate::registry::{Live, METADATA_LEN, Region, Registry};
use crate::scrubbing::Scrubbing;
use crate::standbys::Standbys;
use crate::table::Table;
use crate::tickets::{Ticket, Tickets};
use crate::translation::{Extent, Translation};
use crate::writers::Writers;

/// Connections reserved for the current manager and for its successor, so that many clients cannot
/// keep managers out.
const MANAGERS_CONNECTIONS: usize = 2;

/// Maximum number of successors. Any further one takes over through its manager, which takes
/// longer.
const MAX_SUCCESSORS: usize = 4096;
/// Successors of one identity, so that no identity uses up all of them.
const MAX_SUCCESSORS_PER_IDENTITY: usize = 1024;
/// A successor has up to two tickets each for reading, the current generation and the next three.
const TICKETS_PER_SUCCESSOR: usize = 10;

/// The data listener's settings.
#[derive(Debug)]
struct Listening {
    address: SocketAddr,
    /// Maximum number of client connections, all together.
    max_clients: usize,
    /// The encryption of data connections.
    encryption: Option<Encryption>,
}

/// The unit, shared by its listener and its admin service.
pub(crate) struct Core {
    pub(crate) volume: Volume,
    pub(crate) options: UnitOptions,
    pub(crate) gate: Gate,
    pub(crate) events: Arc<Events>,
    pub(crate) presence: Arc<ManagerPresence>,
    pub(crate) standbys: Standbys,
    /// The hosts of the site, which managers pass on through the units.
    pub(crate) hosts: OnceLock<KnownHosts>,
    pub(crate) zone: OnceLock<String>,
    /// The manager's last answer to [`Event::Leaving`].
    pub(crate) advice: watch::Sender<Advice>,
    registry: Mutex<Registry>,
    /// The data listener, once there is one.
    listening: OnceLock<Listening>,
    /// What clients' RDMA adapters can access, or why they have no access.
    rdma: OnceLock<Result<Arc<Adapters>, RdmaError>>,
    /// Set if the unit may pin memory in front of its medium.
    pub(crate) loader: OnceLock<Loader>,
    /// Counters of ended connections, and of connections that were refused.
    ended: Counters,
    scrub: Mutex<Scrubbing>,
    writers: Arc<Writers>,
    background_flush: Option<BackgroundFlush>,
}

impl Core {
    pub(crate) fn new(volume: Volume, options: UnitOptions) -> Self {
        let tickets = Tickets::new(options.max_tickets, options.max_tickets_per_identity);
        let successors = Tickets::new(
            MAX_SUCCESSORS * TICKETS_PER_SUCCESSOR,
            MAX_SUCCESSORS_PER_IDENTITY * TICKETS_PER_SUCCESSOR,
        );
        let mut registry = Registry::new(tickets, successors);
        let catalog = catalog(&volume);
        registry.occupied.add(catalog_id(&volume), &catalog.translation);
        registry.regions.insert(catalog_id(&volume), catalog);
        let events = Arc::new(Events::new());
        Self {
            background_flush: BackgroundFlush::start(volume.medium(), &events),
            gate: Gate::new(volume.manager_generation()),
            presence: Arc::new(ManagerPresence::new(volume.manager_generation())),
            standbys: Standbys::default(),
            hosts: OnceLock::new(),
            zone: OnceLock::new(),
            advice: watch::Sender::default(),
            volume,
            options,
            events,
            registry: Mutex::new(registry),
            listening: OnceLock::new(),
            rdma: OnceLock::new(),
            loader: OnceLock::new(),
            ended: Counters::default(),
            scrub: Mutex::default(),
            writers: Arc::default(),
        }
    }

    pub(crate) fn scrub(&self) -> MutexGuard<'_, Scrubbing> {
        self.scrub.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn registry(&self) -> MutexGuard<'_, Registry> {
        // No code panics between two changes that belong together, so a poisoned lock is harmless.
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn catalog_id(&self) -> RegionId {
        catalog_id(&self.volume)
    }

    /// The live connections of one region, or of all.
    pub(crate) fn live(&self, region: Option<RegionId>) -> Vec<LiveConnection> {
        let registry = self.registry();
        let wanted = registry
            .connections
            .values()
            .filter(|live| region.is_none_or(|id| live.region == id));
        wanted.map(Live::examine).collect()
    }

    /// Records the address of the data listener, its maximum number of connections, and their
    /// encryption. Called once.
    pub(crate) fn set_listening(
        &self,
        address: SocketAddr,
        max_connections: usize,
        encryption: Option<Encryption>,
    ) {
        let max_clients = max_connections.saturating_sub(MANAGERS_CONNECTIONS).max(1);
        // Cannot be set already: only the call that started the listener gets here.
        let _ = self.listening.set(Listening {
            address,
            max_clients,
            encryption,
        });
    }

    /// Records what clients' RDMA adapters can access. Called once.
    pub(crate) fn set_rdma(&self, adapters: Result<Arc<Adapters>, RdmaError>) {
        // Cannot be set already: only the call that starts the listener gets here.
        let _ = self.rdma.set(adapters);
    }

    /// What clients' RDMA adapters can access, or why they have no access. `None` before a listener
    /// is started.
    pub(crate) fn rdma(&self) -> Option<&Result<Arc<Adapters>, RdmaError>> {
        self.rdma.get()
    }

    /// The address that clients connect to; empty while nothing listens.
    pub(crate) fn data_address(&self) -> String {
        let bound = || {
            self.listening
                .get()
                .map(|listening| listening.address.to_string())
        };
        self.options.advertise.clone().or_else(bound).unwrap_or_default()
    }

    /// Whether data connections are encrypted, and the certificate for that.
    pub(crate) fn data_tls(&self) -> (DataTls, Vec<u8>) {
        let encryption = self
            .listening
            .get()
            .and_then(|listening| listening.encryption.as_ref());
        let Some(Encryption { policy, certificate }) = encryption else {
            return (DataTls::Off, Vec::new());
        };
        let policy = match policy {
            TlsPolicy::Off => DataTls::Off,
            TlsPolicy::Allow => DataTls::Allow,
            TlsPolicy::Require => DataTls::Require,
        };
        (policy, certificate.pinned().der().to_vec())
    }

    /// Sums over all connections, including ended ones.
    pub(crate) fn totals(&self) -> Totals {
        let registry = self.registry();
        let mut totals = self.ended.totals();
        for live in registry.connections.values() {
            totals.include(live.gauges.counters.totals());
        }
        totals
    }

    /// Removes a connection that can write no more bytes. `reason` is why it ended, if the provider
    /// has said it.
    pub(crate) fn forget(&self, id: ConnectionId, reason: Option<&CloseReason>) {
        // While the connection is listed, each fence and withdrawal of its region waits here too.
        let listed = self
            .registry()
            .connections
            .get(&id)
            .map(|live| live.last_commit.clone());
        if let Some(last_commit) = listed.flatten() {
            last_commit.record();
        }
        let mut registry = self.registry();
        let Some(live) = registry.connections.remove(&id) else {
            return;
        };
        self.ended.include(live.gauges.counters.totals());
        self.writers.forget(live.region, id);
        registry.allow_grants(live.region);
        // Sent under the lock, so that events keep the order of the changes.
        self.events.send(Event::Closed(live.describe()));
        drop(registry);
        self.options.audit.record(&live.disconnected(reason));
    }

    /// Admits the connection of a ticket, in one atomic step with respect to fences. With a
    /// `pending_owner`, the connection changes nothing before that one's name is durable.
    pub(crate) fn admit_connection(
        &self,
        proven: &fabric::Ticket,
        connection: Arc<dyn Connection>,
        pending_owner: Option<PendingOwner>,
        audit_entries: &mut Vec<Entry>,
    ) -> Result<Admitted, Refusal> {
        let mut registry = self.registry();
        if registry.closing {
            return Err(Refusal::ShuttingDown);
        }
        let ticket = registry.take_ticket(proven.id, &proven.secret, Instant::now());
        let ticket = ticket.ok_or(Refusal::Ticket)?;
        // A connection that is being stopped cannot be admitted again, whatever ticket it shows.
        let before = registry.connections.get(&connection.id());
        before.map_or(Ok(()), |live| live.gauges.check_live())?;
        let region = registry.regions.get(&ticket.region).ok_or(Refusal::Ticket)?;
        check_grant(&registry, region, &ticket)?;
        self.check_share(&registry, &ticket, connection.id())?;
        let table = fill_table(region, &ticket)?;
        let session = SessionInfo {
            incarnation: self.volume.incarnation(),
            access: table.access(),
            persist: persist_method(self.volume.medium().persistence()),
        };
        let gauges = Arc::new(Gauges {
            flush_times: Arc::clone(&region.flush_times),
            ..Gauges::default()
        });
        let medium = Arc::clone(self.volume.medium());
        let cache = region
            .cache
            .clone()
            .map(|cache| ConnectionCache::new(cache, region.translation.len()));
        // With a cache, an adapter's writes arrive by another way.
        let last_commit = (ticket.writable && cache.is_none()).then(|| {
            let (id, translation) = (
                outlive_layout::RegionId(ticket.region.0),
                Arc::clone(&region.translation),
            );
            Arc::new(LastCommit::new(
                Arc::clone(&medium),
                translation,
                id,
                ticket.generation,
            ))
        });
        let Ticket {
            region,
            identity,
            writable,
            generation,
            ..
        } = ticket;
        let live = Live {
            connection,
            gauges,
            region,
            identity,
            writable,
            generation,
            last_commit,
        };
        tracing::info!(
            connection = live.connection.id().0, peer = %live.connection.peer(), %region,
            identity = %live.identity, writable, generation, "connection admitted"
        );
        let refused = RefusedOperations::of(&live, self.options.audit.clone());
        let (gauges, events) = (Arc::clone(&live.gauges), Arc::clone(&self.events));
        let writers = (region, Arc::clone(&self.writers));
        let mut exposure =
            ConnectionExposure::new(table, medium, gauges, events, refused, pending_owner, writers);
        (exposure.cache, exposure.last_commit) = (cache, live.last_commit.clone());
        if writable
            && let (Some(flush), Some(known)) = (&self.background_flush, registry.regions.get(&region))
        {
            exposure.unflushed = Some(flush.track(Arc::clone(&known.translation)));
        }
        // A connection that shows another ticket gets the rights of that ticket, and loses those of
        // the previous one.
        if let Some(before) = registry.connections.remove(&live.connection.id()) {
            self.ended.include(before.gauges.counters.totals());
            self.writers.forget(before.region, before.connection.id());
            self.events.send(Event::Closed(before.describe()));
            audit_entries.push(before.disconnected(None).because("it shows another ticket"));
        }
        audit_entries.push(live.connected());
        self.events.send(Event::Opened(live.describe()));
        if writable {
            self.writers.set(region, Arc::clone(&live.connection));
        }
        registry.connections.insert(live.connection.id(), live);
        Ok(Admitted {
            exposure: Arc::new(exposure),
            session,
        })
    }
}

impl Core {
    /// Counts and audits a refused connection. `identity` is the identity of its ticket.
    fn note_refused(&self, refusal: &Refusal, peer: String, identity: Option<String>) {
        Counters::add(&self.ended.refusals, 1);
        // Log at debug level: the audit log limits what one source can write, this log does not.
        tracing::debug!(%peer, %refusal, "connection refused");
        let mut entry = Entry::refused(Act::Connect, refusal).from(peer);
        entry.identity = identity;
        self.options.audit.record(&entry);
    }

    /// Checks that one more connection is within the limits, for its identity and overall. The
    /// manager's own connection to the catalog is always admitted: there is only one.
    fn check_share(&self, registry: &Registry, ticket: &Ticket, id: ConnectionId) -> Result<(), Refusal> {
        let limit = |what: &str, limit: usize| Refusal::Limit {
            what: what.into(),
            limit: limit as u64,
        };
        let is_managers = |region, writable| writable && region == self.catalog_id();
        if is_managers(ticket.region, ticket.writable) {
            return Ok(());
        }
        let clients = || {
            let live = registry.connections.values();
            live.filter(|live| !is_managers(live.region, live.writable) && live.connection.id() != id)
        };
        let bound = self.options.max_connections_per_identity;
        if clients().filter(|live| live.identity == ticket.identity).count() >= bound {
            return Err(limit("data connections of one identity", bound));
        }
        let bound = self
            .listening
            .get()
            .map_or(usize::MAX, |listening| listening.max_clients);
        if clients().count() >= bound {
            return Err(limit("connections", bound));
        }
        Ok(())
    }
}

impl Admission for Core {
    fn challenge(&self, id: TicketId, connection: &dyn Connection) -> Result<fabric::Ticket, Refusal> {
        let held = {
            let registry = self.registry();
            let held = registry.ticket(id, Instant::now());
            match held {
                _ if registry.closing => Err(Refusal::ShuttingDown),
                None => Err(Refusal::Ticket),
                Some(ticket) => Ok(fabric::Ticket {
                    id,
                    secret: ticket.secret.clone(),
                    terms: ticket.terms(self.volume.incarnation()),
                }),
            }
        };
        held.inspect_err(|refusal| self.note_refused(refusal, connection.peer(), None))
    }

    fn failed(&self, id: TicketId, connection: &dyn Connection) {
        let claimed = self.registry().ticket_failed(id);
        let claimed = claimed.map(|ticket| ticket.identity);
        self.note_refused(&Refusal::Ticket, connection.peer(), claimed);
    }

    fn turned_away(&self, refusal: &Refusal, connection: &dyn Connection) {
        self.note_refused(refusal, connection.peer(), None);
    }

    fn admit(&self, ticket: &fabric::Ticket, connection: Arc<dyn Connection>) -> Result<Admitted, Refusal> {
        let peer = connection.peer();
        let mut audit_entries = Vec::new();
        let admitted = self.admit_or_take_over(ticket, connection, &mut audit_entries);
        // Written after the lock was released: a slow disk must not delay a fence.
        self.options.audit.record_all(&audit_entries);
        admitted.inspect_err(|refusal| {
            self.note_refused(refusal, peer, Some(ticket.terms.identity.clone()));
        })
    }

    fn closed(&self, connection: ConnectionId, reason: CloseReason) {
        tracing::info!(connection = connection.0, ?reason, "connection ended");
        self.forget(connection, Some(&reason));
    }
}

/// How a persist request makes bytes persistent on such a medium.
pub(crate) fn persist_method(persistence: Persistence) -> Option<PersistMethod> {
    match persistence {
        Persistence::PlacedOnly => None,
        Persistence::AfterFlush => Some(PersistMethod::TargetFlush),
        Persistence::AfterWriteBack(Authority::Platform) | Persistence::WhenPlaced(Authority::Platform) => {
            Some(PersistMethod::CacheWriteBack)
        }
        Persistence::AfterWriteBack(Authority::Operator) | Persistence::WhenPlaced(Authority::Operator) => {
            Some(PersistMethod::Declared)
        }
    }
}

/// Checks whether a valid ticket may be used now.
fn check_grant(registry: &Registry, region: &Region, ticket: &Ticket) -> Result<(), Refusal> {
    // The client asks its manager for another ticket, and the manager then says why.
    if region.withdrawn || region.unconfirmed {
        return Err(Refusal::Ticket);
    }
    if !ticket.writable {
        return Ok(());
    }
    if bugs::is_made("tickets-outlive-fence") {
        return Ok(());
    }
    if ticket.generation < region.min_generation {
        return Err(Refusal::Fenced {
            generation: region.min_generation,
        });
    }
    if bugs::is_made("grant-before-fence") || bugs::is_made("fence-stops-nobody") {
        return Ok(());
    }
    // A manager stops the writer before it admits another. This check also covers a manager that
    // does not.
    if registry.of_region(ticket.region).any(|live| live.writable) {
        return Err(Refusal::Limit {
            what: "writers of one region".into(),
            limit: 1,
        });
    }
    Ok(())
}

fn fill_table(region: &Region, ticket: &Ticket) -> Result<Table, Refusal> {
    let rights = if ticket.writable {
        Rights::ReadWrite
    } else {
        Rights::Read
    };
    let parts = [
        (ExposedPart::Data, METADATA_LEN, region.data_len, rights),
        (ExposedPart::Metadata, 0, METADATA_LEN, Rights::Read),
    ];
    let mut table = Table::new();
    for (part, base, len, rights) in parts {
        let key = random_key()?;
        let generation = ticket.generation;
        let info = AccessInfo {
            region: ticket.region,
            part,
            key,
            len,
            rights,
            generation,
        };
        table.expose(info, base, Arc::clone(&region.translation));
    }
    Ok(table)
}

/// A random key, so that a key of one connection is not valid on another by accident.
fn random_key() -> Result<RemoteKey, Refusal> {
    getrandom::u64()
        .map(RemoteKey)
        .map_err(|error| Refusal::Media(format!("no random bytes: {error}")))
}

fn catalog_id(volume: &Volume) -> RegionId {
    RegionId(volume.geometry().catalog_region)
}

fn catalog(volume: &Volume) -> Region {
    let geometry = volume.geometry();
    let extent = Extent {
        start: geometry.catalog_start,
        len: geometry.catalog_len,
    };
    Region {
        translation: Arc::new(Translation::new(&[extent]).expect("a sound geometry has a catalog")),
        data_len: geometry.catalog_data_len(),
        min_generation: volume.manager_generation(),
        unconfirmed: false,
        withdrawn: false,
        page_state: Arc::default(),
        flush_times: Arc::default(),
        cache: None,
    }
}
