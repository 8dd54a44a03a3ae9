//! The console's HTTP interface, and the checks and headers that every request passes.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use axum::routing::{get, post};
use axum::{Extension, Router};

use super::gate::Gate;
use super::page;
use super::selection::Selection;
use super::stream::{HEARTBEAT, Streams};
use crate::http::Keep;

/// Carries the code of a link. Another site cannot make a browser send this header.
const CODE: &str = "outlive-code";
/// Carries the token of a login. Only pages from the console's own address have it.
const TOKEN: &str = "outlive-token";

/// Trusted Types without a policy make the browser refuse to turn any string into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) fn all(streams: Arc<Streams>, gate: Arc<Gate>) -> Router {
    let mut routes = Router::new()
        .route("/events", get(events).with_state(streams))
        .route("/login", post(log_in).delete(log_out).with_state(gate));
    for (path, kind, text) in page::FILES {
        routes = routes.route(
            path,
            get(move || async move { ([(header::CONTENT_TYPE, kind)], text) }),
        );
    }
    routes
        .fallback((
            StatusCode::NOT_FOUND,
            "there is no such page: the console is at /\n",
        ))
        .layer(from_fn(guard))
}

/// For a browser that speaks plain HTTP to a console with TLS.
pub(super) fn needs_tls() -> Router {
    Router::new().fallback((
        StatusCode::BAD_REQUEST,
        "this console needs TLS: begin its address with https://\n",
    ))
}

async fn guard(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let is_foreign = matches!(text(headers, "sec-fetch-site"), "cross-site" | "same-site");
    let mut response = if is_foreign && request.uri().path() != "/" {
        (
            StatusCode::FORBIDDEN,
            "other sites may only link to this console\n",
        )
            .into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn events(
    State(streams): State<Arc<Streams>>,
    Extension(keep): Extension<Keep>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let token = text(&headers, TOKEN);
    match Selection::parse(uri.query().unwrap_or_default()) {
        Ok(selection) => {
            // For a stream that waits for its turn. A page would not see a mere comment.
            let heartbeat = KeepAlive::new()
                .interval(HEARTBEAT)
                .event(Event::default().data("{}"));
            Sse::new(streams.open(token.to_owned(), selection, &keep))
                .keep_alive(heartbeat)
                .into_response()
        }
        Err(why) => (StatusCode::BAD_REQUEST, why).into_response(),
    }
}

async fn log_in(State(gate): State<Arc<Gate>>, headers: HeaderMap) -> Response {
    match gate.log_in(text(&headers, CODE)) {
        Ok(token) => token.into_response(),
        Err(why) => (StatusCode::FORBIDDEN, why).into_response(),
    }
}

async fn log_out(State(gate): State<Arc<Gate>>, headers: HeaderMap) {
    gate.log_out(text(&headers, TOKEN));
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
