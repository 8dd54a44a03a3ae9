//! The console: a live, read-only page about a manager's units, regions and pairs.
//!
//! Data flows one way. The `sampler` reads the manager and adds to the `history`. Each browser's
//! `stream` turns the newest sample into the `sections` that its viewer may see. Browsers cause no
//! call to a unit.
//!
//! All of it runs on one thread of its own, so that it cannot occupy the threads that grant
//! takeovers. It outlives each manager of the process: a standby manager has a console, too.

mod frames;
mod gate;
mod history;
mod link;
mod listener;
mod logins;
mod page;
mod routes;
mod sampler;
mod sections;
mod selection;
mod series;
mod stream;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_audit::Audit;
use outlive_identity::Folder;
use outlive_manager::{Manager, Observer};
use tokio::sync::watch;

use self::gate::Gate;
use self::link::Links;
use self::sampler::Scene;
use self::stream::Streams;
use crate::{Listener, ServerError};

/// Where the console is served, and to whom.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsoleOptions {
    /// The listening address.
    pub address: SocketAddr,
    /// `host:port` for browsers, if they cannot use `address`.
    pub advertise: Option<String>,
    /// Whether TLS is required on a loopback address, too.
    pub always_tls: bool,
}

impl ConsoleOptions {
    /// A console at `address`.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            advertise: None,
            always_tls: false,
        }
    }

    /// Whether browsers need TLS: always, if other machines may reach the console.
    #[must_use]
    pub fn needs_tls(&self) -> bool {
        self.always_tls || self.advertise.is_some() || !self.address.ip().is_loopback()
    }

    /// The link to a console that listens at `bound`.
    #[must_use]
    pub fn url(&self, bound: SocketAddr) -> String {
        let scheme = if self.needs_tls() { "https" } else { "http" };
        let contact = self.advertise.clone().unwrap_or_else(|| bound.to_string());
        format!("{scheme}://{contact}/")
    }
}

/// A console that serves until the process ends. Clones share it.
#[derive(Clone)]
pub struct Console {
    url: String,
    gate: Arc<Gate>,
    manager: watch::Sender<Option<Observer>>,
}

impl Console {
    /// Starts serving, with the server's certificate from `trust`.
    ///
    /// # Errors
    /// [`ServerError::Listen`], [`ServerError::Identity`] or [`ServerError::System`].
    pub fn start(options: &ConsoleOptions, trust: &Folder) -> Result<Self, ServerError> {
        let cannot_listen = ServerError::listen(Listener::Console, options.address);
        let listener = TcpListener::bind(options.address).map_err(cannot_listen)?;
        let bound = listener.local_addr().map_err(cannot_listen)?;
        let console = Self {
            url: options.url(bound),
            gate: Arc::new(Gate::open(trust)?),
            manager: watch::Sender::new(None),
        };
        let cannot_start = ServerError::system("start the console");
        console
            .spawn(listener, options.needs_tls())
            .map_err(cannot_start)?;
        Ok(console)
    }

    /// The page's address, which logs no browser in.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Shows this manager from now on. Returns the service for its control listener.
    pub(crate) fn attach(&self, manager: &Manager, audit: Audit) -> Links {
        let observer = manager.observer();
        self.manager.send_replace(Some(observer.clone()));
        Links::new(self.clone(), observer, audit)
    }

    /// The manager has stopped.
    pub(crate) fn detach(&self) {
        self.manager.send_replace(None);
    }

    fn spawn(&self, listener: TcpListener, needs_tls: bool) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        listener.set_nonblocking(true)?;
        let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
        let scenes = watch::Sender::new(Scene::Inactive);
        let gate = || Arc::clone(&self.gate);
        let routes = routes::all(Streams::new(scenes.clone(), gate()), gate());
        runtime.spawn(sampler::run(self.manager.subscribe(), scenes));
        runtime.spawn(gate().follow_certificates());
        let tls = needs_tls.then(gate);
        let thread = std::thread::Builder::new().name("console".to_owned());
        thread.spawn(move || runtime.block_on(listener::serve(listener, tls, routes)))?;
        Ok(())
    }
}

fn unix_ms(time: SystemTime) -> u64 {
    crate::text::micros(time.duration_since(UNIX_EPOCH).unwrap_or_default()) / 1000
}
