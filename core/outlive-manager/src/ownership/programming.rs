//! A region's state at the unit: its translation, its metadata page, and the lowest generation that
//! may write.

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use outlive_proto::v1::region_event::Kind;

use crate::access::call_audit;
use crate::ownership::succession::Succession;
use crate::site::parts::Part;

/// Which writers a fence stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Writers of lower generations.
    Below,
    /// Writers of the given generation, too.
    Through,
}

impl Part {
    /// Ensures that no byte from a lower generation (or, with [`Reach::Through`], from this one)
    /// can be written any more.
    pub(crate) async fn fence(
        &self,
        caller: &Caller,
        generation: u64,
        reach: Reach,
    ) -> Result<(), ControlError> {
        let (attachment, record) = (&self.attachment, &self.record);
        let through = reach == Reach::Through;
        let fenced = attachment.checked(attachment.unit.fence(record.id, generation, through).await);
        let entry = match &fenced {
            Ok(stopped) => call_audit::done(Act::Fence, caller).count(u64::from(*stopped)),
            Err(error) if error.code == ErrorCode::NoSuchRegion => return Err(error.clone()),
            Err(error) => call_audit::failed(Act::Fence, caller, error),
        };
        let entry = entry.region(&record.name).generation(generation);
        self.unit.audit.record(&entry);
        fenced.map(drop)
    }

    /// Programs the region's translation, unless this attachment has done so already. Returns
    /// whether it did, and so also wrote the metadata page, unless the disk is full.
    pub(crate) async fn ensure_programmed(&self) -> Result<bool, ControlError> {
        let is_missing = !self.is_programmed();
        if is_missing {
            self.program().await?;
        }
        Ok(is_missing)
    }

    /// Whether this attachment has programmed the region's translation.
    fn is_programmed(&self) -> bool {
        let manager_generation = self.attachment.manager_generation();
        self.unit.live.is_programmed(self.record.id, manager_generation)
    }

    /// Programs the region's translation and writes its metadata page.
    pub(crate) async fn program(&self) -> Result<(), ControlError> {
        let (live, region) = (&self.unit.live, self.record.id);
        let Some(record) = self.unit.catalog.identified(region) else {
            return Err(ControlError::new(
                ErrorCode::NoSuchRegion,
                format!("region {region} is gone"),
            ));
        };
        live.set_programmed(region, 0);
        let (extents, data_len) = (record.unit_extents(), record.size);
        let programmed = self
            .attachment
            .unit
            .program(region, extents, data_len, record.generation)
            .await;
        self.attachment.checked(programmed)?;
        match self.write_page().await {
            // Readers do not need a newer page. The region does not count as programmed yet, so the
            // page is written when there is room.
            Err(error) if error.code == ErrorCode::DiskFull => return Ok(()),
            written => written?,
        }
        live.set_programmed(region, self.attachment.manager_generation());
        Ok(())
    }

    /// Stops every connection of the region, and drops its translation.
    pub(crate) async fn withdraw(&self) -> Result<(), ControlError> {
        self.unit.live.set_programmed(self.record.id, 0);
        let withdrawn = self.attachment.unit.withdraw(self.record.id).await;
        self.attachment.checked(withdrawn).map(drop)
    }

    /// Writes the metadata page after a change of the catalog. Programming the region does that,
    /// too.
    pub(crate) async fn renew_page(&self) -> Result<(), ControlError> {
        match self.ensure_programmed().await? {
            true => Ok(()),
            false => self.write_page().await,
        }
    }

    /// Rewrites the region's metadata page from the catalog.
    pub(crate) async fn write_page(&self) -> Result<(), ControlError> {
        self.send_page(false).await
    }

    /// Like [`write_page`](Self::write_page), but does not wait for a flush. The new owner's
    /// first flush covers the page. If power is lost before that, the next open renews it.
    pub(crate) async fn write_page_unflushed(&self) -> Result<(), ControlError> {
        self.send_page(true).await
    }

    /// Voids the tickets of the region's successors, and records the one that has taken the region
    /// over, if there is one. The caller holds the region's lock.
    pub(crate) async fn recall_successors(&self) -> Result<(), ControlError> {
        self.record_owner_on(&self.recall().await?).await
    }

    /// The same, and programs the region meanwhile if necessary. A unit that does not know the
    /// region yet shows no page, but then the writing of the page finds a successor.
    pub(crate) async fn program_and_recall(&self) -> Result<(), ControlError> {
        let (programmed, page) = tokio::join!(self.ensure_programmed(), self.recall());
        self.record_owner_on(&programmed.and(page)?).await
    }

    /// Voids the successors' tickets, and returns the metadata page as it was then.
    async fn recall(&self) -> Result<Vec<u8>, ControlError> {
        let (attachment, region) = (&self.attachment, self.record.id);
        // The operation may be refused after this, and the successors then need new tickets.
        self.unit.regions.notify_recall(region);
        match attachment.checked(attachment.unit.recall(region).await) {
            // No manager has programmed the region since the unit started, so it has no tickets.
            Err(error) if error.code == ErrorCode::NoSuchRegion => Ok(Vec::new()),
            page => page,
        }
    }

    /// Like [`recall_successors`](Self::recall_successors), for a caller that grants nothing. The
    /// other successors keep their tickets: the new owner's host may die with the manager before
    /// new ones reach them.
    pub(crate) async fn note_successor(&self) -> Result<(), ControlError> {
        let (attachment, region) = (&self.attachment, self.record.id);
        let page = attachment.checked(attachment.unit.page(region).await)?;
        self.record_owner_on(&page).await
    }

    async fn record_owner_on(&self, page: &[u8]) -> Result<(), ControlError> {
        let (attachment, region) = (&self.attachment, self.record.id);
        let record = self.unit.catalog.identified(region);
        let Some(succession) = record.and_then(|record| Succession::of(&record, page)) else {
            return Ok(());
        };
        self.commit(succession.change()).await?;
        self.unit.audit.record(&succession.entry());
        // If the unit was restarted since, it knows only the generation that the catalog had
        // before.
        let generation = succession.generation();
        attachment.checked(attachment.unit.fence(region, generation, false).await)?;
        self.unit.regions.notify(region, Kind::Generation);
        Ok(())
    }

    /// Sends the page to the unit. If the unit's page names a successor that the catalog does not
    /// know, records that one and sends the page again.
    async fn send_page(&self, placed_only: bool) -> Result<(), ControlError> {
        let send = async || {
            let Some(record) = self.unit.catalog.identified(self.record.id) else {
                return Ok(());
            };
            let sent = self
                .attachment
                .unit
                .describe(record.id, record.page(), placed_only);
            self.attachment.checked(sent.await)
        };
        match send().await {
            Err(error) if error.code == ErrorCode::Fenced => {
                self.note_successor().await?;
                send().await
            }
            sent => sent,
        }
    }
}
