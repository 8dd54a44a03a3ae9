//! The metrics of `outlive proxy`.

use std::fmt;
use std::net::SocketAddr;
use std::time::SystemTime;

use axum::Router;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use tokio::sync::watch;

use super::text::Page;
use super::{listen, respond, started};
use crate::{Listener, ServerError};

/// What a proxy knows and has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The address of the member that it leads clients to.
    pub primary: Option<String>,
    /// Whether a manager has answered its last question.
    pub has_manager: bool,
    /// Clients that are connected now.
    pub clients: u64,
    /// Connections that it has accepted.
    pub connections: u64,
    /// How often another primary has followed the first one.
    pub primary_changes: u64,
    /// Commands that it has sent again. `None` unless it serves a key-value pair.
    pub repeated_commands: Option<u64>,
    /// Commands that it has answered with an error of its own. `None` as above.
    pub failed_commands: Option<u64>,
}

/// Serves `/metrics` for the proxy of the service `name`, until the process ends. Returns the
/// listening address.
///
/// # Errors
/// [`ServerError::Listen`], [`ServerError::System`].
pub fn serve(
    address: SocketAddr,
    name: &str,
    figures: watch::Receiver<Figures>,
) -> Result<SocketAddr, ServerError> {
    let runtime =
        outlive::layers::threads::runtime(1, "metrics").map_err(ServerError::system("start threads"))?;
    let (name, started) = (name.to_owned(), started());
    let answer = move || {
        std::future::ready(respond(Scrape {
            name: name.clone(),
            started,
            figures: figures.borrow().clone(),
        }))
    };
    let routes = Router::new().route("/metrics", get(answer));
    let address = runtime.block_on(async { listen(Listener::Metrics, address, routes) })?;
    std::mem::forget(runtime);
    Ok(address)
}

#[derive(Debug)]
struct Scrape {
    name: String,
    started: SystemTime,
    figures: Figures,
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (mut page, figures) = (Page(encoder), &self.figures);
        page.origin(self.started)?;
        let metrics = [
            (
                Gauge,
                "proxy_has_primary",
                "1 while the proxy knows a member to lead clients to",
                Some(figures.primary.is_some().into()),
            ),
            (
                Gauge,
                "proxy_has_manager",
                "0 while no manager answers the proxy",
                Some(figures.has_manager.into()),
            ),
            (
                Gauge,
                "proxy_clients",
                "Clients that are connected",
                Some(figures.clients),
            ),
            (
                Counter,
                "proxy_connections",
                "Connections that were accepted",
                Some(figures.connections),
            ),
            (
                Counter,
                "proxy_primary_changes",
                "How often the primary has changed",
                Some(figures.primary_changes),
            ),
            (
                Counter,
                "proxy_repeated_commands",
                "Commands that were sent again",
                figures.repeated_commands,
            ),
            (
                Counter,
                "proxy_failed_commands",
                "Commands that got an error from the proxy",
                figures.failed_commands,
            ),
        ];
        for (kind, name, help, value) in metrics {
            if let Some(value) = value {
                page.family(kind, name, help, [([("pair", self.name.clone())], value)])?;
            }
        }
        Ok(())
    }
}
