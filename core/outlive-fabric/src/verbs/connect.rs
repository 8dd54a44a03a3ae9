//! Connects the initiator's adapter for an admitted TCP connection.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::VerbsError;
use super::lending::Pinner;
use super::offer::{Offer, Remote};
use super::requests::{Mailbox, RING_BYTES, RING_KEY, SLOTS};
use super::staging::Staging;
use super::sys::cm::Id;
use super::sys::{Domain, Queue, library};
use crate::proof::Proof;
use crate::tcp::{AttachStep, TcpEndpoint};
use crate::wait::any_of;
use crate::{Endpoint, Refusal, SessionInfo};

/// Registered memory of one connection. It is pinned, so it counts against the process's limit for
/// locked memory, which is 8 MiB on many systems.
const STAGING_BYTES: usize = 2 << 20;
/// The capacity of the queue pair in operations.
pub(super) const DEPTH: u32 = 512;
/// The number of ports to try.
const CALLS: u32 = 8;
/// Bound on connecting the adapters. This is far more than usual, because pages are pinned during
/// the connect.
const ATTACHING: Duration = Duration::from_secs(5);
/// The port with which a target says that it is still loading the region.
pub(super) const LOADING: u16 = 0;
/// The interval of the questions of an initiator that waits for that. They are its signs of life.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// A connection whose adapters could not be connected.
pub struct Unattached {
    /// The TCP connection, unchanged.
    pub control: TcpEndpoint,
    /// Why it has no adapter.
    pub error: VerbsError,
}

/// A connected adapter, before it becomes an endpoint.
pub(super) struct Attached {
    pub(super) queue: Queue,
    pub(super) staging: Staging,
    pub(super) pinner: Option<Pinner>,
    pub(super) offer: Offer,
    /// For a writer of a cache: its mailbox, and the target's ring.
    pub(super) requests: Option<(Mailbox, Remote)>,
    /// Readable when either connection has an event. The queue is armed from the start.
    pub(super) readiness: OwnedFd,
}

/// A target's adapter that expects this side's.
pub(super) struct Invitation {
    unit: SocketAddr,
    proof: Proof,
    makes_requests: bool,
}

/// An adapter that has requested its connection.
pub(super) struct Calling {
    /// Must be dropped first.
    queue: Queue,
    staging: Staging,
    pinner: Option<Pinner>,
    mailbox: Option<Mailbox>,
    deadline: Instant,
}

impl Attached {
    /// Asks the target for its adapter's port, connects to it, and receives the ranges that it may
    /// reach. Waits up to `patience` for a target that is loading them.
    pub(super) fn new(control: &mut TcpEndpoint, patience: Duration) -> Result<Self, VerbsError> {
        library()?;
        let began = Instant::now();
        let invitation = loop {
            begin(control, AttachStep::Ask)?;
            match Invitation::new(end(control)?, control, *control.adapter_proof()) {
                Err(VerbsError::Loading) if began.elapsed() < patience => std::thread::sleep(ASK_EVERY),
                answer => break answer?,
            }
        };
        let calling = invitation.call().map_err(VerbsError::Adapter)?;
        // The target accepts the adapter's connection while it carries out this step.
        begin(control, AttachStep::Take)?;
        let established = calling.await_established();
        let offer = end(control)?.map_err(VerbsError::Refused)?;
        established.map_err(VerbsError::Adapter)?.finish(&offer, control)
    }
}

impl Invitation {
    /// Decodes the answer to [`AttachStep::Ask`].
    pub(super) fn new(
        answer: Result<Vec<u8>, Refusal>,
        control: &TcpEndpoint,
        proof: Proof,
    ) -> Result<Self, VerbsError> {
        let caches = control.target_caches();
        let port = answer.map_err(if caches {
            VerbsError::Uncached
        } else {
            VerbsError::Refused
        })?;
        let port = u16::from_le_bytes(port.try_into().map_err(|_| VerbsError::Protocol)?);
        if caches && port == LOADING {
            return Err(VerbsError::Loading);
        }
        let unit = control.peer_addr().map_err(VerbsError::Adapter)?;
        let writes = control.session().access.iter().any(|it| it.rights.allows_write());
        Ok(Self {
            unit: SocketAddr::new(unit.ip(), port),
            proof,
            makes_requests: caches && writes,
        })
    }

    /// Creates this side's queue pair and requests the connection from the target.
    pub(super) fn call(&self) -> io::Result<Calling> {
        let library = library().map_err(io::Error::other)?;
        let deadline = Instant::now() + ATTACHING;
        let mut calls = 1;
        loop {
            let id = Id::resolve(library, self.unit, deadline)?;
            let adapter = id.adapter().ok_or(io::ErrorKind::NotFound)?;
            let pinner = Pinner::new(adapter)?;
            let domain = match &pinner {
                Some(pinner) => Arc::clone(pinner.domain()),
                None => Domain::new(adapter)?,
            };
            let staging = Staging::new(&domain, STAGING_BYTES)?;
            let mut queue = Queue::new(id, &domain, DEPTH, if self.makes_requests { SLOTS } else { 0 })?;
            let mailbox = self
                .makes_requests
                .then(|| Mailbox::of_initiator(&mut queue))
                .transpose()?;
            let calling = Calling {
                queue,
                staging,
                pinner,
                mailbox,
                deadline,
            };
            match calling.queue.id().connect(&self.proof) {
                Ok(()) => return Ok(calling),
                // iWARP shares the port numbers of TCP, so the chosen port may be in use there. The
                // next attempt chooses a different one.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && calls < CALLS => calls += 1,
                Err(error) => return Err(error),
            }
        }
    }
}

impl Calling {
    pub(super) fn await_established(self) -> io::Result<Self> {
        self.queue.id().await_established(self.deadline, None)?;
        Ok(self)
    }

    /// Completes an established connection with the answer to [`AttachStep::Take`].
    pub(super) fn finish(mut self, offer: &[u8], control: &TcpEndpoint) -> Result<Attached, VerbsError> {
        let offer = Offer::decode(offer).filter(|offer| is_whole(offer, control.session()));
        let offer = offer.ok_or(VerbsError::Protocol)?;
        let ring = offer
            .ranges
            .last()
            .filter(|it| (it.key, it.len) == (RING_KEY, RING_BYTES as u64));
        if ring.is_none() && self.mailbox.is_some() {
            return Err(VerbsError::Protocol);
        }
        tracing::debug!(settings = ?self.queue.settings(), "the adapters are connected");
        self.queue.arm().map_err(VerbsError::Adapter)?;
        Ok(Attached {
            readiness: any_of(&[self.queue.as_fd(), control.as_fd()]).map_err(VerbsError::Adapter)?,
            requests: self.mailbox.zip(ring.map(|ring| ring.remote)),
            queue: self.queue,
            staging: self.staging,
            pinner: self.pinner,
            offer,
        })
    }
}

/// Whether the offer covers everything that the session may use. Writes to a missing range would be
/// lost.
fn is_whole(offer: &Offer, session: &SessionInfo) -> bool {
    session.access.iter().all(|access| {
        let pieces = offer.pieces(access.key, 0..access.len);
        pieces.map(|(_, len)| len).sum::<u64>() == access.len
    })
}

fn begin(control: &mut TcpEndpoint, step: AttachStep) -> Result<(), VerbsError> {
    let begun = control.begin_attach(step);
    begun.map_err(|error| VerbsError::Lost(Box::new(error)))
}

fn end(control: &mut TcpEndpoint) -> Result<Result<Vec<u8>, Refusal>, VerbsError> {
    let ended = control.end_attach();
    ended.map_err(|error| VerbsError::Lost(Box::new(error)))
}
