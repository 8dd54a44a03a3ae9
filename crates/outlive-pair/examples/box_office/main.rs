//! A box office on the web: orders with idempotency keys, holds that expire, a stream of events,
//! and a webhook that gets each event at least once.
//!
//! Start `outlive serve`, then two members. The second argument is the address of the webhook.
//!
//! ```sh
//! cargo run -p outlive-pair --example box_office 127.0.0.1:8001 127.0.0.1:8000
//! cargo run -p outlive-pair --example box_office 127.0.0.1:8002 127.0.0.1:8000
//! curl -N 127.0.0.1:8001/events
//! curl 127.0.0.1:8001/orders -H 'Idempotency-Key: a' \
//!     -d '{"Hold":{"seat":1,"customer":"ann","for_ms":5000}}'
//! ```

pub(crate) mod hall;

use std::error::Error;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response, Sse, sse};
use axum::routing::{get, post};
use futures_util::{StreamExt, TryStreamExt, stream};
use outlive_pair::{CallError, Event, Pair, PairError, Role};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use self::hall::{Command, Hall, Notice, Reply};

type Failure = Box<dyn Error + Send + Sync>;
type Refusal = (StatusCode, String);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let [_, address, webhook] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: box_office ADDRESS WEBHOOK_ADDRESS".into());
    };
    let listener = TcpListener::bind(address).await?;
    serve(Pair::join("hall", address).await?, listener, webhook).await
}

/// Returns when the member has stopped.
pub(crate) async fn serve(hall: Pair<Hall>, listener: TcpListener, webhook: &str) -> Result<(), Failure> {
    let app = Router::new()
        .route("/orders", post(order))
        .route("/seats", get(seats))
        .route("/events", get(events))
        .route("/primary", get(primary))
        .with_state(hall.clone());
    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        ended = hall.consume("webhook", |events| notify(webhook, events)) => Ok(ended?),
    }
}

async fn order(State(hall): State<Pair<Hall>>, headers: HeaderMap, body: String) -> Result<String, Refusal> {
    let order = serde_json::from_str(&body).map_err(bad_request)?;
    let key = header(&headers, "idempotency-key").ok_or_else(|| bad_request("no Idempotency-Key"))?;
    answer(hall.submit_once(key, Command::Order(order)).await)
}

async fn seats(State(hall): State<Pair<Hall>>) -> Result<String, Refusal> {
    answer(hall.query(()).await)
}

async fn events(State(hall): State<Pair<Hall>>, headers: HeaderMap) -> Result<Response, Refusal> {
    let after = header(&headers, "last-event-id").map(str::parse).transpose();
    match stream_events(&hall, after.map_err(bad_request)?)
        .await
        .map_err(refusal)
    {
        // A browser gives up at this status, but connects again when a stream ends.
        Err((StatusCode::SERVICE_UNAVAILABLE, _)) => {
            Ok(([("content-type", "text/event-stream")], "retry: 1000\n\n").into_response())
        }
        streamed => streamed,
    }
}

async fn stream_events(hall: &Pair<Hall>, after: Option<u64>) -> Result<Response, PairError> {
    let after = match after {
        Some(id) => id,
        None => hall.last_event_id().await?,
    };
    let with_id = |id: u64| sse::Event::default().id(id.to_string());
    let line = move |event: Event<Notice>| with_id(event.id).data(flat(&event).to_string());
    let lines = hall.events(Some(after)).await?.map_ok(line);
    // With this id, a client misses nothing even if the stream ends before its first event.
    let first = stream::iter([Ok(with_id(after))]);
    Ok(Sse::new(first.chain(lines)).into_response())
}

/// The receiver can get an event twice, and knows it by its id.
async fn notify(webhook: &str, events: Vec<Event<Notice>>) -> Result<(), Failure> {
    let body = Value::from_iter(events.iter().map(flat)).to_string();
    let request = format!("POST / HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut status = [0; 12];
    let exchange = async {
        let mut to = TcpStream::connect(webhook).await?;
        to.write_all(request.as_bytes()).await?;
        to.read_exact(&mut status).await
    };
    tokio::time::timeout(std::time::Duration::from_secs(5), exchange).await??;
    status
        .ends_with(b"200")
        .then_some(())
        .ok_or("the webhook refuses".into())
}

fn flat(event: &Event<Notice>) -> Value {
    let mut flat = json!(event.data);
    flat["id"] = event.id.into();
    flat
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn bad_request(why: impl ToString) -> Refusal {
    (StatusCode::BAD_REQUEST, why.to_string())
}

fn answer(reply: Result<Reply, PairError>) -> Result<String, Refusal> {
    reply.map(|reply| json!(reply).to_string()).map_err(refusal)
}

/// For a load balancer's check.
async fn primary(State(hall): State<Pair<Hall>>) -> StatusCode {
    match hall.role().role {
        Role::Primary => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn refusal(error: PairError) -> Refusal {
    let status = match &error {
        PairError::Call(CallError::KeyReused | CallError::BadKey { .. }) => StatusCode::UNPROCESSABLE_ENTITY,
        PairError::Call(CallError::EventsGone { .. }) => StatusCode::GONE,
        PairError::Call(CallError::Stopped { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        _ if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, error.to_string())
}
