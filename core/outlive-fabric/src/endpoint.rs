//! The initiator's side of a connection.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use thiserror::Error;

use crate::verbs::Buffer;
use crate::{Contact, PersistMethod, Pulse, Refusal, RemoteKey, SessionInfo, Ticket};

/// The size of one piece of a longer read: large enough that the cost of its header is negligible.
const PIECE_BYTES: u32 = 1 << 20;
/// The number of pieces of a longer read that are in flight. They cover the round trip and bound
/// the buffered bytes.
const PIECES_IN_FLIGHT: usize = 8;
/// The timeout of one wait for a piece. If nothing arrives, the endpoint itself gives up.
const LOOK: Duration = Duration::from_secs(1);

/// Numbers the operations posted on one endpoint, from 1 upwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OpId(pub u64);

/// The result of one posted operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The operation.
    pub op: OpId,
    /// Its outcome, or why the target refused it.
    pub result: Result<Outcome, Refusal>,
}

/// What a completed operation did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A write: its bytes are visible in the target's memory.
    Placed,
    /// A persist: every write that it covers survives loss of power.
    Persistent(PersistMethod),
    /// A read: the bytes asked for.
    Read(Vec<u8>),
    /// The CRC-32C of the requested bytes.
    Checksum(u32),
}

/// One connection of an initiator to a target.
///
/// Used from one thread at a time. `post_*` may coalesce: bytes are guaranteed to be on their way
/// only after the next [`poll`](Self::poll), [`wait`](Self::wait) or [`flush`](Self::flush). A post
/// blocks while the window of outstanding operations is full or the network accepts no more data,
/// but never longer than the provider's operation time-out. It collects completions while it
/// blocks. After [`keep_unsent`](Self::keep_unsent) only a full window blocks it. Dropping closes
/// the connection.
pub trait Endpoint: Send {
    /// The session information that the target sent at admission.
    fn session(&self) -> &SessionInfo;

    /// Posts a write of the concatenated `parts` at `offset` of `key`. The bytes are copied or sent
    /// before the call returns.
    ///
    /// # Errors
    /// [`FabricError`] when the connection is lost; a refusal comes as a completion.
    fn post_write(&mut self, key: RemoteKey, offset: u64, parts: &[IoSlice<'_>])
    -> Result<OpId, FabricError>;

    /// As [`post_write`](Self::post_write). An endpoint that [borrows](Self::borrows) may read the
    /// bytes that lie in one of the `buffers` later, until the write completes.
    ///
    /// # Errors
    /// As for [`post_write`](Self::post_write).
    fn post_write_from(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        let _ = buffers;
        self.post_write(key, offset, parts)
    }

    /// Whether [`post_write_from`](Self::post_write_from) can save a copy.
    fn borrows(&self) -> bool {
        false
    }

    /// Stops using the memory of a [`Lender`](crate::verbs::Lender), without waiting. For a caller
    /// that goes on before its writes have completed.
    ///
    /// # Errors
    /// [`FabricError`] if that was only possible by ending the connection.
    fn end_loans(&mut self) -> Result<(), FabricError> {
        Ok(())
    }

    /// Posts a read of `len` bytes at `offset` of `key`.
    ///
    /// # Errors
    /// As for [`post_write`](Self::post_write).
    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError>;

    /// Posts a request for the CRC-32C of `len` bytes at `offset` of `key`, as a reader would see
    /// them. This compares remote bytes without transferring them. If the provider's target cannot
    /// compute checksums, the provider reads the bytes and computes the checksum itself.
    ///
    /// # Errors
    /// As for [`post_write`](Self::post_write).
    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError>;

    /// Posts a request to make persistent every write placed in the range before, also by earlier
    /// connections.
    ///
    /// # Errors
    /// As for [`post_write`](Self::post_write).
    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError>;

    /// Sends the coalesced operations. This makes nothing persistent; see
    /// [`post_persist`](Self::post_persist).
    ///
    /// # Errors
    /// [`FabricError`] when the connection is lost.
    fn flush(&mut self) -> Result<(), FabricError>;

    /// Sends the coalesced operations. Then appends the available completions to `completions` in
    /// the order of posting, without waiting. Returns how many.
    ///
    /// # Errors
    /// [`FabricError`] when the connection is lost; completions that arrived before are delivered
    /// first.
    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError>;

    /// As [`poll`](Self::poll), but waits for at least one completion, up to `timeout`: spins for
    /// a bounded time, then blocks. Returns 0 after the timeout.
    ///
    /// # Errors
    /// As for [`poll`](Self::poll).
    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError>;

    /// Reads `into.len()` bytes at `offset` of `key`, in as many operations as necessary, and waits
    /// for them. `arrived` gets the bytes in order, while later ones are still in flight. After a
    /// refusal, neither `into` nor the bytes that `arrived` got are valid.
    ///
    /// Nothing else may be outstanding: its completion would be lost.
    ///
    /// # Errors
    /// [`FabricError`] when the connection is lost; a refusal is the inner result, and leaves
    /// nothing outstanding.
    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        read_by_posting(self, (key, offset), into, arrived)
    }

    /// Asks whether the writer of the region that `key` exposes is alive. `None` where the target
    /// cannot tell. Nothing may be outstanding.
    ///
    /// # Errors
    /// [`FabricError`] when the connection is lost. After [`FabricError::Refused`] the connection
    /// is unchanged.
    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        let _ = key;
        Ok(None)
    }

    /// Redeems another ticket on this connection. From then on the connection has the rights of
    /// that ticket and no others, and its [`session`](Self::session) names new keys. Nothing may be
    /// outstanding.
    ///
    /// # Errors
    /// [`FabricError::Refused`], also where the provider does not support it: the connection is
    /// then unchanged. After any other error the connection is unusable.
    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        let _ = ticket;
        let reason = "this connection takes no other ticket";
        Err(FabricError::Refused(Refusal::Protocol(reason.into())))
    }

    /// Whether a posted read sees the memory only after those before it have. An RDMA adapter does
    /// not promise that.
    fn reads_in_order(&self) -> bool {
        false
    }

    /// Posted operations whose completion was not yet delivered.
    fn outstanding(&self) -> usize;

    /// How long operations have been outstanding without a sign of life from the target, as of the
    /// last poll. A target that waits for a slow device gives such signs, and a dead host does not.
    /// Zero where the provider cannot tell.
    fn silent_for(&self) -> Duration {
        Duration::ZERO
    }

    /// From now on, a call gives up with [`FabricError::TimedOut`] once the target has been
    /// [silent](Self::silent_for) this long. Ignored where the provider cannot tell.
    fn set_timeout(&mut self, timeout: Duration) {
        let _ = timeout;
    }

    /// From now on, a post copies what the network does not accept immediately, and
    /// [`flush`](Self::flush) does not wait for it either. Later posts, polls and waits send the
    /// copy. So a caller with several connections is not held up by one silent host, as long as it
    /// keeps within the window of each. Providers whose posts never wait for the network ignore
    /// this.
    fn keep_unsent(&mut self) {}

    /// From now on, polls and waits keep `contact` up to date, also while operations wait for a
    /// slow link or disk. Posts may then [keep unsent bytes](Self::keep_unsent). Only the first
    /// call counts. It is ignored where the provider or the target cannot tell.
    fn track_contact(&mut self, contact: &Contact) {
        let _ = contact;
    }

    /// Whether posted bytes are not sent yet. A caller that waits for
    /// [`readiness`](Self::readiness) then waits for output as well as input, and polls.
    fn has_unsent(&self) -> bool {
        false
    }

    /// A descriptor that becomes readable when a completion may have arrived or the connection was
    /// lost, so that a caller can wait for several things. `None` where the provider has none.
    fn readiness(&self) -> Option<BorrowedFd<'_>>;

    /// The socket whose end tells the target that the initiator is gone. By default that is the
    /// descriptor of [`readiness`](Self::readiness).
    fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.readiness()
    }

    /// The longest single operation in bytes that this endpoint accepts.
    fn max_op_bytes(&self) -> u32;
}

/// Implements [`Endpoint::read`] where bytes cannot be received in place: reads pieces, several at
/// a time.
pub(crate) fn read_by_posting(
    endpoint: &mut (impl Endpoint + ?Sized),
    (key, offset): (RemoteKey, u64),
    into: &mut [u8],
    arrived: &mut dyn FnMut(&[u8]),
) -> Result<Result<(), Refusal>, FabricError> {
    let piece = endpoint.max_op_bytes().clamp(1, PIECE_BYTES);
    let (mut posted, mut done) = (0, 0);
    let mut outcome = Ok(());
    let mut completions = Vec::new();
    while endpoint.outstanding() > 0 || (done < into.len() && outcome.is_ok()) {
        while outcome.is_ok() && posted < into.len() && endpoint.outstanding() < PIECES_IN_FLIGHT {
            let len = u32::try_from(into.len() - posted).map_or(piece, |left| left.min(piece));
            endpoint.post_read(key, offset + posted as u64, len)?;
            posted += len as usize;
        }
        endpoint.wait(&mut completions, LOOK)?;
        for completion in completions.drain(..) {
            match completion.result {
                Err(refusal) => outcome = outcome.and(Err(refusal)),
                // Ignored: after a refused piece the data has a gap.
                Ok(_) if outcome.is_err() => {}
                Ok(Outcome::Read(bytes)) if bytes.len() <= into.len() - done => {
                    into[done..done + bytes.len()].copy_from_slice(&bytes);
                    arrived(&bytes);
                    done += bytes.len();
                }
                Ok(_) => return Err(FabricError::Protocol("another answer than a read's".into())),
            }
        }
    }
    Ok(outcome)
}

/// The connection is lost, or could not be made. Operations in flight have an unknown outcome:
/// reconnect, read and compare. Never repeat them blindly.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FabricError {
    /// The target could not be reached.
    #[error("cannot connect to {address}")]
    Connect {
        /// The target's address.
        address: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The side that answered could not prove that it knows the ticket's secret and has the same
    /// terms for the ticket. The initiator has not sent its own proof.
    #[error(
        "{address} is not the unit that the ticket is for: it cannot prove that it knows the ticket's secret"
    )]
    Impostor {
        /// The target's address.
        address: String,
    },
    /// RDMA was required and is not available.
    #[error("the unit cannot be reached by RDMA, which was required")]
    Adapter(#[source] crate::verbs::VerbsError),
    /// The target refused the connection.
    #[error("the unit refused the connection: {0}")]
    Refused(Refusal),
    /// The target stopped this connection and gave the reason (a fence, a limit).
    #[error("the unit closed the connection: {0}")]
    Stopped(Refusal),
    /// The connection broke.
    #[error("connection lost")]
    Lost(#[source] std::io::Error),
    /// No progress within the operation time-out.
    #[error("no answer from the unit within {ms} ms")]
    TimedOut {
        /// The time-out in milliseconds.
        ms: u64,
    },
    /// The target sent bytes that violate the protocol.
    #[error("the unit broke the protocol: {0}")]
    Protocol(String),
}
