//! What carries the data of a connection, for display.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// What carries a connection's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carrier {
    /// The adapters of both hosts.
    Rdma,
    /// The target's memory, for a writer's writes or a reader's long reads.
    SharedMemory,
    /// The TCP connection itself.
    #[default]
    Tcp,
}

/// How a connection's data travels.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// What carries it.
    pub carrier: Carrier,
    /// Why it does not go by RDMA, although this host has an adapter. It may quote the target.
    pub fallback: Option<String>,
}

/// Shows a connection's route to any thread. It does not keep the connection open.
#[derive(Clone, Debug)]
pub struct RouteWatch(Weak<Mutex<Route>>);

/// The route that a connection owns.
#[derive(Clone, Default)]
pub(crate) struct OwnRoute(Arc<Mutex<Route>>);

impl RouteWatch {
    /// The present route. `None` once the connection was dropped.
    pub fn now(&self) -> Option<Route> {
        self.0.upgrade().map(|route| OwnRoute(route).lock().clone())
    }

    /// Whether the connection still exists.
    pub fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl OwnRoute {
    pub(crate) fn watch(&self) -> RouteWatch {
        RouteWatch(Arc::downgrade(&self.0))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Route> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
