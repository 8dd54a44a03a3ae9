//! Waiting for a descriptor, and waking a thread that waits.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, epoll, eventfd};

/// What to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    Input,
    Output,
    Both,
}

impl Interest {
    pub(crate) fn wants_input(self) -> bool {
        self != Self::Output
    }

    pub(crate) fn wants_output(self) -> bool {
        self != Self::Input
    }

    /// The same interest, and output as well.
    pub(crate) fn and_output(self) -> Self {
        if self == Self::Input { Self::Both } else { self }
    }

    fn flags(self) -> PollFlags {
        match self {
            Self::Input => PollFlags::IN,
            Self::Output => PollFlags::OUT,
            Self::Both => PollFlags::IN | PollFlags::OUT,
        }
    }
}

/// Waits until `fd` is ready, until `wake` is woken, or until `timeout` has passed (`None`: never).
/// Returns false after the timeout. A signal ends the wait early, as if `fd` were ready.
pub(crate) fn await_ready(
    fd: &impl AsFd,
    interest: Interest,
    wake: Option<&Wake>,
    timeout: Option<Duration>,
) -> io::Result<bool> {
    poll(fd, interest, wake, timeout).map(Ready::any)
}

/// The result of a wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ready {
    /// There is input, or the connection is broken.
    pub(crate) input: bool,
    /// Output is accepted, or the connection is broken.
    pub(crate) output: bool,
    pub(crate) woken: bool,
}

impl Ready {
    pub(crate) fn any(self) -> bool {
        self.input || self.output || self.woken
    }
}

/// As [`await_ready`], but returns what is ready.
pub(crate) fn poll(
    fd: &impl AsFd,
    interest: Interest,
    wake: Option<&Wake>,
    timeout: Option<Duration>,
) -> io::Result<Ready> {
    let mut fds = [
        PollFd::new(fd, interest.flags()),
        PollFd::from_borrowed_fd(wake.map_or(fd.as_fd(), |wake| wake.event.as_fd()), PollFlags::IN),
    ];
    let count = if wake.is_some() { 2 } else { 1 };
    // A time-out that is too long for the system's type counts as none.
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    match rustix::event::poll(&mut fds[..count], timeout.as_ref()) {
        Ok(_) => {
            let found = fds[0].revents();
            let is_broken = found.intersects(PollFlags::ERR | PollFlags::HUP | PollFlags::NVAL);
            Ok(Ready {
                input: is_broken || found.contains(PollFlags::IN),
                output: is_broken || found.contains(PollFlags::OUT),
                woken: wake.is_some() && !fds[1].revents().is_empty(),
            })
        }
        Err(rustix::io::Errno::INTR) => Ok(Ready {
            input: true,
            output: true,
            woken: false,
        }),
        Err(errno) => Err(errno.into()),
    }
}

/// An epoll descriptor that is readable while one of `fds` is.
pub(crate) fn any_of(fds: &[BorrowedFd<'_>]) -> io::Result<OwnedFd> {
    let any = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    for fd in fds {
        epoll::add(&any, fd, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
    }
    Ok(any)
}

/// Wakes a thread out of [`await_ready`]. It is never reset, so every later wait ends immediately,
/// too.
pub(crate) struct Wake {
    event: OwnedFd,
}

impl Wake {
    pub(crate) fn new() -> io::Result<Self> {
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { event })
    }

    /// A wake that ends a wait when this one does, or while `other` is readable. It cannot be woken
    /// itself.
    pub(crate) fn or(&self, other: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self {
            event: any_of(&[self.as_fd(), other])?,
        })
    }

    /// Never blocks: if the counter is full, the thread is woken already.
    pub(crate) fn wake(&self) {
        let _ = rustix::io::write(&self.event, &1u64.to_le_bytes());
    }
}

impl AsFd for Wake {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}
