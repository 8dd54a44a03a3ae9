//! Gives regions the site's default mirrors, without making their commits wait.
//!
//! A region gets them by itself if it was created with the default number of copies on too few
//! hosts, or belongs to a recovered site. One of a release before 0.5.0 does not say whether its
//! single copy was asked for, so it stays as it is, and the status names it.
//!
//! On the way to three mirrors, a commit needs only one. The minimum rises when all are in sync.

use outlive_fabric::RegionId;
use outlive_identity::{Caller, Party, Serial};
use outlive_layout::catalog::CopyRule;
use outlive_proto::ControlError;

use super::Regions;
use crate::access::rights::Want;
use crate::limits;
use crate::mirrors::replacement::has_its_roles;
use crate::site::parts::KnownRegion;
use crate::site::placement::{default_rule, is_recovered};

impl Regions {
    /// Runs until the manager is stopped.
    pub(crate) async fn give_default_copies(&self) -> ! {
        loop {
            tokio::time::sleep(limits::UPKEEP).await;
            let all = self.units.all();
            let present = all.iter().filter_map(|unit| unit.present()).count();
            if default_rule(&all) == CopyRule::ONE || present < CopyRule::TWO.roles().len() {
                continue;
            }
            let is_recovered = is_recovered(&all);
            for unit in all.iter() {
                for region in unit.catalog.lacking_mirrors(is_recovered) {
                    // The status names a region for as long as a commit can be on one disk.
                    if let Err(error) = self.take_next_step(region).await {
                        tracing::debug!(%region, %error, "a region cannot be mirrored yet");
                    }
                }
            }
        }
    }

    /// The rule with which a region sets out for the site's default. It loses no copy by that.
    pub(super) fn towards_default(&self, region: &KnownRegion) -> CopyRule {
        let is_settled = region.members.is_some() && region.rule.min_copies() > 1;
        match default_rule(&self.units.all()) {
            CopyRule::THREE if is_settled => {
                CopyRule::new(3, region.rule.min_copies()).unwrap_or(region.rule)
            }
            CopyRule::THREE => CopyRule::FILLING_THREE,
            _ if region.members.is_some() => region.rule,
            _ => CopyRule::TWO,
        }
    }

    /// Records whether the manager is still to change the region's mirrors or its minimum.
    pub(super) async fn set_awaits_mirrors(&self, name: &str, awaits: bool) -> Result<(), ControlError> {
        let revised = |region: &KnownRegion| region.revised(|it| it.awaits_mirrors = awaits);
        self.units.revise_purpose(name, revised).await
    }

    async fn take_next_step(&self, id: RegionId) -> Result<(), ControlError> {
        let _turn = self.mirroring.lock().await;
        let Some(region) = self.units.identified(id).filter(|it| it.rule != CopyRule::ONE) else {
            return Ok(());
        };
        let manager = Caller {
            name: Party::Manager.name(),
            serial: Serial(Vec::new()),
            source: None,
        };
        let (name, awaits) = (&region.name, region.purpose.awaits_mirrors);
        if region.members.is_none() {
            let rule = match awaits && region.rule.min_copies() == 1 {
                true => self.towards_default(&region),
                false => region.rule,
            };
            let reached = region.clone().reached().await?;
            self.add_members(&manager, &Want::Own(name), &reached, rule, &[])
                .await?;
            tracing::info!(region = name, "mirrored a region that had one copy");
        } else if awaits
            && region.rule == CopyRule::FILLING_THREE
            && has_its_roles(&region)
            && self.reports.has_all_in_sync(&region)
        {
            self.set_rule(&manager, &Want::Own(name), &region, CopyRule::THREE)
                .await?;
            self.set_awaits_mirrors(name, false).await?;
            tracing::info!(
                region = name,
                "a commit needs two of a region's three mirrors from now on"
            );
        }
        Ok(())
    }
}
