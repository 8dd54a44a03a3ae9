//! The console's HTTP interface, and the checks and headers that every request passes.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use axum::routing::{get, post};
use axum::{Extension, Router};

use super::gate::Gate;
use super::page;
use super::selection::Selection;
use super::stream::{HEARTBEAT, Keep, Streams};

/// Carries the code of a login. Another site cannot make a browser send this header.
const CODE: &str = "outlive-code";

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

pub(super) fn all(streams: Arc<Streams>, gate: Option<Arc<Gate>>) -> Router {
    let needs_login = gate.is_some();
    let mut routes = Router::new().route("/events", get(events).with_state((streams, gate.clone())));
    for (path, kind, text) in page::FILES {
        routes = routes.route(
            path,
            get(move || async move { ([(header::CONTENT_TYPE, kind)], text) }),
        );
    }
    if let Some(gate) = gate {
        routes = routes.route("/login", post(log_in).delete(log_out).with_state(gate));
    }
    routes
        .fallback((
            StatusCode::NOT_FOUND,
            "there is no such page: the console is at /\n",
        ))
        .layer(from_fn_with_state(needs_login, guard))
}

/// For a browser that speaks plain HTTP to a console with TLS.
pub(super) fn needs_tls() -> Router {
    Router::new().fallback((
        StatusCode::BAD_REQUEST,
        "this console needs TLS: begin its address with https://\n",
    ))
}

async fn guard(State(needs_login): State<bool>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let is_foreign = matches!(text(headers, "sec-fetch-site"), "cross-site" | "same-site");
    let mut response = if !needs_login && !is_loopback(text(headers, "host")) {
        // Otherwise a site could point its own name at this address and read the page (DNS
        // rebinding).
        let advice = "open this console as localhost or 127.0.0.1, or serve it with --advertise-console\n";
        (StatusCode::MISDIRECTED_REQUEST, advice).into_response()
    } else if is_foreign && request.uri().path() != "/" {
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
    State((streams, gate)): State<(Arc<Streams>, Option<Arc<Gate>>)>,
    Extension(keep): Extension<Keep>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let token = gate.map_or("", |gate| gate.token(text(&headers, "cookie")));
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
        Ok(cookie) => [(header::SET_COOKIE, cookie)].into_response(),
        Err(why) => (StatusCode::FORBIDDEN, why).into_response(),
    }
}

async fn log_out(State(gate): State<Arc<Gate>>, headers: HeaderMap) -> Response {
    let cookie = gate.log_out(gate.token(text(&headers, "cookie")));
    [(header::SET_COOKIE, cookie)].into_response()
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Any port counts, because a tunnel (`ssh -L`) may have another one.
fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_this_machine_pass_the_host_check() {
        for host in ["localhost", "LOCALHOST:1", "127.0.0.1:7783", "[::1]:7783"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "a.example",
            "localhost.example",
            "127.0.0.1.example:1",
            "0.0.0.0:1",
            "localhost@a.example",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
