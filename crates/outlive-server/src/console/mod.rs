//! The console: a live, read-only page about a manager's units, regions and pairs.
//!
//! Data flows one way. The [sampler] reads the manager and adds to the [history]. Each browser's
//! [stream] turns the newest sample into the [sections] that its viewer may see. Browsers cause no
//! call to a unit.
//!
//! All of it runs on one thread of its own, so that it cannot occupy the threads that grant
//! takeovers. It outlives each manager of the process: a manager that stands by has a console, too.

#[path = "../../../outlive-cli/src/commands/console_arguments.rs"]
mod arguments;
#[path = "../../../outlive-cli/src/browser.rs"]
pub(crate) mod browser;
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
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use outlive_audit::Audit;
use outlive_identity::Folder;
use outlive_manager::{Manager, Observer};
use tokio::sync::watch;

pub(crate) use self::arguments::ConsoleArguments;
use self::gate::Gate;
pub(crate) use self::link::Links;
use self::sampler::Scene;
use self::stream::Streams;
use crate::exit::Exit;
use crate::failure::Failure;

/// A console that serves until the process ends. Clones share it.
#[derive(Clone)]
pub(crate) struct Console {
    url: String,
    /// `None` if the console needs no login.
    gate: Option<Arc<Gate>>,
    manager: watch::Sender<Option<Observer>>,
}

impl Console {
    /// Starts serving, if the arguments ask for a console.
    pub(crate) fn start(arguments: &ConsoleArguments, trust: &Folder) -> Result<Option<Self>, Failure> {
        let Some(address) = arguments.address() else {
            return Ok(None);
        };
        let cannot_listen = |error| Failure::listening("the console", address, &error, "--console");
        let listener = TcpListener::bind(address).map_err(cannot_listen)?;
        let bound = listener.local_addr().map_err(cannot_listen)?;
        let gate = arguments.needs_login().then(|| Gate::open(trust, bound.port()));
        let console = Self {
            url: arguments.url(bound),
            gate: gate.transpose()?.map(Arc::new),
            manager: watch::Sender::new(None),
        };
        let cannot_start = |error| Failure::new(Exit::Failure, format!("cannot start the console: {error}"));
        console.spawn(listener).map_err(cannot_start)?;
        Ok(Some(console))
    }

    pub(crate) fn url(&self) -> &str {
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

    fn spawn(&self, listener: TcpListener) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        listener.set_nonblocking(true)?;
        let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
        let scenes = watch::Sender::new(Scene::NotAtWork);
        let gate = self.gate.clone();
        let routes = routes::all(Streams::new(scenes.clone(), gate.clone()), gate.clone());
        runtime.spawn(sampler::run(self.manager.subscribe(), scenes));
        if let Some(gate) = gate.clone() {
            runtime.spawn(gate.follow_certificates());
        }
        let thread = std::thread::Builder::new().name("console".to_owned());
        thread.spawn(move || runtime.block_on(listener::serve(listener, gate, routes)))?;
        Ok(())
    }
}

fn unix_ms(time: SystemTime) -> u64 {
    crate::views::micros(time.duration_since(UNIX_EPOCH).unwrap_or_default()) / 1000
}

/// Every change leaves the console's tables valid, so a poisoned lock is harmless.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
