//! Names that exist only for programs that were written for earlier releases.

use crate::error::AttachError;

impl AttachError {
    /// The earlier name of [`is_transient`](Self::is_transient).
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}
