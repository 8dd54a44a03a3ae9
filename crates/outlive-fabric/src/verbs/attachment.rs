//! The adapter of one connection, on the target's side.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::memory::{ExposedRange, Pool};
use super::offer::{MAX_RANGES, Offer, Remote, RemoteRange};
use super::sys::cm::Id;
use super::sys::domain::{Purpose, Window};
use super::sys::{Domain, Queue, Registration};
use crate::wait::{Interest, Wake, await_ready};

/// The queue's capacity for operations that the target itself posts: each window is bound once and
/// invalidated once.
const DEPTH: u32 = 256;
/// How long the adapter may take to invalidate a window. Destroying the queue pair invalidates it
/// in any case.
const INVALIDATION: Duration = Duration::from_millis(200);
/// The timeout of one wait for completions of the adapter.
const LOOK: Duration = Duration::from_millis(20);

/// A connection's adapter, and the ranges that it may reach. Once this is dropped, not one byte
/// that the adapter sent can land.
pub(crate) struct Attachment {
    /// Must be dropped first: a queue pair with bound windows cannot be destroyed.
    windows: Vec<Window>,
    queue: Queue,
    posted: u64,
    /// Must be dropped after the queue pair, which may use these registrations until then.
    own: Vec<Registration>,
    pool: Arc<Pool>,
    offer: Offer,
}

impl Attachment {
    /// Accepts the connection of `id`, and gives it access to `ranges`.
    pub(super) fn new(
        id: Id,
        pool: Arc<Pool>,
        ranges: &[ExposedRange],
        (deadline, stop): (Instant, &Wake),
    ) -> io::Result<Self> {
        // Without windows, the ranges of the connection are registered a second time, in a
        // protection domain that only this connection uses.
        let (domain, own) = match &pool.windowed {
            Some(_) => (Arc::clone(&pool.domain), Vec::new()),
            None => {
                let domain = Domain::new(pool.adapter)?;
                let own = ranges.iter().map(|range| register(&domain, &pool, range));
                let own = own.collect::<io::Result<_>>()?;
                (domain, own)
            }
        };
        let mut attachment = Self {
            windows: Vec::new(),
            queue: Queue::new(id, &domain, DEPTH)?,
            posted: 0,
            offer: Offer {
                ranges: Vec::new(),
                flush: pool.flush.as_ref().map(Registration::remote_key),
                read_back: pool.kept,
                publish: pool.adapter.capabilities().can_publish(),
                windows: pool.windowed.is_some(),
            },
            own,
            pool,
        };
        attachment.queue.id().accept()?;
        attachment.queue.id().await_established(deadline, Some(stop))?;
        attachment.open(ranges, deadline)?;
        Ok(attachment)
    }

    /// The description of the accessible memory for the initiator.
    pub(crate) fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Gives the initiator access to its ranges, and records their keys.
    fn open(&mut self, ranges: &[ExposedRange], deadline: Instant) -> io::Result<()> {
        let pool = Arc::clone(&self.pool);
        let Some(registered) = &pool.windowed else {
            let own = ranges.iter().zip(&self.own);
            let offered = own.map(|(range, own)| offered(range, &pool, own.remote_key()));
            self.offer.ranges = offered.collect::<io::Result<_>>()?;
            return Ok(());
        };
        for range in ranges.iter().flat_map(|range| range.split(pool.window_bytes)) {
            if self.windows.len() == MAX_RANGES {
                return Err(io::Error::other(format!(
                    "the region needs more than {MAX_RANGES} memory windows"
                )));
            }
            let window = Window::new(&pool.domain)?;
            let (key, (at, len)) = (window.next_key(), place(&range)?);
            self.posted += 1;
            let writable = range.rights.allows_write();
            self.queue
                .bind(&window, (registered, at, len), writable, self.posted)?;
            self.windows.push(window);
            self.offer.ranges.push(offered(&range, &pool, key)?);
        }
        self.await_posted(deadline)?;
        for (window, range) in self.windows.iter_mut().zip(&self.offer.ranges) {
            window.set_key(range.remote.key);
        }
        Ok(())
    }

    /// Waits until all posted operations have completed.
    fn await_posted(&mut self, deadline: Instant) -> io::Result<()> {
        loop {
            self.queue.arm()?;
            match self.queue.take_ended()? {
                Some(ended) if ended.failure.is_some() => {
                    let what = format!("the adapter refused a window (status {:?})", ended.failure);
                    return Err(io::Error::other(what));
                }
                Some(ended) if ended.number == self.posted => return Ok(()),
                _ => {}
            }
            if Instant::now() >= deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            await_ready(&self.queue, Interest::Input, None, Some(LOOK))?;
        }
    }

    /// Invalidates the windows, which ends the initiator's access.
    fn invalidate(&mut self) -> io::Result<()> {
        for window in &self.windows {
            self.posted += 1;
            self.queue.invalidate(window, self.posted)?;
        }
        self.await_posted(Instant::now() + INVALIDATION)
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        if !self.windows.is_empty()
            && let Err(error) = self.invalidate()
        {
            // A queue pair in the error state accepts no more operations. Freeing windows and queue
            // pair invalidates them as well.
            tracing::debug!(%error, "windows end with their queue pair");
        }
    }
}

fn register(domain: &Arc<Domain>, pool: &Pool, range: &ExposedRange) -> io::Result<Registration> {
    let purpose = if range.rights.allows_write() {
        Purpose::Write
    } else {
        Purpose::Read
    };
    Registration::new(domain, &pool.mapping, place(range)?, purpose)
}

fn place(range: &ExposedRange) -> io::Result<(usize, usize)> {
    let narrow = |value: u64| usize::try_from(value).map_err(io::Error::other);
    Ok((narrow(range.at)?, narrow(range.len)?))
}

fn offered(range: &ExposedRange, pool: &Pool, key: u32) -> io::Result<RemoteRange> {
    let (at, _) = place(range)?;
    Ok(RemoteRange {
        key: range.key,
        offset: range.offset,
        len: range.len,
        remote: Remote {
            address: pool.mapping.address(at),
            key,
        },
    })
}
