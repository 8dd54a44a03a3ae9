//! `/live` and `/ready` over plain HTTP, for Kubernetes and load balancers.
//!
//! A process is ready from [`service::ready`](super::service::ready) until
//! [`service::stopping`](super::service::stopping), while all [required](require) conditions hold.
//! The listener has a thread of its own, so `/live` depends on no unit, peer or disk.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::{Listener, ServerError, metrics};

/// Longest time for a condition. Kubernetes gives a probe one second by default.
const JUDGE_WITHIN: Duration = Duration::from_millis(900);

/// Returns why the process is not ready.
type Condition = dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync;

static STATE: Mutex<State> = Mutex::new(State {
    phase: Phase::Starting(None),
    conditions: Vec::new(),
});

struct State {
    phase: Phase,
    conditions: Vec<Weak<Condition>>,
}

enum Phase {
    /// With what the process waits for, if it has said so.
    Starting(Option<String>),
    Serving,
    Stopping,
}

/// A condition of readiness. It counts until this is dropped.
#[must_use]
pub struct Required {
    _condition: Arc<Condition>,
}

/// Answers probes until the process ends. Returns the listening address.
///
/// # Errors
/// [`ServerError::Listen`], [`ServerError::System`].
pub fn serve(address: SocketAddr) -> Result<SocketAddr, ServerError> {
    let runtime = outlive::threads::runtime(1, "health").map_err(ServerError::system("start threads"))?;
    let routes = Router::new()
        .route("/live", get(async || "live\n"))
        .route("/ready", get(ready));
    let address = runtime.block_on(async { metrics::listen(Listener::Health, address, routes) })?;
    std::mem::forget(runtime);
    Ok(address)
}

/// Makes the process unready while `obstacle` names one. It must not block.
pub fn require(obstacle: impl Fn() -> Option<String> + Send + Sync + 'static) -> Required {
    require_async(move || std::future::ready(obstacle()))
}

/// As [`require`], for a condition that has to ask.
pub(super) fn require_async<F>(obstacle: impl Fn() -> F + Send + Sync + 'static) -> Required
where
    F: Future<Output = Option<String>> + Send + 'static,
{
    let condition: Arc<Condition> = Arc::new(move || obstacle().boxed());
    let conditions = &mut state().conditions;
    conditions.retain(|condition| condition.strong_count() > 0);
    conditions.push(Arc::downgrade(&condition));
    Required {
        _condition: condition,
    }
}

pub(super) fn set_status(status: &str) {
    if let Phase::Starting(said) = &mut state().phase {
        *said = Some(status.to_owned());
    }
}

pub(super) fn set_serving() {
    let phase = &mut state().phase;
    if matches!(phase, Phase::Starting(_)) {
        *phase = Phase::Serving;
    }
}

pub(super) fn set_stopping() {
    state().phase = Phase::Stopping;
}

async fn ready() -> (StatusCode, String) {
    let judged = tokio::time::timeout(JUDGE_WITHIN, obstacle()).await;
    match judged.unwrap_or_else(|_| Some("its state is not known in time".to_owned())) {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

async fn obstacle() -> Option<String> {
    let conditions: Vec<_> = {
        let state = state();
        match &state.phase {
            Phase::Starting(said) => return Some(said.as_deref().unwrap_or("it is starting").to_owned()),
            Phase::Stopping => return Some("it is ending".to_owned()),
            Phase::Serving => state.conditions.iter().filter_map(Weak::upgrade).collect(),
        }
    };
    for condition in conditions {
        if let Some(why) = condition().await {
            return Some(why);
        }
    }
    None
}

fn state() -> MutexGuard<'static, State> {
    // Every change leaves the state valid, so a poisoned lock is harmless.
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}
