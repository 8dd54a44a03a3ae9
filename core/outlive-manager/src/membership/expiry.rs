//! Stops the data connections of identities whose fixed time is over.
//!
//! A control connection ends with its certificate. A data connection shows only a ticket, so it
//! would go on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use outlive_identity::fixed_end;

use super::Membership;
use crate::catalog::now_ms;
use crate::site::majority::every;
use crate::unit::managed_unit::ManagedUnit;

/// Interval for reading the clock. A timer would miss a suspension or a corrected clock.
const LOOK_EVERY: Duration = Duration::from_secs(2);

impl Membership {
    /// Tells each attachment of a unit about each ended identity, until the unit has confirmed it.
    pub(crate) async fn end_expired_access(&self) -> ! {
        let mut confirmed = BTreeSet::new();
        loop {
            let (mut ended, now_ms) = (self.units.identities(), now_ms());
            ended.retain(|it| !it.revoked && fixed_end::is_in_all(&it.serials) && it.expires_ms < now_ms);
            let tell = async |unit: &Arc<ManagedUnit>| {
                let mut told = Vec::new();
                let Some(attachment) = unit.attached() else {
                    return Ok(told);
                };
                for identity in &ended {
                    let name = &identity.name;
                    let end = (unit.id(), attachment.since, name.clone(), identity.expires_ms);
                    // The identity may have got another certificate during an earlier call.
                    if self.units.identity(name).as_ref() != Some(identity) {
                        continue;
                    }
                    if !confirmed.contains(&end) && attachment.unit.revoke(None, name, false).await.is_err() {
                        break;
                    }
                    told.push(end);
                }
                Ok(told)
            };
            let all = self.units.all();
            let told = every(all.iter().map(tell).collect()).await;
            confirmed = told.into_iter().flatten().flatten().collect();
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
