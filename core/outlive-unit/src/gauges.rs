//! What the unit knows of a connection while it is served.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use outlive_fabric::Refusal;

use crate::counters::Counters;
use crate::flush_times::FlushTimes;

/// The part of a connection's exposure that the unit keeps.
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) counters: Counters,
    /// Shared by all connections of the region.
    pub(crate) flush_times: Arc<FlushTimes>,
    /// Operations refused because of a missing right, a wrong range or a wrong key.
    pub(crate) refused: AtomicU64,
    /// Operations refused because the medium could not read the bytes.
    pub(crate) unreadable: AtomicU64,
    /// Set when the unit begins to stop the connection: every operation is refused from then on.
    /// Only the provider's confirmation guarantees that no more bytes arrive.
    pub(crate) stopped: OnceLock<Refusal>,
}

impl Gauges {
    /// Checks that the connection is not being stopped.
    pub(crate) fn check_live(&self) -> Result<(), Refusal> {
        match self.stopped.get() {
            Some(reason) => Err(reason.clone()),
            None => Ok(()),
        }
    }
}
