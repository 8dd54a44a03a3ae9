//! An endpoint whose calls a test observes, changes or fails.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use crate::verbs::Buffer;
use crate::{Completion, Contact, Endpoint, FabricError, OpId, Pulse, RemoteKey, SessionInfo, Ticket};

/// An operation to post: its key, its offset, and its bytes or their number.
#[derive(Clone, Copy, Debug)]
pub enum Post<'a> {
    /// [`Endpoint::post_write`]
    Write(RemoteKey, u64, &'a [IoSlice<'a>]),
    /// [`Endpoint::post_read`]
    Read(RemoteKey, u64, u32),
    /// [`Endpoint::post_checksum`]
    Checksum(RemoteKey, u64, u32),
    /// [`Endpoint::post_persist`]
    Persist(RemoteKey, u64, u64),
}

impl Post<'_> {
    /// Posts the operation.
    ///
    /// # Errors
    /// Of the endpoint.
    pub fn on(self, endpoint: &mut (impl Endpoint + ?Sized)) -> Result<OpId, FabricError> {
        match self {
            Self::Write(key, offset, parts) => endpoint.post_write(key, offset, parts),
            Self::Read(key, offset, len) => endpoint.post_read(key, offset, len),
            Self::Checksum(key, offset, len) => endpoint.post_checksum(key, offset, len),
            Self::Persist(key, offset, len) => endpoint.post_persist(key, offset, len),
        }
    }
}

/// What happens instead of the calls of an [`Interposed`] endpoint. By default each call reaches
/// the inner endpoint unchanged. [`Endpoint::read`] is carried out by posting.
#[allow(missing_docs, reason = "named after the calls of `Endpoint`")]
#[allow(clippy::missing_errors_doc, reason = "as for the calls of `Endpoint`")]
pub trait Interpose<E: Endpoint + ?Sized>: Send {
    fn post(&mut self, inner: &mut E, post: Post<'_>) -> Result<OpId, FabricError> {
        post.on(inner)
    }

    /// Gets the buffers of the next write. The inner endpoint copies the bytes.
    fn lend(&mut self, buffers: &[Buffer]) {
        let _ = buffers;
    }

    fn end_loans(&mut self, inner: &mut E) -> Result<(), FabricError> {
        inner.end_loans()
    }

    fn flush(&mut self, inner: &mut E) -> Result<(), FabricError> {
        inner.flush()
    }

    fn poll(&mut self, inner: &mut E, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        inner.poll(completions)
    }

    fn wait(
        &mut self,
        inner: &mut E,
        completions: &mut Vec<Completion>,
        timeout: Duration,
    ) -> Result<usize, FabricError> {
        inner.wait(completions, timeout)
    }

    fn pulse(&mut self, inner: &mut E, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        inner.pulse(key)
    }

    fn redeem(&mut self, inner: &mut E, ticket: &Ticket) -> Result<(), FabricError> {
        inner.redeem(ticket)
    }

    fn max_op_bytes(&self, inner: &E) -> u32 {
        inner.max_op_bytes()
    }
}

/// An endpoint, and what is interposed between it and its user.
pub struct Interposed<E: ?Sized, I> {
    /// Gets the calls first.
    pub hooks: I,
    /// The endpoint that is used.
    pub inner: Box<E>,
}

impl<E: Endpoint + ?Sized, I: Interpose<E>> Endpoint for Interposed<E, I> {
    fn session(&self) -> &SessionInfo {
        self.inner.session()
    }

    fn post_write(&mut self, key: RemoteKey, at: u64, parts: &[IoSlice<'_>]) -> Result<OpId, FabricError> {
        self.hooks.post(&mut self.inner, Post::Write(key, at, parts))
    }

    fn post_write_from(
        &mut self,
        key: RemoteKey,
        at: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        self.hooks.lend(buffers);
        self.post_write(key, at, parts)
    }

    fn end_loans(&mut self) -> Result<(), FabricError> {
        self.hooks.end_loans(&mut self.inner)
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.hooks.post(&mut self.inner, Post::Read(key, offset, len))
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.hooks.post(&mut self.inner, Post::Checksum(key, offset, len))
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.hooks.post(&mut self.inner, Post::Persist(key, offset, len))
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.hooks.flush(&mut self.inner)
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        self.hooks.poll(&mut self.inner, completions)
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        self.hooks.wait(&mut self.inner, completions, timeout)
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.hooks.pulse(&mut self.inner, key)
    }

    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        self.hooks.redeem(&mut self.inner, ticket)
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

    fn set_timeout(&mut self, timeout: Duration) {
        self.inner.set_timeout(timeout);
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

    fn max_op_bytes(&self) -> u32 {
        self.hooks.max_op_bytes(&self.inner)
    }
}
