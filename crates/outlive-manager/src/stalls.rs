//! A unit whose disk hangs still answers, but nothing that needs its disk ends. Where the other
//! units can do without it, it counts as away, so that it is no worse than a dead host.

use std::sync::Arc;
use std::time::Duration;

use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::limits;
use crate::majority::on_majority;
use crate::managed_unit::ManagedUnit;
use crate::shared::ManagerState;

impl ManagerState {
    /// Gives up the units whose flush has run for [`limits::STALLED_FLUSH`], if most units are
    /// well. The manager attaches to such a unit again, which succeeds when its disk is back.
    pub(crate) async fn leave_stalled_units(&self) {
        let all = self.units.all();
        if all.len() < 3 {
            return;
        }
        let stall = async |unit: &Arc<ManagedUnit>| {
            let attachment = unit.present().ok_or_else(crate::majority::too_few)?;
            let state = attachment.unit.state().await?;
            Ok((attachment, Duration::from_millis(state.stalled_ms)))
        };
        let majority = all.len() / 2 + 1;
        let answers = on_majority(majority, all.iter().map(stall).collect()).await;
        let answers = answers.into_iter().flatten().flatten();
        let (stalled, well): (Vec<_>, Vec<_>) = answers.partition(|(_, time)| *time >= limits::STALLED_FLUSH);
        if well.len() < majority {
            return;
        }
        for (attachment, time) in stalled {
            let why = format!("its disk has not completed a flush for {} s", time.as_secs());
            attachment
                .loss
                .report(ControlError::new(ErrorCode::UnitUnreachable, why));
        }
    }
}
