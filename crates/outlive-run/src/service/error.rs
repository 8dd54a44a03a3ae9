//! Why a unit, a container or a Compose project cannot be handled.

use std::io;
use std::time::Duration;

use thiserror::Error;

/// Why a service that another manager starts cannot be inspected, started or stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// This host cannot run the service as it is set up. The text says what to change.
    #[error("{0}")]
    Refused(String),
    /// The manager is slow or hangs.
    #[error("`{command}` failed (it did not end within {limit:?})")]
    Slow {
        /// The command line.
        command: String,
        /// How long it was awaited.
        limit: Duration,
    },
    /// The manager has reported a failure, or its answer cannot be read.
    #[error("{0}")]
    Failed(String),
    /// A file of this host cannot be used.
    #[error("{what}: {cause}")]
    Io {
        /// What has failed, as a sentence.
        what: String,
        /// What the system said.
        cause: io::Error,
    },
    /// The result was no longer wanted.
    #[error("it was broken off")]
    Cancelled,
}

impl ServiceError {
    /// For `map_err`.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |cause| Self::Io {
            what: what.into(),
            cause,
        }
    }
}
