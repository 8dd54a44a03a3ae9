//! An owner's regular call about its mirrors: it reports their states, and gets access to the
//! members that it has lost or that are new.

use std::sync::Arc;

use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{CopyState, Opened, TendRequest, TendResponse};

use crate::access::call::Call;
use crate::ownership::grant::Grants;
use crate::ownership::locking::lock_for;
use crate::ownership::tickets::hand_out;
use crate::site::majority::on_majority_until;
use crate::site::owner::{check_generation, check_meant};
use crate::site::parts::Part;
use crate::unit::region_table::LockFor;

impl Grants {
    /// Takes a report from a region's owner, and gives it access to the members that it does not
    /// reach.
    ///
    /// # Errors
    /// `FENCED` when the owner's generation has passed.
    pub(crate) async fn tend(
        &self,
        caller: &Caller,
        request: &TendRequest,
    ) -> Result<TendResponse, ControlError> {
        let want = request.want();
        let (lock, region) = lock_for(&self.units, LockFor::Background, caller, &want).await?;
        check_meant(&region, &request.region_id)?;
        check_generation(&region, request.generation)?;
        if self.reports.note(&region, request) {
            // A member may wait for this to be replaced.
            self.reconcile.notify_one();
        }
        let is_reached = |part: &&Arc<Part>| {
            let mut reports = request.members.iter();
            reports.any(|report| {
                let is_here = matches!(report.state(), CopyState::InSync | CopyState::Mending)
                    || region.only_votes(&part.unit);
                is_here && report.unit == part.unit.id()
            })
        };
        let missing = region
            .parts
            .iter()
            .filter(|part| !request.is_last && !is_reached(part));
        let join = async |part: &Arc<Part>| {
            let joined = part.rejoin_owner(caller, &region).await;
            joined.inspect_err(
                |error| tracing::debug!(region = region.name, %error, "a member cannot be joined yet"),
            )
        };
        // The owner has lost these members, so they may be silent. It asks again soon.
        let joined = on_majority_until(0, missing.map(join).collect(), lock.wanted()).await?;
        let members: Vec<_> = joined.into_iter().flatten().collect();
        if !members.is_empty() {
            // Successors need tickets for these members, too.
            self.units.regions.notify(region.id, Kind::Present);
        }
        let handed = Opened {
            members,
            ..Opened::default()
        };
        let handed = hand_out(&self.units, caller, &want, &region, handed).await?;
        let region = self.units.refreshed(region)?;
        Ok(TendResponse {
            damaged: self.damages.exchange_checks(&region, &request.checked),
            region: Some(self.inspector.region_of(&region)),
            members: handed.members,
        })
    }
}
