//! A session that a test can interrupt between its reads.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive::Session;
use outlive::connecting::{Connecting, Rdma, SessionOptions, Transport};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::testing::{Interpose, Interposed, Post};
use outlive_fabric::{Completion, Endpoint, FabricError, OpId, Ticket};

use super::RETRY_FOR;
use super::Server;

/// The action of an interruption. An error loses the connection.
type Act = Box<dyn FnOnce() -> Result<(), FabricError> + Send>;

/// An action that happens once, before a certain read of a session. All clones are the same
/// interruption.
#[derive(Clone, Default)]
pub(crate) struct Interruption {
    due: Arc<Mutex<Option<(u32, Act)>>>,
    answers_immediately: Arc<AtomicBool>,
    operation_bytes: Arc<AtomicU32>,
    round_trips: Arc<AtomicU32>,
    bytes_read: Arc<AtomicU64>,
    bytes_summed: Arc<AtomicU64>,
}

impl Interruption {
    /// Runs `act` before the `read`th read from now on, counted from 1.
    pub(crate) fn before(&self, read: u32, act: impl FnOnce() -> Result<(), FabricError> + Send + 'static) {
        *self.lock() = Some((read, Box::new(act)));
    }

    /// From now on, a poll of a connection returns the answers to everything that was posted.
    pub(crate) fn answer_immediately(&self) {
        self.answers_immediately.store(true, Ordering::Release);
    }

    /// From now on, connections report this as their longest operation.
    pub(crate) fn limit_operations(&self, bytes: u32) {
        self.operation_bytes.store(bytes, Ordering::Release);
    }

    /// How often the session has read while nothing else was on its way.
    pub(crate) fn round_trips(&self) -> u32 {
        self.round_trips.load(Ordering::Acquire)
    }

    /// How many bytes the session has asked for.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Acquire)
    }

    /// The number of bytes for which the session has requested checksums.
    pub(crate) fn bytes_summed(&self) -> u64 {
        self.bytes_summed.load(Ordering::Acquire)
    }

    /// Whether the action is still to come.
    pub(crate) fn is_due(&self) -> bool {
        self.lock().is_some()
    }

    fn read(&self) -> Result<(), FabricError> {
        let due = {
            let mut due = self.lock();
            if let Some((left, _)) = due.as_mut() {
                *left -= 1;
            }
            due.take_if(|(left, _)| *left == 0)
        };
        due.map_or(Ok(()), |(_, act)| act())
    }

    fn lock(&self) -> MutexGuard<'_, Option<(u32, Act)>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A socket transport with an interruption.
pub(crate) struct Interrupted {
    sockets: Arc<dyn Transport>,
    interruption: Interruption,
}

impl Interrupted {
    /// An administrator's session, and the interruption for its reads.
    pub(crate) fn session(server: &Server) -> (Session, Interruption) {
        let context = server.context();
        let interruption = Interruption::default();
        let transport = Self {
            sockets: context.clone().with_rdma(Rdma::Off).transport(),
            interruption: interruption.clone(),
        };
        let options = SessionOptions { retry_for: RETRY_FOR };
        let session = Session::connect_over(Arc::new(transport), context.control(), options);
        (session.expect("a session"), interruption)
    }
}

impl Transport for Interrupted {
    fn control(&self, timeout: Duration) -> Connecting {
        self.sockets.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let hooks = Reading {
            interruption: self.interruption.clone(),
            is_lost: false,
        };
        let inner = self.sockets.data(address, ticket, options)?;
        Ok(Box::new(Interposed { hooks, inner }))
    }
}

struct Reading {
    interruption: Interruption,
    is_lost: bool,
}

impl Interpose<dyn Endpoint> for Reading {
    fn post(&mut self, inner: &mut (dyn Endpoint + 'static), post: Post<'_>) -> Result<OpId, FabricError> {
        if matches!(post, Post::Read(..) | Post::Checksum(..)) {
            if self.is_lost {
                return Err(FabricError::Lost(ErrorKind::NotConnected.into()));
            }
            if self.interruption.is_due() {
                // The interruption may wait for earlier writes to be placed.
                inner.flush()?;
            }
            self.interruption.read().inspect_err(|_| self.is_lost = true)?;
            if let Post::Read(_, _, len) = &post {
                self.interruption
                    .bytes_read
                    .fetch_add(u64::from(*len), Ordering::Release);
            }
            if let Post::Checksum(_, _, len) = &post {
                let summed = &self.interruption.bytes_summed;
                summed.fetch_add(u64::from(*len), Ordering::Release);
            }
            if inner.outstanding() == 0 {
                self.interruption.round_trips.fetch_add(1, Ordering::Release);
            }
        }
        post.on(inner)
    }

    fn poll(
        &mut self,
        inner: &mut (dyn Endpoint + 'static),
        completions: &mut Vec<Completion>,
    ) -> Result<usize, FabricError> {
        let mut count = inner.poll(completions)?;
        while self.interruption.answers_immediately.load(Ordering::Acquire) && inner.outstanding() > 0 {
            count += inner.wait(completions, RETRY_FOR)?;
        }
        Ok(count)
    }

    fn max_op_bytes(&self, inner: &(dyn Endpoint + 'static)) -> u32 {
        match self.interruption.operation_bytes.load(Ordering::Acquire) {
            0 => inner.max_op_bytes(),
            limit => limit,
        }
    }
}
