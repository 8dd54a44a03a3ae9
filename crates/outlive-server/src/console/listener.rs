//! Accepts browsers' connections, within bounds.

use std::sync::Arc;

use axum::Router;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::gate::Gate;
use super::stream::MAX_STREAMS;
use crate::http::{self, Keep, REQUEST_TIMEOUT, answer};

/// Serves until the process ends; with the certificate of `tls`, if there is one.
pub(super) async fn serve(listener: TcpListener, tls: Option<Arc<Gate>>, routes: Router) {
    let connect = move |stream, keep| connect(stream, tls.clone(), routes.clone(), keep);
    http::accept(listener, 4 * MAX_STREAMS, connect).await;
}

async fn connect(stream: TcpStream, tls: Option<Arc<Gate>>, routes: Router, keep: Keep) {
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
