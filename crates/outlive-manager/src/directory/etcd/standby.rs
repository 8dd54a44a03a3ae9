//! A manager that stands by until etcd's seat is vacant.

use std::collections::HashMap;

use outlive_proto::ControlError;
use outlive_proto::v1::unit_watch_client::UnitWatchClient;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, EtcdError};
use super::{EtcdOptions, keys};
use crate::limits;
use crate::majority::every;
use crate::remote::channel_to;
use crate::standby::{Standby, are_most, ask};

impl Standby {
    /// As [`wait`](Self::wait), for managers that etcd elects. Returns when no manager has the
    /// seat, and most units answer. These are the units that etcd lists, if it lists any. `tell`
    /// gets `"etcd"` as the address while that is away.
    ///
    /// # Errors
    /// `INVALID` if the options or etcd's keys cannot be used.
    pub async fn wait_in(
        &self,
        etcd: &EtcdOptions,
        mut tell: impl FnMut(&str, &str),
    ) -> Result<HashMap<String, u64>, ControlError> {
        let cluster = Cluster::new(etcd)?;
        let mut held = Instant::now();
        loop {
            match self.units_if_vacant(&cluster).await {
                Ok(Some(units)) => {
                    // A manager that the units still have takes its seat again, if it reaches etcd.
                    let may_depose = held.elapsed() >= limits::VACANT;
                    if let Some(found) = self.available(&units, may_depose, &mut tell).await {
                        return Ok(found);
                    }
                }
                Ok(None) => held = Instant::now(),
                Err(EtcdError::Away(why)) => {
                    held = Instant::now();
                    tell("etcd", &why);
                }
                Err(error) => return Err(error.into()),
            }
            sleep(limits::STANDBY_POLL).await;
        }
    }

    /// The addresses of the units, if the seat is vacant.
    async fn units_if_vacant(&self, cluster: &Cluster) -> Result<Option<Vec<String>>, EtcdError> {
        if cluster.get(keys::SEAT).await?.is_some() {
            return Ok(None);
        }
        let listed = cluster.get(keys::UNITS).await?;
        let listed = listed.map(|units| keys::directory(units.value())).transpose()?;
        match listed {
            Some(listed) => Ok(Some(listed.units.into_iter().map(|unit| unit.address).collect())),
            None if self.addresses.is_empty() => Err(EtcdError::Invalid(format!(
                "etcd lists no units at {}: name them with --unit at a site's first start",
                cluster.key(keys::UNITS)
            ))),
            None => Ok(Some(self.addresses.clone())),
        }
    }

    /// The units that this manager can take, each with the generation of its last manager, if these
    /// are most of them.
    async fn available(
        &self,
        units: &[String],
        may_depose: bool,
        tell: &mut impl FnMut(&str, &str),
    ) -> Option<HashMap<String, u64>> {
        let asked = units.iter().map(|address| async move {
            let mut client = UnitWatchClient::new(channel_to(self.tls.clone(), address));
            ask(&mut client).await
        });
        let mut found = HashMap::new();
        for (address, answer) in units.iter().zip(every(asked.collect()).await) {
            match answer {
                Ok(state) if may_depose || state.absent_ms.is_some() => {
                    found.insert(address.clone(), state.manager_generation);
                }
                Ok(_) => {}
                Err(why) => tell(address, &why.message),
            }
        }
        are_most(units, |address| found.contains_key(address)).then_some(found)
    }
}
