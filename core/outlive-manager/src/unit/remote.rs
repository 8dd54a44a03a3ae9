//! A unit in another process, over mutual TLS.

use std::time::Duration;

use outlive_identity::{ClientTls, ConnectError, connect_tcp, connector};
use outlive_proto::UnitClient;
use outlive_proto::timing;
use tonic::transport::{Channel, Endpoint};

use crate::unit::serial::SerialExecutor;

/// How long connecting, including the handshake, may take before the unit counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A unit that has sent nothing for this time gets a ping.
const PING_AFTER: Duration = timing::UNIT_PING_AFTER;
/// A unit that does not answer a ping within this time is unreachable, and all calls to it end. It
/// answers without its disk, so a slow flush is not taken for silence.
const PING_TIMEOUT: Duration = timing::UNIT_PING_TIMEOUT;
/// Never resolved: the connector knows the address.
const NAME: &str = "http://unit.invalid";

/// The admin service of the unit at `address` (`host:port`), for
/// [`ManagerOptions`](crate::ManagerOptions). The manager presents the certificate of `tls`. It
/// should expect the unit's own certificate ([`expecting`](ClientTls::expecting)): otherwise any
/// server of the same authority could answer. The client connects at its first use and reconnects
/// by itself, each time with the current certificates. Call it inside a tokio runtime.
#[must_use]
pub fn unit_at(tls: ClientTls, address: &str) -> UnitClient {
    UnitClient::carried_by(channel_to(tls, address))
}

/// The channel to a unit that [`unit_at`] uses.
pub(crate) fn channel_to(tls: ClientTls, address: &str) -> Channel {
    unit_endpoint().connect_with_connector_lazy(connector(tls, address, CONNECT_TIMEOUT))
}

/// The settings of every channel to a unit.
pub(crate) fn unit_endpoint() -> Endpoint {
    Endpoint::from_static(NAME)
        .executor(SerialExecutor::default())
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
}

/// Makes one connection to the unit at `address` and closes it. This shows early whether one side
/// does not trust the other.
///
/// # Errors
/// Why the connection failed.
pub async fn try_unit(tls: ClientTls, address: &str) -> Result<(), ConnectError> {
    connector(tls, address, CONNECT_TIMEOUT).connect().await.map(drop)
}

/// Makes one connection to a unit's data port and closes it. The error says why that failed.
pub(crate) async fn try_data_port(address: &str) -> Result<(), String> {
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, connect_tcp(address)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    Err(format!("its data port {address} cannot be reached ({why})"))
}
