//! The part of a grant that runs at one unit: program the region, fence earlier writers, and issue
//! the ticket.

use outlive_fabric::Rights;
use outlive_identity::Caller;
use outlive_layout::bugs;
use outlive_layout::catalog::Record;
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, Opened};

use crate::ownership::programming::Reach;
use crate::site::parts::{KnownRegion, Part};

impl Part {
    /// Fences lower generations, names the new owner in the metadata page, and issues its ticket.
    pub(crate) async fn admit_owner(&self, caller: &Caller, generation: u64) -> Result<Opened, ControlError> {
        let page_is_written = self.ensure_programmed().await?;
        let fencing = async {
            if bugs::is_made("grant-before-fence") {
                return Ok(());
            }
            self.fence(caller, generation, Reach::Below).await
        };
        let writing = async {
            if page_is_written {
                return Ok(());
            }
            self.write_page_unflushed().await
        };
        // The three steps run concurrently. The caller gets the ticket only after all of them
        // succeeded.
        let issuing = self.issue_ticket(caller, Rights::ReadWrite, generation);
        let (fenced, written, issued) = tokio::join!(fencing, writing, issuing);
        fenced.and(written)?;
        issued
    }

    /// Gives the present owner access, after its previous connection was stopped.
    pub(crate) async fn readmit_owner(
        &self,
        caller: &Caller,
        generation: u64,
    ) -> Result<Opened, ControlError> {
        self.ensure_programmed().await?;
        self.fence(caller, generation, Reach::Through).await?;
        self.issue_ticket(caller, Rights::ReadWrite, generation).await
    }

    /// Stops an owner that closes the region, and renews the metadata page. It does so even if this
    /// manager has not programmed the region, because a previous one may have.
    pub(crate) async fn dismiss_owner(
        &self,
        caller: &Caller,
        generation: u64,
        drops_label: bool,
    ) -> Result<(), ControlError> {
        let writing = async {
            if !drops_label || self.record.generation != generation {
                return self.write_page().await;
            }
            let page = self.record.closed().page();
            let sent = self.attachment.unit.describe(self.record.id, page, false);
            self.attachment.checked(sent.await)
        };
        match tokio::join!(self.fence(caller, generation, Reach::Through), writing) {
            (Err(error), _) if error.code == ErrorCode::NoSuchRegion => Ok(()),
            // A successor has taken the region after the fence.
            (Ok(()), Err(error)) if error.code == ErrorCode::Fenced => Ok(()),
            (fenced, written) => fenced.and(written),
        }
    }

    /// Gives read access.
    pub(crate) async fn admit_reader(&self, caller: &Caller) -> Result<Opened, ControlError> {
        self.ensure_programmed().await?;
        self.issue_ticket(caller, Rights::Read, self.record.generation)
            .await
    }

    /// Has the unit serve the next reads from its device.
    pub(crate) async fn expect_scrub(&self) -> Result<(), ControlError> {
        self.ensure_programmed().await?;
        // A scrub of the cache is better than none.
        if let Err(error) = self.attachment.unit.expect_scrub(self.record.id).await {
            tracing::warn!(region = self.record.name, %error, "a scrub may read a unit's page cache");
        }
        Ok(())
    }

    /// Gives the region's owner access to this member, which may have been unreachable or be new.
    pub(crate) async fn rejoin_owner(
        &self,
        caller: &Caller,
        region: &KnownRegion,
    ) -> Result<Opened, ControlError> {
        let generation = region.generation;
        if self.record.generation > generation {
            let message = "a successor that failed has raised its generation";
            return Err(ControlError::new(ErrorCode::Fenced, message).at_generation(self.record.generation));
        }
        if self.record.generation == generation {
            let owner = (region.owner_label(), region.owner_identity());
            let here = (self.record.owner_label(), self.record.owner_identity());
            if self.record.is_open() && here != owner {
                // Another successor was first here, and lost the region at the other members.
                let region = self.record.region;
                self.commit(Record::Closed { region, generation }).await?;
                self.write_page().await?;
            }
            return self.readmit_owner(caller, generation).await;
        }
        let opened = Record::Opened {
            region: self.record.region,
            generation,
            owner: region.owner_label().to_owned(),
            identity: region.owner_identity().to_owned(),
        };
        self.commit(opened).await?;
        self.admit_owner(caller, generation).await
    }
}
