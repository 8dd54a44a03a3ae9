//! Why a target refused an operation or a connection.

use thiserror::Error;

/// A typed refusal, sent over the wire to the initiator.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The key is not in this connection's table.
    #[error("key {key:#x} is not in this connection's table")]
    UnknownKey {
        /// The requested key.
        key: u64,
    },
    /// The range does not lie inside what the key exposes.
    #[error("range at offset {offset}, {len} bytes, lies outside the {limit} bytes that the key exposes")]
    OutOfRange {
        /// The first requested byte.
        offset: u64,
        /// The number of requested bytes.
        len: u64,
        /// The number of bytes that the key exposes.
        limit: u64,
    },
    /// The key's rights do not allow this kind of access.
    #[error("the access granted to this connection is read-only")]
    ReadOnly,
    /// The region has a newer generation; this connection may no longer access it.
    #[error("fenced: the region is now at generation {generation}")]
    Fenced {
        /// The region's minimum generation.
        generation: u64,
    },
    /// The region was withdrawn from the unit: it was deleted, or its manager withdrew it.
    #[error("the region was withdrawn from the unit")]
    Withdrawn,
    /// The client has lost its right to connect. Its manager can say which right is missing.
    #[error("the right to use the region in this way was revoked")]
    Revoked,
    /// The ticket is unknown, used up, or expired, or its secret was not proven. All cases
    /// deliberately share one reason.
    #[error("the ticket is not valid (unknown, already used, expired, or not proven to be yours)")]
    Ticket,
    /// The medium cannot promise persistence.
    #[error("this unit's medium cannot promise persistence")]
    NotPersistent,
    /// The medium failed. After a failed flush it refuses everything until it is restarted and
    /// verified.
    #[error("the unit's medium failed: {0}")]
    Media(String),
    /// The disk under the medium is full, and the operation needs new space. Other operations are
    /// not affected. The same operation succeeds once there is space.
    #[error("{0}")]
    DiskFull(String),
    /// The device cannot read some of the requested bytes. Other bytes may still be readable.
    #[error("the unit's device cannot read that: {0}")]
    Unreadable(String),
    /// A limit of the target was reached: connections, or bytes in one operation.
    #[error("the unit's limit on {what} ({limit}) was reached")]
    Limit {
        /// What is limited.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// The unit accepts encrypted data connections only, and this one was not encrypted.
    #[error("the unit takes encrypted data connections only (--data-tls require)")]
    Unencrypted,
    /// The connection's adapter cannot get access to the memory. Everything continues without the
    /// adapter.
    #[error("the unit cannot be reached by RDMA: {0}")]
    NoAdapter(String),
    /// The unit is shutting down; connect again when it is back.
    #[error("the unit is shutting down")]
    ShuttingDown,
    /// The other side broke the protocol.
    #[error("protocol error: {0}")]
    Protocol(String),
}
