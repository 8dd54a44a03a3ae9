//! The writer of each region, for readers that check whether it is alive.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive_fabric::{Connection, ConnectionId, Pulse, RegionId};

/// The writer's connection of each region that has one. The lock is held only briefly, and no other
/// lock is taken under it.
#[derive(Default)]
pub(crate) struct Writers {
    connections: Mutex<HashMap<RegionId, Arc<dyn Connection>>>,
}

impl Writers {
    /// Sets a region's writer.
    pub(crate) fn set(&self, region: RegionId, connection: Arc<dyn Connection>) {
        self.lock().insert(region, connection);
    }

    /// Removes a connection that has ended or may not write any more.
    pub(crate) fn forget(&self, region: RegionId, id: ConnectionId) {
        let mut connections = self.lock();
        if connections.get(&region).is_some_and(|writer| writer.id() == id) {
            connections.remove(&region);
        }
    }

    /// Whether a region's writer is alive. Without a writer, it is not.
    pub(crate) fn pulse(&self, region: RegionId) -> Pulse {
        let writer = self.lock().get(&region).map(Arc::clone);
        writer.map_or_else(Pulse::default, |writer| writer.pulse())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RegionId, Arc<dyn Connection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
