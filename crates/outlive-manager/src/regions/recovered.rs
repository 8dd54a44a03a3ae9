//! Mirrors the regions of a recovered site again, once enough hosts have joined it.

use std::convert::Infallible;

use outlive_identity::{Caller, Party, Serial};
use outlive_layout::RegionKind;
use outlive_layout::catalog::CopyRule;
use outlive_proto::ControlError;

use super::Regions;
use crate::access::rights::{Sight, Want};
use crate::limits;
use crate::site::parts::KnownRegion;
use crate::site::placement::is_recovered;

impl Regions {
    /// A recovery leaves each region with one copy, and with the rule that it had before.
    pub(crate) async fn mirror_recovered(&self) -> Infallible {
        loop {
            tokio::time::sleep(limits::UPKEEP).await;
            let present = self.units.all().iter().filter_map(|unit| unit.present()).count();
            if !is_recovered(&self.units.all()) || present < CopyRule::TWO.roles().len() {
                continue;
            }
            let regions = self.units.page_in(Sight::All, "", limits::REGIONS);
            for region in regions.iter().filter(|region| lacks_mirrors(region)) {
                // The status names a region for as long as it has one copy.
                if let Err(error) = self.mirror_by_rule(&region.name).await {
                    tracing::debug!(region = region.name, %error, "a region cannot be mirrored yet");
                }
            }
        }
    }

    async fn mirror_by_rule(&self, name: &str) -> Result<(), ControlError> {
        let manager = Caller {
            name: Party::Manager.name(),
            serial: Serial(Vec::new()),
            source: None,
        };
        let want = Want::Own(name);
        let region = self.units.authorised(&manager, &want)?.reached().await?;
        if lacks_mirrors(&region) {
            self.add_members(&manager, &want, &region, region.rule, &[])
                .await?;
            tracing::info!(region = name, "mirrored a region of the recovered site");
        }
        Ok(())
    }
}

fn lacks_mirrors(region: &KnownRegion) -> bool {
    region.members.is_none() && region.kind == RegionKind::Checkpoint && region.rule != CopyRule::ONE
}
