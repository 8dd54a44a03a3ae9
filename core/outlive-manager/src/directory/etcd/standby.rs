//! A standby manager waits until etcd's seat is vacant.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcdrs::{Client, LeaseId, Revision};
use outlive_proto::ControlError;
use outlive_proto::v1::ManagerStateResponse;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, EtcdError};
use super::{EtcdOptions, keys};
use crate::directory::standby::{Asked, Standby, patience};
use crate::limits;
use crate::site::majority::are_most;

impl Standby {
    /// As [`wait`](Self::wait), for managers that etcd elects. Returns when no manager has the
    /// seat, and most units answer. These are the units that etcd lists, if it lists any. `tell`
    /// gets `"etcd"` as the address while that is unreachable or refuses writes.
    ///
    /// # Errors
    /// `INVALID` if the options or etcd's keys cannot be used.
    pub async fn wait_in(
        &self,
        etcd: &EtcdOptions,
        tell: impl FnMut(&str, &str),
    ) -> Result<HashMap<String, u64>, ControlError> {
        let cluster = Cluster::new(etcd)?;
        tokio::select! {
            found = self.wait_for_seat(&cluster, tell) => found,
            never = self.keep_checking_members(&cluster) => match never {},
        }
    }

    /// Lets the status say it if this standby's `--etcd` would fail it when it is needed.
    async fn keep_checking_members(&self, cluster: &Cluster) -> ! {
        loop {
            let roll = cluster.roll(&[]).await;
            let lone = || roll.lone_member(&self.process.as_ref()?.address);
            let flaw = match roll.mixture().or_else(lone) {
                None => flaw_of_keys(cluster).await,
                flaw => flaw,
            };
            self.etcd_flaw.send_replace(flaw);
            sleep(limits::ETCD_WRITE_PROBE).await;
        }
    }

    async fn wait_for_seat(
        &self,
        cluster: &Cluster,
        mut tell: impl FnMut(&str, &str),
    ) -> Result<HashMap<String, u64>, ControlError> {
        let mut waiting = Waiting {
            units: Asked::begin(self, &[]),
            patience: patience(),
            held: Instant::now(),
            listed_at: None,
            active_lease: None,
        };
        loop {
            let looked = self.look(cluster, &mut waiting).await;
            self.lacks_etcd.store(looked.is_err(), Ordering::Relaxed);
            match looked {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(EtcdError::Unreachable(why)) => {
                    waiting.held = Instant::now();
                    tell("etcd", &why);
                }
                Err(EtcdError::Refused(why)) => {
                    tell("etcd", &why);
                    // Each attempt is a failed call in etcd's own metrics.
                    sleep(limits::ETCD_WRITE_PROBE).await;
                }
                Err(error) => return Err(error.into()),
            }
            waiting.units.report_unreachable(&mut tell);
            sleep(limits::STANDBY_POLL).await;
        }
    }

    /// The units that this manager can take, each with the generation of its last manager, if the
    /// seat is vacant and these are most of them.
    async fn look(
        &self,
        cluster: &Cluster,
        waiting: &mut Waiting,
    ) -> Result<Option<HashMap<String, u64>>, EtcdError> {
        let seat = cluster.get(keys::SEAT).await?;
        // Each write of the active manager raises the seat's revision.
        let revision = seat.as_ref().map(|seat| seat.metadata().modified_revision);
        if revision.is_none() || revision != waiting.listed_at {
            let listed = listed_units(cluster).await?;
            // The active manager fills an etcd that has lost its keys, or it uses another prefix.
            // Then the two would depose each other for ever.
            if listed.is_none() && waiting.most(|state| state.absent_ms.is_none()).is_some() {
                waiting.held = Instant::now();
            }
            let units = match listed {
                Some(units) => units,
                None if !waiting.units.addresses.is_empty() => waiting.units.addresses.clone(),
                None if seat.is_none() && self.addresses.is_empty() => return Err(no_units(cluster)),
                None => self.addresses.clone(),
            };
            if units != waiting.units.addresses {
                waiting.units = Asked::begin(self, &units);
            }
            waiting.listed_at = revision;
        }
        if let Some(seat) = seat {
            waiting.held = Instant::now();
            waiting.depose_if_silent(cluster, seat.metadata().lease).await;
            return Ok(None);
        }
        if waiting.held.elapsed() < self.delay(&waiting.units) {
            return Ok(None);
        }
        // A manager that the units still have takes its seat again, if it reaches etcd.
        let may_depose = waiting.held.elapsed() >= limits::VACANT;
        let found = waiting.most(|state| may_depose || state.absent_ms.is_some());
        if found.is_some() {
            // Otherwise this manager would begin to take over, and fail, again and again.
            cluster.try_writing(keys::SEAT).await?;
        }
        Ok(found)
    }
}

/// The addresses of the units, if etcd has a list.
async fn listed_units(cluster: &Cluster) -> Result<Option<Vec<String>>, EtcdError> {
    let listed = cluster.get(keys::UNITS).await?;
    let listed = listed.map(|units| keys::directory(units.value())).transpose()?;
    Ok(listed.map(|listed| listed.units.into_iter().map(|unit| unit.address).collect()))
}

fn no_units(cluster: &Cluster) -> EtcdError {
    EtcdError::Invalid(format!(
        "etcd lists no units at {}: name them with --unit at a site's first start",
        cluster.key(keys::UNITS)
    ))
}

/// Why this manager could not take the active one's seat. An outage is reported by itself.
async fn flaw_of_keys(cluster: &Cluster) -> Option<String> {
    if let Err(EtcdError::Refused(why)) = cluster.try_writing(keys::SEAT).await {
        return Some(why);
    }
    let is_missing = async |key| matches!(cluster.get(key).await, Ok(None));
    (is_missing(keys::UNITS).await && is_missing(keys::SEAT).await).then(|| {
        format!(
            "its etcd has nothing at {}: if that stays, give it the active manager's --etcd and --etcd-prefix",
            cluster.key("")
        )
    })
}

/// What a standby manager has seen so far.
struct Waiting {
    units: Asked,
    patience: Duration,
    /// When the seat was last seen taken, or could not be seen.
    held: Instant,
    /// The seat's revision when the units were read from etcd.
    listed_at: Option<Revision>,
    /// The seat's lease when most units last had a manager.
    active_lease: Option<LeaseId>,
}

impl Waiting {
    /// Ends the lease of a manager that was active, and that most units have lost. The lease would
    /// run out later: a new leader of etcd extends it, and a manager that has lost only its units
    /// renews it. A manager that has only just got the seat keeps it.
    async fn depose_if_silent(&mut self, cluster: &Cluster, lease: Option<LeaseId>) {
        if self.most(|state| state.absent_ms.is_none()).is_some() {
            self.active_lease = lease;
        } else if let Some(lease) = lease.filter(|_| lease == self.active_lease)
            && self.units.need_manager(self.patience)
        {
            // This fails if another manager was faster. The next look shows the outcome.
            let revoke = |client: Client| client.revoke_lease(lease).into_future();
            drop(cluster.call(limits::ETCD_CALL, revoke).await);
        }
    }

    /// See [`Asked::generations`]; `None` unless these are most units.
    fn most(&self, holds: impl Fn(&ManagerStateResponse) -> bool) -> Option<HashMap<String, u64>> {
        let found = self.units.generations(holds);
        are_most(&self.units.addresses, |address| found.contains_key(address)).then_some(found)
    }
}
