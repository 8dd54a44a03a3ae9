//! What the directory's store does to decide which manager is active.

use tonic::async_trait;

use crate::site::store::DirectoryStore;
use crate::site::units::Units;

/// A store's part in electing the active manager. The units' own catalogs have none: there, the
/// manager that attached last is the active one (see `standby.rs`).
#[async_trait]
pub(crate) trait Election: DirectoryStore {
    /// Keeps this manager elected and the store up to date. Runs until the manager is stopped or
    /// superseded.
    async fn keep(&self, _units: &Units) {}

    /// Lets another manager be elected immediately.
    async fn resign(&self) {}
}
