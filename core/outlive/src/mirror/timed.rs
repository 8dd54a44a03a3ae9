//! A connection to a member on which waits time out without closing it.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::verbs::Buffer;
use outlive_fabric::{
    Completion, Contact, Endpoint, FabricError, OpId, Outcome, Pulse, Refusal, RemoteKey, SessionInfo, Ticket,
};

use super::timeouts::LONG_SILENCE;

/// How often a wait checks the clock.
const CLOCK_CHECK: Duration = Duration::from_millis(10);
/// A longer read goes straight to the caller's memory, and so cannot be left in flight.
const DIRECT_BYTES: usize = 4 << 20;

/// A wait for a silent unit ends with [`FabricError::TimedOut`], but the connection stays: the unit
/// may only have paused, and another connection would need a manager. What was in flight is then
/// still outstanding.
pub(super) struct TimedEndpoint {
    inner: Box<dyn Endpoint>,
    timeout: Duration,
}

impl TimedEndpoint {
    pub(super) fn new(inner: Box<dyn Endpoint>) -> Self {
        Self {
            inner,
            timeout: 2 * LONG_SILENCE,
        }
    }

    fn timed_out(&self) -> FabricError {
        let ms = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX);
        FabricError::TimedOut { ms }
    }

    /// Makes a call that cannot be left in flight: its time-out ends the connection.
    fn blocking<T>(
        &mut self,
        call: impl FnOnce(&mut dyn Endpoint) -> Result<T, FabricError>,
    ) -> Result<T, FabricError> {
        if self.inner.outstanding() > 0 {
            return Err(self.timed_out());
        }
        self.inner.set_timeout(self.timeout.max(LONG_SILENCE));
        let done = call(&mut *self.inner);
        self.inner.set_timeout(ConnectOptions::default().op_timeout);
        done
    }
}

impl Endpoint for TimedEndpoint {
    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        let begun = Instant::now();
        loop {
            let left = timeout.saturating_sub(begun.elapsed());
            let count = self.inner.wait(completions, left.min(CLOCK_CHECK))?;
            if count > 0 || left <= CLOCK_CHECK {
                return Ok(count);
            }
            if self.inner.silent_for() >= self.timeout {
                return Err(self.timed_out());
            }
        }
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        let is_short = |len: &u32| *len <= self.max_op_bytes() && into.len() < DIRECT_BYTES;
        let len = u32::try_from(into.len()).ok().filter(is_short);
        let Some(len) = len.filter(|_| self.outstanding() == 0) else {
            return self.blocking(|inner| inner.read(key, offset, into, arrived));
        };
        self.post_read(key, offset, len)?;
        let mut answers = Vec::new();
        while self.wait(&mut answers, LONG_SILENCE)? == 0 {}
        match answers.remove(0).result {
            Ok(Outcome::Read(bytes)) if bytes.len() == into.len() => {
                into.copy_from_slice(&bytes);
                arrived(into);
                Ok(Ok(()))
            }
            Ok(_) => Err(FabricError::Protocol("another answer than a read's".into())),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.blocking(|inner| inner.pulse(key))
    }

    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        // Completions of waits that timed out.
        while self.outstanding() > 0 {
            self.wait(&mut Vec::new(), LONG_SILENCE)?;
        }
        self.blocking(|inner| inner.redeem(ticket))
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    fn session(&self) -> &SessionInfo {
        self.inner.session()
    }

    fn post_write(&mut self, key: RemoteKey, at: u64, parts: &[IoSlice<'_>]) -> Result<OpId, FabricError> {
        self.inner.post_write(key, at, parts)
    }

    fn post_write_from(
        &mut self,
        key: RemoteKey,
        at: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        self.inner.post_write_from(key, at, parts, buffers)
    }

    fn borrows(&self) -> bool {
        self.inner.borrows()
    }

    fn end_loans(&mut self) -> Result<(), FabricError> {
        self.inner.end_loans()
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.inner.post_read(key, offset, len)
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.inner.post_checksum(key, offset, len)
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.inner.post_persist(key, offset, len)
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.inner.flush()
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        self.inner.poll(completions)
    }

    fn reads_in_order(&self) -> bool {
        self.inner.reads_in_order()
    }

    fn outstanding(&self) -> usize {
        self.inner.outstanding()
    }

    fn silent_for(&self) -> Duration {
        self.inner.silent_for()
    }

    fn keep_unsent(&mut self) {
        self.inner.keep_unsent();
    }

    fn track_contact(&mut self, contact: &Contact) {
        self.inner.track_contact(contact);
    }

    fn has_unsent(&self) -> bool {
        self.inner.has_unsent()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        self.inner.readiness()
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.inner.socket()
    }

    fn max_op_bytes(&self) -> u32 {
        self.inner.max_op_bytes()
    }
}
