//! How hosts pass the list of hosts on to each other.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use outlive_proto::v1::unit_watch_client::UnitWatchClient;
use outlive_proto::v1::{ErrorCode, Host};
use outlive_proto::{ControlError, KnownHosts};
use tonic::transport::Channel;

use crate::HostNetwork;
use crate::site::majority::every;
use crate::unit::link::reason;
use crate::unit::remote::channel_to;

/// Longest time for one exchange, with its handshake.
const EXCHANGE: Duration = Duration::from_secs(4);

/// The hosts that a process knows of, and its channels to their units.
#[derive(Clone)]
pub struct HostLinks {
    /// What this process knows of the hosts.
    pub known: KnownHosts,
    /// Makes a channel to the unit at an address.
    pub connect: Arc<dyn Fn(&str) -> Channel + Send + Sync>,
}

impl HostLinks {
    /// Leaves this process and the unit at `address` with the newer of their lists. Returns the id
    /// of that unit.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`.
    pub async fn exchange(&self, address: &str) -> Result<Vec<u8>, ControlError> {
        let mut client = UnitWatchClient::new((self.connect)(address));
        let why = match tokio::time::timeout(EXCHANGE, client.exchange_hosts(self.known.list())).await {
            Ok(Ok(answer)) => {
                let answer = answer.into_inner();
                self.known.offer(answer.hosts.unwrap_or_default());
                return Ok(answer.unit);
            }
            Ok(Err(status)) => reason(&status).message,
            Err(_) => "it does not answer".to_owned(),
        };
        Err(ControlError::new(ErrorCode::UnitUnreachable, why))
    }

    /// Another address than `address` at which the unit `id` answers for a listed host. A machine
    /// that was reinstalled may join by its IP address, while its old name still leads to it.
    pub(crate) async fn other_address(&self, address: &str, id: &[u8]) -> Option<String> {
        let mut others = self.known.list().hosts;
        others.retain(|host| host.unit != address && !host.manager.is_empty());
        let answers = every(others.iter().map(|host| self.exchange(&host.unit)).collect()).await;
        let mut answered = others.into_iter().zip(answers);
        answered.find_map(|(host, answer)| (answer.ok()? == id).then_some(host.unit))
    }

    /// Exchanges lists with every host, and with `former` ones. Units without a manager are left
    /// out: they lack the authority's key, and so are not trusted to say who belongs to the site.
    pub async fn exchange_with_all(&self, former: Option<Host>) {
        let hosts = self.known.list().hosts.into_iter().chain(former);
        let hosts: Vec<_> = hosts.filter(|host| !host.manager.is_empty()).collect();
        // An unreachable host gets the list when it is back.
        drop(every(hosts.iter().map(|host| self.exchange(&host.unit)).collect()).await);
    }
}

impl fmt::Debug for HostLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostLinks")
            .field("known", &self.known)
            .finish_non_exhaustive()
    }
}

impl HostNetwork {
    /// The links over mutual TLS.
    #[must_use]
    pub fn links(&self) -> HostLinks {
        let tls = self.tls.clone();
        HostLinks {
            known: self.known.clone(),
            connect: Arc::new(move |address| channel_to(tls.clone(), address)),
        }
    }

    /// See [`HostLinks::exchange`].
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`.
    pub async fn exchange(&self, address: &str) -> Result<Vec<u8>, ControlError> {
        self.links().exchange(address).await
    }

    /// See [`HostLinks::exchange_with_all`].
    pub async fn exchange_with_all(&self, former: Option<Host>) {
        self.links().exchange_with_all(former).await;
    }
}
