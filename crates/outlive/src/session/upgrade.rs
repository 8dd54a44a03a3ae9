//! The site's format level, and the end of an upgrade.

use outlive_proto::{ControlError, formats, v1};
use tonic::{Code, Response};

use super::Session;
use crate::Result;

impl Session {
    /// The site's format level, which says which formats may be written. It only rises.
    ///
    /// Release 0.1.0 supports level 1, and each later one adds a level. An upgraded site keeps its
    /// level until [`finish_upgrade`](Self::finish_upgrade), so that its hosts can go back.
    ///
    /// # Errors
    /// [`Error::Unreachable`](crate::Error::Unreachable).
    pub fn format_level(&self) -> Result<u32> {
        self.call_units(|mut client| async move {
            match client.format_level(v1::FormatLevelRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(formats::FIRST)),
                answer => Ok(answer?.map(|answer| answer.format_level)),
            }
        })
    }

    /// Raises the format level to the highest that the active manager supports, and returns it.
    /// Hosts cannot go back to an earlier release afterwards. For administrators.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) names the units, managers and members whose build
    /// is older or unknown; [`Error::NoAccess`](crate::Error::NoAccess).
    pub fn finish_upgrade(&self) -> Result<u32> {
        self.call_units(|mut client| async move {
            match client.finish_upgrade(v1::FinishUpgradeRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    let message = "the upgrade cannot be finished yet: the active manager runs 0.1.0";
                    Err(ControlError::new(v1::ErrorCode::Invalid, message).into())
                }
                answer => Ok(answer?.map(|answer| answer.format_level)),
            }
        })
    }
}
