//! The limit on opens, reconnects and takeovers per second.

use outlive_identity::{Caller, Name};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::rate::{Frequency, Pass, Rate, Rates};
use crate::{ManagerOptions, limits};

/// One limit for all callers together, and one for each identity.
#[derive(Debug)]
pub(crate) struct OpenRate {
    all: Rate,
    each: Rates<Name>,
}

impl OpenRate {
    pub(crate) fn new(options: &ManagerOptions) -> Self {
        let all = Frequency {
            per_second: options.opens_per_second,
            burst: options.open_burst,
        };
        let each = Frequency {
            per_second: options.identity_opens_per_second,
            burst: options.identity_open_burst,
        };
        Self {
            all: Rate::new(all),
            each: Rates::new(each, limits::RATES),
        }
    }

    /// Limits the rate of opens. The caller's own limit is checked first, so that a caller above it
    /// uses nothing of the shared limit.
    pub(crate) fn check(&self, caller: &Caller) -> Result<(), ControlError> {
        let refuse = |message| Err(ControlError::new(ErrorCode::TooFast, message));
        if self.each.pass(&caller.name) == Pass::Refused {
            let bound = self.each.per_second();
            return refuse(format!(
                "{} opens more than {bound} regions per second: try again",
                caller.name
            ));
        }
        if !self.all.allows() {
            let bound = self.all.per_second();
            return refuse(format!("more than {bound} opens per second: try again"));
        }
        Ok(())
    }
}
