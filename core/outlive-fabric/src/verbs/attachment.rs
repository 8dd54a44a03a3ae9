//! The adapter of one connection, on the target's side.

mod write_through;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::write_through::WriteThrough;
use super::cache::Cached;
use super::memory::{Binding, Device, ExposedRange, Pool};
use super::offer::{MAX_RANGES, Offer, Remote, RemoteRange};
use super::requests::SLOTS;
use super::sys::cm::Id;
use super::sys::domain::{Purpose, Window};
use super::sys::{Domain, Queue, Registration};
use super::target::Served;
use crate::Exposure;
use crate::wait::{Interest, Wake, await_ready};

/// The queue's capacity for operations that the target itself posts: each window is bound once and
/// invalidated once.
const DEPTH: u32 = 256;
/// How long the adapter may take to invalidate a window. Destroying the queue pair invalidates it
/// in any case.
const INVALIDATION: Duration = Duration::from_millis(200);
/// The timeout of one wait for completions of the adapter.
const LOOK: Duration = Duration::from_millis(20);

/// What a connection's adapter gets access to.
pub(super) enum Source {
    /// Ranges of the target's memory.
    Memory(Vec<ExposedRange>),
    /// A cache, and the exposure that is told of writes to it.
    Cache(Cached, Arc<dyn Exposure>),
}

/// A connection's adapter, and the ranges that it may reach. Once this is dropped, not one byte
/// that the adapter sent can land.
pub(crate) struct Attachment {
    /// Must be dropped first: a queue pair with bound windows cannot be destroyed.
    windows: Vec<Window>,
    queue: Queue,
    posted: u64,
    /// Must be dropped after the queue pair, which may use these registrations until then.
    own: Vec<Registration>,
    ranges: Vec<(Arc<Pool>, ExposedRange)>,
    /// Present for a writer of a cache. Must be dropped after the queue pair, when nothing can
    /// land any more.
    write_through: Option<WriteThrough>,
    /// Must be dropped last.
    _lease: Option<Box<dyn Send + Sync>>,
    offer: Offer,
}

impl Attachment {
    /// Accepts the connection of `id`, and gives it access to `source`.
    pub(super) fn new(
        id: Id,
        Served { device, pool }: &Served,
        source: Source,
        (deadline, stop): (Instant, &Wake),
    ) -> io::Result<Self> {
        let (ranges, writer, lease): (Vec<_>, _, _) = match source {
            Source::Memory(ranges) => {
                let pool = pool.as_ref().ok_or(io::ErrorKind::Unsupported)?;
                (
                    ranges
                        .into_iter()
                        .map(|range| (Arc::clone(pool), range))
                        .collect(),
                    None,
                    None,
                )
            }
            Source::Cache(Cached { ranges, lease }, exposure) => {
                let writes = ranges.iter().any(|(_, range)| range.rights.allows_write());
                let pooled = ranges
                    .iter()
                    .map(|(memory, range)| Ok((memory.pool(device)?, *range)));
                (
                    pooled.collect::<io::Result<_>>()?,
                    writes.then_some(exposure),
                    Some(lease),
                )
            }
        };
        let domain = match device.binding {
            Binding::Windows => Arc::clone(&device.domain),
            Binding::Domain => Domain::new(device.domain.adapter())?,
        };
        let messages = if writer.is_some() { SLOTS } else { 0 };
        let mut attachment = Self {
            windows: Vec::new(),
            queue: Queue::new(id, &domain, DEPTH + messages, messages)?,
            posted: 0,
            offer: Offer {
                ranges: Vec::new(),
                flush: pool
                    .as_ref()
                    .and_then(|pool| Some(pool.flush.as_ref()?.remote_key())),
                read_back: pool.as_ref().is_some_and(|pool| pool.kept),
                publish: domain.adapter().capabilities().can_publish(),
                windows: device.binding == Binding::Windows,
            },
            own: Vec::new(),
            ranges,
            write_through: None,
            _lease: lease,
        };
        if let Some(exposure) = writer {
            attachment.add_ring(device, exposure)?;
        }
        attachment.queue.id().accept()?;
        attachment.queue.id().await_established(deadline, Some(stop))?;
        attachment.open(device, deadline)?;
        Ok(attachment)
    }

    /// The description of the accessible memory for the initiator.
    pub(crate) fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Gives the initiator access to its ranges, and records their keys.
    fn open(&mut self, device: &Device, deadline: Instant) -> io::Result<()> {
        for (pool, range) in &self.ranges {
            let Some(registered) = &pool.windowed else {
                // Without windows, the range is registered in the connection's own domain.
                let own = register(self.queue.domain(), pool, range)?;
                self.offer.ranges.push(offered(range, pool, own.remote_key())?);
                self.own.push(own);
                continue;
            };
            for range in range.split(device.window_bytes) {
                if self.windows.len() == MAX_RANGES {
                    return Err(io::Error::other(format!(
                        "the region needs more than {MAX_RANGES} memory windows"
                    )));
                }
                let window = Window::new(&device.domain)?;
                let (key, (at, len)) = (window.next_key(), place(&range)?);
                self.posted += 1;
                let writable = range.rights.allows_write();
                self.queue
                    .bind(&window, (registered, at, len), writable, self.posted)?;
                self.windows.push(window);
                self.offer.ranges.push(offered(&range, pool, key)?);
            }
        }
        if !self.windows.is_empty() {
            self.await_posted(deadline)?;
        }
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
        // An invalidation would wait behind answers that a dead initiator never acknowledges.
        if self.write_through.is_none()
            && !self.windows.is_empty()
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
