//! What exists only for programs that were written for earlier releases.

use crate::server::{REFUSED_BY_CLIENT, REFUSED_BY_US, Rejected};

impl Rejected {
    /// Whether one side has refused the certificate of the other.
    #[deprecated(note = "it goes by the words of the reason: use `ListenEvent::Distrusted`")]
    #[must_use]
    pub fn is_distrust(&self) -> bool {
        self.reason.starts_with(REFUSED_BY_US) || self.reason.starts_with(REFUSED_BY_CLIENT)
    }
}
