//! Gives raw verbs access to a raw region, with the ticket that a session obtains for it.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use outlive::connecting::{Connecting, SessionOptions, Transport};
use outlive::writing::RawRegion;
use outlive::{Context, Level, RawOptions, Session};
use outlive_fabric::tcp::{self, ConnectOptions};
use outlive_fabric::verbs::{Baseline, VerbsError};
use outlive_fabric::{Endpoint, FabricError, Ticket};

use crate::Failure;

/// The owner of a raw region. Several baselines may take turns with it.
pub(super) struct RawVerbs {
    verbs: RefCell<Baseline>,
    /// Holds the TCP connection, with which the adapter's access ends.
    _owner: RawRegion,
}

/// Gives the session a TCP connection, and keeps that connection's queue pair.
struct Attaching {
    sockets: Arc<dyn Transport>,
    longest_bytes: usize,
    attached: SyncSender<Result<Baseline, VerbsError>>,
}

impl RawVerbs {
    /// Opens `region` for writes of up to `longest_bytes`.
    pub(super) fn open(context: &Path, region: &str, longest_bytes: usize) -> Result<Self, Failure> {
        let context = Context::load(context)?;
        let (attached, outcome) = sync_channel(1);
        let transport = Arc::new(Attaching {
            sockets: context.transport(),
            longest_bytes,
            attached,
        });
        let session = Session::connect_over(transport, context.control(), SessionOptions::default())?;
        let owner = session.raw(region, &RawOptions::default())?;
        let verbs = outcome.try_recv().expect("an open region has a connection");
        let verbs = verbs.map_err(|error| Failure::from_error(&error))?;
        Ok(Self {
            verbs: RefCell::new(verbs),
            _owner: owner,
        })
    }

    pub(super) fn can_persist(&self) -> bool {
        self.verbs.borrow().can_persist()
    }

    /// See [`Baseline::write`].
    pub(super) fn write(&self, len: usize, level: Level) -> Result<(), Failure> {
        let mut verbs = self.verbs.borrow_mut();
        verbs.write(len, level == Level::Persistent).map_err(failed)
    }

    /// See [`Baseline::write_verified`].
    pub(super) fn write_verified(&self, len: usize, level: Level) -> Result<(), Failure> {
        let mut verbs = self.verbs.borrow_mut();
        verbs
            .write_verified(len, level == Level::Persistent)
            .map_err(failed)
    }
}

impl Transport for Attaching {
    fn control(&self, timeout: Duration) -> Connecting {
        self.sockets.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let mut control = tcp::connect(address, ticket, options)?;
        // Only the first connection counts. If that was lost, the first write fails.
        let _ = self
            .attached
            .try_send(Baseline::attach(&mut control, self.longest_bytes));
        Ok(Box::new(control))
    }
}

pub(super) fn failed(error: io::Error) -> Failure {
    Failure::new(format!("raw verbs: {error}"))
}
