//! `/live`, `/ready` and `/primary` over plain HTTP, for Kubernetes and load balancers.
//!
//! A process is ready from [`service::ready`](super::service::ready) until
//! [`service::stopping`](super::service::stopping), while all [required](require) conditions hold.
//! In that time it is the primary while the condition of [`primary_unless`] holds.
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
    primary: None,
});

struct State {
    phase: Phase,
    conditions: Vec<Weak<Condition>>,
    primary: Option<Weak<Condition>>,
}

enum Phase {
    /// With what the process waits for, if it has said so.
    Starting(Option<String>),
    Serving,
    Stopping,
}

/// A condition of a probe. It counts until this is dropped.
#[must_use]
pub struct Required {
    _condition: Arc<Condition>,
}

/// Answers probes until the process ends. Returns the listening address.
///
/// # Errors
/// [`ServerError::Listen`], [`ServerError::System`].
pub fn serve(address: SocketAddr) -> Result<SocketAddr, ServerError> {
    let runtime =
        outlive::layers::threads::runtime(1, "health").map_err(ServerError::system("start threads"))?;
    let routes = Router::new()
        .route("/live", get(async || "live\n"))
        .route("/ready", get(ready))
        .route("/primary", get(primary));
    let address = runtime.block_on(async { metrics::listen(Listener::Health, address, routes) })?;
    std::mem::forget(runtime);
    Ok(address)
}

/// Makes the process unready while `obstacle` names one. It must not block.
pub fn require(obstacle: impl Fn() -> Option<String> + Send + Sync + 'static) -> Required {
    require_async(move || std::future::ready(obstacle()))
}

/// Makes the process the primary while `obstacle` names none. It must not block. A process without
/// this condition is never the primary.
pub fn primary_unless(obstacle: impl Fn() -> Option<String> + Send + Sync + 'static) -> Required {
    let condition: Arc<Condition> = Arc::new(move || std::future::ready(obstacle()).boxed());
    state().primary = Some(Arc::downgrade(&condition));
    Required {
        _condition: condition,
    }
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
    let late = |_| Some("its state is not known in time".to_owned());
    answer("ready", judged.unwrap_or_else(late))
}

async fn primary() -> (StatusCode, String) {
    let condition = serving().map(|state| state.primary.as_ref().and_then(Weak::upgrade));
    let obstacle = match condition {
        Ok(Some(condition)) => condition().await,
        Ok(None) => Some("it is not the primary".to_owned()),
        Err(why) => Some(why),
    };
    answer("primary", obstacle)
}

fn answer(success: &str, obstacle: Option<String>) -> (StatusCode, String) {
    match obstacle {
        None => (StatusCode::OK, format!("{success}\n")),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

async fn obstacle() -> Option<String> {
    let conditions: Vec<_> = match serving() {
        Ok(state) => state.conditions.iter().filter_map(Weak::upgrade).collect(),
        Err(why) => return Some(why),
    };
    for condition in conditions {
        if let Some(why) = condition().await {
            return Some(why);
        }
    }
    None
}

/// The state of a process that serves, or why it does not.
fn serving() -> Result<MutexGuard<'static, State>, String> {
    let state = state();
    match &state.phase {
        Phase::Starting(said) => Err(said.as_deref().unwrap_or("it is starting").to_owned()),
        Phase::Stopping => Err("it is ending".to_owned()),
        Phase::Serving => Ok(state),
    }
}

fn state() -> MutexGuard<'static, State> {
    // Every change leaves the state valid, so a poisoned lock is harmless.
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}
