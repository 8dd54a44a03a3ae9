//! `/metrics` in Prometheus's format, over plain HTTP on an address of its own. It names all
//! regions and identities, so by default it is available on this machine only.
//!
//! It also answers while the unit is unreachable, and reports that. A failed scrape therefore means
//! that this process, or the network path to it, is down.

mod copies;
#[cfg(feature = "daemon")]
pub mod proxy;
mod tables;
mod text;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use outlive::status::StatusView;
use outlive_manager::Manager;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use outlive_unit::Unit;
use prometheus_client::collector::Collector;

use crate::locks::lock;
use crate::node::control::listen_at;
use crate::{Listener, ServerError, http};
#[cfg(feature = "daemon")]
pub(crate) use copies::catalog as read_catalog;
use text::{Lost, Report, Standby};

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Most concurrent connections. A further one closes the oldest.
const MAX_CONNECTIONS: usize = 32;
/// Timeout for the unit's answer: half of Prometheus's default scrape timeout.
const UNIT_ANSWER: Duration = Duration::from_secs(5);

/// The sources of an answer.
pub(crate) struct Source {
    manager: Manager,
    /// The unit, if it runs in this process. Its medium shows how old copies are.
    unit: Option<Unit>,
    /// Id of the last unit that answered. A later failure is reported under this id.
    last_unit: Mutex<Vec<u8>>,
}

/// A listener for scrapes. It answers as a standby manager while it shows no active one. Clones
/// share it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    address: SocketAddr,
    shown: Arc<Mutex<Weak<Source>>>,
}

impl Endpoint {
    /// Serves until the runtime ends. Call it inside a tokio runtime.
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, ServerError> {
        let shown = Arc::<Mutex<Weak<Source>>>::default();
        let asked = Arc::clone(&shown);
        let answer = || async move {
            let source = lock(&asked).upgrade();
            match source {
                Some(source) => respond(source.report().await),
                None => respond(Standby { started: started() }),
            }
        };
        let routes = Router::new().route("/metrics", get(answer));
        let address = listen(Listener::Metrics, address, routes)?;
        Ok(Self { address, shown })
    }

    /// The address that was bound.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Shows this manager until the result is dropped.
    pub(crate) fn show(&self, manager: Manager, unit: Option<Unit>) -> Arc<Source> {
        let source = Arc::new(Source {
            manager,
            unit,
            last_unit: Mutex::default(),
        });
        *lock(&self.shown) = Arc::downgrade(&source);
        source
    }
}

/// Serves `routes` until the runtime ends. Returns the listening address.
pub(crate) fn listen(
    purpose: Listener,
    address: SocketAddr,
    routes: Router,
) -> Result<SocketAddr, ServerError> {
    let cannot_listen = ServerError::listen(purpose, address);
    let listener = listen_at(address).map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let answer = move |stream, keep| http::answer(stream, routes.clone(), keep);
    tokio::spawn(http::accept(listener, MAX_CONNECTIONS, answer));
    Ok(address)
}

/// When this process first served metrics. A standby manager that takes over does not count as
/// restarted.
fn started() -> SystemTime {
    static STARTED: OnceLock<SystemTime> = OnceLock::new();
    *STARTED.get_or_init(SystemTime::now)
}

fn respond(report: impl Collector) -> Response {
    match text::encode(report) {
        Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

impl Source {
    async fn report(&self) -> Report {
        let status = match tokio::time::timeout(UNIT_ANSWER, self.manager.status()).await {
            Ok(Ok(status)) => {
                if let Some(unit) = status.units.first() {
                    lock(&self.last_unit).clone_from(&unit.id);
                }
                Ok(StatusView::from(status))
            }
            Ok(Err(error)) => Err(self.lost(Some(&error))),
            Err(_) => Err(self.lost(None)),
        };
        let copies = match &status {
            Ok(status) => self.copies(status).await,
            Err(_) => Vec::new(),
        };
        Report {
            started: started(),
            status,
            copies,
        }
    }

    fn lost(&self, error: Option<&ControlError>) -> Lost {
        Lost {
            unit: lock(&self.last_unit).clone(),
            medium_failed: error.is_some_and(|error| error.code == ErrorCode::MediaFailed),
        }
    }

    async fn copies(&self, status: &StatusView) -> Vec<copies::CopyState> {
        let mut copies = copies::of(&status.regions);
        let Some(unit) = self.unit.clone().filter(|_| !copies.is_empty()) else {
            return copies;
        };
        // Reading the medium may be slow, so it runs on a blocking thread.
        let aged = tokio::task::spawn_blocking(move || {
            copies::read_ages(&mut copies, unit.volume(), SystemTime::now());
            copies
        });
        aged.await.unwrap_or_default()
    }
}
