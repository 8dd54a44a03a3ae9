//! One-sided access over TCP, plain or under TLS 1.3. It is a memory-safe implementation that needs
//! nothing but sockets.
//!
//! The wire format and its rules are in `docs/internals/protocol.md`. [`connect`] gives an
//! initiator's [`TcpEndpoint`]; a [`Listener`] serves a target's exposures, one thread for each
//! connection.
//!
//! Both sides prove that they know the ticket's secret ([`proof`](crate::proof)) before anything is
//! granted.

mod answers;
mod arrivals;
mod batch;
mod buffers;
mod connection;
mod endpoint;
mod failures;
pub mod frame;
pub mod handshake;
mod hub;
mod line;
mod listener;
mod memory;
mod options;
mod read_ahead;
pub mod reason;
mod redeem;
mod retransmission;
mod round_trip;
mod serve;
mod silence;
mod sink;
mod socket;
pub(crate) mod tls;
mod wire;

pub(crate) use answers::Failure;
pub use endpoint::{TcpEndpoint, connect};
pub(crate) use frame::AttachStep;
pub use listener::Listener;
pub use options::{ConnectOptions, Limits, MAX_OP_BYTES, Rdma};
pub use read_ahead::KEEPALIVE_EVERY;
pub use retransmission::retransmit_sooner;
pub use round_trip::shortest_round_trip;
pub use tls::{DataCertificate, Encryption, PinnedCertificate, TlsError, TlsPolicy, tls_provider};
