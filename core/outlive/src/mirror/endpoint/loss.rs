//! Why a connection to a member ended.

use std::io;

use outlive_fabric::{FabricError, Refusal};

/// Why a member, or all of them, cannot be used any more.
#[derive(Clone, Debug)]
pub(super) enum Loss {
    Fenced(u64),
    /// Nothing came from the member, which may be the fault of either side.
    Silent(String),
    Other(String),
}

impl Loss {
    pub(super) fn of_refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Fenced { generation } => Self::Fenced(*generation),
            refusal => Self::Other(refusal.to_string()),
        }
    }

    pub(super) fn of(error: &FabricError) -> Self {
        match error {
            FabricError::Refused(refusal) | FabricError::Stopped(refusal) => Self::of_refusal(refusal),
            FabricError::Lost(cause) if cause.kind() == io::ErrorKind::TimedOut => {
                Self::Silent(crate::link::describe(error))
            }
            FabricError::TimedOut { .. } => Self::Silent(crate::link::describe(error)),
            error => Self::Other(crate::link::describe(error)),
        }
    }

    pub(super) fn error(&self) -> FabricError {
        match self {
            Self::Fenced(generation) => FabricError::Stopped(Refusal::Fenced {
                generation: *generation,
            }),
            Self::Silent(why) | Self::Other(why) => FabricError::Lost(io::Error::other(why.clone())),
        }
    }
}
