//! Polls several connections with one descriptor.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::Endpoint;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

/// A descriptor that is readable while one of the endpoints has something.
pub(super) struct Events(OwnedFd);

impl Events {
    /// `None` if the system has no more descriptors. The endpoints are then polled.
    pub(super) fn new() -> Option<Self> {
        epoll::create(CreateFlags::CLOEXEC).ok().map(Self)
    }

    /// Adds an endpoint, until that is dropped. Returns whether it has a descriptor.
    pub(super) fn add(&self, endpoint: &dyn Endpoint) -> bool {
        let added = endpoint
            .readiness()
            .map(|fd| epoll::add(&self.0, fd, EventData::new_u64(0), EventFlags::IN));
        matches!(added, Some(Ok(())))
    }

    /// Adds an event that another thread can set, until that is dropped. A read resets it.
    pub(super) fn add_signal(&self) -> Option<Arc<OwnedFd>> {
        let signal = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).ok()?;
        epoll::add(&self.0, &signal, EventData::new_u64(0), EventFlags::IN).ok()?;
        Some(Arc::new(signal))
    }

    /// Whether the descriptor is also readable while the endpoint can send more.
    pub(super) fn watch_output(&self, endpoint: &dyn Endpoint, watch: bool) {
        let flags = if watch {
            EventFlags::IN | EventFlags::OUT
        } else {
            EventFlags::IN
        };
        if let Some(fd) = endpoint.readiness() {
            // Without this, the endpoint sends at the next poll.
            let _ = epoll::modify(&self.0, fd, EventData::new_u64(0), flags);
        }
    }

    /// Blocks until an endpoint has something, at most for `timeout`.
    pub(super) fn wait(&self, timeout: Duration) {
        let timeout = Timespec::try_from(timeout).ok();
        // An error counts as ready: the next poll of the endpoints will name it.
        let _ = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], timeout.as_ref());
    }
}

impl AsFd for Events {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
