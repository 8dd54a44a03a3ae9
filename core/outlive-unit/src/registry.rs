//! What is programmed, admitted and connected. One lock protects all of it. Control calls take it,
//! and so do the beginning and the end of a connection, but never data operations.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Instant;

use outlive_fabric::{Connection, ConnectionId, Refusal, RegionId, TicketId, TicketSecret};
use outlive_proto::v1::{LiveConnection, TicketHolder};

use crate::cache::RegionCache;
use crate::flush_times::FlushTimes;
use crate::gauges::Gauges;
use crate::last_commit::LastCommit;
use crate::tickets::{Ticket, Tickets};
use crate::translation::{Extent, Translation};

/// Length of the metadata page that begins every region.
pub(crate) const METADATA_LEN: u64 = outlive_media::superblock::BLOCK;

#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) regions: HashMap<RegionId, Region>,
    pub(crate) connections: HashMap<ConnectionId, Live>,
    pub(crate) tickets: Tickets,
    /// Tickets of successors. They wait for a long time, so they have their own limit and leave the
    /// others their places.
    pub(crate) successors: Tickets,
    /// Whether the last manager reckons with standby tickets that outlast their manager.
    keeps_successors: bool,
    pub(crate) occupied: Occupied,
    /// Extents that calls in progress are zeroing and writing.
    pub(crate) preparing: Vec<Extent>,
    /// Set permanently when the unit closes.
    pub(crate) closing: bool,
}

/// A region whose translation is programmed.
#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) translation: Arc<Translation>,
    pub(crate) data_len: u64,
    /// Writers of lower generations are refused.
    pub(crate) min_generation: u64,
    /// Connections were told to stop and have not confirmed it: nothing is granted.
    pub(crate) unconfirmed: bool,
    /// The region is being withdrawn: nothing is granted any more.
    pub(crate) withdrawn: bool,
    pub(crate) page_state: Arc<PageState>,
    pub(crate) flush_times: Arc<FlushTimes>,
    /// Set if the unit may pin memory for the region.
    pub(crate) cache: Option<Arc<RegionCache>>,
}

impl Region {
    pub(crate) fn page(&self) -> Page {
        // Extents consist of whole blocks, so the page is in the first extent.
        let start = self.translation.extents().next().map_or(0, |first| first.start);
        Page {
            start,
            translation: Arc::clone(&self.translation),
            state: Arc::clone(&self.page_state),
            cache: self.cache.clone(),
        }
    }
}

/// A region's metadata page.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// Its address on the medium.
    pub(crate) start: u64,
    translation: Arc<Translation>,
    state: Arc<PageState>,
    pub(crate) cache: Option<Arc<RegionCache>>,
}

/// What a unit has in memory about a metadata page.
#[derive(Debug, Default)]
pub(crate) struct PageState {
    /// Held while the page changes. A successor holds it until it is admitted.
    turn: Mutex<()>,
    /// What was written last, without the zeros at its end. Empty before that.
    written: Mutex<Vec<u8>>,
}

impl Page {
    pub(crate) fn range(&self) -> Range<u64> {
        self.start..self.start + METADATA_LEN
    }

    /// All ranges of the region, including the page.
    pub(crate) fn region(&self) -> impl Iterator<Item = Range<u64>> + Clone {
        self.translation.extents().map(|extent| extent.range())
    }

    /// What this unit has last written to the page, without the zeros at its end.
    pub(crate) fn written(&self) -> MutexGuard<'_, Vec<u8>> {
        // Every change leaves the bytes valid, so a poisoned lock is harmless.
        self.state.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until no other thread changes the page.
    pub(crate) fn turn(&self) -> MutexGuard<'_, ()> {
        // The lock protects data on the medium, which a panic does not change.
        self.state.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`turn`](Self::turn) if it `may_wait`. Otherwise `None` while another thread changes
    /// the page.
    pub(crate) fn turn_or_not(&self, may_wait: bool) -> Option<MutexGuard<'_, ()>> {
        match self.state.turn.try_lock() {
            Ok(turn) => Some(turn),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => may_wait.then(|| self.turn()),
        }
    }
}

/// An admitted connection that has not ended yet.
pub(crate) struct Live {
    pub(crate) connection: Arc<dyn Connection>,
    pub(crate) gauges: Arc<Gauges>,
    pub(crate) region: RegionId,
    pub(crate) identity: String,
    pub(crate) writable: bool,
    pub(crate) generation: u64,
    pub(crate) last_commit: Option<Arc<LastCommit>>,
}

impl Live {
    /// Begins to stop the connection. Never blocks.
    pub(crate) fn stop(&self, reason: &Refusal) {
        let _ = self.gauges.stopped.set(reason.clone());
        self.connection.stop(reason.clone());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.gauges.stopped.get().is_some()
    }

    /// Like [`describe`](Self::describe), and also asks whether a writer's host answers.
    pub(crate) fn examine(&self) -> LiveConnection {
        let silence = self.writable.then(|| self.connection.host_silent_for());
        LiveConnection {
            host_silent_ms: u64::try_from(silence.unwrap_or_default().as_millis()).unwrap_or(u64::MAX),
            ..self.describe()
        }
    }

    /// The connection, as managers see it.
    pub(crate) fn describe(&self) -> LiveConnection {
        LiveConnection {
            connection: self.connection.id().0,
            region: self.region.0.to_vec(),
            peer: self.connection.peer(),
            identity: self.identity.clone(),
            writable: self.writable,
            generation: self.generation,
            host_silent_ms: 0,
        }
    }
}

impl std::fmt::Debug for Live {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Live")
            .field("connection", &self.connection.id())
            .finish_non_exhaustive()
    }
}

impl Registry {
    pub(crate) fn new(tickets: Tickets, successors: Tickets) -> Self {
        Self {
            regions: HashMap::new(),
            connections: HashMap::new(),
            tickets,
            successors,
            keeps_successors: false,
            occupied: Occupied::default(),
            preparing: Vec::new(),
            closing: false,
        }
    }

    /// A ticket that is still valid.
    pub(crate) fn ticket(&self, id: TicketId, now: Instant) -> Option<&Ticket> {
        self.tickets
            .held(id, now)
            .or_else(|| self.successors.held(id, now))
    }

    /// Uses up the ticket whose secret was proven.
    pub(crate) fn take_ticket(
        &mut self,
        id: TicketId,
        proven: &TicketSecret,
        now: Instant,
    ) -> Option<Ticket> {
        let taken = self.tickets.take(id, proven, now);
        taken.or_else(|| self.successors.take(id, proven, now))
    }

    /// Counts a wrong answer to a ticket's challenge. Returns the ticket, if the id is one's.
    pub(crate) fn ticket_failed(&mut self, id: TicketId) -> Option<Ticket> {
        let failed = self.tickets.failed(id);
        failed.or_else(|| self.successors.failed(id))
    }

    /// Voids the tickets for which `of` returns true.
    pub(crate) fn void_tickets(&mut self, of: impl Fn(&Ticket) -> bool) {
        self.tickets.void(&of);
        self.successors.void(&of);
    }

    /// Voids the previous manager's tickets. Standby tickets stay if both managers `keep` them.
    /// Returns their holders.
    pub(crate) fn change_manager(&mut self, keep: bool) -> Vec<TicketHolder> {
        let both_keep = std::mem::replace(&mut self.keeps_successors, keep) && keep;
        self.void_tickets(|ticket| !both_keep || ticket.successor.is_none());
        self.successors.holders(Instant::now())
    }

    /// The live connections of a region.
    pub(crate) fn of_region(&self, region: RegionId) -> impl Iterator<Item = &Live> {
        self.connections
            .values()
            .filter(move |live| live.region == region)
    }

    /// Allows grants for a region again, once none of its connections is still stopping.
    pub(crate) fn allow_grants(&mut self, id: RegionId) {
        if self.of_region(id).any(Live::is_stopping) {
            return;
        }
        if let Some(region) = self.regions.get_mut(&id) {
            region.unconfirmed = false;
        }
    }
}

/// Which extents belong to which region. It ensures that no two regions share a byte, whatever a
/// manager requests.
#[derive(Debug, Default)]
pub(crate) struct Occupied {
    /// By the address of the first byte.
    extents: BTreeMap<u64, (Extent, RegionId)>,
}

impl Occupied {
    /// The region that has a byte of `extent`, ignoring `except`.
    pub(crate) fn owner(&self, extent: Extent, except: Option<RegionId>) -> Option<RegionId> {
        // Extents do not overlap. So only those that begin before its end can reach it, and the
        // search goes backwards from there.
        self.extents
            .range(..extent.end())
            .rev()
            .take_while(|(_, (held, _))| held.end() > extent.start)
            .map(|(_, (_, region))| *region)
            .find(|region| Some(*region) != except)
    }

    pub(crate) fn add(&mut self, region: RegionId, translation: &Translation) {
        self.extents.extend(
            translation
                .extents()
                .map(|extent| (extent.start, (extent, region))),
        );
    }

    pub(crate) fn remove(&mut self, translation: &Translation) {
        for extent in translation.extents() {
            self.extents.remove(&extent.start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_byte_is_found() {
        let extent = |start, len| Extent { start, len };
        let (first, second) = (RegionId([1; 16]), RegionId([2; 16]));
        let mut occupied = Occupied::default();
        let held = Translation::new(&[extent(100, 50), extent(10, 10)]).unwrap();
        occupied.add(first, &held);
        occupied.add(second, &Translation::new(&[extent(20, 10)]).unwrap());
        assert_eq!(occupied.owner(extent(0, 10), None), None);
        assert_eq!(occupied.owner(extent(0, 11), None), Some(first));
        assert_eq!(occupied.owner(extent(30, 70), None), None);
        assert_eq!(occupied.owner(extent(120, 1), None), Some(first));
        assert_eq!(occupied.owner(extent(0, 25), Some(first)), Some(second));
        assert_eq!(occupied.owner(extent(0, 20), Some(first)), None);
        assert_eq!(occupied.owner(extent(0, 200), Some(second)), Some(first));
        occupied.remove(&held);
        assert_eq!(occupied.owner(extent(100, 50), None), None);
        assert_eq!(occupied.owner(extent(0, 200), None), Some(second));
    }
}
