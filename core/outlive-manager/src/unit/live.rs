//! Live state beside a unit's catalog: connections and outstanding write tickets. When the manager
//! attaches, it reads the connections from the unit again and forgets the tickets.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_proto::v1::LiveConnection;
use tokio::time::Instant;

use crate::locks::lock;

/// The live state of all regions that were used since the manager started. It has at most one entry
/// per region of the catalog, since a region's entry goes with the region.
#[derive(Debug, Default)]
pub(crate) struct Live {
    regions: Mutex<HashMap<RegionId, Entry>>,
}

/// The live state of one region.
#[derive(Debug, Default)]
struct Entry {
    connections: BTreeMap<u64, LiveConnection>,
    ticket: Option<WriteTicket>,
    /// Manager generation under which the translation was programmed.
    programmed: u64,
    /// Manager generation under which the owner was last seen or granted access.
    owner_seen: u64,
    /// The part is being deleted, although its unit stays a member.
    is_discarded: bool,
}

/// A write ticket that was issued, but whose connection has not been seen yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteTicket {
    pub(crate) generation: u64,
    pub(crate) valid_until: Instant,
}

/// Whether a region's owner is connected or expected, according to the unit's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Presence {
    /// A write connection of the requested generation is alive.
    pub(crate) connected: bool,
    /// A write ticket of that generation may still be redeemed.
    pub(crate) expected: bool,
    /// Read-only connections.
    pub(crate) readers: u32,
}

impl Live {
    /// Replaces all connections by those that the unit reports as alive. Also forgets what was
    /// programmed at the unit and which owners were seen: the unit may have been replaced, and an
    /// older copy of its medium issues the same manager generations a second time.
    pub(crate) fn replace_connections(&self, manager_generation: u64, connections: Vec<LiveConnection>) {
        let mut regions = lock(&self.regions);
        for entry in regions.values_mut() {
            entry.connections.clear();
            entry.ticket = None;
            (entry.programmed, entry.owner_seen, entry.is_discarded) = (0, 0, false);
        }
        // An owner that is connected needs no time to reconnect, and gets none when its connection
        // is lost.
        for connection in connections {
            if let Some(region) = region_of(&connection) {
                let entry = regions.entry(region).or_default();
                if connection.writable {
                    entry.owner_seen = manager_generation;
                }
                entry.connections.insert(connection.connection, connection);
            }
        }
    }

    /// Adds a new connection. A write connection redeems the ticket of its generation.
    pub(crate) fn opened(&self, region: RegionId, manager_generation: u64, connection: LiveConnection) {
        let mut regions = lock(&self.regions);
        let entry = regions.entry(region).or_default();
        if connection.writable {
            entry.owner_seen = manager_generation;
        }
        if connection.writable
            && entry
                .ticket
                .is_some_and(|ticket| ticket.generation == connection.generation)
        {
            entry.ticket = None;
        }
        entry.connections.insert(connection.connection, connection);
    }

    /// Removes a connection. Returns whether it was known.
    pub(crate) fn closed(&self, region: RegionId, connection: u64) -> bool {
        let mut regions = lock(&self.regions);
        regions
            .get_mut(&region)
            .is_some_and(|entry| entry.connections.remove(&connection).is_some())
    }

    /// Whether any connection, to any region, is such a one.
    pub(crate) fn has(&self, is_one: impl Fn(&LiveConnection) -> bool) -> bool {
        lock(&self.regions)
            .values()
            .flat_map(|entry| entry.connections.values())
            .any(is_one)
    }

    /// The presence of an owner and readers, for a region whose current generation is `generation`.
    pub(crate) fn presence(&self, region: RegionId, generation: u64) -> Presence {
        let regions = lock(&self.regions);
        let Some(entry) = regions.get(&region) else {
            return Presence {
                connected: false,
                expected: false,
                readers: 0,
            };
        };
        let mut alive = entry.connections.values();
        let connected = alive.any(|connection| connection.writable && connection.generation == generation);
        let readers = entry
            .connections
            .values()
            .filter(|connection| !connection.writable)
            .count();
        let ticket = entry.ticket.filter(|ticket| ticket.generation == generation);
        Presence {
            connected,
            expected: ticket.is_some_and(|ticket| ticket.valid_until > Instant::now()),
            readers: u32::try_from(readers).unwrap_or(u32::MAX),
        }
    }

    /// Records that a write ticket is being issued, or was. Its owner counts as alive for this
    /// long.
    pub(crate) fn expect_owner(
        &self,
        region: RegionId,
        manager_generation: u64,
        generation: u64,
        valid: Duration,
    ) -> WriteTicket {
        let ticket = WriteTicket {
            generation,
            valid_until: Instant::now() + valid,
        };
        let mut regions = lock(&self.regions);
        let entry = regions.entry(region).or_default();
        entry.ticket = Some(ticket);
        entry.owner_seen = manager_generation;
        ticket
    }

    /// Whether the region's owner was seen, or granted access, under this manager generation.
    pub(crate) fn owner_was_seen(&self, region: RegionId, manager_generation: u64) -> bool {
        lock(&self.regions)
            .get(&region)
            .is_some_and(|entry| entry.owner_seen == manager_generation)
    }

    /// Forgets a write ticket if the latest one still is `ticket`. Returns whether it was.
    pub(crate) fn forget_ticket(&self, region: RegionId, ticket: WriteTicket) -> bool {
        let mut regions = lock(&self.regions);
        regions.get_mut(&region).is_some_and(|entry| {
            let same = entry.ticket == Some(ticket);
            if same {
                entry.ticket = None;
            }
            same
        })
    }

    /// Whether the region's translation was programmed under this manager generation.
    pub(crate) fn is_programmed(&self, region: RegionId, manager_generation: u64) -> bool {
        lock(&self.regions)
            .get(&region)
            .is_some_and(|entry| entry.programmed == manager_generation)
    }

    /// Records under which manager generation the region's translation was programmed. 0 means that
    /// it must be programmed again.
    pub(crate) fn set_programmed(&self, region: RegionId, manager_generation: u64) {
        lock(&self.regions).entry(region).or_default().programmed = manager_generation;
    }

    /// Keeps a part out of all grants until it is deleted, or the manager attaches again. A grant
    /// would program its space anew. The caller holds the region's lock.
    pub(crate) fn discard(&self, region: RegionId) {
        lock(&self.regions).entry(region).or_default().is_discarded = true;
    }

    /// See [`discard`](Self::discard).
    pub(crate) fn is_discarded(&self, region: RegionId) -> bool {
        let regions = lock(&self.regions);
        regions.get(&region).is_some_and(|entry| entry.is_discarded)
    }

    /// Forgets a deleted region.
    pub(crate) fn forget(&self, region: RegionId) {
        lock(&self.regions).remove(&region);
    }

    /// Forgets every region for which `exists` returns false.
    pub(crate) fn forget_unless(&self, exists: impl Fn(RegionId) -> bool) {
        lock(&self.regions).retain(|region, _| exists(*region));
    }
}

/// The region that a connection names, or `None` if the unit named none.
pub(crate) fn region_of(connection: &LiveConnection) -> Option<RegionId> {
    Some(RegionId(connection.region.as_slice().try_into().ok()?))
}
