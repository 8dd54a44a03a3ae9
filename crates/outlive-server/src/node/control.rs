//! The control listener: the manager's service behind mutual TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use outlive_audit::{Act, Entry};
use outlive_identity::{Connection, ListenEvent, ListenOptions, Rejected, listen};
use outlive_manager::Manager;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::ControlOptions;
use super::guarded::Guarded;
use super::shedding::Shedding;
use crate::{Listener, ServerError};

/// Interval of keepalives. A client that vanished without closing is detected within twice this
/// time.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// Most calls in progress per connection; further calls wait.
const CALLS_PER_CONNECTION: usize = 256;
/// Most HTTP/2 streams per connection, including those with an incomplete request: each uses memory
/// before the server knows the request. More than a session's watches need; further streams wait.
const STREAMS_PER_CONNECTION: u32 = 1_024;
/// Most new connections that are [delayed](Shedding::admits) at once; further ones wait.
const DELAYED: usize = 1_024;

/// Length of the system's queue of connections that are not yet accepted. If it is full, the system
/// drops the first packet of a new connection, and the client retries only after a second. That is
/// too long for a flood that passes in milliseconds.
pub(super) const BACKLOG: u16 = 4096;

/// The result of the service.
pub(crate) type Served = JoinHandle<Result<(), tonic::transport::Error>>;

/// Binds the listener. Clients can connect from now on, but wait for the service. Must be called
/// inside a tokio runtime.
pub(crate) fn bind(address: SocketAddr) -> Result<TcpListener, ServerError> {
    listen_at(address).map_err(ServerError::listen(Listener::Control, address))
}

/// A listener with a queue that is long enough for a flood. Must be called inside a tokio runtime.
pub(crate) fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    socket_at(address)?.listen(BACKLOG.into())
}

/// A socket that is bound, and does not listen yet.
pub(super) fn socket_at(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Lets a restarted server reuse its address immediately.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Serves the manager to clients with a trusted certificate, until `stopped`.
pub(super) fn serve(
    listener: TcpListener,
    manager: &Manager,
    options: &ControlOptions,
    stopped: oneshot::Receiver<()>,
) -> Result<Served, ServerError> {
    let (audit, on_rejection) = (options.audit.clone(), manager.on_rejection());
    // Only refused connections are recorded here. An accepted client is recorded when it makes
    // calls; with an entry for each connection, a client could flood the log.
    let record = move |event: ListenEvent<'_>| match event {
        ListenEvent::Rejected(rejected) => audit.record(&refusal(rejected)),
        ListenEvent::Distrusted(rejected) => on_rejection(rejected),
        _ => {}
    };
    let incoming = listen(listener, options.tls.clone(), ListenOptions::default(), record)
        .map_err(ServerError::listen(Listener::Control, options.address))?;
    let (routes, lines) = (manager.routes(), manager.lines());
    #[cfg(feature = "console")]
    let (routes, links) = match &options.console {
        Some(console) => {
            let links = console.attach(manager, options.audit.clone());
            (routes.add_service(links.service()), Some(links))
        }
        None => (routes, None),
    };
    let shedding = Shedding::new(manager, options.group.is_some());
    let admitted = {
        let shedding = shedding.clone();
        move |connection| {
            let shedding = shedding.clone();
            async move {
                shedding.admits().await;
                connection
            }
        }
    };
    let incoming = incoming.map(admitted).buffer_unordered(DELAYED);
    let incoming = incoming.map(move |connection: io::Result<Connection>| {
        connection.map(|stream| {
            let guard = lines.connected(stream.caller());
            #[cfg(feature = "console")]
            let guard = (guard, links.as_ref().and_then(|links| links.connected(&stream)));
            Guarded::new(stream, guard, shedding.clone().sheds())
        })
    });
    let server = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .concurrency_limit_per_connection(CALLS_PER_CONNECTION)
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, async {
            // A dropped sender also means stop.
            let _ = stopped.await;
        });
    Ok(tokio::spawn(server))
}

fn refusal(rejected: &Rejected) -> Entry {
    let mut entry = Entry::refused(Act::Connect, &rejected.reason).from(rejected.source);
    if let Some(name) = &rejected.claimed {
        entry = entry.by(name.as_str());
    }
    if rejected.untold > 0 {
        entry = entry.count(rejected.untold);
    }
    entry
}
