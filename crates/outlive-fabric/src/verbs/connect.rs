//! Connects the initiator's adapter for an admitted TCP connection.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::epoll;

use super::VerbsError;
use super::lending::Pinner;
use super::offer::Offer;
use super::staging::Staging;
use super::sys::cm::Id;
use super::sys::{Domain, Queue, library};
use crate::proof::Proof;
use crate::tcp::{AttachStep, TcpEndpoint};
use crate::{Endpoint, SessionInfo};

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
    /// Readable when either connection has an event. The queue is armed from the start.
    pub(super) readiness: OwnedFd,
}

impl Attached {
    /// Asks the target for its adapter's port, connects to it, and receives the ranges that it may
    /// reach.
    pub(super) fn new(control: &mut TcpEndpoint) -> Result<Self, VerbsError> {
        library()?;
        let deadline = Instant::now() + ATTACHING;
        let port = begin(control, AttachStep::Ask).and_then(|()| end(control))?;
        let port = port.try_into().map(u16::from_le_bytes);
        let port = port.map_err(|_| VerbsError::Protocol)?;
        let unit = control.peer_addr().map_err(VerbsError::Adapter)?;
        let unit = SocketAddr::new(unit.ip(), port);
        let (mut queue, staging, pinner) =
            call(unit, control.adapter_proof(), deadline).map_err(VerbsError::Adapter)?;
        // The target accepts the adapter's connection while it carries out this step.
        begin(control, AttachStep::Take)?;
        let established = queue.id().await_established(deadline, None);
        let offer = end(control)?;
        established.map_err(VerbsError::Adapter)?;
        let offer = Offer::decode(&offer).filter(|offer| is_whole(offer, control.session()));
        let offer = offer.ok_or(VerbsError::Protocol)?;
        queue.arm().map_err(VerbsError::Adapter)?;
        let readiness = both(&queue, control).map_err(VerbsError::Adapter)?;
        Ok(Self {
            queue,
            staging,
            pinner,
            offer,
            readiness,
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

/// Creates this side's queue pair and requests the connection from the target.
fn call(unit: SocketAddr, proof: &Proof, deadline: Instant) -> io::Result<(Queue, Staging, Option<Pinner>)> {
    let library = library().map_err(io::Error::other)?;
    let mut calls = 1;
    loop {
        let id = Id::resolve(library, unit, deadline)?;
        let adapter = id.adapter().ok_or(io::ErrorKind::NotFound)?;
        let pinner = Pinner::new(adapter)?;
        let domain = match &pinner {
            Some(pinner) => Arc::clone(pinner.domain()),
            None => Domain::new(adapter)?,
        };
        let staging = Staging::new(&domain, STAGING_BYTES)?;
        let queue = Queue::new(id, &domain, DEPTH)?;
        match queue.id().connect(proof) {
            Ok(()) => return Ok((queue, staging, pinner)),
            // iWARP shares the port numbers of TCP, so the chosen port may be in use there. The
            // next attempt chooses a different one.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && calls < CALLS => calls += 1,
            Err(error) => return Err(error),
        }
    }
}

fn begin(control: &mut TcpEndpoint, step: AttachStep) -> Result<(), VerbsError> {
    let begun = control.begin_attach(step);
    begun.map_err(|error| VerbsError::Lost(Box::new(error)))
}

fn end(control: &mut TcpEndpoint) -> Result<Vec<u8>, VerbsError> {
    let ended = control.end_attach();
    let ended = ended.map_err(|error| VerbsError::Lost(Box::new(error)))?;
    ended.map_err(VerbsError::Refused)
}

/// One descriptor that is readable when either of the two is.
fn both(queue: &Queue, control: &TcpEndpoint) -> io::Result<OwnedFd> {
    let both = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let control = control.readiness().ok_or(io::ErrorKind::Unsupported)?;
    for fd in [queue.as_fd(), control] {
        epoll::add(&both, fd, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
    }
    Ok(both)
}
