//! Successors: a backup takes a region over at the unit, with a ticket that its manager issued in
//! advance. No manager is involved.
//!
//! All lower generations are fenced, and their connections have confirmed it, before the successor
//! may read. It may write once its generation and its name are durable in the region's metadata
//! page. The manager records it in the catalog when it learns of it, at the latest before it
//! changes anything about the region.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use outlive_audit::Entry;
use outlive_fabric::{self as fabric, Admitted, Connection, ConnectionId, Refusal, RegionId, TicketId};
use outlive_layout::MetadataPage;
use outlive_media::MediaError;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::core::Core;
use crate::pending_owner::PendingOwner;
use crate::programming::invalid;
use crate::registry::{Page, Region, Registry};
use crate::stop::Reach;
use crate::tickets::{Ticket, TicketError};

impl Registry {
    /// Adds a successor's ticket. Of its earlier tickets for the same purpose the newest stays
    /// valid: the manager may die before the successor has got this one. Those of the current
    /// generation stay too, because a takeover in progress still needs its ticket.
    pub(crate) fn store_standby_ticket(
        &mut self,
        id: TicketId,
        ticket: Ticket,
        now: Instant,
    ) -> Result<(), ControlError> {
        let is_its = |other: &Ticket| {
            (other.region, &other.identity, &other.successor)
                == (ticket.region, &ticket.identity, &ticket.successor)
                && other.writable == ticket.writable
        };
        self.successors.void_all_but_newest(|other| {
            is_its(other) && (!ticket.writable || other.generation == ticket.generation)
        });
        self.successors.add(id, ticket, now).map_err(|error| match error {
            TicketError::Full | TicketError::FullForIdentity => {
                let reason = "the unit has reached its limit of successors";
                ControlError::new(ErrorCode::Limit, reason)
            }
            TicketError::Taken => invalid("a ticket with this id waits to be used already"),
        })
    }
}

impl Core {
    /// Admits the connection of a ticket. A successor is admitted after it has taken the region
    /// over. The caller records `audit_entries`, also if this fails.
    pub(crate) fn admit_or_take_over(
        &self,
        proven: &fabric::Ticket,
        connection: Arc<dyn Connection>,
        audit_entries: &mut Vec<Entry>,
    ) -> Result<Admitted, Refusal> {
        let Some(page) = self.succession(proven) else {
            return self.admit_connection(proven, connection, None, audit_entries);
        };
        let mut pending_owner = PendingOwner::prepare(self.volume.medium());
        // Held until the successor is admitted. So a recall of successors either finds this one in
        // the page, or has voided its ticket.
        let _turn = page.turn();
        let ranges = self.fence_and_write_owner(proven, connection.id(), &page, audit_entries)?;
        pending_owner.begin(ranges);
        self.admit_connection(proven, connection, Some(pending_owner), audit_entries)
    }

    /// The metadata page of the region that a ticket takes over, if it is a successor's ticket.
    fn succession(&self, proven: &fabric::Ticket) -> Option<Page> {
        let registry = self.registry();
        let ticket = registry.successors.held(proven.id, Instant::now());
        let ticket = ticket.filter(|ticket| ticket.writable)?;
        registry.regions.get(&ticket.region).map(Region::page)
    }

    /// Makes the successor the region's owner: stops all earlier writers, and names the successor
    /// in the page. Returns the ranges to flush.
    fn fence_and_write_owner(
        &self,
        proven: &fabric::Ticket,
        own: ConnectionId,
        page: &Page,
        audit_entries: &mut Vec<Entry>,
    ) -> Result<Vec<Range<u64>>, Refusal> {
        // The client asks its manager for another ticket, and the manager then says why.
        let refused = |_| Refusal::Ticket;
        // Read the page before any connection is stopped for the takeover.
        let before = self.read_page(page).map_err(|error| self.page_failed(&error))?;
        let before = MetadataPage::decode(&before).map_err(|_damaged| Refusal::Ticket)?;
        let (ticket, page, fence) = {
            let mut registry = self.registry();
            // The ticket may have been voided while this thread waited for the page.
            let ticket = registry.successors.held(proven.id, Instant::now());
            let ticket = ticket.cloned().ok_or(Refusal::Ticket)?;
            if let Some(live) = registry.connections.get(&own) {
                live.gauges.check_live()?;
                if live.writable {
                    return Err(Refusal::Protocol("a writer does not succeed itself".into()));
                }
            }
            let region = registry.regions.get(&ticket.region).ok_or(Refusal::Ticket)?;
            let (page, generation) = (region.page(), region.min_generation);
            if ticket.generation <= generation {
                return Err(Refusal::Fenced { generation });
            }
            let fence = registry.begin_fence(ticket.region, ticket.generation, Reach::Below);
            (ticket, page, fence.map_err(refused)?)
        };
        // Writes of the previous writer that were in progress have arrived by then, and are flushed
        // as well.
        let (stopped, entry) = self.await_fence(fence);
        audit_entries.push(entry);
        stopped.map_err(refused)?;
        self.write_owner(before, &ticket, &page)
    }

    /// Writes the successor into the page as the owner. Returns the ranges to flush.
    fn write_owner(
        &self,
        before: MetadataPage,
        ticket: &Ticket,
        page: &Page,
    ) -> Result<Vec<Range<u64>>, Refusal> {
        let successor = ticket.successor.clone().unwrap_or_default();
        let after = MetadataPage {
            generation: ticket.generation,
            owner: successor.owner,
            owner_identity: ticket.identity.clone(),
            ..before
        };
        let after = after.encode().map_err(|_beyond_its_bounds| Refusal::Ticket)?;
        let placed = self.place_page(page, &after);
        placed.map_err(|error| self.page_failed(&error))?;
        Ok(if successor.persistent {
            // Data that the previous owner had only placed must be durable, too: the successor
            // relies on it.
            page.region().collect()
        } else {
            vec![page.range()]
        })
    }

    fn page_failed(&self, error: &MediaError) -> Refusal {
        if error.is_unreadable() {
            return Refusal::Ticket;
        }
        let error = self.media_error(error);
        match error.code {
            ErrorCode::DiskFull => Refusal::DiskFull(error.message),
            _ => Refusal::Media(error.message),
        }
    }

    /// Voids the tickets that take a region over, unless it is to `keep_tickets`. Returns its
    /// metadata page, which names a successor that took over before that. If a successor is taking
    /// over now, waits for it, or returns `None` if it may not wait (`may_wait`).
    pub(crate) fn recall(
        &self,
        id: RegionId,
        keep_tickets: bool,
        may_wait: bool,
    ) -> Result<Option<Vec<u8>>, ControlError> {
        let page = self.page(id)?;
        let Some(_turn) = page.turn_or_not(may_wait) else {
            return Ok(None);
        };
        if !keep_tickets {
            self.registry()
                .successors
                .void(|ticket| ticket.region == id && ticket.writable);
        }
        match self.read_page(&page) {
            Ok(read) => Ok(Some(read)),
            // An unreadable page counts as damaged: it names no successor, and the manager rewrites
            // it.
            Err(error) if error.is_unreadable() => Ok(Some(Vec::new())),
            Err(error) => Err(self.media_error(&error)),
        }
    }
}
