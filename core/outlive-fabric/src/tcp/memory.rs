//! The exposed memory, as a connection's thread accesses it. During an access, other threads
//! service the connection's line.

use std::sync::Arc;

use super::connection::TcpConnection;
use super::line::Attended;
use crate::{Exposure, Refusal, RemoteKey};

/// The memory that a connection may reach, and its line.
pub(super) struct Memory<'a> {
    pub(super) exposure: Arc<dyn Exposure>,
    pub(super) line: Attended<'a>,
    /// The initiator can write without this thread, so the connection never counts as stopped while
    /// the thread waits.
    pub(super) is_bypassed: bool,
    connection: &'a TcpConnection,
}

impl<'a> Memory<'a> {
    pub(super) fn new(
        exposure: Arc<dyn Exposure>,
        line: Attended<'a>,
        connection: &'a TcpConnection,
    ) -> Self {
        Self {
            exposure,
            line,
            is_bypassed: false,
            connection,
        }
    }

    /// As [`Exposure::await_writable`]. The connection may have been told to stop meanwhile.
    pub(super) fn await_writable(&mut self) {
        self.without_placing(|exposure| exposure.await_writable());
    }

    /// As [`Exposure::write`].
    pub(super) fn write(&mut self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let Self { exposure, line, .. } = self;
        line.leave(|| exposure.write(key, offset, bytes))
    }

    /// As [`Exposure::written`].
    pub(super) fn written(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let Self { exposure, line, .. } = self;
        line.leave(|| exposure.written(key, offset, len))
    }

    /// As [`Exposure::read`].
    pub(super) fn read(&mut self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        let Self { exposure, line, .. } = self;
        line.leave(|| exposure.read(key, offset, into))
    }

    /// As [`Exposure::persist`]. It places nothing, so a stop of the connection need not wait for
    /// the device.
    pub(super) fn persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.without_placing(|exposure| exposure.persist(key, offset, len))
    }

    fn without_placing<T>(&mut self, work: impl FnOnce(&dyn Exposure) -> T) -> T {
        let (exposure, connection, is_bypassed) = (&*self.exposure, self.connection, self.is_bypassed);
        self.line.leave(|| match is_bypassed {
            true => work(exposure),
            false => connection.run_without_placing(|| work(exposure)),
        })
    }
}
