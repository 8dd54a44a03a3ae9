//! Serves HTTP for the console and the metrics. Connections are bounded, and an idle one cannot
//! keep others out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// Time for a TLS handshake, and for the head of a request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that takes no bytes for this long loses its connection.
const STALLED_MS: u32 = 30_000;
/// Bounds the head of a request, and the bytes that wait for the socket.
const BUFFER_BYTES: usize = 64 << 10;

/// Marks a connection that must not make room for a new one. Each of its requests carries this.
#[derive(Clone, Default)]
pub(crate) struct Keep(Arc<AtomicBool>);

impl Keep {
    #[cfg(feature = "console")]
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Gives each connection to `connect`, until the process ends. Beyond `most` of them, a new one
/// closes the oldest that is not kept.
pub(crate) async fn accept<F: Future<Output = ()> + Send + 'static>(
    mut listener: TcpListener,
    most: usize,
    connect: impl Fn(TcpStream, Keep) -> F,
) {
    let mut open: Vec<(Keep, JoinHandle<()>)> = Vec::new();
    loop {
        // Retries by itself after an error.
        let (stream, _) = axum::serve::Listener::accept(&mut listener).await;
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= most {
            let oldest = open.iter().position(|(keep, _)| !keep.is_set());
            open.remove(oldest.unwrap_or(0)).1.abort();
        }
        // Both fail only for a connection that has ended already.
        let _ = (
            stream.set_nodelay(true),
            set_tcp_user_timeout(&stream, STALLED_MS),
        );
        let keep = Keep::default();
        open.push((keep.clone(), tokio::spawn(connect(stream, keep))));
    }
}

/// Answers the requests of one connection.
pub(crate) async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, routes: Router, keep: Keep) {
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
        tracing::debug!(%error, "a connection for HTTP failed");
    }
}
