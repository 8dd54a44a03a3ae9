//! Carries a typed reason in a gRPC status.

use prost::Message;
use tonic::{Code, Status};

use crate::v1::{ErrorCode, ErrorDetail};

/// Why the control plane refused a request: a code for programs and a line of text for people.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ControlError {
    /// The reason.
    pub code: ErrorCode,
    /// What is wrong and what to do, in one line.
    pub message: String,
    /// The region's generation if it matters, otherwise 0.
    pub generation: u64,
    /// The owner's advertised address if it matters, otherwise empty.
    pub owner: String,
    /// The missing right (`NO_ACCESS`). Empty if it does not apply, or if it would reveal something
    /// about other identities.
    pub missing_right: String,
}

impl ControlError {
    /// Creates an error without generation or owner.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            generation: 0,
            owner: String::new(),
            missing_right: String::new(),
        }
    }

    /// Adds the missing right.
    #[must_use]
    pub fn missing(mut self, right: impl Into<String>) -> Self {
        self.missing_right = right.into();
        self
    }

    /// Adds the region's current generation.
    #[must_use]
    pub fn at_generation(mut self, generation: u64) -> Self {
        self.generation = generation;
        self
    }

    /// Adds the region's owner.
    #[must_use]
    pub fn owned_by(mut self, owner: impl Into<String>) -> Self {
        self.owner = owner.into();
        self
    }
}

impl From<ControlError> for Status {
    fn from(error: ControlError) -> Self {
        let code = match error.code {
            ErrorCode::NoSuchRegion | ErrorCode::NoSuchPair => Code::NotFound,
            ErrorCode::RegionExists => Code::AlreadyExists,
            ErrorCode::NoSpace | ErrorCode::Limit | ErrorCode::TooFast | ErrorCode::DiskFull => {
                Code::ResourceExhausted
            }
            ErrorCode::NoAccess | ErrorCode::TokenRefused => Code::PermissionDenied,
            ErrorCode::Invalid | ErrorCode::WrongAddress | ErrorCode::UnitInUse => Code::InvalidArgument,
            ErrorCode::UnitUnreachable | ErrorCode::EtcdUnreachable | ErrorCode::FenceUnconfirmed => {
                Code::Unavailable
            }
            ErrorCode::MediaFailed => Code::DataLoss,
            ErrorCode::TimedOut => Code::DeadlineExceeded,
            ErrorCode::Owned | ErrorCode::Fenced | ErrorCode::LostRace | ErrorCode::Superseded => {
                Code::FailedPrecondition
            }
            ErrorCode::Unspecified => Code::Unknown,
        };
        let (code_for_all, finer_code) = match error.code {
            ErrorCode::DiskFull => (ErrorCode::MediaFailed, ErrorCode::DiskFull),
            ErrorCode::EtcdUnreachable => (ErrorCode::UnitUnreachable, ErrorCode::EtcdUnreachable),
            ErrorCode::TokenRefused => (ErrorCode::NoAccess, error.code),
            ErrorCode::TooFast => (ErrorCode::Limit, error.code),
            ErrorCode::WrongAddress | ErrorCode::UnitInUse => (ErrorCode::Invalid, error.code),
            code => (code, code),
        };
        let detail = ErrorDetail {
            code: code_for_all.into(),
            finer_code: finer_code.into(),
            generation: error.generation,
            owner: error.owner,
            missing_right: error.missing_right,
        };
        Status::with_details(code, error.message, detail.encode_to_vec().into())
    }
}

/// Extracts the typed reason from a status.
pub trait FromStatus {
    /// The reason, or `None` if the status comes from the transport instead of Outlive's services.
    fn control_error(&self) -> Option<ControlError>;
}

impl FromStatus for Status {
    fn control_error(&self) -> Option<ControlError> {
        let detail = ErrorDetail::decode(self.details()).ok()?;
        let code = match detail.finer_code() {
            ErrorCode::Unspecified => detail.code(),
            finer => finer,
        };
        (code != ErrorCode::Unspecified).then(|| ControlError {
            code,
            message: self.message().to_owned(),
            generation: detail.generation,
            owner: detail.owner,
            missing_right: detail.missing_right,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finer_code_comes_with_a_coarser_one_for_readers_that_lack_it() {
        let status = Status::from(ControlError::new(ErrorCode::TokenRefused, "the token was used"));
        let detail = ErrorDetail::decode(status.details()).expect("its details");
        assert_eq!(detail.code(), ErrorCode::NoAccess);
        assert_eq!(
            status.control_error().expect("a reason").code,
            ErrorCode::TokenRefused
        );
    }

    #[test]
    fn a_reason_survives_the_status() {
        let error = ControlError::new(ErrorCode::Owned, "owned")
            .at_generation(7)
            .owned_by("a:1");
        assert_eq!(Status::from(error.clone()).control_error(), Some(error));
        let full = ControlError::new(ErrorCode::DiskFull, "free some space");
        let status = Status::from(full.clone());
        let detail = ErrorDetail::decode(status.details()).expect("its details");
        assert_eq!(
            detail.code(),
            ErrorCode::MediaFailed,
            "for callers that know no other"
        );
        assert_eq!(status.control_error(), Some(full));
        assert_eq!(Status::unavailable("no route").control_error(), None);
    }
}
