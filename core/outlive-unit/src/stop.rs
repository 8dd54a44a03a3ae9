//! Fences, withdrawals and revocations: they stop connections, and nothing is granted until every
//! one of these has confirmed its stop.

use std::sync::Arc;
use std::time::Instant;

use outlive_audit::{Act, Entry};
use outlive_fabric::{Connection, Refusal, RegionId};
use outlive_media::bugs;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::auditing::{end_of_stop, right};
use crate::core::Core;
use crate::programming::{invalid, no_such_region};
use crate::registry::{Live, Registry};

/// A connection that was told to stop.
struct Stopping {
    region: RegionId,
    connection: Arc<dyn Connection>,
}

/// A fence that is in effect: no new connection gets past it. Connections from before may not have
/// stopped yet.
pub(crate) struct Fence {
    region: RegionId,
    min_generation: u64,
    stopping: Vec<Stopping>,
    begun: Instant,
}

impl Fence {
    /// Whether there is no connection to wait for.
    pub(crate) fn stops_nobody(&self) -> bool {
        self.stopping.is_empty()
    }
}

/// The connections that a revocation stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Revocation {
    pub(crate) identity: String,
    /// `None`: every region.
    pub(crate) region: Option<RegionId>,
    pub(crate) kept: Kept,
}

/// What an identity may still do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// Nothing.
    Nothing,
    /// Reading.
    Reading,
}

impl Revocation {
    fn reaches(&self, identity: &str, region: RegionId, writable: bool) -> bool {
        self.identity == identity
            && self.region.is_none_or(|id| id == region)
            && (writable || self.kept == Kept::Nothing)
    }
}

/// Which of a region's writers a fence stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Writers of generations below the new minimum.
    Below,
    /// Writers of the new minimum as well, for a reconnect in the same generation.
    Through,
}

impl Core {
    /// Records the result of a call that stops connections, also if it failed.
    fn audit_stop(
        &self,
        stopped: Result<u32, ControlError>,
        act: Act,
        describe: impl FnOnce(Entry) -> Entry,
    ) -> Result<u32, ControlError> {
        self.options.audit.record(&describe(end_of_stop(&stopped, act)));
        stopped
    }

    /// Raises the region's minimum generation, voids write tickets, and stops the writers that
    /// `reach` covers. Returns their number once they can write no more bytes. Blocks for at most
    /// the stop time-out.
    pub(crate) fn fence(&self, id: RegionId, min_generation: u64, reach: Reach) -> Result<u32, ControlError> {
        self.await_fence_and_audit(self.begin_fence(id, min_generation, reach)?)
    }

    /// The second half of a [`fence`](Self::fence): waits until its connections have stopped, and
    /// records that in the audit log. Blocks, unless [no connection has to
    /// stop](Fence::stops_nobody).
    pub(crate) fn await_fence_and_audit(&self, fence: Fence) -> Result<u32, ControlError> {
        let (stopped, entry) = self.await_fence(fence);
        self.options.audit.record(&entry);
        stopped
    }

    /// Like [`await_fence_and_audit`](Self::await_fence_and_audit), but returns the audit entry
    /// instead of recording it.
    pub(crate) fn await_fence(&self, fence: Fence) -> (Result<u32, ControlError>, Entry) {
        let Fence {
            region,
            min_generation,
            stopping,
            begun,
        } = fence;
        let stopped = self.await_stopped(stopping);
        if let Ok(stopped) = stopped {
            tracing::info!(%region, min_generation, stopped, took = ?begun.elapsed(), "region fenced");
        }
        let entry = end_of_stop(&stopped, Act::Fence)
            .region(region)
            .generation(min_generation);
        (stopped, entry)
    }

    /// Stops every connection of the region and forgets the region. A region that is not programmed
    /// counts as withdrawn.
    pub(crate) fn withdraw(&self, id: RegionId) -> Result<u32, ControlError> {
        if id == self.catalog_id() {
            return Err(ControlError::new(
                ErrorCode::Invalid,
                "the catalog's region cannot be withdrawn",
            ));
        }
        let (page, stopping) = {
            let mut registry = self.registry();
            let Some(region) = registry.regions.get_mut(&id) else {
                return Ok(0);
            };
            region.withdrawn = true;
            let page = region.page();
            registry.void_tickets(|ticket| ticket.region == id);
            (page, stop(registry.of_region(id), &Refusal::Withdrawn, |_| true))
        };
        let stopped = self.await_stopped(stopping);
        let stopped = self.audit_stop(stopped, Act::Withdraw, |entry| entry.region(id))?;
        // A successor that is taking over may be writing the page.
        let _turn = page.turn();
        let mut registry = self.registry();
        let mut cache = None;
        // If the region was programmed again meanwhile, it must stay.
        if registry.regions.get(&id).is_some_and(|region| region.withdrawn)
            && let Some(region) = registry.regions.remove(&id)
        {
            registry.occupied.remove(&region.translation);
            cache = region.cache;
        }
        drop(registry);
        if let Some(cache) = cache {
            cache.content.retire();
        }
        tracing::info!(region = %id, stopped, "region withdrawn");
        Ok(stopped)
    }

    /// Voids the tickets that the revocation covers, and stops the connections. Returns their
    /// number once they can write no more bytes. A region that is not programmed has none. The
    /// manager's own write connection to the catalog is never stopped, whatever the manager's name
    /// is, because that manager is active. Blocks for at most the stop time-out.
    pub(crate) fn revoke(&self, revocation: &Revocation) -> Result<u32, ControlError> {
        if revocation.identity.is_empty() {
            return Err(invalid("a revocation names an identity"));
        }
        let catalog = self.catalog_id();
        let reaches = |identity: &str, region: RegionId, writable: bool| {
            revocation.reaches(identity, region, writable) && !(writable && region == catalog)
        };
        let stopping = {
            let mut registry = self.registry();
            registry.void_tickets(|ticket| reaches(&ticket.identity, ticket.region, ticket.writable));
            stop(registry.connections.values(), &Refusal::Revoked, |live| {
                reaches(&live.identity, live.region, live.writable)
            })
        };
        let stopped = self.audit_stop(self.await_stopped(stopping), Act::Revoke, |entry| {
            let entry = entry
                .about(&revocation.identity)
                .right(right(revocation.kept == Kept::Reading));
            match revocation.region {
                Some(region) => entry.region(region),
                None => entry,
            }
        })?;
        tracing::info!(identity = revocation.identity, region = ?revocation.region, stopped, "rights revoked");
        Ok(stopped)
    }

    /// Stops everything permanently.
    pub(crate) fn stop_all(&self) {
        let mut registry = self.registry();
        registry.closing = true;
        registry.void_tickets(|_| true);
        for live in registry.connections.values() {
            live.stop(&Refusal::ShuttingDown);
        }
    }

    /// The first half of a [`fence`](Self::fence). Does not wait for connections.
    pub(crate) fn begin_fence(
        &self,
        id: RegionId,
        min_generation: u64,
        reach: Reach,
    ) -> Result<Fence, ControlError> {
        self.registry().begin_fence(id, min_generation, reach)
    }

    fn await_stopped(&self, stopping: Vec<Stopping>) -> Result<u32, ControlError> {
        let deadline = Instant::now() + self.options.stop_timeout;
        let asked = stopping.len();
        let mut unconfirmed = Vec::new();
        for Stopping { region, connection } in stopping {
            let left = deadline.saturating_duration_since(Instant::now());
            if connection.await_stopped(left) {
                self.forget(connection.id(), None);
            } else {
                unconfirmed.push((region, connection.id()));
            }
        }
        let mut registry = self.registry();
        // A connection may have ended just now.
        unconfirmed.retain(|(_, id)| registry.connections.contains_key(id));
        for (region, _) in &unconfirmed {
            if let Some(region) = registry.regions.get_mut(region) {
                region.unconfirmed = true;
            }
        }
        drop(registry);
        if unconfirmed.is_empty() {
            return Ok(u32::try_from(asked).unwrap_or(u32::MAX));
        }
        tracing::error!(connections = ?unconfirmed, "connections did not confirm that they stopped");
        let reason = format!(
            "{} of {asked} connections did not confirm within {} ms that they stopped; nothing is granted",
            unconfirmed.len(),
            self.options.stop_timeout.as_millis()
        );
        Err(ControlError::new(ErrorCode::FenceUnconfirmed, reason))
    }
}

impl Registry {
    /// Raises a region's minimum generation, and tells the writers that `reach` covers to stop.
    pub(crate) fn begin_fence(
        &mut self,
        id: RegionId,
        min_generation: u64,
        reach: Reach,
    ) -> Result<Fence, ControlError> {
        let begun = Instant::now();
        let region = self.regions.get_mut(&id).ok_or_else(|| no_such_region(id))?;
        if min_generation < region.min_generation {
            let reason = format!(
                "the region is fenced at generation {} already",
                region.min_generation
            );
            return Err(ControlError::new(ErrorCode::Fenced, reason).at_generation(region.min_generation));
        }
        region.min_generation = min_generation;
        let reached = |generation: u64| {
            generation < min_generation || reach == Reach::Through && generation == min_generation
        };
        let voids = !bugs::is_made("tickets-outlive-fence");
        self.void_tickets(|ticket| {
            voids && ticket.region == id && ticket.writable && reached(ticket.generation)
        });
        let reason = Refusal::Fenced {
            generation: min_generation,
        };
        let stops = !bugs::is_made("fence-stops-nobody");
        // Include connections that are stopping already: the caller must wait for all of them.
        let stopping = stop(self.of_region(id), &reason, |live| {
            stops && (live.is_stopping() || live.writable && reached(live.generation))
        });
        Ok(Fence {
            region: id,
            min_generation,
            stopping,
            begun,
        })
    }
}

/// Tells the connections for which `reached` returns true to stop. Telling one again is harmless.
fn stop<'a>(
    connections: impl Iterator<Item = &'a Live>,
    reason: &Refusal,
    reached: impl Fn(&Live) -> bool,
) -> Vec<Stopping> {
    connections
        .filter(|live| reached(live))
        .map(|live| {
            live.stop(reason);
            Stopping {
                region: live.region,
                connection: Arc::clone(&live.connection),
            }
        })
        .collect()
}
