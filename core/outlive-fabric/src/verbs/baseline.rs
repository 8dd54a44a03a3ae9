//! Raw verbs, as the baseline of a benchmark: plain writes from registered memory.
//!
//! The connection is set up like an endpoint's, so it reaches the same memory through the same
//! adapters. After that it only posts work requests, and spins on the completion queue.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::VerbsError;
use super::connect::Attached;
use super::offer::{Offer, Remote};
use super::requests::Mailbox;
use super::sys::chain::Local;
use super::sys::cm::Id;
use super::sys::domain::Purpose;
use super::sys::{Queue, Registration, Work, library};
use crate::mapping::Mapping;
use crate::tcp::TcpEndpoint;
use crate::{Endpoint, ExposedPart, RemoteKey};

/// The longest write. With it, the requests of one call fit in the queue.
const MOST_BYTES: usize = 64 << 20;
/// Bytes are read back in steps of this size, so that one is summed while the next travels.
const STEP_BYTES: usize = 1 << 20;
/// Bound on the wait for one completion, and for a target that loads the region.
const PATIENCE: Duration = Duration::from_secs(30);

/// The name of the adapter that has this address of the host, if any.
pub fn adapter_at(address: IpAddr) -> Option<String> {
    let library = library().ok()?;
    Some(Id::adapter_at(library, address)?.name(library))
}

/// A queue pair that overwrites a region's data with a pattern. It is useless after an error, or
/// once its TCP connection is closed.
pub struct Baseline {
    /// Must be dropped before the memory that its requests use.
    queue: Queue,
    /// The pattern, and as much room for reads after it.
    memory: Registration,
    /// The queue has its buffers, if the target caches. No request is made.
    _mailbox: Option<Mailbox>,
    pattern_bytes: usize,
    offer: Offer,
    key: RemoteKey,
    region_bytes: u64,
    /// Writes follow each other through the region, as sets do in a journal.
    next_offset: u64,
    posted: u64,
    ended: u64,
}

impl Baseline {
    /// Connects the adapters for an admitted writer, for writes of up to `pattern_bytes`.
    ///
    /// # Errors
    /// [`VerbsError`], also if that is more than 64 MiB or than the region holds.
    pub fn attach(control: &mut TcpEndpoint, pattern_bytes: usize) -> Result<Self, VerbsError> {
        let mut access = control.session().access.iter();
        let data = access.find(|it| it.part == ExposedPart::Data && it.len >= pattern_bytes as u64);
        let (key, region_bytes) = data
            .filter(|_| pattern_bytes <= MOST_BYTES)
            .map(|data| (data.key, data.len))
            .ok_or_else(|| VerbsError::Adapter(io::ErrorKind::InvalidInput.into()))?;
        let Attached {
            queue,
            mut offer,
            requests,
            ..
        } = Attached::new(control, PATIENCE)?;
        offer.flush = offer.flush.filter(|_| !offer.read_back && queue.can_flush());
        let mapping = Arc::new(Mapping::anonymous(2 * pattern_bytes).map_err(VerbsError::Adapter)?);
        mapping.store(0, &Vec::from_iter((1..=u8::MAX).cycle().take(pattern_bytes)));
        let memory = Registration::new(queue.domain(), &mapping, (0, 2 * pattern_bytes), Purpose::Local);
        Ok(Self {
            memory: memory.map_err(VerbsError::Adapter)?,
            queue,
            _mailbox: requests.map(|(mailbox, _)| mailbox),
            pattern_bytes,
            offer,
            key,
            region_bytes,
            next_offset: 0,
            posted: 0,
            ended: 0,
        })
    }

    /// Whether the adapters alone can make a write persistent.
    pub fn can_persist(&self) -> bool {
        self.offer.read_back || self.offer.flush.is_some()
    }

    /// Writes `len` bytes, and waits until they are placed, or persistent. A write's own completion
    /// proves neither, so a read of one byte or a flush follows it in the same call.
    ///
    /// # Errors
    /// The adapter's; `InvalidInput` if `len` is 0 or too long, or if it cannot persist.
    pub fn write(&mut self, len: usize, persists: bool) -> io::Result<()> {
        let offset = self.post_write(len, persists)?;
        if !persists || self.offer.flush.is_none() {
            self.post(offset, self.pattern_bytes, 1, read)?;
        }
        self.queue.submit()?;
        self.await_ended(self.posted)
    }

    /// As [`write`](Self::write), but reads all bytes back and compares checksums, as a save does.
    ///
    /// # Errors
    /// As there; `InvalidData` if they differ.
    pub fn write_verified(&mut self, len: usize, persists: bool) -> io::Result<()> {
        let offset = self.post_write(len, persists)?;
        let mut steps = Vec::new();
        for start in (0..len).step_by(STEP_BYTES) {
            let len = STEP_BYTES.min(len - start);
            self.post(offset + start as u64, self.pattern_bytes + start, len, read)?;
            steps.push((self.posted, start, len));
        }
        self.queue.submit()?;
        let mapping = Arc::clone(self.memory.mapping());
        // The pattern is summed while it travels.
        let sent: Vec<_> = steps
            .iter()
            .map(|&(_, start, len)| mapping.checksum(start, len))
            .collect();
        let mut stored = Vec::new();
        for (number, start, len) in steps {
            self.await_ended(number)?;
            stored.push(mapping.checksum(self.pattern_bytes + start, len));
        }
        match sent == stored {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "other bytes were read back",
            )),
        }
    }

    /// Returns the write's offset in the region.
    fn post_write(&mut self, len: usize, persists: bool) -> io::Result<u64> {
        if self.ended < self.posted {
            return Err(io::Error::other("an earlier write has failed"));
        }
        if !(1..=self.pattern_bytes).contains(&len) || (persists && !self.can_persist()) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let fits = self.next_offset + len as u64 <= self.region_bytes;
        let offset = if fits { self.next_offset } else { 0 };
        self.next_offset = offset + len as u64;
        self.post(offset, 0, len, write)?;
        if let Some(key) = self.offer.flush.filter(|_| persists) {
            for (remote, len) in self.offer.flushes(self.key, offset..self.next_offset) {
                let len = usize::try_from(len).map_err(io::Error::other)?;
                self.posted += 1;
                self.queue
                    .post(Work::Flush { len }, Remote { key, ..remote }, self.posted);
            }
        }
        Ok(offset)
    }

    /// Posts a transfer between `offset` in the region and `at` in the registered memory.
    fn post(&mut self, offset: u64, mut at: usize, len: usize, work: fn(Local) -> Work) -> io::Result<()> {
        for (remote, len) in self.offer.pieces(self.key, offset..offset + len as u64) {
            let len = usize::try_from(len).map_err(io::Error::other)?;
            self.posted += 1;
            self.queue
                .post(work(self.memory.local(at, len)), remote, self.posted);
            at += len;
        }
        Ok(())
    }

    fn await_ended(&mut self, number: u64) -> io::Result<()> {
        let began = Instant::now();
        while self.ended < number {
            match self
                .queue
                .take_ended()?
                .map(|ended| (ended.number, ended.failure))
            {
                Some((ended, None)) => self.ended = ended,
                Some((_, Some(status))) => {
                    return Err(io::Error::other(format!(
                        "a work request failed (status {status})"
                    )));
                }
                None if began.elapsed() >= PATIENCE => return Err(io::ErrorKind::TimedOut.into()),
                None => {}
            }
        }
        Ok(())
    }
}

fn write(local: Local) -> Work {
    Work::Write {
        local,
        behind_reads: false,
    }
}

fn read(local: Local) -> Work {
    Work::Read { local }
}
