//! The connection manager, which connects two queue pairs by IP addresses.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::{self, NonNull};
use std::time::Instant;

use socket2::SockAddr;

use super::adapter::Adapter;
use super::ffi::{self, CmId, ConnParam, EventChannel, Qp, event, option};
use super::last;
use super::library::Library;
use crate::verbs::path;
use crate::wait::{Interest, Wake, poll};

/// Connection requests that the system queues until they are accepted.
const BACKLOG: c_int = 128;
/// Retries of unacknowledged packets: the maximum, because this code has its own time-outs.
const RETRIES: u8 = 7;

/// One side of a connection, or a listener, with an event channel of its own.
pub(crate) struct Id {
    pub(super) library: &'static Library,
    channel: Channel,
    raw: NonNull<CmId>,
}

// SAFETY: librdmacm may be called from any thread, and the value is only pointed to.
unsafe impl Send for Id {}
// SAFETY: as above. Events are taken by one thread: the one that listens, or the connection's own.
unsafe impl Sync for Id {}

/// A connection request and its private data.
pub(crate) struct Request {
    pub(crate) id: Id,
    pub(crate) private: Vec<u8>,
}

struct Told {
    kind: c_uint,
    status: c_int,
    id: *mut CmId,
    private: Vec<u8>,
}

impl Id {
    fn new(library: &'static Library) -> io::Result<Self> {
        let channel = Channel::new(library)?;
        let mut raw = ptr::null_mut();
        // SAFETY: the channel lives, and `raw` takes the result.
        let code = unsafe {
            (library.rdma_create_id)(channel.raw.as_ptr(), &raw mut raw, ptr::null_mut(), ffi::PS_TCP)
        };
        check(code, "no connection identifier")?;
        let raw =
            NonNull::new(raw).ok_or_else(|| io::Error::other("a connection identifier that is null"))?;
        Ok(Self {
            library,
            channel,
            raw,
        })
    }

    /// Listens at `address`; port 0 selects a free one. The connection manager's ports are separate
    /// from TCP's.
    pub(crate) fn listen(library: &'static Library, address: SocketAddr) -> io::Result<Self> {
        let id = Self::new(library)?;
        let address = SockAddr::from(address);
        // SAFETY: the address lives during the call, which only reads it.
        let code = unsafe { (library.rdma_bind_addr)(id.raw(), address.as_ptr().cast_mut().cast()) };
        check(code, "no adapter takes connections at this address")?;
        // SAFETY: bound above.
        let code = unsafe { (library.rdma_listen)(id.raw(), BACKLOG) };
        check(code, "cannot listen for connections between adapters")?;
        Ok(id)
    }

    /// The adapter that has this address of the host, if any.
    pub(crate) fn adapter_at(library: &'static Library, address: IpAddr) -> Option<Adapter> {
        Self::listen(library, SocketAddr::new(address, 0)).ok()?.adapter()
    }

    /// The port it is bound to.
    pub(crate) fn port(&self) -> u16 {
        // SAFETY: the identifier lives.
        u16::from_be(unsafe { (self.library.rdma_get_src_port)(self.raw()) })
    }

    /// The next connection request. `None` if none is waiting.
    pub(crate) fn take_request(&self) -> io::Result<Option<Request>> {
        while let Some(told) = self.channel.take()? {
            if told.kind != event::CONNECT_REQUEST {
                continue;
            }
            let raw =
                NonNull::new(told.id).ok_or_else(|| io::Error::other("a request without a connection"))?;
            let channel = Channel::new(self.library).inspect_err(|_| {
                // SAFETY: no other code has the request's identifier. Destroying it rejects the
                // request.
                unsafe { (self.library.rdma_destroy_id)(raw.as_ptr()) };
            })?;
            let id = Self {
                library: self.library,
                channel,
                raw,
            };
            // SAFETY: both live; this thread alone takes events of the old channel, and holds none
            // of this connection's.
            let code = unsafe { (self.library.rdma_migrate_id)(id.raw(), id.channel.raw.as_ptr()) };
            check(code, "a connection cannot have its own events")?;
            return Ok(Some(Request {
                id,
                private: told.private,
            }));
        }
        Ok(None)
    }

    /// Finds the adapter and the route to `address`.
    pub(crate) fn resolve(
        library: &'static Library,
        address: SocketAddr,
        deadline: Instant,
    ) -> io::Result<Self> {
        let id = Self::new(library)?;
        let address = SockAddr::from(address);
        // SAFETY: the address lives during the call, which only reads it.
        let code = unsafe {
            let to = address.as_ptr().cast_mut().cast();
            (library.rdma_resolve_addr)(id.raw(), ptr::null_mut(), to, milliseconds(deadline))
        };
        check(code, "no adapter reaches the unit's address")?;
        id.await_event(event::ADDR_RESOLVED, deadline, None)?;
        // The route takes both values from the identifier, so they are set first.
        id.shorten_ack_timeout();
        if let Some(class) = path::traffic_class()? {
            id.set_option(option::TOS, class, "the traffic class cannot be set")?;
        }
        // SAFETY: the address is resolved.
        let code = unsafe { (library.rdma_resolve_route)(id.raw(), milliseconds(deadline)) };
        check(code, "no route between adapters")?;
        id.await_event(event::ROUTE_RESOLVED, deadline, None)?;
        Ok(id)
    }

    /// Requests the connection from the other side. [`await_established`](Self::await_established)
    /// must follow. The queue pair must exist.
    pub(crate) fn connect(&self, private: &[u8]) -> io::Result<()> {
        let limits = self.adapter().and_then(Adapter::read_limits);
        let depths = limits.map_or([ffi::HIGHEST_DEPTH; 2], |limits| limits.map(path::read_depth));
        let mut param = Self::param(private, depths)?;
        // SAFETY: the parameters and the private data live during the call.
        let code = unsafe { (self.library.rdma_connect)(self.raw(), &raw mut param) };
        check(code, "cannot connect the adapters")
    }

    /// Accepts the connection. [`await_established`](Self::await_established) must follow. The
    /// queue pair must exist.
    pub(crate) fn accept(&self) -> io::Result<()> {
        self.shorten_ack_timeout();
        // The library takes the depths of the request, and lowers them to this adapter's limits.
        let mut param = Self::param(&[], [ffi::HIGHEST_DEPTH; 2])?;
        // SAFETY: the parameters live during the call.
        let code = unsafe { (self.library.rdma_accept)(self.raw(), &raw mut param) };
        check(code, "cannot take a connection between adapters")
    }

    /// Rejects a request.
    pub(crate) fn reject(self) {
        // SAFETY: a null pointer is valid, because no private data is passed. An error is ignored:
        // the request is dropped in any case.
        let _ = unsafe { (self.library.rdma_reject)(self.raw(), ptr::null(), 0) };
    }

    /// Waits until data can flow, or `stop` becomes readable.
    pub(crate) fn await_established(&self, deadline: Instant, stop: Option<&Wake>) -> io::Result<()> {
        self.await_event(event::ESTABLISHED, deadline, stop)
    }

    /// The adapter that the connection uses; `None` before that is known.
    pub(crate) fn adapter(&self) -> Option<Adapter> {
        // SAFETY: the identifier lives.
        Adapter::new(unsafe { (*self.raw()).verbs })
    }

    pub(super) fn qp(&self) -> *mut Qp {
        // SAFETY: the identifier lives.
        unsafe { (*self.raw()).qp }
    }

    pub(super) fn raw(&self) -> *mut CmId {
        self.raw.as_ptr()
    }

    /// An old kernel lacks the option. The connection then works with the default.
    fn shorten_ack_timeout(&self) {
        if let Err(error) = self.set_option(
            option::ACK_TIMEOUT,
            path::ACK_TIMEOUT,
            "the ACK timeout cannot be set",
        ) {
            tracing::info!(%error, "a lost RDMA packet will be repeated late");
        }
    }

    fn set_option(&self, name: c_int, mut value: u8, failure: &str) -> io::Result<()> {
        // SAFETY: the identifier lives, and the call only reads the one byte.
        let code = unsafe {
            (self.library.rdma_set_option)(self.raw(), option::LEVEL_ID, name, (&raw mut value).cast(), 1)
        };
        check(code, failure)
    }

    fn param(private: &[u8], read_depths: [u8; 2]) -> io::Result<ConnParam> {
        let mut param = ConnParam::zeroed();
        param.private_data = private.as_ptr().cast();
        param.private_data_len = u8::try_from(private.len()).map_err(io::Error::other)?;
        [param.responder_resources, param.initiator_depth] = read_depths;
        (param.retry_count, param.rnr_retry_count) = (RETRIES, RETRIES);
        Ok(param)
    }

    fn await_event(&self, wanted: c_uint, deadline: Instant, stop: Option<&Wake>) -> io::Result<()> {
        loop {
            if let Some(told) = self.channel.take()? {
                if told.kind == wanted && told.status == 0 {
                    return Ok(());
                }
                if told.kind == event::REJECTED {
                    return Err(io::Error::new(
                        io::ErrorKind::ConnectionRefused,
                        "the unit rejected the connection between adapters",
                    ));
                }
                let what = format!(
                    "the adapters cannot be connected (event {}, status {})",
                    told.kind, told.status
                );
                return Err(io::Error::other(what));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "connecting the adapters took too long",
                ));
            }
            if poll(&self.channel, Interest::Input, stop, Some(left))?.woken {
                return Err(io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "the connection was stopped",
                ));
            }
        }
    }
}

impl AsFd for Id {
    /// Readable when an event has occurred.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.as_fd()
    }
}

impl Drop for Id {
    fn drop(&mut self) {
        // SAFETY: its queue pair is gone, since `Queue` destroys it first, and every event that was
        // taken is acknowledged.
        unsafe { (self.library.rdma_destroy_id)(self.raw()) };
    }
}

struct Channel {
    library: &'static Library,
    raw: NonNull<EventChannel>,
}

impl Channel {
    fn new(library: &'static Library) -> io::Result<Self> {
        // SAFETY: the function has no preconditions.
        let raw = unsafe { (library.rdma_create_event_channel)() };
        let raw = NonNull::new(raw).ok_or_else(|| last("no events of the connection manager"))?;
        let channel = Self { library, raw };
        rustix::io::ioctl_fionbio(channel.as_fd(), true)?;
        Ok(channel)
    }

    /// The next event; `None` if there is none.
    fn take(&self) -> io::Result<Option<Told>> {
        let mut event = ptr::null_mut();
        // SAFETY: the channel lives, and `event` takes the result.
        let code = unsafe { (self.library.rdma_get_cm_event)(self.raw.as_ptr(), &raw mut event) };
        if code != 0 {
            let error = io::Error::last_os_error();
            return match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(None),
                _ => Err(error),
            };
        }
        let Some(held) = NonNull::new(event) else {
            return Ok(None);
        };
        // SAFETY: valid until it is acknowledged below.
        let event = unsafe { held.as_ref() };
        let private =
            (event.event == event::CONNECT_REQUEST && !event.conn.private_data.is_null()).then(|| {
                let len = usize::from(event.conn.private_data_len);
                // SAFETY: a request's private data is as long as it says, and valid until the event
                // is acknowledged.
                unsafe { std::slice::from_raw_parts(event.conn.private_data.cast::<u8>(), len) }.to_vec()
            });
        let told = Told {
            kind: event.event,
            status: event.status,
            id: event.id,
            private: private.unwrap_or_default(),
        };
        // SAFETY: taken above, acknowledged once, and not used any more.
        unsafe { (self.library.rdma_ack_cm_event)(held.as_ptr()) };
        Ok(Some(told))
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the descriptor is open for as long as the channel lives, which is borrowed.
        unsafe { BorrowedFd::borrow_raw(self.raw.as_ref().fd) }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        // SAFETY: the one identifier that uses it is destroyed before it.
        unsafe { (self.library.rdma_destroy_event_channel)(self.raw.as_ptr()) };
    }
}

fn milliseconds(deadline: Instant) -> c_int {
    let left = deadline.saturating_duration_since(Instant::now());
    c_int::try_from(left.as_millis()).unwrap_or(c_int::MAX).max(1)
}

fn check(code: c_int, what: &str) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(last(what)) }
}
