//! Mirrors regions that have one copy for lack of hosts, once the site has enough of them.
//!
//! These are the regions that were created with the default number of copies, and all those of a
//! recovered site. A region of a release before 0.5.0 does not say whether its single copy was
//! asked for, so it stays as it is, and the status names it.

use outlive_fabric::RegionId;
use outlive_identity::{Caller, Party, Serial};
use outlive_layout::catalog::CopyRule;
use outlive_proto::ControlError;

use super::Regions;
use crate::access::rights::Want;
use crate::limits;
use crate::site::parts::KnownRegion;
use crate::site::placement::{can_mirror, is_recovered};

impl Regions {
    /// Runs until the manager is stopped.
    pub(crate) async fn mirror_single_copies(&self) -> ! {
        loop {
            tokio::time::sleep(limits::UPKEEP).await;
            let all = self.units.all();
            let present = all.iter().filter_map(|unit| unit.present()).count();
            if !can_mirror(&all) || present < CopyRule::TWO.roles().len() {
                continue;
            }
            let is_recovered = is_recovered(&all);
            for unit in all.iter() {
                for region in unit.catalog.lacking_mirrors(is_recovered) {
                    // The status names a region for as long as it has one copy.
                    if let Err(error) = self.mirror_by_rule(region).await {
                        tracing::debug!(%region, %error, "a region cannot be mirrored yet");
                    }
                }
            }
        }
    }

    async fn mirror_by_rule(&self, id: RegionId) -> Result<(), ControlError> {
        let _turn = self.mirroring.lock().await;
        let lacks_mirrors = |it: &KnownRegion| it.members.is_none() && it.rule != CopyRule::ONE;
        let Some(region) = self.units.identified(id).filter(lacks_mirrors) else {
            return Ok(());
        };
        let region = region.reached().await?;
        let manager = Caller {
            name: Party::Manager.name(),
            serial: Serial(Vec::new()),
            source: None,
        };
        self.add_members(&manager, &Want::Own(&region.name), &region, region.rule, &[])
            .await?;
        tracing::info!(region = region.name, "mirrored a region that had one copy");
        Ok(())
    }
}
