//! Why a unit could not start, and why adapters cannot reach its medium.

use std::io;
use std::net::SocketAddr;

use outlive_fabric::tcp::TlsError;
use outlive_fabric::verbs::VerbsError;
use outlive_media::MediaError;
use thiserror::Error;

/// Why a unit could not start or close properly.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UnitError {
    /// The medium failed.
    #[error("the unit's medium cannot be used")]
    Media(#[from] MediaError),
    /// The data listener's encryption failed.
    #[error("data connections cannot be encrypted")]
    Encrypt(#[from] TlsError),
    /// The data listener could not start.
    #[error("cannot listen for data connections on {address}")]
    Listen {
        /// Its address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// RDMA is required but not available.
    #[error("clients cannot reach the unit by RDMA")]
    Rdma(#[source] RdmaError),
    /// Serving managers over the network failed.
    #[error("cannot serve managers over the network")]
    ServeAdmin(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why clients reach the medium over TCP only.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RdmaError {
    /// RDMA is switched off.
    #[error("it is switched off (--rdma off)")]
    Off,
    /// The unit's data connections are encrypted, and adapters do not encrypt.
    #[error(
        "data connections are encrypted, and what adapters carry would not be (--rdma on allows it all the same)"
    )]
    Encrypted,
    /// The medium cannot be pinned.
    #[error(
        "{medium} cannot be pinned for an adapter: give the unit --rdma-memory SIZE, so that it pins memory in front of it"
    )]
    Medium {
        /// The medium.
        medium: String,
    },
    /// The medium's memory cannot be shared with an adapter.
    #[error("the medium's memory cannot be shared with an adapter")]
    Share(#[from] io::Error),
    /// There is no adapter, or it cannot be used.
    #[error(transparent)]
    Adapter(#[from] VerbsError),
}
