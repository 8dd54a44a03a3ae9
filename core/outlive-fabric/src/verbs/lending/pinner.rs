//! Whether, where and how much memory may be registered.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, Once};

use rustix::process::{Resource, getrlimit};
use thiserror::Error;

use super::{lock, owns_tables};
use crate::verbs::sys::adapter::Adapter;
use crate::verbs::sys::pinned::Pinned;
use crate::verbs::sys::{Domain, library};

/// All of a lower limit on locked memory is left to the staging memory of connections, which they
/// cannot do without. Of a higher one, half is.
const LEAST_LIMIT_BYTES: u64 = 128 << 20;

/// One for each adapter, so that a registration serves all mirrors, and later connections. Nothing
/// in them has a right for remote access.
static DOMAINS: Mutex<Vec<Arc<Domain>>> = Mutex::new(Vec::new());

/// Why all data is copied through the staging memory.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The limit on locked memory is low.
    #[error("the limit on locked memory is below 128 MiB: raise it (ulimit -l, LimitMEMLOCK)")]
    Limit,
    /// The adapter uses iWARP.
    #[error("iWARP reads only into memory that the other host may write to")]
    Iwarp,
    /// After a fork, the adapter could see other pages than the process.
    #[error("libibverbs does not report that pinned pages are safe across fork: update Linux and rdma-core")]
    UnsafeFork,
    /// The parent of this process has used an adapter.
    #[error("this process was forked from one that uses RDMA")]
    Forked,
}

/// What keeps this process from lending its memory to an adapter of this kind, if anything.
pub fn obstacle(is_iwarp: bool) -> Option<Obstacle> {
    if is_iwarp {
        Some(Obstacle::Iwarp)
    } else if limit_bytes() < LEAST_LIMIT_BYTES {
        Some(Obstacle::Limit)
    } else if !library().is_ok_and(|library| library.is_fork_safe) {
        Some(Obstacle::UnsafeFork)
    } else {
        (!owns_tables()).then_some(Obstacle::Forked)
    }
}

/// Registers memory for one connection's adapter.
#[derive(Clone)]
pub(crate) struct Pinner {
    domain: Arc<Domain>,
    budget_bytes: u64,
}

impl Pinner {
    /// `None` if there is an [`obstacle`].
    pub(crate) fn new(adapter: Adapter) -> io::Result<Option<Self>> {
        if let Some(obstacle) = obstacle(adapter.is_iwarp()) {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| tracing::info!(%obstacle, "data for the adapter is copied"));
            return Ok(None);
        }
        let mut domains = lock(&DOMAINS);
        let domain = match domains.iter().find(|domain| domain.adapter() == adapter) {
            Some(known) => Arc::clone(known),
            None => {
                let new = Domain::new(adapter)?;
                domains.push(Arc::clone(&new));
                new
            }
        };
        let budget_bytes = limit_bytes() / 2;
        Ok(Some(Self { domain, budget_bytes }))
    }

    /// The domain in which the connection's queue pair must be.
    pub(crate) fn domain(&self) -> &Arc<Domain> {
        &self.domain
    }

    pub(crate) fn pin(&self, addresses: Range<usize>, is_writable: bool) -> io::Result<Pinned> {
        static LOGGED: Once = Once::new();
        Pinned::new(&self.domain, addresses, is_writable, self.budget_bytes).inspect_err(|error| {
            let advice = "some memory cannot be pinned, so its data is copied: check ulimit -l";
            LOGGED.call_once(|| tracing::info!(%error, "{advice}"));
        })
    }
}

fn limit_bytes() -> u64 {
    getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX)
}
