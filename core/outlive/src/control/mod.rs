//! Calls to the manager, from any thread.
//!
//! gRPC runs on a small runtime that belongs to the session. The calling thread only waits for the
//! answer on a channel, so calls work inside and outside async code.

mod managers;
mod orders;
mod renewal;
mod retry;
mod takeover_report;
mod watch;

pub(crate) use managers::learn_managers;
pub(crate) use orders::OrderWatch;
pub(crate) use renewal::authority_marks;
pub(crate) use retry::{Answer, Backoff, UNIT_OF_MANAGER};
pub(crate) use takeover_report::Predecessor;
pub(crate) use watch::{StandbyReader, Watch, Watched};

use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use outlive_identity::ConnectError;
use outlive_proto::timing;
use outlive_proto::v1::archives_client::ArchivesClient;
use outlive_proto::v1::console_client::ConsoleClient;
use outlive_proto::v1::manager_client::ManagerClient;
use outlive_proto::v1::mirrors_client::MirrorsClient;
use outlive_proto::v1::pairs_client::PairsClient;
use outlive_proto::v1::site_backup_client::SiteBackupClient;
use outlive_proto::v1::takeovers_client::TakeoversClient;
use outlive_proto::v1::units_client::UnitsClient;
use outlive_proto::v1::{DescribeRegionRequest, Region, Successor, WatchRegionRequest};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Semaphore;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Response, Status};
use tower::service_fn;

use crate::connecting::Transport;
use crate::layers::threads;
use crate::{Error, Result};

/// Longest time for a connect with its handshake. After that the manager counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for one attempt of a call while the manager answers keepalive probes. A call waits
/// for several flushes of the unit's disk, and each may take seconds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(120);
/// A manager that has sent nothing for this time gets a ping, also during a call.
const PING_AFTER: Duration = timing::CLIENT_PING_AFTER;
/// A manager that does not answer a ping within this time is abandoned, however long its calls may
/// take. Another manager is active by then, or about to be.
const PING_TIMEOUT: Duration = timing::CLIENT_PING_TIMEOUT;
/// Largest answer accepted: a list of 100,000 regions.
const MAX_ANSWER_BYTES: usize = 64 << 20;

pub(crate) type Client = ManagerClient<Channel>;

/// The connection of one session to its manager.
pub(crate) struct Control {
    /// `None` only during drop.
    runtime: Option<Runtime>,
    client: Client,
    pub(crate) pairs: PairsClient<Channel>,
    pub(crate) mirrors: MirrorsClient<Channel>,
    pub(crate) units: UnitsClient<Channel>,
    pub(crate) archives: ArchivesClient<Channel>,
    pub(crate) site_backup: SiteBackupClient<Channel>,
    pub(crate) console: ConsoleClient<Channel>,
    takeovers: TakeoversClient<Channel>,
    transport: Arc<dyn Transport>,
    address: String,
    /// The manager or its authorities have changed, so the context file may need a renewal.
    renewal_due: Arc<AtomicBool>,
    /// A permit for each further [`OrderWatch`].
    order_watches: Arc<Semaphore>,
}

impl Control {
    /// `address` (`host:port`) names the manager in requests and in errors.
    pub(crate) fn new(transport: Arc<dyn Transport>, address: &str) -> Result<Self> {
        let invalid = |reason: String| Error::Invalid { reason };
        let uri = |scheme: &str| {
            let parsed = format!("{scheme}://{address}").parse::<Uri>();
            parsed.map_err(|error| invalid(format!("control address {address}: {error}")))
        };
        // The transport encrypts. For `https`, tonic would want to do that again, in any program
        // that switches its TLS feature on.
        let endpoint = Endpoint::from(uri("http")?)
            .origin(uri("https")?)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        // With a second thread, a call could be lost while its connection ends; see the manager's
        // `serial.rs`.
        let runtime = threads::build(1, "outlive-control").map_err(|error| Error::Limit {
            reason: format!("cannot start the control thread: {error}"),
        })?;
        let channel = {
            let _inside = runtime.enter();
            let transport = Arc::clone(&transport);
            endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
                let connecting = transport.control(CONNECT_TIMEOUT);
                async move { connecting.await.map(TokioIo::new) }
            }))
        };
        let client = ManagerClient::new(channel.clone()).max_decoding_message_size(MAX_ANSWER_BYTES);
        Ok(Self {
            runtime: Some(runtime),
            client,
            pairs: PairsClient::new(channel.clone()),
            mirrors: MirrorsClient::new(channel.clone()),
            units: UnitsClient::new(channel.clone()),
            archives: ArchivesClient::new(channel.clone()),
            site_backup: SiteBackupClient::new(channel.clone()),
            console: ConsoleClient::new(channel.clone()),
            takeovers: TakeoversClient::new(channel),
            transport,
            address: address.to_owned(),
            renewal_due: Arc::default(),
            order_watches: Arc::new(Semaphore::new(orders::WATCHES)),
        })
    }

    pub(crate) fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    pub(crate) fn handshake(&self, timeout: Duration) -> std::result::Result<(), ConnectError> {
        let (answer, answered) = mpsc::sync_channel(1);
        let transport = Arc::clone(&self.transport);
        self.handle()
            .spawn(async move { drop(answer.send(transport.control(timeout).await.map(drop))) });
        let ended = |_| Err(ConnectError::Unreachable(Error::Closed.to_string()));
        answered.recv().unwrap_or_else(ended)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Calls the manager. Retries within `retry_for` while the manager or its unit is unreachable.
    /// `region` is only for the error text.
    pub(crate) fn call<T, F, Fut>(&self, region: &str, retry_for: Duration, call: F) -> Answer<T>
    where
        T: Send + 'static,
        F: FnOnce(Client) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<Response<T>, Status>> + Send,
    {
        self.call_within(region, retry_for, ATTEMPT_TIMEOUT, call)
    }

    /// Like [`call`](Self::call), with another time limit for one attempt.
    pub(crate) fn call_within<T, F, Fut>(
        &self,
        region: &str,
        retry_for: Duration,
        attempt_timeout: Duration,
        call: F,
    ) -> Answer<T>
    where
        T: Send + 'static,
        F: FnOnce(Client) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<Response<T>, Status>> + Send,
    {
        let (answer, answered) = mpsc::sync_channel(1);
        let (client, address, region) = (self.client.clone(), self.address.clone(), region.to_owned());
        self.handle().spawn(async move {
            let result = retry::within(client, &address, &region, retry_for, attempt_timeout, call).await;
            // The receiver can only be gone with its whole process, because the caller blocks on
            // it.
            let _ = answer.send(result);
        });
        let gone = || Answer {
            result: Err(Error::Closed),
            ambiguous: true,
        };
        let answer = answered.recv().unwrap_or_else(|_| gone());
        // A region is hidden from an identity that has no right to it.
        if matches!(
            answer.result,
            Err(Error::NoAccess { .. } | Error::NoSuchRegion { .. })
        ) {
            self.transport.change_certificate();
        }
        answer
    }

    /// Begins one attempt to describe a region. The channel closes if that fails.
    pub(crate) fn begin_describe(&self, region: &str) -> mpsc::Receiver<Region> {
        let (answer, answered) = mpsc::sync_channel(1);
        let mut client = self.client.clone();
        let request = DescribeRegionRequest {
            name: region.to_owned(),
            ..DescribeRegionRequest::default()
        };
        self.handle().spawn(async move {
            if let Ok(Ok(region)) =
                tokio::time::timeout(ATTEMPT_TIMEOUT, client.describe_region(request)).await
            {
                drop(answer.send(region.into_inner()));
            }
        });
        answered
    }

    /// Follows a region's events. With a `successor`, also requests standby tickets for a takeover.
    pub(crate) fn watch(&self, region: &str, successor: Option<Successor>) -> Watch {
        let request = WatchRegionRequest {
            name: region.to_owned(),
            successor,
            mirrors: true,
        };
        Watch::start(self.handle(), self.client.clone(), request)
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.runtime.as_ref().expect("taken only when dropped").handle()
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Dropping a runtime waits for its threads, which panics inside async code. This call
            // does not wait.
            runtime.shutdown_background();
        }
    }
}
