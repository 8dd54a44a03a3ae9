//! Accepts browsers' connections, within bounds.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt::set_tcp_user_timeout;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::gate::Gate;
use super::stream::{Keep, MAX_STREAMS};

/// Most concurrent connections. A further one closes the oldest that carries no stream of events.
const MAX_CONNECTIONS: usize = 4 * MAX_STREAMS;
/// Time for a TLS handshake, and for the head of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A browser that takes no bytes for this long loses its connection, and with it its stream.
const STALLED_MS: u32 = 30_000;
/// Bounds the head of a request, and the events that wait for the socket.
const BUFFER_BYTES: usize = 64 << 10;

/// Serves until the process ends; with the certificate of `tls`, if there is one.
pub(super) async fn serve(mut listener: TcpListener, tls: Option<Arc<Gate>>, routes: Router) {
    let mut open: Vec<(Keep, JoinHandle<()>)> = Vec::new();
    loop {
        // Retries by itself after an error.
        let (stream, _) = axum::serve::Listener::accept(&mut listener).await;
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= MAX_CONNECTIONS {
            let oldest = open.iter().position(|(keep, _)| !keep.is_set());
            open.remove(oldest.unwrap_or(0)).1.abort();
        }
        let keep = Keep::default();
        let connection = connect(stream, tls.clone(), routes.clone(), keep.clone());
        open.push((keep, tokio::spawn(connection)));
    }
}

async fn connect(stream: TcpStream, tls: Option<Arc<Gate>>, routes: Router, keep: Keep) {
    // Both fail only for a connection that has ended already.
    let _ = (
        stream.set_nodelay(true),
        set_tcp_user_timeout(&stream, STALLED_MS),
    );
    let Some(gate) = tls else {
        return answer(stream, routes, keep).await;
    };
    let mut first = [0];
    let Ok(Ok(1)) = timeout(REQUEST_TIMEOUT, stream.peek(&mut first)).await else {
        return;
    };
    // A method of HTTP begins with a letter, and a record of TLS does not.
    if first[0].is_ascii_uppercase() {
        return answer(stream, super::routes::needs_tls(), keep).await;
    }
    match timeout(REQUEST_TIMEOUT, gate.handshake(stream)).await {
        Ok(Ok(stream)) => answer(stream, routes, keep).await,
        Ok(Err(error)) => tracing::debug!(%error, "a browser's handshake failed"),
        Err(_elapsed) => {}
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, routes: Router, keep: Keep) {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(|mut request: Request<_>| {
        request.extensions_mut().insert(keep.clone());
        routes.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a browser's connection failed");
    }
}
