//! Why a manager could not attach to its unit, and the errors that several calls share.

use outlive_fabric::{FabricError, Refusal};
use outlive_layout::codec::NewerRelease;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use thiserror::Error;

/// Why a manager could not attach to its unit.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AttachError {
    /// The unit refused, or could not be reached.
    #[error("cannot attach to the unit")]
    Unit(#[source] ControlError),
    /// The catalog's data connection failed.
    #[error("cannot reach the catalog over the fabric")]
    Fabric(#[from] FabricError),
    /// The operating system could not start a thread.
    #[error("cannot start the thread that writes the catalog")]
    Thread(#[source] std::io::Error),
    /// etcd cannot be used (`ETCD_UNREACHABLE`, `INVALID`), or has elected another manager
    /// (`SUPERSEDED`).
    #[error(transparent)]
    Directory(ControlError),
    /// The catalog's bytes are damaged: run `fsck` on the medium.
    #[error("the catalog is damaged: {0}")]
    Catalog(String),
    /// The catalog is intact, but this build does not know its format.
    #[error("the catalog was {0}")]
    Newer(NewerRelease),
}

impl AttachError {
    /// Whether a retry may succeed without intervention: the unit is unreachable, or was restarted
    /// meanwhile.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unit(why) => why.code == ErrorCode::UnitUnreachable,
            Self::Directory(why) => why.code == ErrorCode::EtcdUnreachable,
            Self::Fabric(
                FabricError::Connect { .. } | FabricError::Lost(_) | FabricError::TimedOut { .. },
            ) => true,
            // A restarted unit does not know the tickets of its previous incarnation.
            Self::Fabric(FabricError::Refused(why) | FabricError::Stopped(why)) => {
                matches!(why, Refusal::Ticket | Refusal::ShuttingDown)
            }
            Self::Fabric(_) | Self::Thread(_) | Self::Catalog(_) | Self::Newer(_) => false,
        }
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> ControlError {
    ControlError::new(ErrorCode::Invalid, message)
}

/// A unit that missed a change gets none after it until it is up to date: it would count as
/// current.
pub(crate) fn missed_changes() -> ControlError {
    let message = "the unit was unreachable and is not up to date yet";
    ControlError::new(ErrorCode::UnitUnreachable, message)
}

/// The error for a change that was made, but that could not stop everything that it forbids.
pub(crate) fn made(error: ControlError) -> ControlError {
    if error.code != ErrorCode::FenceUnconfirmed {
        return error;
    }
    let message = format!("the change is made, but {}: ask for it again", error.message);
    ControlError { message, ..error }
}
