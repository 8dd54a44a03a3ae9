//! Successors: backups that stand by with the right to take their region over at the unit, without
//! asking the manager.
//!
//! A successor has a ticket for each of the next generations, and a unit admits the first successor
//! that shows one for a generation.
//!
//! The unit writes the new owner into the region's metadata page. The manager copies it
//! from there into the catalog when the unit reports the connection, and at the latest before the
//! manager itself grants or changes ownership. So each generation has one owner, whether the unit
//! or the manager admitted it.

use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_fabric::{RegionId, Rights, Terms};
use outlive_identity::Caller;
use outlive_layout::catalog::Record;
use outlive_layout::{MetadataPage, bugs};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{LiveConnection, Opened, Region, Successor};

use crate::access::rights::Want;
use crate::catalog::RegionRecord;
use crate::limits;
use crate::ownership::grant::owner_label;
use crate::ownership::tickets::{new_ticket, opened, together};
use crate::site::majority::every;
use crate::site::parts::{Part, ReachedRegion};
use crate::state::ManagerState;
use crate::unit::managed_unit::{Attachment, ManagedUnit};
use crate::unit::region_table::Purpose;

/// What a successor stands by with.
pub(crate) struct StandbyTickets {
    /// One for each generation, in their order.
    pub(crate) successors: Vec<Opened>,
    pub(crate) reader: Opened,
    /// Whether every unit of the region that is in reach has given its tickets.
    pub(crate) is_complete: bool,
}

impl ManagerState {
    /// Makes the tickets with which a caller can follow a region and become its owner without the
    /// manager, and stores them at the region's units. For [`Purpose::Upkeep`], also waits for slow
    /// units, as long as that delays no other call.
    ///
    /// # Errors
    /// `NO_ACCESS` without the right to own the region; `LIMIT` when too many successors stand by.
    pub(crate) async fn issue_standby_tickets(
        &self,
        caller: &Caller,
        name: &str,
        successor: Successor,
        purpose: Purpose,
    ) -> Result<StandbyTickets, ControlError> {
        let owner = owner_label(&successor.owner, caller)?;
        let successor = Successor {
            owner: owner.clone(),
            ..successor
        };
        let want = Want::Own(name);
        let (lock, mut region) = self.lock_for(purpose, caller, &want).await?;
        let in_reach = region.parts.len();
        let enough = async || {
            if purpose == Purpose::Upkeep {
                lock.wanted().await;
            }
        };
        let program = |part: Arc<Part>| async move { part.ensure_programmed().await };
        region.on_majority_until(program, enough()).await?;
        // A successor may have been found and recorded just then.
        let mut region = self.refreshed(region)?;
        let (current, successor) = (region.generation, &successor);
        let admit = |part: Arc<Part>| async move { part.admit_successor(caller, current, successor).await };
        let issued = region.on_majority_until(admit, enough()).await?;
        let (mut writers, readers): (Vec<_>, Vec<_>) =
            issued.into_iter().flatten().partition(|opened| opened.writable);
        let told = self.region_of(&region);
        let successors = generations_after(current).filter_map(|generation| {
            let issued = writers.extract_if(.., |opened| opened.generation == generation);
            let issued: Vec<_> = issued.collect();
            (issued.len() >= region.majority()).then(|| Opened {
                region: Some(Region {
                    generation,
                    owner: owner.clone(),
                    owner_alive: true,
                    owner_identity: caller.name.to_string(),
                    ..told.clone()
                }),
                fenced_generation: generation - 1,
                ..together(&region, issued)
            })
        });
        let successors = successors.collect();
        let reader = Opened {
            region: Some(told),
            ..together(&region, readers)
        };
        Ok(StandbyTickets {
            successors,
            reader: self.hand_out(caller, &want, &region, reader).await?,
            is_complete: region.parts.len() == in_reach,
        })
    }

    /// Voids the tickets of a region's successors, and programs the region if necessary. If a
    /// successor has taken the region over already, records it in the catalog. Returns the region
    /// as it is then. The caller holds the region's lock.
    pub(crate) async fn void_standby_tickets(
        &self,
        mut region: ReachedRegion,
    ) -> Result<ReachedRegion, ControlError> {
        let void = async |part: Arc<Part>| {
            // If the region was programmed only now, it has no successors, and its page was read
            // just then.
            if !part.ensure_programmed().await? {
                part.record_successor().await?;
            }
            Ok(())
        };
        region.on_majority(void).await?;
        self.refreshed(region)
    }

    /// Like [`void_standby_tickets`](Self::void_standby_tickets), but does not program a region
    /// that is about to be removed.
    pub(crate) async fn void_standby_tickets_if_programmed(
        &self,
        mut region: ReachedRegion,
    ) -> Result<ReachedRegion, ControlError> {
        let void = async |part: Arc<Part>| match part.is_programmed() {
            true => part.record_successor().await,
            // A region that is not programmed has no successors.
            false => Ok(()),
        };
        region.on_majority(void).await?;
        self.refreshed(region)
    }

    /// Records an owner that a unit has admitted and that its catalog does not know.
    pub(crate) async fn on_successor_connected(
        self: Arc<Self>,
        unit: Arc<ManagedUnit>,
        attachment: Arc<Attachment>,
        region: RegionId,
        owner: LiveConnection,
    ) {
        tokio::time::sleep(limits::HEADSTART).await;
        let lock = self.regions.lock_region(region, Purpose::Change).await;
        let known = self.units.identified(region);
        let is_mirrored = known.as_ref().is_some_and(|known| known.members.is_some());
        let Some(part) = known.and_then(|known| Part::of(&unit, &attachment, &known)) else {
            // The region was deleted, which has stopped the connection.
            return;
        };
        let mut recording = std::pin::pin!(part.record_successor());
        let recorded = match tokio::time::timeout(limits::REST_OF_MIRRORS, &mut recording).await {
            Ok(recorded) => recorded,
            Err(_) => {
                // One hanging disk must not keep the region from its other members. A late record
                // is like the late answer to any call that went on with a majority.
                let _lock = (!is_mirrored).then_some(lock);
                recording.await
            }
        };
        let known = unit.catalog.identified(region).map(|record| record.generation);
        match recorded {
            Err(error) => tracing::warn!(%region, %error, "could not record a successor yet"),
            Ok(()) if known.is_some_and(|generation| generation >= owner.generation) => {
                self.regions.tell(region, Kind::OwnerConnected);
            }
            Ok(()) => {
                tracing::warn!(%region, "stopping connections of a generation that the region never had");
                // If this fails, the attachment ends, and the next one checks all connections
                // again.
                drop(attachment.checked(attachment.unit.withdraw(region).await));
            }
        }
    }
}

/// The generations that a successor gets tickets for.
fn generations_after(current: u64) -> impl Iterator<Item = u64> {
    let count = match bugs::is_made("successor-has-one-ticket") {
        true => 1,
        false => limits::SUCCESSOR_GENERATIONS,
    };
    (1..=count).filter_map(move |ahead| current.checked_add(ahead))
}

impl Part {
    /// Makes the tickets of a successor of generation `current`, and stores them at the unit.
    async fn admit_successor(
        &self,
        caller: &Caller,
        current: u64,
        successor: &Successor,
    ) -> Result<Vec<Opened>, ControlError> {
        let admit = async |rights, generation| {
            let ticket = new_ticket(Terms {
                identity: caller.name.to_string(),
                region: self.record.id,
                generation,
                rights,
                incarnation: self.attachment.incarnation,
            })?;
            let admitted = self.attachment.unit.admit_successor(&ticket, successor.clone());
            self.attachment.checked(admitted.await)?;
            Ok(self.as_member(opened(&self.attachment, &ticket)))
        };
        // A successor that failed can have begun a generation at this unit alone.
        let mut generations = generations_after(current).filter(|next| *next > self.record.generation);
        let next = generations.next();
        let later = generations.map(|generation| admit(Rights::ReadWrite, generation));
        let reader = admit(Rights::Read, self.record.generation);
        let mut issued = every(later.chain([reader]).collect()).await;
        // Last, because a unit of an earlier build keeps only the last ticket of a successor.
        if let Some(next) = next {
            issued.push(admit(Rights::ReadWrite, next).await);
        }
        issued.into_iter().collect()
    }

    /// Voids the tickets of the region's successors, and records the one that has taken the region
    /// over, if there is one. The caller holds the region's lock.
    pub(crate) async fn record_successor(&self) -> Result<(), ControlError> {
        let (attachment, region) = (&self.attachment, self.record.id);
        // The operation may be refused after this, and the successors must not stay without.
        self.unit.regions.tell_recall(region);
        let page = attachment.checked(attachment.unit.recall(region).await)?;
        let record = self.unit.catalog.identified(region);
        let Some(succession) = record.and_then(|record| Succession::of(&record, &page)) else {
            return Ok(());
        };
        self.commit(succession.change()).await?;
        self.unit.audit.record(&succession.entry());
        // If the unit was restarted since, it knows only the generation that the catalog had
        // before.
        let generation = succession.page.generation;
        attachment.checked(attachment.unit.fence(region, generation, false).await)?;
        self.unit.regions.tell(region, Kind::Generation);
        Ok(())
    }
}

/// A takeover at the unit, as the region's metadata page describes it.
#[derive(Debug)]
pub(crate) struct Succession {
    page: MetadataPage,
}

impl Succession {
    /// `None` if the catalog knows everything on the page.
    pub(crate) fn of(record: &RegionRecord, page: &[u8]) -> Option<Self> {
        let page = MetadataPage::decode(page).ok()?;
        let is_news = page.region == record.region && page.generation > record.generation;
        (is_news && !page.owner_identity.is_empty()).then_some(Self { page })
    }

    /// The change for the catalog.
    pub(crate) fn change(&self) -> Record {
        Record::Opened {
            region: self.page.region,
            generation: self.page.generation,
            owner: self.page.owner.clone(),
            identity: self.page.owner_identity.clone(),
        }
    }

    /// The entry for the audit log.
    pub(crate) fn entry(&self) -> Entry {
        let entry = Entry::done(Act::Takeover).by(&self.page.owner_identity);
        entry.region(&self.page.name).generation(self.page.generation)
    }
}
